"""Holds a request's reservations while an ASGI application responds."""

from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, MutableMapping, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

from ._outcome import COMMIT_WAIT_S, Hold, Outcome
from ._reservation import AsyncReservation
from ._tasks import Event, spawn

Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]

# A hang-up arrives behind the request's body. This much fits a login, and leaves an upload to the
# server's flow control.
READ_AHEAD_BYTES_MAX = 65_536
_BODIES = (
    "http.response.body",
    "http.response.pathsend",
    "http.response.zerocopysend",
    "websocket.http.response.body",
)


class AsgiHold(Hold):
    """A task renews the reservations until `end`, and then commits them."""

    def __init__(
        self,
        outcome: Outcome,
        reservations: Sequence[AsyncReservation],
        method: str,
        warn: Callable[..., None],
    ) -> None:
        super().__init__(outcome, reservations, method, warn)
        self._is_open = bool(reservations)
        self._ended, self._committed = Event(), Event()
        if reservations:
            spawn(partial(self._keep, reservations))

    @asynccontextmanager
    async def watching(self, receive: Receive, *, reads_ahead: bool) -> AsyncIterator[Receive]:
        """Surrounds the application, and gives it the `receive` to use."""
        inbox = _Inbox(receive, self.handle_hang_up)
        is_watched = self._is_open and self.unit
        if is_watched and reads_ahead:
            inbox.open()
        try:
            yield inbox.receive if is_watched else receive
        except BaseException:
            self.handle_exception()
            raise
        finally:
            inbox.close()
            await self.end()

    async def handle_message(self, message: Message) -> None:
        """Takes note of a message before the server gets it."""
        if message["type"] in _BODIES:
            self.handle_body(len(message.get("body", b"")), is_last=not message.get("more_body"))
        if self.is_complete:
            await self.end()

    async def end(self, wait_s: float = COMMIT_WAIT_S) -> None:
        """Starts the commit, once, and waits that long for it."""
        if self._is_open:
            self._is_open = False
            self._handle_end()
            self._ended.set()
            await self._committed.wait(wait_s)

    async def _keep(self, reservations: Sequence[AsyncReservation]) -> None:
        try:
            while not await self._ended.wait(self.renew_after_s):
                self._handle_renewals([await it.renew() for it in reservations])
            for reservation in reservations:
                self._handle_commit(await reservation.commit(self._cost))
        except Exception as error:
            self._handle_unsettled(error)
        finally:
            self._committed.set()


class _Inbox:
    """Reads ahead of the application, because a server reports a hang-up only to a reader."""

    def __init__(self, receive: Receive, handle_hang_up: Callable[[], None]) -> None:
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
            if message["type"] == "http.request":
                message = await self._read_one()
            if message["type"] == "http.disconnect":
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
