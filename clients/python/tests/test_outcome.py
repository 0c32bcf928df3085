"""Counting by outcome, nested middleware and the application's own refusal."""

import asyncio
import importlib
import runpy
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any
from unittest.mock import Mock

import anyio
import anyio.lowlevel
import flask
import pytest
from fastapi import FastAPI
from fastapi.responses import PlainTextResponse
from frames import SETTLEMENTS, Op, Record, decision, settled
from scripted_node import PATIENCE_S, ScriptedNode, by_op, overloaded, replying, wait_until
from test_middleware import Sent, asgi_app, asgi_scope, call_asgi, call_wsgi, wsgi_app

from rlnode import Answer, AsyncClient, BusyError, Check, Client, Outcome, asgi, wsgi
from rlnode._asgi_inbox import READ_AHEAD_BYTES_MAX
from rlnode._outcome import Hold
from rlnode._passage import Passage

LOGIN = {"outcome": Outcome([401, 403])}


@dataclass
class Script:
    """A response of two chunks, and what happens between them."""

    status: int = 200
    length: int = 4
    method: str = "POST"
    hangs_up: bool = False
    crashes: bool = False
    waits_for: Callable[[], object] = lambda: True


def costs(node: ScriptedNode, op: Op) -> list[dict[str, int]]:
    return [it.costs for it in node.records if it.op == op]


def play_wsgi(script: Script, layers: Any, is_over: Callable[[], bool]) -> None:
    def respond(_: wsgi.Environ, start: Any) -> Iterator[bytes]:
        start(f"{script.status} -", [("Content-Length", str(script.length))])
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
        body.close()
        wait_until(is_over)


async def play_asgi(script: Script, layers: Any, is_over: Callable[[], bool]) -> None:
    hung_up, unread = anyio.Event(), [{"type": "http.request"}]

    async def receive() -> asgi.Message:
        if unread:
            return unread.pop()
        await hung_up.wait()
        return {"type": "http.disconnect"}

    async def respond(_: asgi.Scope, __: asgi.Receive, send: asgi.Send) -> None:
        headers = [(b"content-length", b"%d" % script.length)]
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
        (Script(500), 1),
        (Script(503), 0),
        (Script(crashes=True), 1),
        (Script(hangs_up=True), 1),
        (Script(hangs_up=True, length=2), 0),
        (Script(hangs_up=True, method="HEAD"), 0),
        (Script(204, hangs_up=True), 0),
        (Script(302, hangs_up=True), 0),
    ],
)
def test_commits_the_outcome(node: ScriptedNode, play: Play, script: Script, failures: int) -> None:
    play(script, LOGIN)
    assert costs(node, "reserve") == [{"requests": 1, "failures": 1}]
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
    assert costs(node, "reserve") == [{"requests": 1, "failures": 1, "errors": 1}]
    assert costs(node, "commit") == [{"failures": 0, "errors": 0} | cost]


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
    assert (first.ttl_ms, first.costs, last.op, last.costs) == (7000, {"requests": 1}, "commit", {})


def test_warns_of_an_unknown_unit(
    node: ScriptedNode, play: Play, caplog: pytest.LogCaptureFixture
) -> None:
    node.respond = by_op(commit=replying(settled(unknown=1)))
    play(Script(), LOGIN)
    assert caplog.text.count("no limit counts the unit `failures`") == 1


@pytest.mark.parametrize(
    ("layers", "ops"),
    [
        (({}, LOGIN), ["check", "reserve", "commit"]),
        ((LOGIN, {}), ["reserve", "commit"]),
        (({"outcome": Outcome([404])}, LOGIN), ["reserve", "commit"]),
        (({"outcome": Outcome()}, LOGIN), ["reserve", "commit", "reserve", "commit"]),
    ],
)
def test_nested_middleware_counts_each_unit_once(
    node: ScriptedNode, play: Play, layers: Any, ops: list[Op]
) -> None:
    play(Script(401), *layers)
    assert node.ops == ops
    assert sum(it.costs.get("requests", 1) for it in node.records if it.op != "commit") == 1
    assert node.records[-1].costs == {"failures": 1}


