"""Rounds, goaways and frozen hosts, against fake nodes that share a name."""

import asyncio
import socket
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest
import trio
from awaiting import Connect, wait_until
from fake_node import GOAWAY, PATIENCE_S, RELEASE, RESERVE, FakeNode, Request, echo

from rlnode import AsyncClient, Client, _connector, _session

IPS = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
# A busy machine still answers within this time-out.
SHORT_S = 0.2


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
    node: FakeNode, transport: str, ips: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[list[FakeNode]]:
    monkeypatch.setenv("RLNODE_ADDR", node.address.replace(IPS[0], "tier.test"))
    with ExitStack() as stack:
        others = (FakeNode(transport, tmp_path, node.tls, ip, node.port) for ip in IPS[1:])
        yield [node, *map(stack.enter_context, others)]


@pytest.mark.parametrize("transport", ["udp", "tls"])
def test_clients_spread_evenly(tier: list[FakeNode], connect: Connect) -> None:
    for _ in range(9):
        connect().peek("a")
    assert [len(it.requests) for it in tier] == [3, 3, 3]


@pytest.mark.parametrize("transport", ["udp", "tls"])
def test_leaves_stopped_nodes(tier: list[FakeNode], connect: Connect) -> None:
    clients = [connect() for _ in tier]
    assert not any(it.peek("a").silence for it in clients)
    tier[0].stop()
    tier[1].stop()
    wait_until(lambda: {it.peek("a").silence for it in clients} == {None})


def test_round_passes_a_silent_and_a_refusing_node(tier: list[FakeNode], connect: Connect) -> None:
    tier[0].greet = lambda hello: b""
    tier[1].greet = lambda hello: hello.error(9)
    assert [connect(timeout_s=SHORT_S).peek("a").silence for _ in tier] == [None] * 3


def test_goaway_moves_to_another_node_without_loss(tier: list[FakeNode], connect: Connect) -> None:
    for node in tier:
        node.respond = lambda request: [GOAWAY, *echo(request)]
    client, keys = connect(), [str(number) for number in range(12)]
    assert [client.check(key).limit_name for key in keys] == keys
    for node in tier:
        seen = {int(record.key) for record in node.records}
        assert node.connection_count == len(seen)
        assert seen.isdisjoint(number + 1 for number in seen)


@pytest.mark.parametrize("transport", ["tcp"])
def test_idle_connection_notices_a_goaway(node: FakeNode, connect: Connect) -> None:
    client = connect()
    client.check("a")
    node.send_to_all(GOAWAY)
    assert (client.check("a").remaining, node.connection_count) == (0, 2)


def test_goaway_moves_the_frames_that_wait_for_room(node: FakeNode) -> None:
    node.respond = lambda request: [GOAWAY] * (len(node.requests) == 1) + echo(request)
    keys = [f"{number:03}" for number in range(400)]

    async def main() -> list[str]:
        async with AsyncClient(timeout_s=PATIENCE_S) as client:
            answers = await asyncio.gather(*(client.check(key, "e" * 60_000) for key in keys))
        return [answer.limit_name for answer in answers]

    assert asyncio.run(main()) == keys
    assert sorted(record.key.decode() for record in node.records) == keys


