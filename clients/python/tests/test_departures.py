"""Callers that leave a queue, and WebSockets that close."""

import socket
import subprocess
import sys
from collections.abc import Iterable
from contextlib import suppress
from typing import Any

import anyio
import pytest
from frames import Request, decision
from scripted_node import PATIENCE_S, Script, ScriptedNode, allow, by_op, wait_until
from starlette.websockets import WebSocket, WebSocketDisconnect
from test_middleware import PACKAGE, Sent, asgi_scope
from test_outcome import LOGIN, costs

from rlnode import AsyncClient, Client, asgi, wsgi

LAYERS = [[{}], [LOGIN], [{**LOGIN, "endpoint": lambda _: "outer"}, {}]]
on_both_loops = pytest.mark.parametrize("backend", ["asyncio", "trio"])


def queueing(delay_s: float) -> Script:
    def respond(request: Request) -> list[bytes]:
        (record,) = request.records
        delay_ns = 0 if record.endpoint == "outer" else round(delay_s * 1e9)
        return [request.reply(decision(delay_ns=delay_ns))]

    return by_op(respond, commit=allow)


def await_commits(node: ScriptedNode) -> None:
    wait_until(lambda: len(costs(node, "commit")) == len(costs(node, "reserve")))


async def serve_asgi(
    node: ScriptedNode, app: Any, layers: Any, kind: str, unread: Any
) -> list[asgi.Message]:
    """The server has the messages in `unread`, and then waits for more."""
    sent: list[asgi.Message] = []
    answered = anyio.Event()

    async def receive() -> asgi.Message:
        if not unread:
            await anyio.sleep_forever()
        if unread[0]["type"] == "websocket.receive":
            await answered.wait()
        return dict(unread.pop(0))

    async def send(message: asgi.Message) -> None:
        sent.append(message)
        answered.set()

    async with AsyncClient(timeout_s=PATIENCE_S) as client:
        for options in reversed(layers):
            app = asgi.RateLimitMiddleware(app, client, **options)
        with anyio.fail_after(PATIENCE_S), suppress(WebSocketDisconnect):
            await app({**asgi_scope(Sent()), "type": kind}, receive, send)
        await anyio.to_thread.run_sync(await_commits, node)
    return sent


def serve_wsgi(node: ScriptedNode, app: Any, layers: Any, has_left: bool, **more: str) -> list[str]:
    """Returns the status lines."""
    starts: list[str] = []
    server, caller = socket.socketpair()
    with Client(timeout_s=PATIENCE_S) as client, server, caller:
        for options in reversed(layers):
            app = wsgi.RateLimitMiddleware(app, client, **options)
        if has_left:
            caller.close()
        environ = {"REQUEST_METHOD": "GET", "gunicorn.socket": server, **more}
        with suppress(StopIteration, ZeroDivisionError):
            body = app(environ, lambda line, *_: starts.append(line))
            list(body)
            getattr(body, "close", list)()
        await_commits(node)
    return starts


@on_both_loops
@pytest.mark.parametrize("layers", LAYERS)
@pytest.mark.parametrize(("kind", "first"), [("http", "request"), ("websocket", "connect")])
def test_asgi_drops_a_queued_request_whose_caller_has_left(
    node: ScriptedNode, backend: str, layers: Any, kind: str, first: str
) -> None:
    """It ran, so a `POST` that had timed out and was sent again ran twice."""

    async def app(*_: object) -> None:
        pytest.fail("the application has run")

    node.respond = queueing(2 * PATIENCE_S)
    unread = [{"type": f"{kind}.{first}"}, {"type": f"{kind}.disconnect"}]
    sent = anyio.run(serve_asgi, node, app, layers, kind, unread, backend=backend)
    assert [it.get("status") for it in sent] == ([499, None] if kind == "http" else [None])
    assert costs(node, "commit") == [{"failures": 0}] * (layers != [{}])


@on_both_loops
@pytest.mark.parametrize("layers", LAYERS)
def test_asgi_keeps_the_body_of_a_queued_request(
    node: ScriptedNode, backend: str, layers: Any
) -> None:
    async def echo(_: asgi.Scope, receive: asgi.Receive, send: asgi.Send) -> None:
        body = b"".join([(await receive())["body"] for _ in range(2)])
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": body})

    node.respond = queueing(0.05)
    unread = [
        {"type": "http.request", "body": b"ab", "more_body": True},
        {"type": "http.request", "body": b"cd"},
    ]
    sent = anyio.run(serve_asgi, node, echo, layers, "http", unread, backend=backend)
    assert sent[-1]["body"] == b"abcd"


