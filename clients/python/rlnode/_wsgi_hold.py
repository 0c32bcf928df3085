"""Holds a request's reservations while a WSGI application responds."""

import select
import threading
import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any

from ._model import Error
from ._outcome import COMMIT_WAIT_S, Hold, Outcome
from ._reservation import Reservation
from ._responses import Headers


class WsgiHold(Hold):
    """A thread renews the reservations until `end`, and then commits them."""

    def __init__(
        self,
        outcome: Outcome,
        reservations: Sequence[Reservation],
        environ: Mapping[str, Any],
        warn: Callable[..., None],
    ) -> None:
        super().__init__(outcome, reservations, environ["REQUEST_METHOD"], warn)
        self._environ = environ
        # A WebSocket takes over the connection, and closes it before WSGI sees any response.
        # Anybody can send this header, so a status or an error must still count.
        upgrade = environ.get("HTTP_UPGRADE", "").lower()
        self._is_handshake = self._method == "GET" and upgrade == "websocket"
        self._needs_body = not self._is_handshake
        self._body: weakref.ref[_Body] | None = None
        self._is_open = bool(reservations)
        self._ended, self._committed = threading.Event(), threading.Event()
        if reservations:
            threading.Thread(target=self._keep, args=[reservations], daemon=True).start()

    def watch(self, app: Callable[..., Iterable[bytes]], start: object) -> Iterable[bytes]:
        """Runs the application, and returns its body."""
        try:
            body = _Body(app(self._environ, start), self)
        except BaseException as error:
            # This is how a WebSocket tells gunicorn to send no response.
            if not (self._is_handshake and isinstance(error, StopIteration)):
                self.handle_exception()
            self.end()
            raise
        self._body = weakref.ref(body)
        return body

    def write(self, write: Callable[[bytes], object], chunk: bytes) -> object:
        """Passes on a chunk that the application writes instead of returning it."""
        self.handle_body(len(chunk))
        return write(chunk)

    def handle_start(self, status: int, headers: Headers) -> None:
        self._look_for_hang_up()
        super().handle_start(status, headers)
        self._needs_body &= not self._is_handshake

    def handle_body(self, size: int, *, is_last: bool = False) -> None:
        super().handle_body(size, is_last=is_last)
        if self.is_complete:
            self.end()

    def end(self, wait_s: float = COMMIT_WAIT_S) -> None:
        """Starts the commit, once, and waits that long for it."""
        if self._is_open:
            self._is_open = False
            self._look_for_hang_up()
            self._handle_end()
            self._ended.set()
            self._committed.wait(wait_s)

    def _look_for_hang_up(self) -> None:
        if has_hung_up(self._environ):
            self.handle_hang_up()

    def _keep(self, reservations: Sequence[Reservation]) -> None:
        try:
            while not self._ended.wait(self.renew_after_s):
                # Outer middleware that drops the body without closing it must not leak a slot.
                if self._body and self._body() is None:
                    self._handle_end()
                    break
                self._handle_renewals([it.renew() for it in reservations])
            for reservation in reservations:
                self._handle_commit(reservation.commit(self._cost))
        except Error as error:
            self._handle_unsettled(error)
        finally:
            self._committed.set()


class _Body:
    """A generator would miss a `close` that comes before the first chunk."""

    def __init__(self, chunks: Iterable[bytes], hold: WsgiHold) -> None:
        self._chunks = chunks
        self._hold = hold

    def __iter__(self) -> Iterator[bytes]:
        try:
            for chunk in self._chunks:
                self._hold.handle_body(len(chunk))
                yield chunk
        except Exception:
            self._hold.handle_exception()
            raise
        self._hold.handle_body(0, is_last=True)

    def close(self) -> None:
        try:
            close_body(self._chunks)
        finally:
            self._hold.end()


def has_hung_up(environ: Mapping[str, Any]) -> bool:
    """WSGI itself shows a hang-up only once a write fails, but some servers lend the socket."""
    socket = environ.get("gunicorn.socket") or environ.get("werkzeug.socket")
    closed = getattr(select, "POLLRDHUP", 0)
    if not (closed and hasattr(select, "poll") and socket and socket.fileno() >= 0):
        return False
    poll = select.poll()
    poll.register(socket, closed)
    return any(events & closed for _, events in poll.poll(0))


def close_body(chunks: Iterable[bytes]) -> None:
    """Whoever takes a body from an application must close it (PEP 3333)."""
    if close := getattr(chunks, "close", None):
        close()
