"""Holds a request's reservation while a WSGI application responds, and reports the response."""

import select
import sys
import threading
import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import Any

from ._forwarding import Headers
from ._model import Error
from ._outcome import COMMIT_WAIT_S, Hold, Outcome
from ._report import Report
from ._reservation import Reservation


class WsgiHold(Hold):
    """A thread renews the reservation until `end`, and then commits it."""

    def __init__(
        self,
        outcome: Outcome,
        reservation: Reservation | None,
        environ: Mapping[str, Any],
        warn: Callable[..., None],
    ) -> None:
        super().__init__(outcome, reservation, environ["REQUEST_METHOD"], warn)
        self._environ = environ
        # A WebSocket takes over the connection, and closes it before WSGI sees any response.
        # Anybody can send this header, so a status or an error must still count.
        upgrade = environ.get("HTTP_UPGRADE", "").lower()
        self._is_handshake = self._method == "GET" and upgrade == "websocket"
        self._needs_body = not self._is_handshake
        self._body: weakref.ref[_Body] | None = None
        self._is_open = self.is_reserved
        self._ended, self._committed = threading.Event(), threading.Event()
        if reservation is not None:
            threading.Thread(target=self._keep, args=[reservation], daemon=True).start()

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
        try:
            return write(chunk)
        except OSError:
            self.handle_failed_write()
            raise

    def handle_start(self, status: int, headers: Headers) -> None:
        self._look_for_hang_up()
        super().handle_start(status, headers)
        self._needs_body &= not self._is_handshake

    def handle_body(self, size: int, *, is_last: bool = False) -> None:
        super().handle_body(size, is_last=is_last)
        if self.is_complete:
            self.end()

    def end(self) -> None:
        """Starts the commit, once, and waits briefly for it."""
        if self._is_open:
            self._is_open = False
            self._look_for_hang_up()
            self._handle_end()
            self._ended.set()
            self._committed.wait(COMMIT_WAIT_S)

    def _look_for_hang_up(self) -> None:
        if has_hung_up(self._environ):
            self.handle_hang_up()

    def _keep(self, reservation: Reservation) -> None:
        try:
            while not self._ended.wait(self.renew_after_s):
                # Outer middleware that drops the body without closing it must not leak a slot.
                if self._body and self._body() is None:
                    self._handle_end()
                    break
                self._handle_renewal(reservation.renew())
            self._handle_commit(reservation.commit(self._cost))
        except Error as error:
            self._handle_unsettled(error)
        finally:
            self._committed.set()


class WsgiReport:
    """Runs an application, and sends the reports about its response with `send`."""

    def __init__(
        self, app: Callable[..., Iterable[bytes]], report: Report, send: Callable[[bytes], object]
    ) -> None:
        self._app = app
        self._report = report
        self._send_record = send
        self._has_body_begun = False

    def __call__(self, environ: Mapping[str, Any], start: Callable[..., Any]) -> Iterable[bytes]:
        try:
            chunks = self._app(environ, partial(self._start, start))
        except BaseException as error:
            # This is how a WebSocket tells gunicorn to send no response.
            if not (isinstance(error, StopIteration) and "HTTP_UPGRADE" in environ):
                self.handle_exception()
            self.end()
            raise
        # A server states the length of a list and uses `sendfile`, unless a wrapper hides the body.
        is_plain = type(chunks) in (list, environ.get("wsgi.file_wrapper"))
        return chunks if is_plain and not self._report.counts_bytes else _Body(chunks, self)

    def handle_body(self, size: int, *, is_last: bool = False) -> None:
        self._has_body_begun |= size > 0
        self._report.handle_body(size)
        if is_last:
            self.end()

    def handle_exception(self) -> None:
        if not self._has_body_begun:
            self._send(self._report.poll_exception())

    def end(self) -> None:
        self._send(self._report.poll_body())

    def _start(
        self, start: Callable[..., Any], line: str, headers: Headers, exc_info: Any = None, /
    ) -> Callable[[bytes], object]:
        write = start(line, headers, exc_info)
        self._send(self._report.poll_head(int(line[:3]), headers))
        return partial(self._write, write)

    def _write(self, write: Callable[[bytes], object], chunk: bytes) -> object:
        self.handle_body(len(chunk))
        return write(chunk)

    def _send(self, record: bytes | None) -> None:
        if record:
            with suppress(Error):
                self._send_record(record)


class _Body:
    """A generator would miss a `close` that comes before the first chunk."""

    def __init__(self, chunks: Iterable[bytes], watcher: WsgiHold | WsgiReport) -> None:
        self._chunks = chunks
        self._watcher = watcher

    def __iter__(self) -> Iterator[bytes]:
        try:
            for chunk in self._chunks:
                self._watcher.handle_body(len(chunk))
                yield chunk
        except Exception:
            self._watcher.handle_exception()
            raise
        self._watcher.handle_body(0, is_last=True)

    def close(self) -> None:
        try:
            close_body(self._chunks)
        finally:
            self._watcher.end()


def has_hung_up(environ: Mapping[str, Any]) -> bool:
    """WSGI itself shows a hang-up only once a write fails, but some servers lend the socket."""
    socket = environ.get("gunicorn.socket") or environ.get("werkzeug.socket")
    closed = getattr(select, "POLLRDHUP", 0)
    if not (closed and socket and socket.fileno() >= 0 and (new_poll := _system_poll())):
        return False
    poll = new_poll()
    poll.register(socket, closed)
    return any(events & closed for _, events in poll.poll(0))


def _system_poll() -> Any:
    """The `poll` of gevent does not know `POLLRDHUP`, and eventlet removes the function."""
    if monkey := sys.modules.get("gevent.monkey"):
        return monkey.get_original("select", "poll")
    patcher = sys.modules.get("eventlet.patcher")
    return getattr(patcher.original("select") if patcher else select, "poll", None)


def close_body(chunks: Iterable[bytes]) -> None:
    """Whoever takes a body from an application must close it (PEP 3333)."""
    if close := getattr(chunks, "close", None):
        close()
