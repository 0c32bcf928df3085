"""Middleware for WSGI applications, such as Django and Flask."""

from __future__ import annotations

import inspect
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import cached_property, partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

from ._blocking import Client
from ._http import HttpRequest, Responder, choose, to_peeks
from ._model import Answer, Attributes, Check, Cost, CredentialError, Error
from ._outcome import HANDOVER_WAIT_S, Outcome
from ._passage import Passage
from ._paths import readings
from ._reservation import Reservation
from ._responses import Headers, PlainResponse, Refusal, complete_refusal, from_plain
from ._wsgi_hold import WsgiHold, close_body

if TYPE_CHECKING:
    from _typeshed.wsgi import StartResponse, WSGIApplication

__all__ = ["RateLimitMiddleware"]

Environ = dict[str, Any]

_PHRASES = {it.value: it.phrase for it in HTTPStatus}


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
            key = partial(_first, _variable(key_header))
        self.app = app
        self.client = client or Client()
        functions = {"attributes": attributes, "key": key, "endpoint": endpoint, "cost": cost}
        for name, function in {**functions, "skip": skip, "on_denied": on_denied}.items():
            if inspect.iscoroutinefunction(function):
                raise TypeError(f"`{name}` is async, but WSGI has no event loop; use a plain `def`")
        self._functions = {name: it for name, it in functions.items() if it}
        self._skip = skip
        self._prefix = prefix
        self._given_client = client
        self._outcome = outcome
        self._on_denied = on_denied
        self._responder = Responder(has_headers=headers)

    def __call__(self, environ: Environ, start_response: StartResponse) -> Iterable[bytes]:
        if self._skip and self._skip(environ):
            return self.app(environ, start_response)
        request = _read(environ, self._prefix)
        try:
            given = {name: it(environ) for name, it in self._functions.items()}
            checks = request.to_checks(given, ignores_slash=self._ignores_slash)
            passage: Passage[WsgiHold] = Passage(
                environ, self._given_client, checks, "endpoint" not in given
            )
            answer = self._admit(passage, environ)
        except Error as error:
            return _refuse(request, start_response, self._responder.refuse_error(request, error))
        if answer is None:
            return self.app(environ, start_response)
        environ["rlnode.answer"] = answer
        if refusal := self._responder.handle_answer(request, answer):
            return _refuse(request, start_response, self._reword(environ, answer, refusal))
        start = self._to_start(start_response, request, answer, passage.hold)

        def respond() -> Iterable[bytes]:
            if answer.delay_s:
                time.sleep(answer.delay_s)
            return self.app(environ, start)

        with passage.admitted():
            return passage.hold.watch(respond) if passage.hold else respond()

    def _to_start(
        self, start: StartResponse, request: HttpRequest, answer: Answer, hold: WsgiHold | None
    ) -> StartResponse:
        def start_with_headers(
            status: str, headers: Headers, exc_info: Any = None, /
        ) -> Callable[[bytes], object]:
            self._responder.handle_response(request, int(status[:3]), headers)
            added = self._responder.added_headers(answer, headers)
            write = start(status, headers + added, exc_info)
            if hold is None:
                return write
            hold.handle_start(int(status[:3]), headers)
            if exc_info:
                hold.handle_exception()

            def watched_write(chunk: bytes) -> object:
                hold.handle_body(len(chunk))
                return write(chunk)

            return watched_write

        return start_with_headers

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

    def _admit(self, passage: Passage[WsgiHold], environ: Environ) -> Answer | None:
        """Returns `None` if outer middleware has done all that this one would."""
        outcome = self._outcome
        held: list[Reservation] = []
        try:
            answer = self._ask(passage, held)
            if outcome and answer and answer.delay_ns is not None:
                passage.hold = WsgiHold(outcome, held, environ, self._responder.warn)
            return answer
        finally:
            # One reading may be reserved although another keeps the request from the application.
            for reservation in () if passage.hold else held:
                with suppress(Error):
                    reservation.release()

    def _ask(self, passage: Passage[WsgiHold], held: list[Reservation]) -> Answer | None:
        checks, is_strict = passage.checks, self._outcome is not None
        try:
            if peeks := passage.mount_peeks():
                passage.handle_mount_peeks(self.client.batch(peeks), is_strict=is_strict)
            if passage.join(self._outcome):
                return None
            for hold in passage.replaced_holds():
                hold.end(HANDOVER_WAIT_S)
            checks = passage.to_readings(self._outcome)
            if len(checks) > 1:
                checks = choose(checks, self.client.batch(to_peeks(checks)))
            for check in checks:
                answer = self._spend(check, held)
                if not answer or answer.silence:
                    break
        except CredentialError as error:
            self._responder.handle_credential_error(error)
            return self.client.fall_back(checks[0], error)
        return answer

    def _spend(self, check: Check, held: list[Reservation]) -> Answer:
        if self._outcome is None:
            return self.client.send(check)
        reservation = self.client._reserve_strictly(check, self._outcome.ttl_s)
        if reservation.id:
            held.append(reservation)
        return reservation.answer


def _read(environ: Environ, prefix: str | None) -> HttpRequest:
    method, path = environ["REQUEST_METHOD"], _raw("PATH_INFO", environ)

    def header(name: str) -> str:
        return str(environ.get(_variable(name), ""))

    return HttpRequest.read(
        method, readings(path, path, prefix), environ.get("REMOTE_ADDR"), header
    )


def _variable(header: str) -> str:
    return "HTTP_" + header.upper().replace("-", "_")


def _raw(name: str, environ: Environ) -> bytes:
    """The bytes of a variable, which WSGI presents as Latin-1 (PEP 3333)."""
    value: str = environ.get(name, "")
    return value.encode("latin-1")


def _first(name: str, environ: Environ) -> bytes:
    """The first value of a header. A server joins repeated ones, which would make a new key."""
    return _raw(name, environ).partition(b",")[0]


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
