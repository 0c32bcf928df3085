"""Holds a request's reservations while an ASGI application responds."""

from collections.abc import Callable, Sequence
from functools import partial
from http import HTTPStatus

from ._asgi_inbox import Message, Receive
from ._outcome import COMMIT_WAIT_S, Hold, Outcome
from ._reservation import AsyncReservation
from ._tasks import Event, spawn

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

    @property
    def counts_hang_up(self) -> bool:
        return self._is_open and bool(self.unit)

    async def receive_on_websocket(self, receive: Receive) -> Message:
        """Frees the slots of a closed WebSocket, even if its handler goes on."""
        message = await receive()
        if message["type"] == "websocket.disconnect" and self._is_upgraded:
            await self.end()
        return message

    async def handle_message(self, message: Message) -> None:
        """Takes note of a message before the server gets it."""
        is_close = message["type"] == "websocket.close"
        if is_close and not self._is_upgraded:
            # The server refuses the handshake with this status.
            self.handle_start(HTTPStatus.FORBIDDEN, [])
        if message["type"] in _BODIES:
            self.handle_body(len(message.get("body", b"")), is_last=not message.get("more_body"))
        if self.is_complete or is_close:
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
