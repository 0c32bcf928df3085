"""Counting by outcome, reports, nested middleware and the application's own refusal."""

import asyncio
import importlib
import runpy
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any
from unittest.mock import AsyncMock, Mock

import anyio
import anyio.lowlevel
import flask
import pytest
from fastapi import FastAPI
from fastapi.responses import PlainTextResponse
from frames import RESERVES, Op, Report, decision, settled
from scripted_node import PATIENCE_S, ScriptedNode, by_op, in_turn, overloaded, replying, wait_until
from test_middleware import Sent, asgi_app, asgi_scope, call_asgi, call_wsgi, forwards, wsgi_app

from rlnode import AsyncClient, BusyError, Client, Outcome, asgi, wsgi
from rlnode._asgi_inbox import READ_AHEAD_BYTES_MAX
from rlnode._outcome import Hold

LOGIN = {"outcome": Outcome([401, 403])}


@dataclass
class Script:
    """A response of two chunks, and what happens between them."""

    status: int = 200
    """With 0, the application raises an exception instead."""
    header: tuple[str, str] = ("x", "y")
    length: int = 4
    method: str = "POST"
    hangs_up: bool = False
    crashes: bool = False
    waits_for: Callable[[], object] = lambda: True


def costs(node: ScriptedNode, op: Op) -> list[dict[str, int]]:
    if op == "reserve":
        return [it.costs for it in forwards(node) if it.mode == RESERVES]
    return [it.costs for it in node.records if it.op == op]


def play_wsgi(script: Script, layers: Any, is_over: Callable[[], bool]) -> None:
    def respond(_: wsgi.Environ, start: Any) -> Iterator[bytes]:
        if not script.status:
            raise ZeroDivisionError
        start(f"{script.status} -", [("Content-Length", str(script.length)), script.header])
        yield b"ab"
        wait_until(script.waits_for)
        if script.crashes:
            raise ZeroDivisionError
        yield b"cd"

    app: Any = respond
    with Client(timeout_s=PATIENCE_S) as client:
        for options in reversed(layers):
            app = wsgi.RateLimitMiddleware(app, client, **options)
        body = app({"REQUEST_METHOD": script.method}, lambda *_: None)
        with suppress(ZeroDivisionError):
            for _ in body:
                if script.hangs_up:
                    break
        getattr(body, "close", list)()
        wait_until(is_over)


async def play_asgi(script: Script, layers: Any, is_over: Callable[[], bool]) -> None:
    hung_up, unread = anyio.Event(), [{"type": "http.request"}]

    async def receive() -> asgi.Message:
        if unread:
            return unread.pop()
        await hung_up.wait()
        return {"type": "http.disconnect"}

    async def respond(_: asgi.Scope, __: asgi.Receive, send: asgi.Send) -> None:
        if not script.status:
            raise ZeroDivisionError
        headers = [(b"content-length", b"%d" % script.length), [*map(str.encode, script.header)]]
        await send({"type": "http.response.start", "status": script.status, "headers": headers})
        await send({"type": "http.response.body", "body": b"ab", "more_body": True})
        if script.hangs_up:
            hung_up.set()
            await anyio.wait_all_tasks_blocked()
        await anyio.to_thread.run_sync(wait_until, script.waits_for)
        if script.crashes:
            raise ZeroDivisionError
        await send({"type": "http.response.body", "body": b"cd"})

    app: Any = respond
    async with AsyncClient(timeout_s=PATIENCE_S) as client:
        for options in reversed(layers):
            app = asgi.RateLimitMiddleware(app, client, **options)
        with suppress(ZeroDivisionError):
            await app(
                asgi_scope(Sent(script.method)), receive, lambda _: anyio.lowlevel.checkpoint()
            )
        await anyio.to_thread.run_sync(wait_until, is_over)


Play = Callable[..., None]


@pytest.fixture(params=["asyncio", "trio", "wsgi"])
def play(
    request: pytest.FixtureRequest, node: ScriptedNode, monkeypatch: pytest.MonkeyPatch
) -> Play:
    """Runs a script behind one middleware for each set of options, until all is settled."""
    commits: list[None] = []
    handle = Hold._handle_commit
    monkeypatch.setattr(Hold, "_handle_commit", lambda *given: commits.append(handle(*given)))

    def is_over() -> bool:
        return len(commits) == len(costs(node, "reserve"))

    def play(script: Script, *layers: dict[str, Any]) -> None:
        if request.param == "wsgi":
            play_wsgi(script, layers, is_over)
        else:
            anyio.run(play_asgi, script, layers, is_over, backend=request.param)

    return play


