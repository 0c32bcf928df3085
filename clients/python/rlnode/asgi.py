"""Middleware for ASGI applications on asyncio or trio, such as FastAPI, Starlette and Django."""

import inspect
import sys
from collections.abc import Awaitable, Callable, Iterable, MutableMapping
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from typing import Any, TypeVar

from ._asgi_hold import AsgiHold
from ._async_client import AsyncClient
from ._http import HttpRequest, Responder, choose, to_peeks
from ._model import (
    Answer,
    Attributes,
    BusyError,
    Check,
    Cost,
    CredentialError,
    Error,
    UnfitRequestError,
)
from ._outcome import HANDOVER_WAIT_S, Outcome
from ._passage import Passage
from ._paths import readings, without_prefix
from ._reservation import AsyncReservation
from ._responses import Headers, PlainResponse, Refusal, complete_refusal, from_plain
from ._tasks import sleep

__all__ = ["RateLimitMiddleware"]

Scope = MutableMapping[str, Any]
Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
App = Callable[[Scope, Receive, Send], Awaitable[None]]

_T = TypeVar("_T")
_From = Callable[[Scope], _T | Awaitable[_T]]
_Response = App | PlainResponse

_RESPONSE_STARTS = ("http.response.start", "websocket.accept", "websocket.http.response.start")
_LOST_ADDRESS = "0.0.0.0"
_LAYERS_MAX = 32
# Proxies and HTTP/2 spread these lists over several lines, so honest callers repeat them.
_LIST_HEADERS = (b"cookie", b"forwarded", b"x-forwarded-for")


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
        outcome: Counts failures, and holds slots until the response ends.
        on_denied: Also receives the answer, and returns the response in place of a 429: an
            application such as Starlette's `Response`, or a tuple of status, headers and body.
        headers: Whether to send `RateLimit*` and `X-RateLimit-*`. A refusal keeps `Retry-After`.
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
        outcome: Outcome | None = None,
        on_denied: Callable[[Scope, Answer], _Response | Awaitable[_Response]] | None = None,
        headers: bool = True,
    ) -> None:
        if not isinstance(outcome, Outcome | None):
            raise TypeError(f"`{outcome!r}` is not an `Outcome`; write `Outcome([401, 403])`")
        if key_header:
            if key:
                raise ValueError("give `key` or `key_header`, not both")
            key = partial(_header_key, key_header.lower().encode())
        self.app = app
        self.client = client or AsyncClient()
        functions = {"attributes": attributes, "key": key, "endpoint": endpoint, "cost": cost}
        self._functions = {name: it for name, it in functions.items() if it}
        self._skip = skip
        self._prefix = prefix
        self._given_client = client
        self._outcome = outcome
        self._on_denied = on_denied
        self._responder = Responder(has_headers=headers)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        is_request = scope["type"] in ("http", "websocket")
        if not is_request or (self._skip and await _call(self._skip, scope)):
            return await self.app(scope, receive, send)
        request = _read(scope, self._prefix or _own_prefix(self.app))
        try:
            given = {name: await _call(it, scope) for name, it in self._functions.items()}
            checks = request.to_checks(given)
            passage: Passage[AsgiHold] = Passage(
                scope, self._given_client, checks, "endpoint" not in given
            )
            answer = await self._admit(passage, request.method)
        except Error as error:
            return await _refuse(scope, send, self._responder.refuse_error(request, error))
        if answer is None:
            return await self.app(scope, receive, send)
        scope.setdefault("state", {})["rlnode"] = answer
        if refusal := self._responder.handle_answer(request, answer):
            return await _refuse(scope, send, await self._reword(scope, receive, answer, refusal))
        send = self._to_send(send, request, answer, passage.hold)
        with passage.admitted():
            if passage.hold is None:
                return await self._run(answer, scope, receive, send)
            # The first read sends `100 Continue`, which is the application's decision.
            reads_ahead = _first_header("expect", scope) is None
            async with passage.hold.watching(receive, reads_ahead=reads_ahead) as watched:
                return await self._run(answer, scope, watched, send)

    async def _run(self, answer: Answer, scope: Scope, receive: Receive, send: Send) -> None:
        if answer.delay_s:
            await sleep(answer.delay_s)
        await self.app(scope, receive, send)

    def _to_send(
        self, send: Send, request: HttpRequest, answer: Answer, hold: AsgiHold | None
    ) -> Send:
        async def send_with_headers(message: Message) -> None:
            if message["type"] in _RESPONSE_STARTS:
                raw = list(message.get("headers", ()))
                status, own = message.get("status", 101), _decode(raw)
                self._responder.handle_response(request, status, own)
                if hold:
                    hold.handle_start(status, own)
                added = self._responder.added_headers(answer, own)
                message = {**message, "headers": raw + _encode(added)}
            if hold:
                await hold.handle_message(message)
            await send(message)

        return send_with_headers

    async def _reword(
        self, scope: Scope, receive: Receive, answer: Answer, refusal: Refusal
    ) -> Refusal:
        if not self._on_denied or refusal.status != HTTPStatus.TOO_MANY_REQUESTS:
            return refusal
        try:
            result = self._on_denied(scope, answer)
            response = await result if isinstance(result, Awaitable) else result
            return complete_refusal(await _record(response, scope, receive), refusal)
        except Exception as error:
            self._responder.handle_own_refusal_error(error)
            return refusal

    async def _admit(self, passage: Passage[AsgiHold], method: str) -> Answer | None:
        """Returns `None` if outer middleware has done all that this one would."""
        outcome = self._outcome
        held: list[AsyncReservation] = []
        try:
            answer = await self._ask(passage, held)
            if outcome and answer and answer.delay_ns is not None:
                passage.hold = AsgiHold(outcome, held, method, self._responder.warn)
            return answer
        finally:
            # One reading may be reserved although another keeps the request from the application.
            for reservation in () if passage.hold else held:
                with suppress(Error):
                    await reservation.release()

    async def _ask(self, passage: Passage[AsgiHold], held: list[AsyncReservation]) -> Answer | None:
        checks, is_strict = passage.checks, self._outcome is not None
        try:
            if peeks := passage.mount_peeks():
                passage.handle_mount_peeks(await self.client.batch(peeks), is_strict=is_strict)
            if passage.join(self._outcome):
                return None
            for hold in passage.replaced_holds():
                await hold.end(HANDOVER_WAIT_S)
            checks = passage.to_readings(self._outcome)
            if len(checks) > 1:
                checks = choose(checks, await self.client.batch(to_peeks(checks)))
            for check in checks:
                answer = await self._spend(check, held)
                if not answer or answer.silence:
                    break
        except BusyError:
            return self.client._core.deny(checks[0], "overloaded")
        except CredentialError as error:
            self._responder.handle_credential_error(error)
            return self.client.fall_back(checks[0], error)
        return answer

    async def _spend(self, check: Check, held: list[AsyncReservation]) -> Answer:
        if self._outcome is None:
            return await self.client.send(check)
        reservation = await self.client._reserve_strictly(check, self._outcome.ttl_s)
        if reservation.id:
            held.append(reservation)
        return reservation.answer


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


