"""The default client and its middleware, under overload and in an outage."""

import asyncio
import errno
import socket
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Literal, NoReturn

import pytest
from fake_node import COMMIT, RESERVE, FakeNode, Request, decision
from test_core import MS, World, healthy, starting
from test_middleware import Sent, asgi_app, asgi_scope, call_asgi, call_wsgi, wsgi_app

from rlnode import AsyncClient, Check, Client, Outcome, Silence, asgi, wsgi

Guess = Callable[[str], int]


@pytest.fixture(params=["asgi", "wsgi"])
def guess(request: pytest.FixtureRequest, node: FakeNode) -> Guess:
    if request.param == "asgi":
        one = asgi.RateLimitMiddleware(asgi_app, outcome=Outcome([401]), prefix="/shop")
        return lambda target: call_asgi(one, one.client, Sent(target=target)).status
    other = wsgi.RateLimitMiddleware(wsgi_app, outcome=Outcome([401]), prefix="/shop")
    return lambda target: call_wsgi(other, other.client, Sent(target=target)).status


def deny(request: Request) -> list[bytes]:
    return [request.reply(*(decision(allowed=False) for _ in request.records))]


@pytest.mark.parametrize("target", ["/login", "/shop/login"])
def test_no_guess_passes_a_full_client(node: FakeNode, target: str) -> None:
    node.respond = deny
    app = asgi.RateLimitMiddleware(asgi_app, outcome=Outcome([401]), prefix="/shop")
    statuses = set()

    async def send(message: asgi.Message) -> None:
        if "status" in message:
            statuses.add(message["status"])

    async def main() -> None:
        receive = asyncio.Queue[asgi.Message]().get
        scopes = [asgi_scope(Sent(target=target)) for _ in range(1500)]
        async with app.client:
            await asyncio.gather(*(app(it, receive, send) for it in scopes))

    asyncio.run(main())
    assert statuses - {503} == {429}


def test_a_reserve_outlasts_the_default_timeout(node: FakeNode, guess: Guess) -> None:
    def deny_slowly(request: Request) -> list[bytes]:
        time.sleep(0.1)
        return deny(request)

    node.respond = deny_slowly
    assert guess("/") == 429


def test_two_unanswered_reserves_at_a_living_node_give_503(node: FakeNode, guess: Guess) -> None:
    node.respond = lambda it: [it.error(7)] if it.records[0].op == RESERVE else deny(it)
    assert guess("/") == 503
    assert sum(it.op == RESERVE for it in node.records) == 2


def test_unanswered_peeks_shed_no_reading(node: FakeNode, guess: Guess) -> None:
    def respond(request: Request) -> list[bytes]:
        if request.records[0].op < RESERVE:
            return [request.error(7)]
        is_limited = request.records[0].endpoint == b"GET /shop/login"
        return deny(request) if is_limited else node.count(request)

    node.respond = respond
    assert guess("/shop/login") == 429


def test_only_the_first_request_waits_for_a_hung_node(node: FakeNode, guess: Guess) -> None:
    node.respond = lambda _: []
    assert guess("/") < 300
    started_s = time.monotonic()
    assert all(guess("/") < 300 for _ in range(10))
    assert time.monotonic() - started_s < 5


def test_a_commit_outlasts_three_attempts(node: FakeNode) -> None:
    refusals = iter(range(1, 8))
    node.respond = lambda it: (
        [it.error(7)] if it.records[0].op == COMMIT and next(refusals, 0) else node.count(it)
    )

    async def main() -> None:
        async with AsyncClient(timeout_s=5) as client:
            assert await (await client._reserve_strictly(Check("a"), None)).commit()

    asyncio.run(main())
    refusals = iter(range(1, 8))
    with Client(timeout_s=5) as client:
        assert client._reserve_strictly(Check("b"), None).commit()


def test_a_commit_passes_a_full_client(node: FakeNode) -> None:
    async def main() -> None:
        async with AsyncClient(timeout_s=5) as client:
            reservation = await client._reserve_strictly(Check("a"), None)
            node.respond = lambda it: node.count(it) if it.records[0].op == COMMIT else []
            flood = [asyncio.create_task(client.check("b")) for _ in range(1024)]
            assert await reservation.commit()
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


def test_cancelled_calls_find_an_outage(node: FakeNode) -> None:
    async def main() -> None:
        async with AsyncClient() as client:
            await client.peek("first")
            for _ in range(300):
                with suppress(asyncio.TimeoutError):
                    assert await asyncio.wait_for(client.check("a"), 0.045)
                    return
            pytest.fail("the client still waits for the node")

    node.respond = lambda _: []
    asyncio.run(main())


@pytest.mark.parametrize("op", ["check", "debit"])
def test_without_load_the_policy_decides_a_lost_call(op: Literal["check", "debit"]) -> None:
    world = warm_world(2)
    world.nodes = ["timed_out", lambda it: deny(it)[0]]
    answer = world.run(world.core.call(Check("a", op=op)))
    assert (answer.allowed, answer.silence) == (True, "timed_out")


def test_under_load_the_next_address_decides_a_check_that_a_frozen_node_has_taken() -> None:
    world = warm_world(2)
    load = [world.core.call(Check("load")) for _ in range(15)]
    for steps in load:
        next(steps)
    world.nodes[0] = "timed_out"
    assert world.check().silence is None
    assert [it for it in world.sent if "check" in it] == ["check 0"]
    assert world.now_ns < 50 * MS


def test_a_node_that_is_always_slow_is_left_to_the_policy(node: FakeNode) -> None:
    def deny_slowly(request: Request) -> list[bytes]:
        time.sleep(0.06)
        return deny(request)

    node.respond = deny_slowly
    with Client() as client:
        client.check("first")
        assert any(client.check("a") for _ in range(40))


def test_under_load_a_peek_decides_a_lost_check_and_a_lost_debit_is_denied(node: FakeNode) -> None:
    async def main() -> None:
        async with AsyncClient() as client:
            await client.peek("first")
            load = [client.check("load") for _ in range(16)]
            *_, check, debit = await asyncio.gather(*load, client.check("a"), client.debit("b"))
            assert check.silence is None
            assert not debit

    node.respond = lambda it: node.count(it) if it.records[0].op == 2 else []
    asyncio.run(main())
    assert [it.op for it in node.records if it.key in (b"a", b"b")] == [1, 3, 2]


def test_no_check_passes_a_burst_in_a_blocked_loop(node: FakeNode) -> None:
    async def main() -> None:
        async with AsyncClient() as client:
            await client.peek("first")
            calls = [asyncio.create_task(client.check("a")) for _ in range(3000)]
            asyncio.get_running_loop().call_soon(time.sleep, 1.5)
            assert not any(await asyncio.gather(*calls))

    node.respond = deny
    asyncio.run(main())


def test_no_check_passes_without_a_descriptor(
    node: FakeNode, monkeypatch: pytest.MonkeyPatch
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
