"""Middleware for WSGI applications, such as Django and Flask."""

from __future__ import annotations

import inspect
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import cache, partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

from ._blocking import Client
from ._failures import LocalFailures
from ._forwarding import HeaderList, Headers, Verdict
from ._http import HttpRequest, Responder
from ._keys import behind_local_proxy, is_loopback, without_port
from ._model import Answer, Attributes, Cost, Error
from ._outcome import Outcome, unit_of
from ._passage import Passage
from ._paths import routed_paths
from ._report import Report
from ._reservation import Reservation
from ._responses import (
    ABANDONED,
    PlainResponse,
    Refusal,
    complete_refusal,
    from_plain,
    refuse_abandoned,
)
from ._wsgi_hold import WsgiHold, WsgiReport, close_body, has_hung_up

if TYPE_CHECKING:
    from _typeshed.wsgi import StartResponse, WSGIApplication

__all__ = ["RateLimitMiddleware"]

Environ = dict[str, Any]

_PHRASES = {it.value: it.phrase for it in HTTPStatus} | {ABANDONED: "Client Closed Request"}
# How gevent, gunicorn, Werkzeug, eventlet and waitress name the peer of a unix socket.
_UNIX_PEERS = frozenset(("", "<local>", "unix", "localhost"))


class RateLimitMiddleware:
    """Forwards each request to the node, which decides whether it may pass.

    The application finds the `Answer` in `environ["rlnode.answer"]`. The arguments are those of
    `rlnode.asgi.RateLimitMiddleware`, but the client blocks, each function receives the environ
    and is not async, and `prefix` has no default.
    """

    def __init__(
        self,
        app: WSGIApplication,
        client: Client | None = None,
        *,
        key_header: str | None = None,
        key: Callable[[Environ], str | bytes | None] | None = None,
        endpoint: Callable[[Environ], str | bytes] | None = None,
        attributes: Callable[[Environ], Attributes] | None = None,
        cost: Callable[[Environ], Cost] | None = None,
        skip: Callable[[Environ], bool] | None = None,
        prefix: str | None = None,
        outcome: Outcome | None = None,
        on_denied: Callable[[Environ, Answer], WSGIApplication | PlainResponse] | None = None,
        headers: bool = True,
    ) -> None:
        if not isinstance(outcome, Outcome | None):
            raise TypeError(f"`{outcome!r}` is not an `Outcome`; write `Outcome([401, 403])`")
        if key_header and key:
            raise ValueError("give `key` or `key_header`, not both")
        self.app = app
        self.client = client or Client()
        functions = {"attributes": attributes, "key": key, "endpoint": endpoint, "cost": cost}
        for name, function in {**functions, "skip": skip, "on_denied": on_denied}.items():
            if inspect.iscoroutinefunction(function):
                raise TypeError(f"`{name}` is async, but WSGI has no event loop; use a plain `def`")
        self._functions = [(name, it) for name, it in functions.items() if it]
        # WSGI does not tell an underscore from a hyphen.
        self._key_header = (key_header or "").lower().replace("_", "-").encode()
        self._skip = skip
        self._prefix = prefix
        self._given_client = client
        self._outcome = outcome
        self._on_denied = on_denied
        self._responder = Responder(has_headers=headers)
        self._failures = LocalFailures()

    def __call__(self, environ: Environ, start_response: StartResponse) -> Iterable[bytes]:
        if self._skip and self._skip(environ):
            return self.app(environ, start_response)
        request = _read(environ, self._prefix)
        passage: Passage[WsgiHold] = Passage(environ, self._given_client, request)
        try:
            if self._key_header:
                request.handle_key_header(self._key_header, _lines(environ, self._key_header))
            for name, function in self._functions:
                request.handle_option(name, function(environ))
            verdict = None if passage.join(self._outcome) else self.client._forward(request)
        except Error as error:
            return _refuse(request, start_response, self._responder.refuse_error(request, error))
        if verdict is None:
            return self.app(environ, start_response)
        if self._outcome:
            passage.hold = self._hold(self._outcome, request, verdict, environ)
        answer = verdict.answer
        if answer.limit_name or not request.notes:
            environ["rlnode.answer"] = answer
        if refusal := self._responder.handle_verdict(request, verdict):
            return _refuse(request, start_response, self._reword(environ, answer, refusal))
        start = partial(self._start, start_response, request, verdict, passage.hold)
        app: WSGIApplication = self.app
        if answer.delay_ns:
            app = partial(self._run_queued, passage, request, answer)
        if verdict.token:
            app = WsgiReport(app, Report(verdict, request.method), self.client._settle)
        with passage:
            return passage.hold.watch(app, start) if passage.hold else app(environ, start)

    def _run_queued(
        self,
        passage: Passage[WsgiHold],
        request: HttpRequest,
        answer: Answer,
        environ: Environ,
        start: StartResponse,
    ) -> Iterable[bytes]:
        time.sleep(answer.delay_s or 0)
        if not has_hung_up(environ):
            return self.app(environ, start)
        passage.handle_abandoned()
        return _refuse(request, start, refuse_abandoned())

    def _start(
        self,
        start: StartResponse,
        request: HttpRequest,
        verdict: Verdict,
        hold: WsgiHold | None,
        line: str,
        headers: Headers,
        exc_info: Any = None,
        /,
    ) -> Callable[[bytes], object]:
        status = int(line[:3])
        added = self._responder.handle_response(request, verdict, status, headers)
        write = start(line, [*headers, *added], exc_info)
        if hold is None:
            return write
        hold.handle_start(status, headers)
        if exc_info:
            hold.handle_exception()
        return partial(hold.write, write)

    def _reword(self, environ: Environ, answer: Answer, refusal: Refusal) -> Refusal:
        if not (self._on_denied and refusal.is_denial):
            return refusal
        try:
            return complete_refusal(_record(self._on_denied(environ, answer), environ), refusal)
        except Exception as error:
            self._responder.handle_own_refusal_error(error)
            return refusal

    def _hold(
        self, outcome: Outcome, request: HttpRequest, verdict: Verdict, environ: Environ
    ) -> WsgiHold | None:
        """Returns the hold of a request that may pass. Without a node, it may deny the request."""
        client = self.client
        count = reservation = None
        if verdict.answer.silence and unit_of(outcome) and client._has_default_policy:
            verdict.answer, count = self._failures.admit(verdict.answer, request)
        if verdict.grant is not None:
            reservation = Reservation(verdict.grant, client._settle, client._commit_strictly)
        if verdict.answer and verdict.answer.delay_ns is not None:
            hold = WsgiHold(outcome, reservation, environ, self._responder.warn)
            hold.count_locally = count
            return hold
        if reservation is not None:
            with suppress(Error):
                reservation.release()
        return None