@pytest.mark.parametrize(
    ("script", "failures"),
    [
        (Script(200), 0),
        (Script(404), 0),
        (Script(401), 1),
        (Script(500), 0),
        (Script(503, hangs_up=True), 0),
        (Script(0), 0),
        (Script(crashes=True), 0),
        (Script(401, crashes=True), 1),
        (Script(hangs_up=True), 1),
        (Script(hangs_up=True, length=2), 0),
        (Script(hangs_up=True, method="HEAD"), 0),
        (Script(204, hangs_up=True), 0),
        (Script(302, hangs_up=True), 0),
    ],
)
def test_commits_the_outcome(node: ScriptedNode, play: Play, script: Script, failures: int) -> None:
    play(script, LOGIN)
    assert costs(node, "reserve") == [{"failures": 1}]
    assert costs(node, "commit") == [{"failures": failures}]


@pytest.mark.parametrize(
    ("script", "cost"),
    [
        (Script(200), {}),
        (Script(401), {"failures": 1}),
        (Script(500), {"errors": 1}),
        (Script(503), {"errors": 1}),
        (Script(crashes=True), {"errors": 1}),
        (Script(401, crashes=True), {"failures": 1}),
        (Script(hangs_up=True), {"failures": 1}),
        (Script(504, hangs_up=True), {"errors": 1}),
    ],
)
def test_errors_can_have_their_own_unit(
    node: ScriptedNode, play: Play, script: Script, cost: dict[str, int]
) -> None:
    """As failures, the errors of an outage got the application's users blocked."""
    play(script, {"outcome": Outcome([403], error_unit="errors")}, LOGIN)
    assert costs(node, "reserve") == [{"failures": 1, "errors": 1}]
    assert costs(node, "commit") == [{"failures": 0, "errors": 0} | cost]


@pytest.mark.parametrize("script", [Script(500), Script(0), Script(crashes=True)])
def test_an_error_is_a_failure_if_it_is_named(
    node: ScriptedNode, play: Play, script: Script
) -> None:
    play(script, {"outcome": Outcome([500], error_unit="errors")})
    assert costs(node, "commit") == [{"failures": 1, "errors": 0}]


@pytest.mark.parametrize(
    ("script", "wanted", "reports"),
    [
        (Script(404), {}, [(404, 0, "")]),
        (Script(404), {"statuses": [401]}, []),
        (Script(0), {"statuses": [500]}, [(500, 0, "")]),
        (Script(401, hangs_up=True), {"statuses": [401]}, [(401, 0, "")]),
        (Script(header=("Grpc-Status", "16")), {"statuses": [401]}, [(200, 0, "16")]),
        (Script(), {"statuses": [401], "needs_bytes": True}, [(200, 4, "")]),
        (Script(crashes=True), {"needs_bytes": True}, [(200, 0, ""), (200, 2, "")]),
        (Script(method="HEAD"), {"needs_bytes": True}, [(200, 0, "")]),
    ],
)
def test_reports_once_what_the_node_wants(
    node: ScriptedNode, play: Play, script: Script, wanted: Any, reports: Any
) -> None:
    node.respond = by_op(forward=replying(decision(token="t", **wanted)), report=overloaded)
    play(script, {})
    got = [it for it in node.records if isinstance(it, Report) and it.token == "t"]
    assert [(it.http_status, it.body_bytes, it.grpc_status) for it in got] == reports


def test_a_function_judges_and_its_error_is_a_failure(node: ScriptedNode, play: Play) -> None:
    play(Script(), {"outcome": Outcome(lambda _, it: it["content-length"] != "4", unit="bad")})
    play(Script(), {"outcome": Outcome(lambda _, it: it["absent"] != "4", unit="bad")})
    assert costs(node, "commit") == [{"bad": 0}, {"bad": 1}]


def test_renews_while_streaming(
    node: ScriptedNode, play: Play, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Hold, "renew_after_s", 0.005)
    play(Script(waits_for=lambda: len(costs(node, "renew")) > 1), {"outcome": Outcome(ttl_s=7)})
    first, *_, last = node.records
    assert (first.ttl_ms, first.costs, last.op, last.costs) == (7000, {}, "commit", {})


def test_warns_of_an_unknown_unit(
    node: ScriptedNode, play: Play, caplog: pytest.LogCaptureFixture
) -> None:
    node.respond = by_op(commit=replying(settled(unknown=1)))
    play(Script(), LOGIN)
    assert caplog.text.count("no limit counts the unit `failures`") == 1


PAID, OWED, SLOTS = ("paid", "/"), ("owed", "failures"), ("owed-slots", "")


