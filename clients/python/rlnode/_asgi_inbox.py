"""Reads ahead of an ASGI application, because a server reports a hang-up only to a reader."""

from collections import deque
from collections.abc import Awaitable, Callable, MutableMapping
from typing import Any

from ._tasks import Event, spawn

Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]

# A hang-up arrives behind the request's body. This much fits a login, and leaves an upload to the
# server's flow control.
READ_AHEAD_BYTES_MAX = 65_536


class Inbox:
    """The messages of one request. Once it is closed, the application reads on by itself."""

    def __init__(self, receive: Receive, handle_hang_up: Callable[[], None] | None) -> None:
        self.hung_up = Event()
        self._receive = receive
        self._handle_hang_up = handle_hang_up
        self._unread: deque[Message | Exception] = deque()
        self._unread_bytes = 0
        self._changed = Event()
        self._cancel: Callable[[], object] | None = None
        self._is_over = False

    def open(self) -> None:
        if not (self._cancel or self._is_over):
            self._cancel = spawn(self._read)

    def close(self) -> None:
        self._is_over = True
        if self._cancel:
            self._cancel()

    async def receive(self) -> Message:
        self.open()
        while not self._unread:
            if self._is_over:
                return await self._receive()
            await self._changed.wait()
        message = self._unread.popleft()
        if isinstance(message, Exception):
            raise message
        self._unread_bytes -= len(message.get("body", b""))
        self._notify()
        return message

    async def _read(self) -> None:
        try:
            while (message := await self._read_one()).get("more_body"):
                while self._unread_bytes >= READ_AHEAD_BYTES_MAX:
                    await self._changed.wait()
            if message["type"] in ("http.request", "websocket.connect"):
                message = await self._read_one()
            if message["type"] in ("http.disconnect", "websocket.disconnect"):
                self.hung_up.set()
                if self._handle_hang_up:
                    self._handle_hang_up()
        except Exception as error:
            self._unread.append(error)
        finally:
            self._is_over = True
            self._notify()

    async def _read_one(self) -> Message:
        message = await self._receive()
        self._unread.append(message)
        self._unread_bytes += len(message.get("body", b""))
        self._notify()
        return message

    def _notify(self) -> None:
        self._changed.set()
        self._changed = Event()
