"""The handles of both clients, and the rules for resending, against a fake node."""

import asyncio
import math
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest
import trio
from awaiting import Awaiting
from fake_node import (
    COMMIT,
    PATIENCE_S,
    RELEASE,
    RENEW,
    RESERVATION_ID,
    RESERVE,
    FakeNode,
    Request,
    decision,
    settled,
    status,
)

from rlnode import (
    AsyncClient,
    Client,
    InvalidCheckError,
    LocalLimit,
    RejectedError,
    Settled,
    _asyncio,
)

ID = RESERVATION_ID.hex()
PEEK = 2
# Long enough for an answer on a slow machine, and short enough to wait for.
SHORT_S = 0.5
Reserve = Callable[..., AbstractContextManager[Any]]


@pytest.fixture(params=["blocking", "asyncio"])
def reserve(request: pytest.FixtureRequest, node: FakeNode) -> Reserve:
    """Opens a client with `settings`, and runs a block around its reservation."""

    @contextmanager
    def blocking(settings: dict[str, Any] | None = None, **options: Any) -> Iterator[Any]:
        client = Client(**{"timeout_s": PATIENCE_S, **(settings or {})})
        with client, client.reserve("a", **options) as reservation:
            yield reservation

    @contextmanager
    def awaiting(settings: dict[str, Any] | None = None, **options: Any) -> Iterator[Any]:
        with closing(asyncio.new_event_loop()) as loop, ExitStack() as stack:
            client = Awaiting(AsyncClient(**{"timeout_s": PATIENCE_S, **(settings or {})}), loop)
            stack.callback(client.aclose)
            reservation = Awaiting(client.reserve("a", **options), loop)
            stack.callback(reservation.__aexit__)
            yield reservation

    return blocking if request.param == "blocking" else awaiting


def ops(node: FakeNode) -> list[int]:
    return [record.op for record in node.records]


def reply_in_turn(node: FakeNode, *replies: Callable[[Request], bytes]) -> None:
    """Answers the next requests with `replies`, and later ones as usual."""
    left = list(replies)
    node.respond = lambda request: [left.pop(0)(request)] if left else node.count(request)


def overloaded(request: Request) -> bytes:
    return request.error(7)


def test_block_releases_what_is_only_renewed(node: FakeNode, reserve: Reserve) -> None:
    with reserve() as reservation:
        assert (reservation.id, reservation.granted) == (ID, {"requests": 1})
        assert reservation.renew(90) == Settled(True, "ok", 90)
        assert reservation.renew() == Settled(True, "ok", None)
        assert reservation.ttl_s == 90
    assert ops(node) == [RESERVE, RENEW, RENEW, RELEASE]


def test_block_releases_after_an_error(node: FakeNode, reserve: Reserve) -> None:
    with pytest.raises(InvalidCheckError), reserve() as reservation:
        reservation.renew(-1)
    assert ops(node) == [RESERVE, RELEASE]


@pytest.mark.parametrize("cost", [-1, 2500.0, math.nan, {"tokens": None}])
def test_invalid_commit_charges_the_grant(node: FakeNode, reserve: Reserve, cost: object) -> None:
    with pytest.raises(InvalidCheckError), reserve() as reservation:
        reservation.commit(cost)
    assert (ops(node), node.records[1].costs) == ([RESERVE, COMMIT], {})


def test_invalid_commit_can_be_corrected(node: FakeNode, reserve: Reserve) -> None:
    with reserve() as reservation:
        with pytest.raises(InvalidCheckError):
            reservation.commit(2.5)
        reservation.commit(3)
    assert (ops(node), node.records[1].costs) == ([RESERVE, COMMIT], {b"": 3})


def test_names_the_units_that_no_limit_counts(node: FakeNode, reserve: Reserve) -> None:
    with reserve() as reservation:
        reply_in_turn(node, lambda request: request.reply(settled(unknown=0b10)))
        assert reservation.commit({"tokens": 1, "tokns": 2}).unknown_units == ("tokns",)


@pytest.mark.parametrize(("call", "op"), [("commit", COMMIT), ("release", RELEASE)])
def test_block_leaves_what_is_settled(node: FakeNode, reserve: Reserve, call: str, op: int) -> None:
    with reserve() as reservation:
        assert getattr(reservation, call)()
    assert ops(node) == [RESERVE, op]


