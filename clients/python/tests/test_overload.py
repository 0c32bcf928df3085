"""The default client and its middleware, under overload and in an outage."""

import asyncio
import errno
import socket
import time
from collections.abc import Callable
from contextlib import suppress
from typing import NoReturn

import pytest
from frames import RESERVATION_ID, RESERVES, decision
from scripted_node import (
    ScriptedNode,
    allow,
    by_op,
    deny,
    ignore,
    in_turn,
    late,
    overloaded,
    wait_until,
)
from test_core import MS, World, healthy, starting
from test_middleware import Sent, asgi_app, asgi_scope, call_asgi, call_wsgi, forwards, wsgi_app

from rlnode import AsyncClient, Check, Client, Outcome, Silence, asgi, wsgi
from rlnode._codec import encode_settlement

COMMIT = encode_settlement("commit", RESERVATION_ID)
Guess = Callable[[str], int]


@pytest.fixture(params=["asgi", "wsgi"])
def guess(request: pytest.FixtureRequest, node: ScriptedNode) -> Guess:
    if request.param == "asgi":
        one = asgi.RateLimitMiddleware(asgi_app, outcome=Outcome([401]))
        return lambda target: call_asgi(one, one.client, Sent(target=target)).status
    other = wsgi.RateLimitMiddleware(wsgi_app, outcome=Outcome([401]))
    return lambda target: call_wsgi(other, other.client, Sent(target=target)).status


def test_no_guess_passes_a_full_client(node: ScriptedNode) -> None:
    node.respond = deny
    app = asgi.RateLimitMiddleware(asgi_app, outcome=Outcome([401]))
    statuses = set()

    async def send(message: asgi.Message) -> None:
        if "status" in message:
            statuses.add(message["status"])

    async def main() -> None:
        receive = asyncio.Queue[asgi.Message]().get
        scopes = [asgi_scope(Sent()) for _ in range(1500)]
        async with app.client:
            await asyncio.gather(*(app(it, receive, send) for it in scopes))

    asyncio.run(main())
    assert statuses - {503} == {429}


def test_a_reserve_outlasts_the_default_timeout(node: ScriptedNode, guess: Guess) -> None:
    node.respond = late(0.1, deny)
    assert guess("/") == 429


def test_two_unanswered_reserves_at_a_living_node_give_503(
    node: ScriptedNode, guess: Guess
) -> None:
    node.respond = by_op(deny, forward=overloaded)
    assert guess("/") == 503
    assert [it.mode for it in forwards(node)] == [RESERVES] * 2


def test_a_late_grant_is_released(node: ScriptedNode) -> None:
    node.respond = by_op(forward=in_turn(ignore, deny))
    app = wsgi.RateLimitMiddleware(wsgi_app, Client(timeout_s=0.5), outcome=Outcome([401]))
    assert call_wsgi(app, app.client, Sent()).status == 429
    first = node.requests[0]
    first.send(first.reply(decision()))
    wait_until(lambda: "release" in node.ops)


def test_only_the_first_request_waits_for_a_hung_node(node: ScriptedNode, guess: Guess) -> None:
    node.respond = ignore
    assert guess("/") < 300
    started_s = time.monotonic()
    assert all(guess("/") < 300 for _ in range(10))
    assert time.monotonic() - started_s < 5


def test_a_commit_outlasts_three_attempts(node: ScriptedNode) -> None:
    node.respond = by_op(commit=in_turn(*([overloaded] * 7 + [allow]) * 2))

    async def main() -> None:
        async with AsyncClient(timeout_s=5) as client:
            assert await client._commit_strictly(COMMIT)

    asyncio.run(main())
    with Client(timeout_s=5) as client:
        assert client._commit_strictly(COMMIT)


def test_a_commit_passes_a_full_client(node: ScriptedNode) -> None:
    async def main() -> None:
        async with AsyncClient(timeout_s=5) as client:
            node.respond = by_op(ignore, commit=allow)
            flood = [asyncio.create_task(client.check("b")) for _ in range(1024)]
            assert await client._commit_strictly(COMMIT)
            for task in flood:
                task.cancel()

    asyncio.run(main())


