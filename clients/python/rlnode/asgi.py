"""Middleware for ASGI applications on asyncio or trio, such as FastAPI, Starlette and Django."""

import inspect
import sys
from collections.abc import Awaitable, Callable, Iterable, MutableMapping
from contextlib import suppress
from functools import cached_property, partial
from http import HTTPStatus
from typing import Any, TypeVar

from ._asgi_hold import BODIES, AsgiHold
from ._asgi_inbox import Inbox
from ._async_client import AsyncClient
from ._failures import LocalFailures
from ._forwarding import HeaderList, Headers, Verdict
from ._http import HttpRequest, Responder
from ._keys import behind_local_proxy, is_loopback, without_port
from ._model import Answer, Attributes, Cost, Error
from ._outcome import Outcome, unit_of
from ._passage import Passage
from ._paths import routed_paths, without_prefix
from ._report import Report
from ._reservation import AsyncReservation
from ._responses import (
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
    """Forwards each HTTP request and WebSocket handshake to the node, which decides on it.

    The application finds the `Answer` in `scope["state"]["rlnode"]`. Each function receives the
    request's scope, and may be async.

    Args:
        app: The application to limit.
        client: The default is `AsyncClient()`.
        key_header: The name of a header that has the key. `Authorization` loses its scheme.
        key: Returns the key. Without it and `key_header`, the node's file selects the key,
            which is the caller's address by default. If they find no key, the request has the
            key `-`, and counts under its address.
        endpoint: Replaces the default endpoint, the method and path.
        attributes: Returns attributes in addition to those that the node reads.
        cost: Returns the cost. The default is one request.
        skip: Returns whether the request passes without a check.
        prefix: A prefix of the path that the application strips itself, if it is there. The default
            is FastAPI's `root_path` or Django's `FORCE_SCRIPT_NAME`.
        outcome: Counts failures, and holds slots until the response ends.
        on_denied: Also receives the answer, and returns the response in place of a denial: an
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
        if key_header and key:
            raise ValueError("give `key` or `key_header`, not both")
        self.app = app
        self.client = client or AsyncClient()
        functions = {"attributes": attributes, "key": key, "endpoint": endpoint, "cost": cost}
        self._functions = [(name, it) for name, it in functions.items() if it]
        self._key_header = (key_header or "").lower().encode()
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
        passage: Passage[AsgiHold] = Passage(scope, self._given_client, request)
        try:
            if self._key_header:
                request.handle_key_header(self._key_header, _lines(scope, self._key_header))
            for name, function in self._functions:
                value = function(scope)
                is_text = isinstance(value, (bytes, str))
                request.handle_option(name, value if is_text else await _resolve(value))
            verdict = None if passage.join(self._outcome) else await self.client._forward(request)
        except Error as error:
            return await _refuse(scope, send, self._responder.refuse_error(request, error))
        if verdict is None:
            return await self.app(scope, receive, send)
        if self._outcome:
            passage.hold = await self._hold(self._outcome, request, verdict)
        answer = verdict.answer
        if answer.limit_name or not request.notes:
            scope.setdefault("state", {})["rlnode"] = answer
        if refusal := self._responder.handle_verdict(request, verdict):
            return await _refuse(scope, send, await self._reword(scope, receive, answer, refusal))
        send = partial(_send, self._responder, request, verdict, passage.hold, send)
        app = self.app
        if passage.hold or answer.delay_ns:
            app = partial(self._run_watched, passage, answer)
        with passage:
            if not verdict.token:
                return await app(scope, receive, send)
            report = _AsgiReport(Report(verdict, request.method), self.client, send)
            return await report.run(app, scope, receive)

    def _read(self, scope: Scope) -> HttpRequest:
        path = scope["path"].encode("utf-8", "surrogatepass")
        # A router serves the path with and without `root_path`.
        routed = without_prefix(path, root) if (root := scope.get("root_path")) else path
        prefix = self._prefix or (self._router.root_path if self._router else _django_prefix())
        hosts = _lines(scope, b"host")
        request = HttpRequest(
            scope.get("method", "GET"),
            routed_paths(path, routed, prefix),
            scope.get("query_string", b""),
            _address(scope),
            hosts[0] if hosts else b"",
            scope,
            _select,
        )
        if (origins := _lines(scope, b"origin")) and origins[0]:
            request.handle_origin(origins[0], _lines)
        return request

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
            # If the caller is still there, the application has broken off its response.
            if is_http and hold and not (hold.is_complete or inbox.hung_up.is_set):
                hold.handle_exception()
        except BaseException as error:
            if hold and isinstance(error, Exception):
                hold.handle_exception()
            elif hold:
                hold.handle_cancellation()
            raise
        finally:
            inbox.close()
            if hold:
                await hold.end()

    async def _reword(
        self, scope: Scope, receive: Receive, answer: Answer, refusal: Refusal
    ) -> Refusal:
        if not (self._on_denied and refusal.is_denial):
            return refusal
        try:
            result = self._on_denied(scope, answer)
            response = await result if isinstance(result, Awaitable) else result
            return complete_refusal(await _record(response, scope, receive), refusal)
        except Exception as error:
            self._responder.handle_own_refusal_error(error)
            return refusal

    async def _hold(
        self, outcome: Outcome, request: HttpRequest, verdict: Verdict
    ) -> AsgiHold | None:
        """Returns the hold of a request that may pass. Without a node, it may deny the request."""
        client = self.client
        count = reservation = None
        if verdict.answer.silence and unit_of(outcome) and client._has_default_policy:
            verdict.answer, count = self._failures.admit(verdict.answer, request)
        if verdict.grant is not None:
            reservation = AsyncReservation(verdict.grant, client._settle, client._commit_strictly)
        if verdict.answer and verdict.answer.delay_ns is not None:
            hold = AsgiHold(outcome, reservation, request.method, self._responder.warn)
            hold.count_locally = count
            return hold
        if reservation is not None:
            with suppress(Error):
                await reservation.release()
        return None


class _AsgiReport:
    """Runs an application, and sends the reports about its response."""

    def __init__(self, report: Report, client: AsyncClient, send: Send) -> None:
        self._report = report
        self._client = client
        self._send_message = send
        self._stated_bytes = 0

    async def run(self, app: App, scope: Scope, receive: Receive) -> None:
        try:
            await app(scope, receive, self._pass_on)
        except Exception:
            if not self._report.status:
                await self._send(self._report.poll_exception())
            raise
        finally:
            await self._send(self._report.poll_body())

    async def _pass_on(self, message: Message) -> None:
        kind, report = message["type"], self._report
        if kind in _RESPONSE_STARTS:
            message = {**message, "headers": list(message.get("headers", ()))}
            headers = _decode(message["headers"])
            length = next((it for name, it in headers if name.lower() == "content-length"), "")
            self._stated_bytes = int(length) if length.isdecimal() else 0
            await self._send(report.poll_head(message.get("status", 101), headers))
        elif kind == "websocket.close" and not report.status:
            # The server refuses the handshake with this status.
            await self._send(report.poll_head(HTTPStatus.FORBIDDEN, []))
        await self._send_message(message)
        if kind in BODIES:
            size = len(message.get("body", b""))
            if not kind.endswith(".body"):
                # The server sends a file, whose size only the head may state.
                size = message.get("count") or self._stated_bytes
            report.handle_body(size)
            if not message.get("more_body"):
                await self._send(report.poll_body())

    async def _send(self, record: bytes | None) -> None:
        if record:
            with suppress(Error):
                await self._client._settle(record)


async def _send(
    responder: Responder,
    request: HttpRequest,
    verdict: Verdict,
    hold: AsgiHold | None,
    send: Send,
    message: Message,
) -> None:
    if message["type"] in _RESPONSE_STARTS:
        raw = list(message.get("headers", ()))
        status, own = message.get("status", 101), _decode(raw)
        if hold:
            hold.handle_start(status, own)
        raw += _encode(responder.handle_response(request, verdict, status, own))
        message = {**message, "headers": raw}
    if not hold:
        return await send(message)
    await hold.handle_message(message)
    try:
        return await send(message)
    except OSError:
        hold.handle_failed_write()
        raise


async def _resolve(result: object) -> object:
    return await result if inspect.isawaitable(result) else result


def _django_prefix() -> str | None:
    django = sys.modules.get("django.conf")
    return django.settings.FORCE_SCRIPT_NAME if django and django.settings.configured else None


def _address(scope: Scope) -> str:
    host, port = scope.get("client") or (None, None)
    peer = without_port(str(host)) if host else ""
    if not peer:
        # A server has no address for a unix socket, nor for a connection that was reset at once.
        _, own_port = scope.get("server") or (None, None)
        if own_port is not None:
            return _LOST_ADDRESS
    # A server that takes the address from a named proxy reports the port 0.
    elif port == 0 or not is_loopback(peer):
        return peer
    forwarded_for = _lines(scope, b"x-forwarded-for")
    return behind_local_proxy(peer, forwarded_for) if forwarded_for else peer


def _select(scope: Scope, names: HeaderList) -> list[tuple[bytes, bytes]]:
    return [(names[field], value) for field, value in scope["headers"] if names[field]]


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


def _encode(headers: Iterable[tuple[str, str]]) -> list[tuple[bytes, bytes]]:
    return [(name.encode("latin-1"), value.encode("latin-1")) for name, value in headers]


def _decode(headers: Iterable[tuple[bytes, bytes]]) -> Headers:
    return [(str(name, "latin-1"), str(value, "latin-1")) for name, value in headers]
