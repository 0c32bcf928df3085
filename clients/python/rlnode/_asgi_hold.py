"""Holds a request's reservation while an ASGI application responds."""

from collections.abc import Callable
from functools import partial
from http import HTTPStatus

from ._asgi_inbox import Message, Receive
from ._outcome import COMMIT_WAIT_S, Hold, Outcome
from ._reservation import AsyncReservation
from ._tasks import Event, spawn

BODIES = (
    "http.response.body",
    "http.response.pathsend",
    "http.response.zerocopysend",
    "websocket.http.response.body",
)


class AsgiHold(Hold):
    """A task renews the reservation until `end`, and then commits it."""

    def __init__(
        self,
        outcome: Outcome,
        reservation: AsyncReservation | None,
        method: str,
        warn: Callable[..., None],
    ) -> None:
        super().__init__(outcome, reservation, method, warn)
        self._is_open = self.is_reserved
        self._ended, self._committed = Event(), Event()
        if reservation is not None:
            spawn(partial(self._keep, reservation))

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
        if message["type"] in BODIES:
            self.handle_body(len(message.get("body", b"")), is_last=not message.get("more_body"))
        if self.is_complete or is_close:
            await self.end()

    async def end(self) -> None:
        """Starts the commit, once, and waits briefly for it."""
        if self._is_open:
            self._is_open = False
            self._handle_end()
            self._ended.set()
            await self._committed.wait(COMMIT_WAIT_S)

    async def _keep(self, reservation: AsyncReservation) -> None:
        try:
            while not await self._ended.wait(self.renew_after_s):
                self._handle_renewal(await reservation.renew())
            self._handle_commit(await reservation.commit(self._cost))
        except Exception as error:
            self._handle_unsettled(error)
        finally:
            self._committed.set()
