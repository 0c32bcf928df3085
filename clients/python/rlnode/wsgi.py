"""Middleware for WSGI applications, such as Django and Flask."""

from __future__ import annotations

import inspect
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import cache, cached_property, partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

from ._blocking import Client
from ._failures import LocalFailures
from ._http import HttpRequest, Responder, choose, to_peeks
from ._keys import behind_unix_peer, header_key
from ._model import Answer, Attributes, Check, Cost, CredentialError, Error
from ._outcome import HANDOVER_WAIT_S, Outcome, unit_of
from ._passage import Passage
from ._paths import readings
from ._reservation import Reservation
from ._responses import (
    ABANDONED,
    Headers,
    PlainResponse,
    Refusal,
    complete_refusal,
    from_plain,
    refuse_abandoned,
)
from ._wsgi_hold import WsgiHold, close_body, has_hung_up

if TYPE_CHECKING:
    from _typeshed.wsgi import StartResponse, WSGIApplication

__all__ = ["RateLimitMiddleware"]

Environ = dict[str, Any]

_PHRASES = {it.value: it.phrase for it in HTTPStatus} | {ABANDONED: "Client Closed Request"}
# How gevent, gunicorn, Werkzeug, eventlet and waitress name the peer of a unix socket.
_UNIX_PEERS = frozenset((None, "", "<local>", "unix", "localhost"))


class RateLimitMiddleware:
    """Sends one check for each request.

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
        if key_header:
            if key:
                raise ValueError("give `key` or `key_header`, not both")
            key = partial(_header_key, key_header.lower().encode())
        self.app = app
        self.client = client or Client()
        functions = {"attributes": attributes, "key": key, "endpoint": endpoint, "cost": cost}
        for name, function in {**functions, "skip": skip, "on_denied": on_denied}.items():
            if inspect.iscoroutinefunction(function):
                raise TypeError(f"`{name}` is async, but WSGI has no event loop; use a plain `def`")
        self._functions = [(name, it) for name, it in functions.items() if it]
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
        try:
            given = {}
            for name, function in self._functions:
                given[name] = function(environ)
            checks = request.to_checks(given, ignores_slash=self._ignores_slash)
            passage: Passage[WsgiHold] = Passage(
                environ, self._given_client, checks, "endpoint" not in given
            )
            if self._outcome:
                answer = self._hold(self._outcome, passage, request, environ)
            else:
                answer = self._ask(passage, self.client.send)
        except Error as error:
            return _refuse(request, start_response, self._responder.refuse_error(request, error))
        if answer is None:
            return self.app(environ, start_response)
        environ["rlnode.answer"] = answer
        if refusal := self._responder.handle_answer(request, answer):
            return _refuse(request, start_response, self._reword(environ, answer, refusal))
        start = partial(self._start, start_response, request, answer, passage.hold)
        app = partial(self._run_queued, passage, request, answer) if answer.delay_ns else self.app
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
        answer: Answer,
        hold: WsgiHold | None,
        line: str,
        headers: Headers,
        exc_info: Any = None,
        /,
    ) -> Callable[[bytes], object]:
        status = int(line[:3])
        added = self._responder.handle_response(request, answer, status, headers)
        write = start(line, headers + added, exc_info)
        if hold is None:
            return write
        hold.handle_start(status, headers)
        if exc_info:
            hold.handle_exception()
        return partial(hold.write, write)

    def _reword(self, environ: Environ, answer: Answer, refusal: Refusal) -> Refusal:
        if not self._on_denied or refusal.status != HTTPStatus.TOO_MANY_REQUESTS:
            return refusal
        try:
            return complete_refusal(_record(self._on_denied(environ, answer), environ), refusal)
        except Exception as error:
            self._responder.handle_own_refusal_error(error)
            return refusal

    @cached_property
    def _ignores_slash(self) -> bool:
        """Whether Flask has a route with `strict_slashes=False`. It adds none once it serves."""
        routes = getattr(getattr(self.app, "__self__", self.app), "url_map", None)
        rules = routes.iter_rules() if routes and hasattr(routes, "iter_rules") else ()
        return any(not rule.strict_slashes for rule in rules)

    def _hold(
        self, outcome: Outcome, passage: Passage[WsgiHold], request: HttpRequest, environ: Environ
    ) -> Answer | None:
        """Like `_ask`, but reserves, and gives an admitted passage its hold."""
        held: list[Reservation] = []

        def reserve(check: Check) -> Answer:
            reservation = self.client._reserve_strictly(check, outcome.ttl_s)
            if reservation.id:
                held.append(reservation)
            return reservation.answer

        try:
            answer, count = self._ask(passage, reserve), None
            if answer and answer.silence and unit_of(outcome) and self.client._has_default_policy:
                answer, count = self._failures.admit(answer, request.ip, passage.checks[0].endpoint)
            if answer and answer.delay_ns is not None:
                passage.hold = WsgiHold(outcome, held, environ, self._responder.warn)
                passage.hold.count_locally = count
            return answer
        finally:
            # One reading may be reserved although another keeps the request from the application.
            for reservation in () if passage.hold else held:
                with suppress(Error):
                    reservation.release()

    def _ask(self, passage: Passage[WsgiHold], spend: Callable[[Check], Answer]) -> Answer | None:
        """Returns `None` if outer middleware has done all that this one would."""
        checks = passage.checks
        try:
            if passage.is_nested and self._join_outer(passage):
                return None
            checks = passage.to_readings(self._outcome)
            if len(checks) > 1:
                checks = choose(checks, self.client.batch(to_peeks(checks)))
            for check in checks:
                answer = spend(check)
                if not answer.allowed or answer.silence:
                    break
        except CredentialError as error:
            self._responder.handle_credential_error(error)
            return self.client.fall_back(checks[0], error)
        return answer

    def _join_outer(self, passage: Passage[WsgiHold]) -> bool:
        if peeks := passage.mount_peeks():
            peeked = self.client.batch(peeks)
            passage.handle_mount_peeks(peeked, is_strict=self._outcome is not None)
        if passage.join(self._outcome):
            return True
        for hold in passage.replaced_holds():
            hold.end(HANDOVER_WAIT_S)
        return False


def _read(environ: Environ, prefix: str | None) -> HttpRequest:
    # WSGI presents bytes as Latin-1 (PEP 3333).
    path = environ.get("PATH_INFO", "").encode("latin-1")
    if (ip := environ.get("REMOTE_ADDR")) in _UNIX_PEERS:
        ip = behind_unix_peer(_lines(environ, b"x-forwarded-for")) or ip
    paths = readings(path, path, prefix)
    return HttpRequest.read(environ["REQUEST_METHOD"], paths, ip, environ, _lines)


def _header_key(name: bytes, environ: Environ) -> bytes:
    return header_key(name, _lines(environ, name))


def _lines(environ: Environ, name: bytes) -> list[bytes]:
    """The server has joined the lines of a repeated header, so the application sees one too."""
    value = environ.get(_variable(name))
    return [value.encode("latin-1")] if value else []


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