def _header_key(name: bytes, scope: Scope) -> bytes | None:
    lines: list[bytes] = [value for field, value in scope["headers"] if field.lower() == name]
    # The application might serve another key than the one that is counted.
    if any(line != lines[0] for line in lines) and name not in _LIST_HEADERS:
        raise UnfitRequestError("the key header is repeated; send it once")
    return lines[0] if lines else None


def _first_header(name: str, scope: Scope) -> bytes | None:
    wanted = name.encode()
    return next((value for field, value in scope["headers"] if field.lower() == wanted), None)


async def _record(response: _Response, scope: Scope, receive: Receive) -> Refusal:
    """Nothing is sent yet, so the standard refusal can still replace a response that fails."""
    if isinstance(response, tuple):
        return from_plain(response)
    messages: list[Message] = []

    async def keep(message: Message) -> None:
        messages.append(message)

    await response({"method": "GET", **scope, "type": "http", "extensions": {}}, receive, keep)
    start, *chunks = messages
    body = b"".join(it.get("body", b"") for it in chunks)
    return Refusal(start["status"], _decode(start.get("headers", ())), body)


async def _refuse(scope: Scope, send: Send, refusal: Refusal) -> None:
    kind = "http.response" if scope["type"] == "http" else "websocket.http.response"
    if scope["type"] == "websocket" and kind not in (scope.get("extensions") or {}):
        # Without that extension, the server can only answer 403.
        await send({"type": "websocket.close"})
        return
    start = {"status": int(refusal.status), "headers": _encode(refusal.headers)}
    await send({"type": f"{kind}.start", **start})
    await send({"type": f"{kind}.body", "body": refusal.body})


def _encode(headers: Headers) -> list[tuple[bytes, bytes]]:
    return [(name.encode("latin-1"), value.encode("latin-1")) for name, value in headers]


def _decode(headers: Iterable[tuple[bytes, bytes]]) -> Headers:
    return [(str(name, "latin-1"), str(value, "latin-1")) for name, value in headers]
