"""Lookups, and how threads and tasks share the connections to a tier."""

import asyncio
import socket
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
import trio
from awaiting import Connect
from frames import BAD_CREDENTIAL, GOAWAY
from scripted_node import IPS, PATIENCE_S, ScriptedNode, allow, ignore, wait_until

from rlnode import AsyncClient, Client


@pytest.fixture
def transport() -> str:
    return "tls"


@pytest.fixture
def ips(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """What every name resolves to."""
    ips = IPS.copy()

    def getaddrinfo(host: str, port: int, **_: object) -> list[tuple[object, ...]]:
        if not ips:
            raise socket.gaierror
        return [(socket.AF_INET, 0, 0, "", (ip, port)) for ip in ips]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    return ips


@pytest.fixture
def tier(
    node: ScriptedNode, transport: str, ips: list[str], monkeypatch: pytest.MonkeyPatch
) -> Iterator[list[ScriptedNode]]:
    monkeypatch.setenv("RLNODE_ADDR", node.address.replace(IPS[0], "tier.test"))
    with ExitStack() as stack:
        others = (ScriptedNode(transport, node.tls, ip, node.port) for ip in IPS[1:])
        yield [node, *map(stack.enter_context, others)]


@pytest.mark.parametrize("transport", ["tcp"])
def test_idle_connection_notices_a_goaway(node: ScriptedNode, connect: Connect) -> None:
    client = connect()
    client.check("a")
    node.requests[0].send(GOAWAY)
    assert (client.check("a").remaining, len(node.connections)) == (0, 2)


def test_goaway_moves_the_frames_that_wait_for_room(node: ScriptedNode) -> None:
    node.respond = lambda request: [GOAWAY] * (len(node.requests) == 1) + allow(request)
    keys = [f"{number:03}" for number in range(400)]

    async def main() -> list[str]:
        async with AsyncClient(timeout_s=PATIENCE_S) as client:
            answers = await asyncio.gather(*(client.check(key, "e" * 60_000) for key in keys))
        return [answer.limit_name for answer in answers]

    assert asyncio.run(main()) == keys
    assert sorted(record.key for record in node.records) == keys


def test_resolves_again_and_survives_a_failed_or_silent_lookup(
    tier: list[ScriptedNode], ips: list[str], connect: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    client, is_over = connect(), threading.Event()
    for found in ([IPS[0]], [IPS[2]], []):
        ips[:] = found
        client.peek("a")
        for node in tier:
            node.hang_up()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: is_over.wait() and [])
    client.peek("a")
    is_over.set()
    assert [len(it.requests) for it in tier] == [1, 0, 3]


def test_cancelled_call_leaves_the_round_to_the_others(node: ScriptedNode) -> None:
    async def main() -> None:
        async with AsyncClient(timeout_s=PATIENCE_S) as client:
            first, second = (asyncio.create_task(client.check(key)) for key in "ab")
            await asyncio.sleep(0)
            first.cancel()
            await second

    asyncio.run(main())
    assert ([it.key for it in node.records], len(node.connections)) == (["b"], 1)


def test_leaves_all_connections_to_a_frozen_host_at_once(
    tier: list[ScriptedNode], ips: list[str]
) -> None:
    ips[:] = IPS[:1]
    tier[0].respond = ignore
    with Client(timeout_s=0.2) as client, ThreadPoolExecutor(8) as pool:
        list(pool.map(client.peek, "abcdefgh"))
        ips[:] = IPS
        wait_until(lambda: not client.peek("a").silence)
    assert len(tier[0].requests) < 8 + 4


def test_threads_share_a_connection_if_the_node_takes_no_more(node: ScriptedNode) -> None:
    with Client(timeout_s=PATIENCE_S) as client, ThreadPoolExecutor(16) as pool:
        client.peek("a")
        node.greet = lambda hello: hello.error(BAD_CREDENTIAL)
        assert {it.silence for it in pool.map(client.peek, "a" * 500)} == {None}


def test_runs_on_trio(node: ScriptedNode) -> None:
    async def main() -> None:
        async with AsyncClient(timeout_s=PATIENCE_S, token="secret") as client:
            assert (await client.check("a")).remaining == 1

    trio.run(main)
    assert node.tokens == ["secret"]