def test_unanswered_commit_ends_after_three_attempts_without_a_release(
    node: FakeNode, reserve: Reserve
) -> None:
    with reserve() as reservation:
        node.respond = lambda request: [overloaded(request)]
        assert reservation.commit({"tokens": 5}) == Settled(False, silence="overloaded")
    assert ops(node) == [RESERVE, COMMIT, COMMIT, COMMIT]


def test_resends_a_settlement_until_it_is_answered(node: FakeNode, reserve: Reserve) -> None:
    with reserve() as reservation:
        reply_in_turn(
            node,
            lambda request: request.reply(status(8)),
            lambda request: request.reply(decision()),
            lambda request: request.reply(settled(3, accepted=False)),
        )
        assert reservation.commit({"tokens": 5}) == Settled(False, "repeated")
    assert [record.costs for record in node.records[1:]] == [{b"tokens": 5}] * 3


def test_resends_a_settlement_to_the_next_node(node: FakeNode, reserve: Reserve) -> None:
    with TemporaryDirectory() as folder, ExitStack() as stack:
        other = FakeNode("unix", Path(folder))
        stack.callback(other.stop)
        with reserve({"addresses": [node.address, other.address], "timeout_s": SHORT_S}) as it:
            node.respond = lambda request: []
            assert it.commit().outcome == "ok"
    assert (ops(node), ops(other)) == ([PEEK, RESERVE, COMMIT, PEEK], [PEEK, COMMIT])


def test_never_resends_a_reserve(node: FakeNode, reserve: Reserve) -> None:
    node.respond = lambda request: [] if request.records[0].op == RESERVE else node.count(request)
    with reserve({"addresses": [node.address] * 2, "timeout_s": SHORT_S}) as reservation:
        assert reservation.answer.silence == "timed_out"
    assert ops(node) == [PEEK, RESERVE]


@pytest.mark.parametrize(
    ("policy", "granted"),
    [
        ("allow", {"requests": 5}),
        ("deny", {}),
        (LocalLimit(5, 60), {"requests": 5}),
        (LocalLimit(4, 60), {}),
    ],
)
def test_policy_answers_without_an_id(
    node: FakeNode, reserve: Reserve, policy: object, granted: dict[str, int]
) -> None:
    reply_in_turn(node, overloaded)
    with reserve({"on_silence": policy}, cost=5, min_cost=1) as reservation:
        assert (reservation.id, reservation.ttl_s, reservation.granted) == (None, None, granted)
        assert reservation.answer.allowed == bool(granted)
        assert reservation.renew() == reservation.commit(2) == Settled(False, "unknown")
        with pytest.raises(InvalidCheckError):
            reservation.commit(-1)
    assert ops(node) == [RESERVE]


def test_denial_holds_nothing(node: FakeNode) -> None:
    reply_in_turn(node, lambda request: request.reply(decision(allowed=False)))
    with Client(timeout_s=PATIENCE_S) as client, client.reserve("a", headers=True) as reservation:
        assert not reservation
        assert (reservation.id, reservation.granted, reservation.answer.silence) == (None, {}, None)
        assert reservation.answer.headers
    assert ops(node) == [RESERVE]


@pytest.mark.parametrize("granted", [None, [], [1, 1]])
def test_allowed_reserve_without_its_amounts_is_garbled(
    node: FakeNode, reserve: Reserve, granted: list[int] | None
) -> None:
    reply_in_turn(node, lambda request: request.reply(decision(granted=granted)))
    with reserve() as reservation:
        assert (reservation.id, reservation.answer.silence) == (None, "garbled")


def test_older_node_rejects_each_call_once(node: FakeNode) -> None:
    node.respond = lambda request: [request.reply(status(1))]
    with Client(timeout_s=PATIENCE_S) as client:
        for call in (client.reserve, client.commit):
            with pytest.raises(RejectedError, match="not supported"):
                call(ID)
    assert ops(node) == [RESERVE, COMMIT]


def test_pads_for_the_reply(node: FakeNode, reserve: Reserve) -> None:
    reply_in_turn(node, lambda request: request.error(6))
    with reserve():
        pass
    assert [request.size for request in node.requests[1:]] == [20 + 193 + 53, 20 + 193]


@pytest.mark.parametrize(
    "options",
    [
        {"cost": 5, "min_cost": {"tokens": 1}},
        {"cost": {"tokens": 5}, "min_cost": 1},
        {"min_cost": -1},
        {"min_cost": 0.5},
        {"ttl_s": -1},
        {"ttl_s": math.nan},
        {"ttl_s": math.inf},
        {"ttl_s": "1"},
    ],
)
def test_refuses_invalid_reserve(node: FakeNode, options: dict[str, Any]) -> None:
    with pytest.raises(InvalidCheckError):
        Client().reserve("a", **options)


