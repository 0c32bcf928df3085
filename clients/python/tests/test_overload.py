"""Middleware that counts by outcome, with the default client, under overload and in an outage."""

import asyncio
import time
from collections.abc import Callable

import pytest
from fake_node import COMMIT, RESERVE, FakeNode, Request, decision
from test_middleware import Sent, asgi_app, asgi_scope, call_asgi, call_wsgi, wsgi_app

from rlnode import AsyncClient, Check, Client, Outcome, asgi, wsgi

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