@pytest.mark.parametrize(
    ("inner_limit", "checked"), [("all", ["GET /v1/a"]), ("own", ["GET /v1/a", "GET /a"])]
)
def test_mounted_application_checks_again_only_for_a_limit_of_its_own(
    node: ScriptedNode, inner_limit: str, checked: list[str]
) -> None:
    """A mount shortens the path, so the checks differed and every limit counted twice."""
    names = {"GET /v1/a": "all", "GET /a": inner_limit}
    node.respond = lambda request: [
        request.reply(*(decision(name=names[it.endpoint]) for it in request.records))
    ]
    client, outer, inner = AsyncClient(timeout_s=PATIENCE_S), FastAPI(), FastAPI()
    for app in (outer, inner):
        app.add_middleware(asgi.RateLimitMiddleware, client=client)
    outer.mount("/v1", inner)
    call_asgi(outer, client, Sent(target="/v1/a"))
    assert [it.endpoint for it in node.records if it.op == "check"] == checked


@pytest.mark.parametrize("layers", [({}, {}), ({}, LOGIN), (LOGIN, LOGIN)])
@pytest.mark.parametrize(("unit", "requests"), [("failures", 0), ("requests", 1)])
def test_mounted_application_charges_again_only_what_its_own_limit_counts(
    node: ScriptedNode, layers: Any, unit: str, requests: int
) -> None:
    def decide(it: Record) -> bytes:
        name = "own" if it.endpoint == "GET /a" else "all"
        granted = it.minimums if it.op == "reserve" else None
        fits = it.costs.get(unit, 0) <= 2
        return (
            settled()
            if it.op in SETTLEMENTS
            else decision(name=name, allowed=fits, granted=granted)
        )

    node.respond = lambda request: [request.reply(*map(decide, request.records))]
    client, outer, inner = AsyncClient(timeout_s=PATIENCE_S), FastAPI(), FastAPI()
    for app, options in zip((outer, inner), layers, strict=True):
        app.add_middleware(asgi.RateLimitMiddleware, client=client, **options)
    outer.mount("/v1", inner)
    call_asgi(outer, client, Sent(target="/v1/a"))
    (spent,) = (
        it for it in node.records if it.op in ("check", "reserve") and it.endpoint == "GET /a"
    )
    assert spent.costs.get("requests", 1) == requests


def test_mounted_application_keeps_its_path_after_unanswered_peeks() -> None:
    state: dict[str, Any] = {}
    with Passage[Hold](state, None, [Check("ann", "POST /v1/login")], True):
        inner = Passage[Hold](state, None, [Check("ann", "POST /login")], True)
    inner.handle_mount_peeks([Answer(True, silence="timed_out")] * 2, is_strict=True)
    assert "POST /login" in [it.endpoint for it in inner.to_readings(Outcome([401]))]


def test_mounted_application_reserves_the_failure_under_both_paths() -> None:
    state: dict[str, Any] = {}
    with Passage[Hold](state, None, [Check("ann", "POST /v1/login")], True):
        inner = Passage[Hold](state, None, [Check("ann", "POST /login")], True)
    assert {it.endpoint: it.cost for it in inner.to_readings(Outcome([401]))} == {
        "POST /login": {"requests": 1, "failures": 1},
        "POST /v1/login": {"requests": 0, "failures": 1},
    }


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


def ask(kind: str, target: str = "/", **options: Any) -> Any:
    sent = Sent(target=target)
    if kind == "asgi":
        aclient = AsyncClient(timeout_s=PATIENCE_S, on_silence="deny")
        return call_asgi(asgi.RateLimitMiddleware(asgi_app, aclient, **options), aclient, sent)
    client = Client(timeout_s=PATIENCE_S, on_silence="deny")
    return call_wsgi(wsgi.RateLimitMiddleware(wsgi_app, client, **options), client, sent)


@pytest.mark.parametrize("kind", ["asgi", "wsgi"])
def test_denied_reading_releases_the_other(node: ScriptedNode, kind: str) -> None:
    peeks = [decision(name="short"), decision(name="long")]
    replies = iter([peeks, [decision(granted=[1, 1])], [decision(allowed=False)], [settled()]])
    node.respond = lambda request: [request.reply(*next(replies))]
    assert ask(kind, "/shop/a", prefix="/shop", outcome=Outcome([401])).status == 429
    assert node.ops[2:] == ["reserve", "reserve", "release"]


@pytest.mark.parametrize("kind", ["asgi", "wsgi"])
def test_leaves_out_the_headers(node: ScriptedNode, kind: str) -> None:
    allowed, _, denied = (ask(kind, headers=False) for _ in range(3))
    assert not any("ratelimit" in name for name in [*allowed.headers, *denied.headers])
    assert denied.headers["retry-after"] == "2"


@pytest.mark.parametrize("kind", ["asgi", "wsgi"])
def test_own_refusal_replaces_only_a_429(node: ScriptedNode, kind: str) -> None:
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