def _read(environ: Environ, prefix: str | None) -> HttpRequest:
    path = _to_bytes(environ.get("PATH_INFO", ""))
    request = HttpRequest(
        environ["REQUEST_METHOD"],
        routed_paths(path, path, prefix),
        _to_bytes(environ.get("QUERY_STRING", "")),
        _address(environ),
        _to_bytes(environ.get("HTTP_HOST", "")),
        environ,
        _select,
    )
    if origin := environ.get("HTTP_ORIGIN"):
        request.handle_origin(_to_bytes(origin), _lines)
    return request


def _address(environ: Environ) -> str:
    reported = environ.get("REMOTE_ADDR") or ""
    peer = "" if reported in _UNIX_PEERS else without_port(reported)
    if "HTTP_X_FORWARDED_FOR" not in environ or (peer and not is_loopback(peer)):
        return peer
    # If `ProxyFix` has replaced the address, the application has named its proxies.
    if peer and environ.get("werkzeug.proxy_fix.orig", environ).get("REMOTE_ADDR") != reported:
        return peer
    return behind_local_proxy(peer, _lines(environ, b"x-forwarded-for"))


def _select(environ: Environ, names: HeaderList) -> list[tuple[bytes, bytes]]:
    return [(names[it], _to_bytes(environ[it])) for it in environ if names[it] and environ[it]]


def _lines(environ: Environ, name: bytes) -> list[bytes]:
    """The server has joined the lines of a repeated header, so the application sees one too."""
    value = environ.get(_variable(name))
    return [_to_bytes(value)] if value else []


def _to_bytes(value: str) -> bytes:
    """WSGI presents bytes as Latin-1 (PEP 3333), but an outer layer may have set any value."""
    try:
        return value.encode("latin-1")
    except (AttributeError, UnicodeEncodeError):
        return str(value).encode(errors="replace")


@cache
def _variable(header: bytes) -> str:
    return "HTTP_" + header.decode().upper().replace("-", "_")


def _record(response: WSGIApplication | PlainResponse, environ: Environ) -> Refusal:
    """Nothing is sent yet, so the standard refusal can still replace a response that fails."""
    if isinstance(response, tuple):
        return from_plain(response)
    starts: list[tuple[int, Headers]] = []
    written: list[bytes] = []

    def start(status: str, headers: Headers, _: Any = None, /) -> Callable[[bytes], object]:
        starts.append((int(status[:3]), headers))
        return written.append

    chunks = response(environ, start)
    try:
        written.extend(chunks)
    finally:
        close_body(chunks)
    return Refusal(*starts[-1], b"".join(written))


def _refuse(request: HttpRequest, start_response: StartResponse, refusal: Refusal) -> list[bytes]:
    start_response(f"{refusal.status:d} {_PHRASES.get(refusal.status, 'Denied')}", refusal.headers)
    return [] if request.method == "HEAD" else [refusal.body]