def test_resolves_again_and_survives_a_failed_or_silent_lookup(
    tier: list[FakeNode], ips: list[str], connect: Connect, monkeypatch: pytest.MonkeyPatch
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


def test_dead_tier_costs_its_grace_once(node: FakeNode, connect: Connect) -> None:
    node.greet = lambda hello: b""
    client, started = connect(timeout_s=None), time.monotonic()
    assert client.check("a").silence == "unreachable"
    assert 1 <= time.monotonic() - started < 2

    def has_begun_another_round() -> bool:
        started = time.monotonic()
        assert client.check("a").silence == "unreachable"
        assert time.monotonic() - started < 0.9
        return node.connection_count == 2

    wait_until(has_begun_another_round)


def test_round_outlives_the_call_that_began_it(
    node: FakeNode, connect: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_connector, "_GRACE_S", 0)
    may_greet = threading.Event()
    node.greet = lambda hello: hello.welcome() * may_greet.wait(PATIENCE_S)
    client = connect(timeout_s=SHORT_S)
    assert client.check("a").silence == "unreachable"
    may_greet.set()
    wait_until(lambda: not client.check("a").silence)
    assert node.connection_count == 1


def test_cancelled_call_leaves_the_round_to_the_others(node: FakeNode) -> None:
    async def main() -> None:
        async with AsyncClient(timeout_s=PATIENCE_S) as client:
            first, second = (asyncio.create_task(client.check(key)) for key in "ab")
            await asyncio.sleep(0)
            first.cancel()
            await second

    asyncio.run(main())
    assert ([it.key for it in node.records], node.connection_count) == ([b"b"], 1)


@pytest.mark.parametrize(
    ("reply", "attempts"),
    [
        (Request(1, 0, []).error(7), 1),
        (Request(1, 0, []).welcome() + GOAWAY, 2),
        (b"HTTP/1.1 400" * 2, 1),
    ],
    ids=["stopping", "leaving", "garbled"],
)
def test_no_welcome_is_a_silence(
    node: FakeNode, connect: Connect, reply: bytes, attempts: int
) -> None:
    node.greet = lambda hello: reply
    assert (connect().check("a").silence, node.connection_count) == ("unreachable", attempts)


def test_one_time_out_keeps_the_connection(
    node: FakeNode, connect: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_session, "_SILENT_S", PATIENCE_S)
    node.respond = lambda request: [echo(it)[0] for it in node.requests if len(node.requests) > 1]
    client = connect(timeout_s=SHORT_S)
    assert client.check("a").silence == "timed_out"
    assert (client.check("b").limit_name, node.connection_count) == ("b", 1)
    monkeypatch.setattr(_session, "_SILENT_S", 0)
    assert (client.check("c").limit_name, node.connection_count) == ("c", 1)


@pytest.mark.parametrize("call", ["peek", "reserve"])
def test_leaves_a_slow_host_and_releases_its_grants(
    tier: list[FakeNode], connect: Connect, call: str
) -> None:
    client = connect(timeout_s=SHORT_S)
    client.peek("a")
    (slow,) = (it for it in tier if it.requests)

    def respond(request: Request) -> list[bytes]:
        time.sleep(1.5 * SHORT_S)
        return slow.count(request)

    def count(op: int, nodes: list[FakeNode]) -> int:
        return sum(record.op == op for node in nodes for record in node.records)

    slow.respond = respond
    for key in "bcdef":
        getattr(client, call)(key)
    assert any(it.requests for it in tier if it is not slow)
    # The peeks run the event loop.
    wait_until(lambda: client.peek("a") and count(RELEASE, tier) == count(RESERVE, [slow]))


def test_leaves_a_frozen_host(tier: list[FakeNode], connect: Connect) -> None:
    client = connect(timeout_s=SHORT_S)
    client.peek("a")
    (frozen,) = (it for it in tier if it.requests)
    frozen.respond = lambda request: []
    silences = [client.peek("a").silence for _ in range(4)]
    assert (silences[0], silences[-1], frozen.connection_count) == ("timed_out", None, 1)


def test_leaves_all_connections_to_a_frozen_host_at_once(
    tier: list[FakeNode], ips: list[str]
) -> None:
    ips[:] = IPS[:1]
    tier[0].respond = lambda request: []
    with Client(timeout_s=SHORT_S) as client, ThreadPoolExecutor(8) as pool:
        list(pool.map(client.peek, "abcdefgh"))
        ips[:] = IPS
        assert None in [client.peek("a").silence for _ in range(4)]


def test_threads_share_a_connection_if_the_node_takes_no_more(node: FakeNode) -> None:
    with Client(timeout_s=PATIENCE_S) as client, ThreadPoolExecutor(16) as pool:
        client.peek("a")
        node.greet = lambda hello: hello.error(9)
        assert {it.silence for it in pool.map(client.peek, "a" * 500)} == {None}


@pytest.mark.parametrize("is_leaving", [False, True])
def test_releases_a_late_grant(node: FakeNode, connect: Connect, is_leaving: bool) -> None:
    may_grant = threading.Event()

    def respond(request: Request) -> list[bytes]:
        may_grant.wait(PATIENCE_S)
        return [GOAWAY] * (is_leaving and request.records[0].op == RESERVE) + node.count(request)

    node.respond = respond
    client = connect(timeout_s=SHORT_S)
    assert client.reserve("a").answer.silence == "timed_out"
    may_grant.set()
    # The peeks run the event loop.
    wait_until(lambda: client.peek("b") and RELEASE in [it.op for it in node.records])
    reserve, release = (it for it in node.requests if it.records[0].op >= RESERVE)
    assert (release.connection is not reserve.connection) == is_leaving
    assert release.size < 100


def test_runs_on_trio(node: FakeNode) -> None:
    async def main() -> None:
        async with AsyncClient(timeout_s=PATIENCE_S, token="secret") as client:
            assert (await client.check("a")).remaining == 1

    trio.run(main)
    assert node.tokens == [b"secret"]
