"""Threads, forks, tasks and event loops, against a scripted node."""

import asyncio
import os
import select
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from awaiting import Connect
from frames import Request
from scripted_node import IPS, PATIENCE_S, ScriptedNode, after, allow, deny
from test_middleware import PACKAGE

from rlnode import Answer, AsyncClient, BusyError, Check, Client, _core, _pool
from rlnode._address import parse_addresses
from rlnode._channel import Channel
from rlnode._codec import encode_check, encode_request

every_transport = pytest.mark.parametrize("transport", ["udp", "unix", "seqpacket", "tcp", "tls"])
streams = pytest.mark.parametrize("transport", ["unix", "tls"])


@every_transport
def test_notices_a_restart_although_nothing_reads_between_calls(
    node: ScriptedNode, connect: Connect
) -> None:
    client = connect()
    client.check("a")
    node.stop()
    node.start()
    assert client.check("a").remaining == 0


@pytest.mark.parametrize("transport", ["udp"])
def test_resolves_and_pads_for_a_name(
    node: ScriptedNode, connect: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    def getaddrinfo(host: str, port: int, **_: object) -> list[tuple[object, ...]]:
        if host != "edge.test":
            raise socket.gaierror
        return [
            (socket.AF_INET6, 0, 0, "", ("::1", port)),
            (socket.AF_INET, 0, 0, "", (IPS[0], port)),
        ]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    assert connect(node.address.replace(IPS[0], "other.test")).check("a").silence == "unreachable"
    assert connect(node.address.replace(IPS[0], "edge.test")).check("a").silence is None
    assert [request.size for request in node.requests] == [213]


@every_transport
def test_threads_get_their_own_answers(node: ScriptedNode) -> None:
    node.respond = allow
    keys = [str(number) for number in range(400)]
    with Client(timeout_s=PATIENCE_S) as client, ThreadPoolExecutor(8) as pool:
        assert [it.limit_name for it in pool.map(client.check, keys)] == keys


@streams
def test_keeps_a_bounded_number_of_connections(
    node: ScriptedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_pool, "IDLE_MAX", 2)
    together = threading.Barrier(3, timeout=PATIENCE_S)

    def respond(request: Request) -> list[bytes]:
        together.wait()
        return allow(request)

    node.respond = respond
    with Client(timeout_s=PATIENCE_S) as client, ThreadPoolExecutor(3) as pool:
        for _ in range(2):
            list(pool.map(client.check, "abc"))
    assert len(node.connections) == 4


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@streams
def test_forked_child_opens_its_own_connection(node: ScriptedNode) -> None:
    with Client(timeout_s=PATIENCE_S) as client:
        client.check("a")
        if (child := os.fork()) == 0:
            try:
                os._exit(0 if client.check("a").remaining == 0 else 1)
            finally:
                os._exit(2)
        assert os.waitpid(child, 0)[1] == 0
        assert not client.check("a")
    assert len(node.connections) == 2


@pytest.mark.parametrize("transport", ["unix", "seqpacket"])
def test_cancelled_calls_leave_a_full_socket_intact(node: ScriptedNode) -> None:
    may_read = threading.Event()
    node.respond = after(may_read)

    async def main() -> list[Answer]:
        async with AsyncClient(timeout_s=PATIENCE_S) as client:
            calls = [asyncio.create_task(client.check(str(n), "e" * 60_000)) for n in range(100)]
            await asyncio.sleep(0)
            for call in calls[::2]:
                call.cancel()
            await asyncio.sleep(0)
            may_read.set()
            return await asyncio.gather(*calls[1::2])

    assert [it.limit_name for it in asyncio.run(main())] == [str(n) for n in range(1, 100, 2)]
    assert "98" not in [record.key for record in node.records]


def test_bounds_the_calls(node: ScriptedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_core, "CALLS_MAX", 1100)
    node.respond = lambda request: allow(request) if request.records[0].key == "last" else []

    async def main() -> None:
        async with AsyncClient(timeout_s=PATIENCE_S) as client:
            calls = [asyncio.create_task(client.check("a")) for _ in range(1100)]
            await asyncio.sleep(0)
            with pytest.raises(BusyError):
                await client.check("last")
            for call in calls:
                call.cancel()
            await asyncio.wait(calls)
            assert (await client.check("last")).silence is None

    asyncio.run(main())


@pytest.mark.parametrize("transport", ["udp", "unix", "seqpacket"])
def test_blocked_loop_does_not_turn_replies_into_time_outs(node: ScriptedNode) -> None:
    replied = threading.Semaphore(0)

    def reply(request: Request) -> Iterator[bytes]:
        yield from allow(request)
        replied.release()

    def block_the_loop() -> None:
        may_reply.set()
        assert all(replied.acquire(timeout=PATIENCE_S) for _ in "abc")

    may_reply = threading.Event()
    node.respond = after(may_reply, reply)

    async def main() -> list[Answer]:
        async with AsyncClient(timeout_s=1e-6) as client:
            calls = asyncio.gather(*map(client.check, "abc"))
            await asyncio.sleep(0)
            await asyncio.sleep(0)
            # The loop has polled since the frames left, and runs their timers after this step.
            block_the_loop()
            return await calls

    assert [answer.limit_name for answer in asyncio.run(main())] == ["a", "b", "c"]


def test_stalled_thread_reads_a_reply_after_its_deadline(node: ScriptedNode) -> None:
    channel = Channel(parse_addresses(node.address)[0])
    with channel.socket:
        channel.socket.send(encode_request(7, [encode_check(Check("a"))]))
        select.select([channel.socket], [], [], PATIENCE_S)
        assert isinstance(_pool._receive(channel, 7, deadline=0), bytes)


def test_a_connection_moves_to_a_thread_of_gevent(node: ScriptedNode) -> None:
    """It kept the poller of its first thread, so checks passed unanswered or Python crashed."""
    node.respond = deny
    code = """import gevent.monkey; gevent.monkey.patch_all()
import rlnode
client = rlnode.Client(timeout_s=30)
passes = lambda: any(client.check("ann") for _ in range(20))
assert not any(passes() or gevent.get_hub().threadpool.apply(passes) for _ in range(20))"""
    subprocess.run([sys.executable, "-B", "-c", code], cwd=PACKAGE, check=True, timeout=PATIENCE_S)


@streams
def test_one_client_serves_successive_loops(node: ScriptedNode) -> None:
    client = AsyncClient(timeout_s=PATIENCE_S)
    assert [asyncio.run(client.check("a")).remaining for _ in range(2)] == [1, 0]
    asyncio.run(client.aclose())