def warm_world(count: int = 1) -> World:
    world = World(*[healthy] * count, timeout_s=None)
    world.check()
    return world


def test_a_frozen_node_costs_about_a_second_once() -> None:
    world = warm_world()
    world.nodes[0] = "timed_out"
    assert world.check().allowed
    assert world.now_ns == 1220 * MS
    assert world.check().allowed
    assert world.waits_s == [0.02]
    assert world.core.fallbacks == 2


@pytest.mark.parametrize("behaviour", ["unreachable", "lost", starting])
def test_a_dead_or_starting_node_costs_no_wait(behaviour: Silence) -> None:
    world = warm_world()
    world.nodes[0] = behaviour
    assert (world.check().allowed, world.now_ns) == (True, 0)


def test_probes_end_an_outage_and_delay_few_calls() -> None:
    world = warm_world()
    world.nodes[0] = "timed_out"
    world.check()
    delayed = sum(bool(world.check()) and sum(world.waits_s) >= 0.05 for _ in range(100))
    assert 0 < delayed < 10
    # Its replies take 30 ms, so only a probe or a patient frame gets one.
    world.nodes[0] = lambda it: healthy(it) if world.waits_s[-1] > 0.03 else b""
    world.now_ns += 1000 * MS
    assert any(world.check().silence is None for _ in range(17))


def test_cancelled_calls_find_an_outage(node: ScriptedNode) -> None:
    async def main() -> None:
        async with AsyncClient() as client:
            await client.peek("first")
            for _ in range(300):
                with suppress(asyncio.TimeoutError):
                    assert await asyncio.wait_for(client.check("a"), 0.045)
                    return
            pytest.fail("the client still waits for the node")

    node.respond = ignore
    asyncio.run(main())


def test_under_load_the_next_address_decides_a_check_that_a_frozen_node_has_taken() -> None:
    world = warm_world(2)
    load = [world.core.call(Check("load")) for _ in range(15)]
    for steps in load:
        next(steps)
    world.nodes[0] = "timed_out"
    assert world.check().silence is None
    assert [it for it in world.sent if "check" in it] == ["check 0"]
    assert world.now_ns < 50 * MS


@pytest.mark.parametrize("trial", range(5))
def test_no_check_passes_a_burst_in_a_blocked_loop(node: ScriptedNode, trial: int) -> None:
    """A race may spare some bursts, so several clients must each hold theirs."""

    async def main() -> None:
        async with AsyncClient() as client:
            await client.peek("first")
            calls = [asyncio.create_task(client.check("a")) for _ in range(3000)]
            asyncio.get_running_loop().call_soon(time.sleep, 1.5)
            assert not any(await asyncio.gather(*calls))

    node.respond = deny
    asyncio.run(main())


def test_no_check_passes_without_a_descriptor(
    node: ScriptedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> NoReturn:
        raise OSError(errno.EMFILE, "too many open files")

    client = Client()
    client.peek("first")
    client.close()
    with monkeypatch.context() as patch:
        patch.setattr(socket, "socket", fail)
        assert not any(client.check("a") for _ in range(5))
    with client:
        assert client.check("a").silence is None


@pytest.mark.parametrize("scheme", ["udp", "tcp"])
def test_a_lookup_without_a_descriptor_is_a_shortage(
    scheme: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail_lookup(*_: object, **__: object) -> NoReturn:
        raise socket.gaierror(socket.EAI_NONAME, "unknown name")

    def fail_socket(*_: object) -> NoReturn:
        raise OSError(errno.EMFILE, "too many open files")

    monkeypatch.setattr(socket, "getaddrinfo", fail_lookup)
    monkeypatch.setattr(socket, "socket", fail_socket)
    with Client(f"{scheme}://node.test:7400") as client:
        client.peek("first")
        assert not any(client.check("a") for _ in range(5))