@pytest.mark.parametrize("layers", LAYERS)
@pytest.mark.parametrize(("has_left", "status"), [(True, "499"), (False, "200")])
def test_wsgi_runs_a_queued_request_only_for_a_caller(
    node: ScriptedNode, layers: Any, has_left: bool, status: str
) -> None:
    def app(_: wsgi.Environ, start: Any) -> Iterable[bytes]:
        start("200 OK", [])
        return []

    node.respond = queueing(0.01)
    assert [it[:3] for it in serve_wsgi(node, app, layers, has_left)] == [status]
    assert costs(node, "commit") == [{"failures": 0}] * (layers != [{}])


@on_both_loops
@pytest.mark.parametrize("delay_s", [0, 0.05])
@pytest.mark.parametrize("closer", ["caller", "application"])
def test_orderly_websocket_is_no_failure_and_frees_its_slot_at_the_close(
    node: ScriptedNode, backend: str, delay_s: float, closer: str
) -> None:
    """Starlette raises an exception at the close, which counted as a failure."""
    texts = []

    async def chat(scope: asgi.Scope, receive: asgi.Receive, send: asgi.Send) -> None:
        websocket = WebSocket(scope, receive, send)
        await websocket.accept()
        texts.append(await websocket.receive_text())
        assert not costs(node, "commit")
        try:
            await (websocket.receive_text() if closer == "caller" else websocket.close())
        finally:
            await anyio.to_thread.run_sync(await_commits, node)

    node.respond = queueing(delay_s)
    unread: list[asgi.Message] = [
        {"type": "websocket.connect"},
        {"type": "websocket.receive", "text": "hi"},
        {"type": "websocket.disconnect", "code": 1000},
    ]
    anyio.run(serve_asgi, node, chat, [LOGIN], "websocket", unread, backend=backend)
    assert (texts, costs(node, "commit")) == (["hi"], [{"failures": 0}])


def test_refused_websocket_is_a_failure(node: ScriptedNode) -> None:
    async def refuse(_: asgi.Scope, __: asgi.Receive, send: asgi.Send) -> None:
        await send({"type": "websocket.close"})

    anyio.run(serve_asgi, node, refuse, [LOGIN], "websocket", [{"type": "websocket.connect"}])
    assert costs(node, "commit") == [{"failures": 1}]


@pytest.mark.parametrize(
    ("upgrade", "ending", "failures"),
    [
        ("WebSocket", StopIteration, 0),
        ("websocket", None, 0),
        ("websocket", "200 OK", 0),
        ("websocket", "401 Unauthorized", 1),
        ("websocket", ZeroDivisionError, 0),
        ("", StopIteration, 0),
        ("", "200 OK", 1),
    ],
)
def test_wsgi_websocket_that_takes_the_connection_is_no_failure(
    node: ScriptedNode, upgrade: str, ending: Any, failures: int
) -> None:
    """The first three are how flask-sock ends on gunicorn, eventlet and Werkzeug."""

    def app(_: wsgi.Environ, start: Any) -> Iterable[bytes]:
        if isinstance(ending, type):
            raise ending
        if ending:
            start(ending, [])
        return []

    serve_wsgi(node, app, [LOGIN], True, HTTP_UPGRADE=upgrade)
    assert costs(node, "commit") == [{"failures": failures}]


@pytest.mark.parametrize("patch", ["gevent.monkey.patch_all", "eventlet.monkey_patch"])
def test_green_threads_notice_a_hang_up(patch: str) -> None:
    """Their replacements of `poll` hid it, so abandoned requests ran."""
    code = f"""import {patch.rpartition(".")[0]}; {patch}()
import socket
from rlnode._wsgi_hold import has_hung_up
server, caller = socket.socketpair()
assert not has_hung_up({{"gunicorn.socket": server}})
caller.close()
assert has_hung_up({{"gunicorn.socket": server}})"""
    subprocess.run([sys.executable, "-B", "-c", code], cwd=PACKAGE, check=True)
