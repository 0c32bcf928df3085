"""Middleware for ASGI applications on asyncio or trio, such as FastAPI, Starlette and Django."""

import inspect
import sys
from collections.abc import Awaitable, Callable, Iterable, MutableMapping
from functools import partial
from typing import Any, TypeVar

from ._async_client import AsyncClient, sleep
from ._http import HttpRequest, Responder, choose, counted, is_counted, to_peeks
from ._model import Answer, Attributes, BusyError, Check, Cost, CredentialError, Error
from ._paths import readings, without_prefix
from ._responses import Headers, Refusal, added_headers

__all__ = ["RateLimitMiddleware"]

Scope = MutableMapping[str, Any]
Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
App = Callable[[Scope, Receive, Send], Awaitable[None]]

_T = TypeVar("_T")
_From = Callable[[Scope], _T | Awaitable[_T]]

_RESPONSE_STARTS = ("http.response.start", "websocket.accept", "websocket.http.response.start")
_LOST_ADDRESS = "0.0.0.0"
_LAYERS_MAX = 32


class RateLimitMiddleware:
    """Sends one check for each HTTP request and WebSocket handshake.

    The application finds the `Answer` in `scope["state"]["rlnode"]`. Each function receives the
    request's scope, and may be async.

    Args:
        app: The application to limit.
        client: The default is `AsyncClient()`.
        key_header: The name of a header that has the key.
        key: Returns the key. Without it and `key_header`, the key is the client's address.
            Requests without a key share the key `-`.
        endpoint: Replaces the default endpoint, the method and path.
        attributes: Returns attributes in addition to `ip`.
        cost: Returns the cost. The default is one request.
        skip: Returns whether the request passes without a check.
        prefix: A prefix of the path that the application strips itself, if it is there. The default
            is FastAPI's `root_path` or Django's `FORCE_SCRIPT_NAME`.
    """

    def __init__(
        self,
        app: App,
        client: AsyncClient | None = None,
        *,
        key_header: str | None = None,
        key: _From[str | bytes | None] | None = None,
        endpoint: _From[str | bytes] | None = None,
        attributes: _From[Attributes] | None = None,
        cost: _From[Cost] | None = None,
        skip: _From[bool] | None = None,
        prefix: str | None = None,
    ) -> None:
        if key_header:
            if key:
                raise ValueError("give `key` or `key_header`, not both")
            key = partial(_first_header, key_header.lower())
        self.app = app
        self.client = client or AsyncClient()
        functions = {"attributes": attributes, "key": key, "endpoint": endpoint, "cost": cost}
        self._functions = {name: it for name, it in functions.items() if it}
        self._skip = skip
        self._prefix = prefix
        self._responder = Responder()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        is_request = scope["type"] in ("http", "websocket")
        if not is_request or (self._skip and await _call(self._skip, scope)):
            return await self.app(scope, receive, send)
        request = _read(scope, self._prefix or _own_prefix(self.app))
        try:
            given = {name: await _call(it, scope) for name, it in self._functions.items()}
            checks = request.to_checks(given)
            answer = None if is_counted(scope, self.client, checks) else await self._ask(checks)
        except Error as error:
            return await _refuse(scope, send, self._responder.refuse_error(request, error))
        if answer is None:
            return await self.app(scope, receive, send)
        scope.setdefault("state", {})["rlnode"] = answer
        if refusal := self._responder.handle_answer(request, answer):
            return await _refuse(scope, send, refusal)
        if answer.delay_s:
            await sleep(answer.delay_s)

        async def send_with_headers(message: Message) -> None:
            if message["type"] in _RESPONSE_STARTS:
                raw = list(message.get("headers", ()))
                own = _decode(raw)
                self._responder.handle_response(request, message.get("status", 101), own)
                message = {**message, "headers": raw + _encode(added_headers(answer, own))}
            await send(message)

        with counted(scope, self.client, checks):
            return await self.app(scope, receive, send_with_headers)

    async def _ask(self, checks: list[Check]) -> Answer:
        try:
            if len(checks) > 1:
                checks = choose(checks, await self.client.batch(to_peeks(checks)))
            for check in checks:
                if not (answer := await self.client.send(check)):
                    break
        except BusyError:
            return self.client.fall_back(checks[0])
        except CredentialError as error:
            self._responder.handle_credential_error(error)
            return self.client.fall_back(checks[0], error)
        return answer


async def _call(function: Callable[[Scope], object], scope: Scope) -> object:
    result = function(scope)
    return await result if inspect.isawaitable(result) else result


def _read(scope: Scope, prefix: str | None) -> HttpRequest:
    path = scope["path"].encode(errors="surrogatepass")
    # A router serves the path with and without `root_path`.
    paths = readings(path, without_prefix(path, scope.get("root_path", "")), prefix)

    def header(name: str) -> str:
        return (_first_header(name, scope) or b"").decode("latin-1")

    return HttpRequest.read(scope.get("method", "GET"), paths, _address(scope), header)


def _own_prefix(app: App) -> str | None:
    """Middleware around an application runs before that has told the scope its prefix."""
    layer: object = app
    # By convention, each middleware keeps the next layer in `app`.
    for _ in range(_LAYERS_MAX):
        # Flask has no `router`, and its `root_path` is a folder.
        if isinstance(root_path := getattr(layer, "root_path", None), str) and hasattr(
            layer, "router"
        ):
            return root_path
        if (layer := getattr(layer, "app", None)) is None:
            break
    django = sys.modules.get("django.conf")
    return django.settings.FORCE_SCRIPT_NAME if django and django.settings.configured else None


def _address(scope: Scope) -> str | None:
    """A server has no address for a unix socket, nor for a connection that was reset at once."""
    if client := scope.get("client"):
        return str(client[0])
    _, port = scope.get("server") or (None, None)
    return None if port is None else _LOST_ADDRESS


def _first_header(name: str, scope: Scope) -> bytes | None:
    """Applications read the first copy of a header, so a second must not change the key."""
    wanted = name.encode()
    return next((value for field, value in scope["headers"] if field.lower() == wanted), None)


async def _refuse(scope: Scope, send: Send, refusal: Refusal) -> None:
    kind = "http.response" if scope["type"] == "http" else "websocket.http.response"
    if scope["type"] == "websocket" and kind not in (scope.get("extensions") or {}):
        # Without that extension, the server can only answer 403.
        await send({"type": "websocket.close"})
        return
    start = {"status": refusal.status.value, "headers": _encode(refusal.headers)}
    await send({"type": f"{kind}.start", **start})
    await send({"type": f"{kind}.body", "body": refusal.body})


def _encode(headers: Headers) -> list[tuple[bytes, bytes]]:
    return [(name.encode("latin-1"), value.encode("latin-1")) for name, value in headers]


def _decode(headers: Iterable[tuple[bytes, bytes]]) -> Headers:
    return [(str(name, "latin-1"), str(value, "latin-1")) for name, value in headers]