@pytest.mark.parametrize(
    ("layers", "notes"),
    [
        (({}, {}), []),
        (({}, LOGIN), [[OWED, SLOTS, PAID]]),
        ((LOGIN, {}), []),
        (({"outcome": Outcome([404])}, LOGIN), []),
        (({"outcome": Outcome()}, LOGIN), [[OWED, PAID]]),
        (({"cost": lambda _: 2}, LOGIN), [[]]),
        (({"key": lambda _: "ann"}, LOGIN), [[]]),
    ],
)
def test_nested_middleware_counts_each_unit_once(
    node: ScriptedNode, play: Play, layers: Any, notes: Any
) -> None:
    play(Script(401), *layers)
    assert [it.notes for it in forwards(node)] == [[], *notes]
    assert sum(it.get("failures", 0) for it in costs(node, "commit")) == (LOGIN in layers)


@pytest.mark.parametrize(
    ("layers", "owed"), [(({}, {}), []), (({}, LOGIN), [OWED, SLOTS]), ((LOGIN, LOGIN), [])]
)
def test_mounted_application_names_the_path_that_is_paid(
    node: ScriptedNode, layers: Any, owed: Any
) -> None:
    """A mount shortens the path, so the checks differed and every limit counted twice."""
    node.respond = in_turn(replying(decision(name="outer")), replying(decision(name="")))
    client, outer, inner = AsyncClient(timeout_s=PATIENCE_S), FastAPI(), FastAPI()
    for app, options in zip((outer, inner), layers, strict=True):
        app.add_middleware(asgi.RateLimitMiddleware, client=client, **options)
    outer.mount("/v1", inner)
    answer = call_asgi(outer, client, Sent(target="/v1/a")).answer
    assert (forwards(node)[1].target, forwards(node)[1].notes) == ("/a", [*owed, ("paid", "/v1/a")])
    assert answer is not None
    assert answer.limit_name == "outer"


@pytest.mark.parametrize(("error", "failures"), [(None, 0), (OSError, 1)])
def test_asgi_tells_a_broken_body_from_a_failed_write(
    node: ScriptedNode, error: Any, failures: int
) -> None:
    async def respond(_: asgi.Scope, __: asgi.Receive, send: asgi.Send) -> None:
        await send({"type": "http.response.start", "status": 200})

    async def main() -> None:
        async with AsyncClient(timeout_s=PATIENCE_S) as client:
            app = asgi.RateLimitMiddleware(respond, client, outcome=Outcome([401]))
            with suppress(OSError):
                await app(
                    asgi_scope(Sent()), asyncio.Queue[Any]().get, AsyncMock(side_effect=error)
                )
            await asyncio.to_thread(wait_until, lambda: costs(node, "commit"))

    asyncio.run(main())
    assert costs(node, "commit") == [{"failures": failures}]


