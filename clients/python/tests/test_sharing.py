"""The checks of one turn of an asyncio loop share frames."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Any

import pytest
from frames import FORBIDDEN, PEEKS, TOO_SHORT, decision, status
from scripted_node import ScriptedNode, allow, by_op, deny, ignore, in_turn, rejecting
from test_middleware import Sent, asgi_app, asgi_scope, forwards

from rlnode import AsyncClient, Check, InvalidCheckError, RejectedError, _sharing, asgi
from rlnode._core import Core
from rlnode._sharing import ALONE_MAX, CHECKS_MAX, RECORD_BYTES_MAX

ALONE = [Check("alone")] * ALONE_MAX
Case = Callable[[AsyncClient], Awaitable[Any]]


def run(node: ScriptedNode, case: Case, **settings: Any) -> Any:
    """Runs a case on a client that has had an answer, and forgets the requests before it."""

    async def main() -> Any:
        async with AsyncClient(**settings) as client:
            respond, node.respond = node.respond, allow
            await warm_up(client)
            node.respond = respond
            node.requests.clear()
            return await case(client)

    return asyncio.run(main())


async def warm_up(client: AsyncClient) -> None:
    """On a busy machine, the first answers may come too late to be a sign of life."""
    while not client._core.liveness.signs or client._core.liveness.is_silent:
        await client.peek("first")
        await asyncio.sleep(0.001)


def at_once(client: AsyncClient, checks: Iterable[Check]) -> Awaitable[list[Any]]:
    return asyncio.gather(*map(client.send, checks), return_exceptions=True)


def sizes(node: ScriptedNode) -> list[int]:
    return [len(it.records) for it in node.requests if it.op != "peek"]


@pytest.mark.parametrize("transport", ["udp", "unix", "tls"])
def test_calls_share_frames_and_get_their_own_answers(node: ScriptedNode) -> None:
    node.respond = allow
    keys = [str(number) for number in range(ALONE_MAX + CHECKS_MAX + 3)]
    answers = run(node, lambda client: at_once(client, map(Check, keys)))
    assert [it.limit_name for it in answers] == keys
    assert sizes(node) == [1] * ALONE_MAX + [CHECKS_MAX, 3]


def test_an_error_stays_with_its_call(node: ScriptedNode) -> None:
    node.respond = lambda request: [
        request.reply(
            *(status(FORBIDDEN) if it.key == "b" else decision() for it in request.records)
        )
    ]
    checks = [*ALONE, Check("a"), Check(""), Check("b"), Check("c")]
    *_, first, invalid, rejected, last = run(node, lambda client: at_once(client, checks))
    assert (first.limit_name, last.limit_name) == ("per-key", "per-key")
    assert (type(invalid), type(rejected)) == (InvalidCheckError, RejectedError)
    assert sizes(node)[-1] == 3


@pytest.mark.parametrize(
    ("check", "settings"),
    [
        (Check("a", op="debit"), {}),
        (Check("a" * RECORD_BYTES_MAX), {}),
        (Check("a"), {"timeout_s": 30}),
    ],
)
def test_some_calls_keep_their_own_frame(node: ScriptedNode, check: Check, settings: Any) -> None:
    run(node, lambda client: at_once(client, [*ALONE, check, check]), **settings)
    assert set(sizes(node)) == {1}


@pytest.mark.parametrize("transport", ["udp"])
def test_padded_checks_share_no_frame(node: ScriptedNode) -> None:
    async def case(client: AsyncClient) -> None:
        await client.check("a")
        await at_once(client, ALONE * 2)

    node.respond = in_turn(rejecting(TOO_SHORT))
    run(node, case)
    assert set(sizes(node)) == {1}


@pytest.mark.parametrize(("pause_s", "largest"), [(3600, 1), (0, ALONE_MAX)])
def test_a_deferred_frame_pauses_the_sharing(
    node: ScriptedNode, monkeypatch: pytest.MonkeyPatch, pause_s: int, largest: int
) -> None:
    async def case(client: AsyncClient) -> None:
        await client.check("a")
        await at_once(client, ALONE * 2)

    monkeypatch.setattr(_sharing, "PAUSE_S", pause_s)
    node.respond = in_turn(lambda request: [request.notice(1000), *allow(request)])
    run(node, case)
    assert max(sizes(node)) == largest


@pytest.mark.parametrize(("turns", "sent"), [(1, ["b"]), (2, ["a", "b"])])
def test_a_cancelled_call_leaves_the_others(
    node: ScriptedNode, turns: int, sent: list[str]
) -> None:
    async def case(client: AsyncClient) -> str:
        calls = [asyncio.create_task(client.send(it)) for it in (*ALONE, Check("a"), Check("b"))]
        for _ in range(turns):
            await asyncio.sleep(0)
        calls[-2].cancel()
        await asyncio.wait(calls)
        return calls[-1].result().limit_name

    node.respond = allow
    assert run(node, case) == "b"
    assert [it.key for it in node.records if it.key in ("a", "b")] == sent


def test_a_frame_ends_with_its_last_caller(node: ScriptedNode) -> None:
    async def case(client: AsyncClient) -> None:
        calls = [asyncio.create_task(client.send(it)) for it in ALONE * 2]
        for _ in range(2):
            await asyncio.sleep(0)
        (frame,) = asyncio.all_tasks() - {*calls, asyncio.current_task()}
        for call in calls:
            call.cancel()
        await asyncio.wait([frame])
        assert frame.cancelled()

    node.respond = ignore
    run(node, case)


def test_a_fault_in_a_frame_reaches_its_callers(
    node: ScriptedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Core, "call_together", lambda *_: 1 / 0)
    results = run(node, lambda client: at_once(client, ALONE * 2))
    assert {type(it) for it in results[ALONE_MAX:]} == {ZeroDivisionError}


@pytest.mark.parametrize("transport", ["udp"])
def test_each_call_of_a_lost_frame_counts_as_load(node: ScriptedNode) -> None:
    """Counted as one call, a flood in a few frames would reach the policy."""
    node.respond = by_op(ignore, peek=deny)
    answers = run(node, lambda client: at_once(client, ALONE + [Check("a")] * CHECKS_MAX))
    assert sizes(node) == [1] * ALONE_MAX + [CHECKS_MAX]
    assert not any(answers[ALONE_MAX:])


@pytest.mark.parametrize("transport", ["udp"])
def test_forwarded_requests_share_a_frame_and_are_repeated_as_peeks(node: ScriptedNode) -> None:
    options: dict[str, Any] = {"attributes": lambda _: {"a": "b"}, "cost": lambda _: {"u": 2}}
    outbox = asyncio.Queue[asgi.Message]()

    async def case(client: AsyncClient) -> None:
        app = asgi.RateLimitMiddleware(asgi_app, client, **options)
        requests = [app(asgi_scope(Sent()), outbox.get, outbox.put) for _ in range(CHECKS_MAX)]
        await asyncio.gather(*map(client.send, ALONE * 2), *requests)

    node.respond = by_op(forward=in_turn(ignore, deny))
    run(node, case)
    assert [len(it.records) for it in node.requests if it.op == "forward"] == [CHECKS_MAX] * 2
    assert (forwards(node)[-1].mode, outbox.get_nowait()["status"]) == (PEEKS, 429)