@pytest.mark.parametrize("text", ["", ID[1:], ID + "0", ID + "\n", "g" * 32, None])
def test_refuses_invalid_id(node: FakeNode, text: Any) -> None:
    with pytest.raises(InvalidCheckError, match="32 hexadecimal digits"):
        Client().release(text)


def test_settlement_outlives_its_cancelled_caller(node: FakeNode) -> None:
    async def handler(client: AsyncClient) -> None:
        async with await client.reserve("a") as reservation:
            reply_in_turn(node, overloaded)
            task = asyncio.current_task()
            assert task
            task.cancel()
            await reservation.commit()

    async def main() -> None:
        async with AsyncClient(timeout_s=PATIENCE_S) as client:
            with pytest.raises(asyncio.CancelledError):
                await asyncio.create_task(handler(client))

    asyncio.run(main())
    assert ops(node) == [RESERVE, COMMIT, COMMIT]


def test_settlement_waits_for_a_busy_loop(node: FakeNode, monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> Settled:
        async with AsyncClient(timeout_s=PATIENCE_S) as client:
            monkeypatch.setattr(_asyncio, "FRAMES_IN_FLIGHT_MAX", 0)
            assert (await client.commit(ID)).silence == "overloaded"
            asyncio.get_running_loop().call_later(0.01, monkeypatch.undo)
            return await client.commit(ID)

    assert asyncio.run(main()).outcome == "ok"


def hold_reserves(node: FakeNode) -> tuple[threading.Event, threading.Event]:
    """Returns two events: a reserve has arrived, and the node may answer it."""
    has_arrived, may_answer = threading.Event(), threading.Event()

    def respond(request: Request) -> list[bytes]:
        if request.records[0].op == RESERVE:
            has_arrived.set()
            may_answer.wait(PATIENCE_S)
        return node.count(request)

    node.respond = respond
    return has_arrived, may_answer


@pytest.mark.parametrize("transport", ["udp", "unix"])
@pytest.mark.parametrize("turns", range(4))
def test_cancelled_reserve_is_released(node: FakeNode, turns: int) -> None:
    """The task is cancelled before its reply arrives, or in one of the loop's turns after that."""

    async def handler(client: AsyncClient) -> None:
        async with await client.reserve("a"):
            await asyncio.Event().wait()

    async def main() -> None:
        async with AsyncClient(timeout_s=PATIENCE_S) as client:
            has_arrived, may_answer = hold_reserves(node)
            task = asyncio.create_task(handler(client))
            await asyncio.to_thread(has_arrived.wait)
            may_answer.set()
            threading.Event().wait(0.05)
            for _ in range(turns):
                await asyncio.sleep(0)
            task.cancel()
            await asyncio.wait([task])
            await client.peek("a")
            await client.peek("a")

    asyncio.run(main())
    assert [op for op in ops(node) if op != PEEK] == [RESERVE, RELEASE]


@pytest.mark.parametrize("transport", ["udp", "unix"])
@pytest.mark.parametrize("is_blocking", [True, False])
def test_grant_after_the_timeout_is_released(node: FakeNode, is_blocking: bool) -> None:
    with closing(asyncio.new_event_loop()) as loop:
        client: Any = Awaiting(AsyncClient(timeout_s=SHORT_S), loop)
        client = Client(timeout_s=SHORT_S) if is_blocking else client
        _, may_answer = hold_reserves(node)
        assert client.reserve("a").answer.silence == "timed_out"
        may_answer.set()
        for _ in range(100 * PATIENCE_S):
            # Only the calls of this test run the event loop.
            if (is_blocking or client.peek("a")) and RELEASE in ops(node):
                break
            threading.Event().wait(0.01)
        client.close() if is_blocking else client.aclose()
    assert [op for op in ops(node) if op != PEEK] == [RESERVE, RELEASE]


def test_trio_settles_for_a_cancelled_caller(node: FakeNode) -> None:
    async def main() -> None:
        async with AsyncClient(timeout_s=PATIENCE_S) as client:
            with trio.CancelScope() as scope:
                async with await client.reserve("a"):
                    scope.cancel()
                    await trio.sleep_forever()

    trio.run(main)
    assert ops(node) == [RESERVE, RELEASE]
