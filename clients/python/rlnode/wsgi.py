"""Middleware for WSGI applications, such as Django and Flask."""

from __future__ import annotations

import inspect
import time
from collections.abc import Callable, Iterable
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any

from ._blocking import Client
from ._http import HttpRequest, Responder, choose, counted, is_counted, to_peeks
from ._model import Answer, Attributes, Check, Cost, CredentialError, Error
from ._paths import readings
from ._responses import Headers, Refusal, added_headers

if TYPE_CHECKING:
    from _typeshed.wsgi import StartResponse, WSGIApplication

__all__ = ["RateLimitMiddleware"]

Environ = dict[str, Any]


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
    ) -> None:
        if key_header:
            if key:
                raise ValueError("give `key` or `key_header`, not both")
            key = partial(_first, _variable(key_header))
        self.app = app
        self.client = client or Client()
        functions = {"attributes": attributes, "key": key, "endpoint": endpoint, "cost": cost}
        for name, function in {**functions, "skip": skip}.items():
            if inspect.iscoroutinefunction(function):
                raise TypeError(f"`{name}` is async, but WSGI has no event loop; use a plain `def`")
        self._functions = {name: it for name, it in functions.items() if it}
        self._skip = skip
        self._prefix = prefix
        self._responder = Responder()

    def __call__(self, environ: Environ, start_response: StartResponse) -> Iterable[bytes]:
        if self._skip and self._skip(environ):
            return self.app(environ, start_response)
        request = _read(environ, self._prefix)
        try:
            given = {name: it(environ) for name, it in self._functions.items()}
            checks = request.to_checks(given, ignores_slash=self._ignores_slash)
            answer = None if is_counted(environ, self.client, checks) else self._ask(checks)
        except Error as error:
            return _refuse(request, start_response, self._responder.refuse_error(request, error))
        if answer is None:
            return self.app(environ, start_response)
        environ["rlnode.answer"] = answer
        if refusal := self._responder.handle_answer(request, answer):
            return _refuse(request, start_response, refusal)
        if answer.delay_s:
            time.sleep(answer.delay_s)

        def start_with_headers(
            status: str, headers: Headers, exc_info: Any = None, /
        ) -> Callable[[bytes], object]:
            self._responder.handle_response(request, int(status[:3]), headers)
            return start_response(status, headers + added_headers(answer, headers), exc_info)

        with counted(environ, self.client, checks):
            return self.app(environ, start_with_headers)

    @cached_property
    def _ignores_slash(self) -> bool:
        """Whether Flask has a route with `strict_slashes=False`. It adds none once it serves."""
        routes = getattr(getattr(self.app, "__self__", self.app), "url_map", None)
        rules = routes.iter_rules() if routes and hasattr(routes, "iter_rules") else ()
        return any(not rule.strict_slashes for rule in rules)

    def _ask(self, checks: list[Check]) -> Answer:
        try:
            if len(checks) > 1:
                checks = choose(checks, self.client.batch(to_peeks(checks)))
            for check in checks:
                if not (answer := self.client.send(check)):
                    break
        except CredentialError as error:
            self._responder.handle_credential_error(error)
            return self.client.fall_back(checks[0], error)
        return answer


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


def _refuse(request: HttpRequest, start_response: StartResponse, refusal: Refusal) -> list[bytes]:
    start_response(f"{refusal.status.value} {refusal.status.phrase}", refusal.headers)
    return [] if request.method == "HEAD" else [refusal.body]