def test_reads_ahead_within_a_bound_and_a_cancelled_request_fails(node: ScriptedNode) -> None:
    chunks: list[bytes] = []

    async def receive() -> asgi.Message:
        chunks.append(bytes([len(chunks)]) * (READ_AHEAD_BYTES_MAX // 2))
        return {"type": "http.request", "body": chunks[-1], "more_body": True}

    async def upload(_: asgi.Scope, receive: asgi.Receive, __: asgi.Send) -> None:
        await anyio.wait_all_tasks_blocked()
        assert len(chunks) == 2
        assert [(await receive())["body"] for _ in range(5)] == chunks[:5]
        raise asyncio.CancelledError

    async def main() -> None:
        async with AsyncClient(timeout_s=PATIENCE_S) as client:
            app = asgi.RateLimitMiddleware(upload, client, outcome=Outcome([401]))
            with pytest.raises(asyncio.CancelledError):
                await app(asgi_scope(Sent()), receive, lambda _: asyncio.sleep(0))
            await asyncio.to_thread(wait_until, lambda: costs(node, "commit"))

    asyncio.run(main())
    assert costs(node, "commit") == [{"failures": 1}]


def test_login_example(node: ScriptedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    client = AsyncClient(timeout_s=PATIENCE_S)
    monkeypatch.setattr("rlnode.AsyncClient", lambda **_: client)
    app = importlib.import_module("fastapi_login").app

    async def log_in(password: bytes, commits: int) -> None:
        scope, inbox = asgi_scope(Sent("POST", "/login")), asyncio.Queue[asgi.Message]()
        scope["headers"].append((b"content-type", b"application/json"))
        body = b'{"account": " ANN", "password": "%b"}' % password
        inbox.put_nowait({"type": "http.request", "body": body})
        async with client:
            with suppress(ConnectionError):
                await app(scope, inbox.get, lambda _: asyncio.sleep(0))
            await asyncio.to_thread(wait_until, lambda: len(costs(node, "commit")) == commits)

    asyncio.run(log_in(b"right", 2))
    asyncio.run(log_in(b"guess", 4))
    assert costs(node, "commit") == [{"failures": it, "errors": 0} for it in (0, 0, 1, 1)]
    assert [it.key for it in node.records if it.endpoint == "account"] == ["ann"] * 2
    node.respond = by_op(reserve=replying(decision(granted=[1, 1, 1])))
    monkeypatch.setattr("fastapi_login.authenticate", Mock(side_effect=ConnectionError))
    asyncio.run(log_in(b"right", 6))
    assert costs(node, "commit")[4:] == [{"failures": 0, "errors": 1}] * 2


def test_login_example_charges_no_failure_for_a_full_client(
    node: ScriptedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("rlnode.AsyncClient", lambda **_: AsyncClient(timeout_s=PATIENCE_S))
    example = runpy.run_module("fastapi_login")
    monkeypatch.setattr(example["accounts"], "reserve", Mock(side_effect=BusyError("full")))
    assert example["accounts"] is not example["client"]

    async def log_in() -> None:
        scope = asgi_scope(Sent("POST", "/login"))
        scope["headers"].append((b"content-type", b"application/json"))
        inbox, outbox = asyncio.Queue[asgi.Message](), asyncio.Queue[asgi.Message]()
        inbox.put_nowait({"type": "http.request", "body": b'{"account": "a", "password": "right"}'})
        async with example["client"]:
            await example["app"](scope, inbox.get, outbox.put)
            await asyncio.to_thread(wait_until, lambda: costs(node, "commit"))
        assert outbox.get_nowait()["status"] == 503

    asyncio.run(log_in())
    assert costs(node, "commit") == [{"failures": 0, "errors": 1}]


@pytest.mark.parametrize(
    "options",
    [
        {"failures": 401},
        {"failures": ["401"]},
        {"unit": "requests"},
        {"ttl_s": -1},
        {"error_unit": "errors"},
        *({"failures": [401], "error_unit": it} for it in ("", "requests", "failures")),
    ],
)
def test_refuses_an_invalid_outcome(options: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match="`"):
        Outcome(**options)


def ask(kind: str, **options: Any) -> Any:
    sent = Sent()
    if kind == "asgi":
        aclient = AsyncClient(timeout_s=PATIENCE_S, on_silence="deny")
        return call_asgi(asgi.RateLimitMiddleware(asgi_app, aclient, **options), aclient, sent)
    client = Client(timeout_s=PATIENCE_S, on_silence="deny")
    return call_wsgi(wsgi.RateLimitMiddleware(wsgi_app, client, **options), client, sent)


@pytest.mark.parametrize("kind", ["asgi", "wsgi"])
def test_a_turn_that_never_comes_is_released(node: ScriptedNode, kind: str) -> None:
    node.respond = in_turn(replying(decision(delay_ns=2**64 - 1)))
    assert ask(kind, outcome=Outcome([401])).status == 429
    assert node.ops == ["forward", "release"]


@pytest.mark.parametrize("kind", ["asgi", "wsgi"])
def test_leaves_out_the_headers(node: ScriptedNode, kind: str) -> None:
    allowed, _, denied = (ask(kind, headers=False) for _ in range(3))
    assert not any("ratelimit" in name for name in [*allowed.headers, *denied.headers])
    assert denied.headers["retry-after"] == "2"


@pytest.mark.parametrize("kind", ["asgi", "wsgi"])
def test_own_refusal_replaces_only_a_denial(node: ScriptedNode, kind: str) -> None:
    node.respond = replying(decision(allowed=False))
    native = PlainTextResponse if kind == "asgi" else flask.Response
    for own in ((420, {"Retry-After": "9"}, "calm"), native("calm", 420, {"Retry-After": "9"})):
        got = ask(kind, on_denied=lambda *_, own=own: own)
        assert (got.status, got.body, got.headers["content-length"]) == (420, b"calm", "4")
        assert (got.headers["retry-after"], got.headers["x-ratelimit-limit"]) == ("9", "2")
    for broken in (None, (7, {}, ""), (418, {"a": "\n"}, ""), lambda *_: 1 / 0):
        assert ask(kind, on_denied=lambda *_, own=broken: own).status == 429
    node.respond = overloaded
    assert ask(kind, on_denied=lambda *_: (418, {}, "")).status == 503
