"""Middleware for ASGI applications on asyncio or trio, such as FastAPI, Starlette and Django."""

import inspect
import sys
from collections.abc import Awaitable, Callable, Iterable, MutableMapping
from contextlib import suppress
from functools import cached_property, partial
from http import HTTPStatus
from typing import Any, TypeVar

from ._asgi_hold import AsgiHold
from ._asgi_inbox import Inbox
from ._async_client import AsyncClient
from ._failures import LocalFailures
from ._http import HttpRequest, Responder, choose, to_peeks
from ._keys import behind_unix_peer, header_key
from ._model import Answer, Attributes, BusyError, Check, Cost, CredentialError, Error
from ._outcome import HANDOVER_WAIT_S, Outcome, unit_of
from ._passage import Passage
from ._paths import readings, without_prefix
from ._reservation import AsyncReservation
from ._responses import (
    Headers,
    PlainResponse,
    Refusal,
    complete_refusal,
    from_plain,
    refuse_abandoned,
)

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


class RateLimitMiddleware:
    """Sends one check for each HTTP request and WebSocket handshake.

    The application finds the `Answer` in `scope["state"]["rlnode"]`. Each function receives the
    request's scope, and may be async.

    Args:
        app: The application to limit.
        client: The default is `AsyncClient()`.
        key_header: The name of a header that has the key. `Authorization` loses its scheme.
        key: Returns the key. Without it and `key_header`, the key is the client's address.
            A request without a key has the key `-`, and counts under its address.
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
        self._functions = [(name, it) for name, it in functions.items() if it]
        self._skip = skip
        self._prefix = prefix
        self._given_client = client
        self._outcome = outcome
        self._on_denied = on_denied
        self._responder = Responder(has_headers=headers)
        self._failures = LocalFailures()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        is_request = scope["type"] in ("http", "websocket")
        if not is_request or (self._skip and await _resolve(self._skip(scope))):
            return await self.app(scope, receive, send)
        request = self._read(scope)
        try:
            given = {}
            for name, function in self._functions:
                value = function(scope)
                given[name] = value if isinstance(value, (bytes, str)) else await _resolve(value)
            checks = request.to_checks(given)
            passage: Passage[AsgiHold] = Passage(
                scope, self._given_client, checks, "endpoint" not in given
            )
            if self._outcome:
                answer = await self._hold(self._outcome, passage, request)
            else:
                answer = await self._ask(passage, self.client.send)
        except Error as error:
            return await _refuse(scope, send, self._responder.refuse_error(request, error))
        if answer is None:
            return await self.app(scope, receive, send)
        scope.setdefault("state", {})["rlnode"] = answer
        if refusal := self._responder.handle_answer(request, answer):
            return await _refuse(scope, send, await self._reword(scope, receive, answer, refusal))
        send = partial(_send, self._responder, request, answer, passage.hold, send)
        with passage:
            if passage.hold or answer.delay_ns:
                return await self._run_watched(passage, answer, scope, receive, send)
            return await self.app(scope, receive, send)

    def _read(self, scope: Scope) -> HttpRequest:
        path = scope["path"].encode("utf-8", "surrogatepass")
        # A router serves the path with and without `root_path`.
        routed = without_prefix(path, root) if (root := scope.get("root_path")) else path
        prefix = self._prefix or (self._router.root_path if self._router else _django_prefix())
        client = scope.get("client")
        ip = str(client[0]) if client and client[0] else _lacking_address(scope)
        paths = readings(path, routed, prefix)
        return HttpRequest.read(scope.get("method", "GET"), paths, ip, scope, _lines)

    @cached_property
    def _router(self) -> Any:
        """Middleware around an application runs before that has told the scope its prefix."""
        layer: object = self.app
        # By convention, each middleware keeps the next layer in `app`.
        for _ in range(_LAYERS_MAX):
            # Flask has no `router`, and its `root_path` is a folder.
            if isinstance(getattr(layer, "root_path", None), str) and hasattr(layer, "router"):
                return layer
            layer = getattr(layer, "app", None)
        return None

    async def _run_watched(
        self, passage: Passage[AsgiHold], answer: Answer, scope: Scope, receive: Receive, send: Send
    ) -> None:
        """Runs the application after any wait in a queue, and looks out for a hang-up."""
        hold, is_http = passage.hold, scope["type"] == "http"
        inbox = Inbox(receive, hold.handle_hang_up if hold else None)
        if answer.delay_s or (is_http and hold and hold.counts_hang_up):
            receive = inbox.receive
            # The first read sends `100 Continue`, which is the application's decision.
            if not _lines(scope, b"expect"):
                inbox.open()
        try:
            if answer.delay_s and await inbox.hung_up.wait(answer.delay_s):
                passage.handle_abandoned()
                # Outer layers expect a response, although the server may not take it. Not every
                # server can refuse a handshake with this status, so that is just closed.
                with suppress(OSError):
                    await _refuse({"type": scope["type"]}, send, refuse_abandoned())
                return
            if not is_http:
                inbox.close()
                receive = partial(hold.receive_on_websocket, receive) if hold else receive
            await self.app(scope, receive, send)
        except BaseException:
            if hold:
                hold.handle_exception()
            raise
        finally:
            inbox.close()
            if hold:
                await hold.end()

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

    async def _hold(
        self, outcome: Outcome, passage: Passage[AsgiHold], request: HttpRequest
    ) -> Answer | None:
        """Like `_ask`, but reserves, and gives an admitted passage its hold."""
        held: list[AsyncReservation] = []

        async def reserve(check: Check) -> Answer:
            reservation = await self.client._reserve_strictly(check, outcome.ttl_s)
            if reservation.id:
                held.append(reservation)
            return reservation.answer

        try:
            answer, count = await self._ask(passage, reserve), None
            if answer and answer.silence and unit_of(outcome) and self.client._has_default_policy:
                answer, count = self._failures.admit(answer, request.ip, passage.checks[0].endpoint)
            if answer and answer.delay_ns is not None:
                passage.hold = AsgiHold(outcome, held, request.method, self._responder.warn)
                passage.hold.count_locally = count
            return answer
        finally:
            # One reading may be reserved although another keeps the request from the application.
            for reservation in () if passage.hold else held:
                with suppress(Error):
                    await reservation.release()

    async def _ask(
        self, passage: Passage[AsgiHold], spend: Callable[[Check], Awaitable[Answer]]
    ) -> Answer | None:
        """Returns `None` if outer middleware has done all that this one would."""
        checks = passage.checks
        try:
            if passage.is_nested and await self._join_outer(passage):
                return None
            checks = passage.to_readings(self._outcome)
            if len(checks) > 1:
                checks = choose(checks, await self.client.batch(to_peeks(checks)))
            for check in checks:
                answer = await spend(check)
                if not answer.allowed or answer.silence:
                    break
        except BusyError:
            return self.client._core.deny(checks[0], "overloaded")
        except CredentialError as error:
            self._responder.handle_credential_error(error)
            return self.client.fall_back(checks[0], error)
        return answer

    async def _join_outer(self, passage: Passage[AsgiHold]) -> bool:
        if peeks := passage.mount_peeks():
            peeked = await self.client.batch(peeks)
            passage.handle_mount_peeks(peeked, is_strict=self._outcome is not None)
        if passage.join(self._outcome):
            return True
        for hold in passage.replaced_holds():
            await hold.end(HANDOVER_WAIT_S)
        return False


async def _send(
    responder: Responder,
    request: HttpRequest,
    answer: Answer,
    hold: AsgiHold | None,
    send: Send,
    message: Message,
) -> None:
    if message["type"] in _RESPONSE_STARTS:
        raw = list(message.get("headers", ()))
        status, own = message.get("status", 101), _decode(raw)
        if hold:
            hold.handle_start(status, own)
        raw += _encode(responder.handle_response(request, answer, status, own))
        message = {**message, "headers": raw}
    if hold:
        await hold.handle_message(message)
    await send(message)


async def _resolve(result: object) -> object:
    return await result if inspect.isawaitable(result) else result


def _django_prefix() -> str | None:
    django = sys.modules.get("django.conf")
    return django.settings.FORCE_SCRIPT_NAME if django and django.settings.configured else None


def _lacking_address(scope: Scope) -> str | None:
    """A server has no address for a unix socket, nor for a connection that was reset at once."""
    _, port = scope.get("server") or (None, None)
    return behind_unix_peer(_lines(scope, b"x-forwarded-for")) if port is None else _LOST_ADDRESS


def _header_key(name: bytes, scope: Scope) -> bytes:
    return header_key(name, _lines(scope, name))


def _lines(scope: Scope, name: bytes) -> list[bytes]:
    return [value for field, value in scope["headers"] if field.lower() == name]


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
