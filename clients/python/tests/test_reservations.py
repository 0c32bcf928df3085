"""Python's own types in reservations, and callers that are cancelled."""

import asyncio
import math
import threading
from collections.abc import Callable
from contextlib import suppress
from operator import methodcaller

import pytest
import trio
from frames import RESERVATION_ID
from scripted_node import PATIENCE_S, ScriptedNode, after, deny, in_turn, overloaded, wait_until

from rlnode import AsyncClient, Client, InvalidCheckError, Settled, _asyncio


def test_block_follows_renewals_and_releases_after_an_error(node: ScriptedNode) -> None:
    with (
        Client(timeout_s=PATIENCE_S) as client,
        suppress(InvalidCheckError),
        client.reserve("a") as reservation,
    ):
        assert reservation.granted == {"requests": 1}
        assert reservation.renew(90) == Settled(True, "ok", 90)
        assert reservation.renew() == Settled(True, "ok", None)
        reservation.renew(-1)
    assert reservation.ttl_s == 90
    assert node.ops == ["reserve", "renew", "renew", "release"]


def test_denial_is_false_and_has_its_headers(node: ScriptedNode) -> None:
    node.respond = deny
    with Client(timeout_s=PATIENCE_S) as client, client.reserve("a", headers=True) as reservation:
        assert not reservation
        assert reservation.answer.headers


@pytest.mark.parametrize(
    "call",
    [
        methodcaller("reserve", "a", min_cost=0.5),
        *(methodcaller("reserve", "a", ttl_s=it) for it in (math.nan, math.inf, "1")),
        *(
            methodcaller("commit", RESERVATION_ID, it)
            for it in (2500.0, math.nan, {"tokens": None})
        ),
        methodcaller("release", None),
    ],
)
def test_refuses_a_value_of_another_type(
    node: ScriptedNode, call: Callable[[Client], object]
) -> None:
    with pytest.raises(InvalidCheckError):
        call(Client())


def test_settlement_outlives_its_cancelled_caller(node: ScriptedNode) -> None:
    async def handler(client: AsyncClient) -> None:
        async with await client.reserve("a") as reservation:
            node.respond = in_turn(overloaded)
            task = asyncio.current_task()
            assert task
            task.cancel()
            await reservation.commit()

    async def main() -> None:
        async with AsyncClient(timeout_s=PATIENCE_S) as client:
            with pytest.raises(asyncio.CancelledError):
                await asyncio.create_task(handler(client))

    asyncio.run(main())
    assert node.ops == ["reserve", "commit", "commit"]


def test_settlement_waits_for_a_busy_loop(
    node: ScriptedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> Settled:
        async with AsyncClient(timeout_s=PATIENCE_S) as client:
            monkeypatch.setattr(_asyncio, "FRAMES_IN_FLIGHT_MAX", 0)
            assert (await client.commit(RESERVATION_ID)).silence == "overloaded"
            asyncio.get_running_loop().call_later(0.01, monkeypatch.undo)
            return await client.commit(RESERVATION_ID)

    assert asyncio.run(main()).outcome == "ok"


@pytest.mark.parametrize("transport", ["udp", "unix"])
@pytest.mark.parametrize("turns", range(4))
def test_cancelled_reserve_is_released(node: ScriptedNode, turns: int) -> None:
    """The task is cancelled before its reply arrives, or in one of the loop's turns after that."""

    async def handler(client: AsyncClient) -> None:
        async with await client.reserve("a"):
            await asyncio.Event().wait()

    async def main() -> None:
        async with AsyncClient(timeout_s=PATIENCE_S) as client:
            may_answer = threading.Event()
            node.respond = after(may_answer)
            task = asyncio.create_task(handler(client))
            await asyncio.to_thread(wait_until, lambda: node.requests)
            may_answer.set()
            threading.Event().wait(0.05)
            for _ in range(turns):
                await asyncio.sleep(0)
            task.cancel()
            await asyncio.wait([task])
            await client.peek("a")
            await client.peek("a")

    asyncio.run(main())
    assert [op for op in node.ops if op != "peek"] == ["reserve", "release"]


def test_trio_settles_for_a_cancelled_caller(node: ScriptedNode) -> None:
    async def main() -> None:
        async with AsyncClient(timeout_s=PATIENCE_S) as client:
            with trio.CancelScope() as scope:
                async with await client.reserve("a"):
                    scope.cancel()
                    await trio.sleep_forever()

    trio.run(main)
    assert node.ops == ["reserve", "release"]
