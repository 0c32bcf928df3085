"""Both clients against a fake node over real sockets."""

import asyncio
import os
import select
import socket
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from awaiting import Connect
from fake_node import PATIENCE_S, RESERVATION_ID, FakeNode, Request, echo

from rlnode import Answer, AsyncClient, BusyError, Check, Client, _core, _pool
from rlnode._address import parse_addresses
from rlnode._channel import Channel
from rlnode._codec import encode_check, encode_request

every_transport = pytest.mark.parametrize("transport", ["udp", "unix", "seqpacket", "tcp", "tls"])
streams = pytest.mark.parametrize("transport", ["unix", "tls"])
connections = pytest.mark.parametrize("transport", ["unix", "seqpacket", "tcp", "tls"])


@every_transport
def test_each_call_sends_its_operation(node: FakeNode, connect: Connect) -> None:
    client = connect()
    assert [client.check("a", "GET /").allowed for _ in range(3)] == [True, True, False]
    client.peek("b")
    client.debit("b", cost={"bytes": 9})
    client.refund("b", cost=2, attributes={"plan": "pro"})
    assert [(it.op, it.costs, it.attributes) for it in node.records[2:]] == [
        (1, {}, {}),
        (2, {}, {}),
        (3, {b"bytes": 9}, {}),
        (4, {b"": 2}, {b"plan": b"pro"}),
    ]
    assert node.connection_count <= 1


@every_transport
def test_reserves_and_settles_by_id(node: FakeNode, connect: Connect) -> None:
    client = connect()
    reservation = client.reserve("a", cost={"tokens": 9, "": 2}, min_cost={"tokens": 3}, ttl_s=5)
    assert (reservation.id, reservation.ttl_s) == (RESERVATION_ID.hex(), 30)
    assert reservation.granted == {"tokens": 3, "requests": 2}
    assert client.renew(reservation.id, 7).ttl_s == 7
    assert client.commit(reservation.id, 1).outcome == "ok"
    assert client.commit(reservation.id.upper())
    assert client.release(reservation.id)
    assert [(it.op, it.key, it.costs, it.ttl_ms) for it in node.records] == [
        (5, b"a", {b"tokens": 9, b"": 2}, 5000),
        (8, RESERVATION_ID, {}, 7000),
        (6, RESERVATION_ID, {b"": 1}, 0),
        (6, RESERVATION_ID, {}, 0),
        (7, RESERVATION_ID, {}, 0),
    ]


@every_transport
def test_batch_spans_frames(node: FakeNode, connect: Connect) -> None:
    node.respond = echo
    keys = [str(number) for number in range(600)]
    assert [it.limit_name for it in connect().batch(Check(key, "e" * 300) for key in keys)] == keys


@every_transport
def test_times_out_without_resending(node: FakeNode, connect: Connect) -> None:
    node.respond = lambda request: []
    assert connect(timeout_s=0.05).check("a").silence == "timed_out"
    assert len(node.requests) <= 1


@every_transport
def test_drops_replies_with_other_ids(node: FakeNode, connect: Connect) -> None:
    node.respond = lambda request: [Request(request.id + 1, 0, []).error(2), *echo(request) * 2]
    client = connect()
    assert [client.check(key).limit_name for key in "abc"] == ["a", "b", "c"]


@streams
def test_joins_a_reply_from_single_bytes(node: FakeNode, connect: Connect) -> None:
    node.respond = lambda request: [bytes([byte]) for byte in echo(request)[0]]
    assert connect().check("a").limit_name == "a"


@streams
def test_recovers_from_a_garbled_stream(node: FakeNode, connect: Connect) -> None:
    client = connect()
    node.respond = lambda request: [b"HTTP/1.1 400 Bad Request\r\n\r\n"]
    assert client.check("a").silence == "garbled"
    node.respond = echo
    assert client.check("a").silence is None


@connections
def test_broken_connection_loses_its_frame(node: FakeNode, connect: Connect) -> None:
    def hang_up(request: Request) -> list[bytes]:
        node.hang_up()
        return []

    node.respond = hang_up
    assert connect().check("a").silence == "lost"
    assert len(node.requests) == 1


@every_transport
def test_restart_between_calls_costs_nothing(node: FakeNode, connect: Connect) -> None:
    client = connect()
    client.check("a")
    node.stop()
    node.start()
    assert client.check("a").remaining == 0


@every_transport
def test_finds_a_node_that_returns(node: FakeNode, connect: Connect, transport: str) -> None:
    client = connect()
    client.check("a")
    node.stop()
    assert client.check("a").silence == ("lost" if transport == "udp" else "unreachable")
    node.start()
    assert client.check("a").silence is None


@every_transport
def test_fails_over(
    node: FakeNode, connect: Connect, tmp_path_factory: pytest.TempPathFactory
) -> None:
    missing = str(tmp_path_factory.getbasetemp() / "missing")
    assert connect([missing, node.address]).check("a").silence is None
    assert [record.op for record in node.records] == [2, 1]


@pytest.mark.parametrize("transport", ["udp"])
def test_resolves_and_pads_for_a_name(
    node: FakeNode, connect: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    def getaddrinfo(host: str, port: int, **_: object) -> list[tuple[object, ...]]:
        if host != "edge.test":
            raise socket.gaierror
        return [
            (socket.AF_INET6, 0, 0, "", ("::1", port)),
            (socket.AF_INET, 0, 0, "", ("127.0.0.1", port)),
        ]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    assert (
        connect(node.address.replace("127.0.0.1", "other.test")).check("a").silence == "unreachable"
    )
    assert connect(node.address.replace("127.0.0.1", "edge.test")).check("a").silence is None
    assert [request.size for request in node.requests] == [213]


@every_transport
def test_threads_get_their_own_answers(node: FakeNode) -> None:
    node.respond = echo
    keys = [str(number) for number in range(400)]
    with Client(timeout_s=PATIENCE_S) as client, ThreadPoolExecutor(8) as pool:
        assert [it.limit_name for it in pool.map(client.check, keys)] == keys


@streams
def test_keeps_a_bounded_number_of_connections(
    node: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_pool, "IDLE_MAX", 2)
    together = threading.Barrier(3, timeout=PATIENCE_S)

    def respond(request: Request) -> list[bytes]:
        together.wait()
        return echo(request)

    node.respond = respond
    with Client(timeout_s=PATIENCE_S) as client, ThreadPoolExecutor(3) as pool:
        for _ in range(2):
            list(pool.map(client.check, "abc"))
    assert node.connection_count == 4


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@streams
def test_forked_child_opens_its_own_connection(node: FakeNode) -> None:
    with Client(timeout_s=PATIENCE_S) as client:
        client.check("a")
        if (child := os.fork()) == 0:
            try:
                os._exit(0 if client.check("a").remaining == 0 else 1)
            finally:
                os._exit(2)
        assert os.waitpid(child, 0)[1] == 0
        assert not client.check("a")
    assert node.connection_count == 2


@every_transport
def test_tasks_share_a_connection_and_accept_any_order(node: FakeNode) -> None:
    keys = [str(number) for number in range(50)]
    node.respond = lambda request: (
        [echo(it)[0] for it in reversed(node.requests)] if len(node.requests) == len(keys) else []
    )

    async def main() -> list[Answer]:
        async with AsyncClient(timeout_s=PATIENCE_S) as client:
            return await asyncio.gather(*map(client.check, keys))

    assert [answer.limit_name for answer in asyncio.run(main())] == keys
    assert node.connection_count <= 1


@pytest.mark.parametrize("transport", ["unix", "seqpacket"])
def test_cancelled_calls_leave_a_full_socket_intact(node: FakeNode) -> None:
    may_read = threading.Event()
    node.respond = lambda request: echo(request) if may_read.wait(PATIENCE_S) else []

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
    assert b"98" not in [record.key for record in node.records]


def test_bounds_the_calls(node: FakeNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_core, "CALLS_MAX", 1100)
    node.respond = lambda request: echo(request) if request.records[0].key == b"last" else []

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
def test_blocked_loop_does_not_turn_replies_into_time_outs(node: FakeNode) -> None:
    replied = threading.Semaphore(0)

    class Replies(list[bytes]):
        def __iter__(self) -> Iterator[bytes]:
            yield from super().__iter__()
            replied.release()

    def block_the_loop() -> None:
        may_reply.set()
        assert all(replied.acquire(timeout=PATIENCE_S) for _ in "abc")

    may_reply = threading.Event()
    node.respond = lambda request: Replies(echo(request)) if may_reply.wait(PATIENCE_S) else []

    async def main() -> list[Answer]:
        async with AsyncClient(timeout_s=1e-6) as client:
            calls = asyncio.gather(*map(client.check, "abc"))
            await asyncio.sleep(0)
            await asyncio.sleep(0)
            # The loop has polled since the frames left, and runs their timers after this step.
            block_the_loop()
            return await calls

    assert [answer.limit_name for answer in asyncio.run(main())] == ["a", "b", "c"]


def test_stalled_thread_reads_a_reply_after_its_deadline(node: FakeNode) -> None:
    channel = Channel(parse_addresses(node.address)[0])
    with channel.socket:
        channel.socket.send(encode_request(7, [encode_check(Check("a"))]))
        select.select([channel.socket], [], [], PATIENCE_S)
        assert isinstance(_pool._receive(channel, 7, deadline=0), bytes)


@streams
def test_one_client_serves_successive_loops(node: FakeNode) -> None:
    client = AsyncClient(timeout_s=PATIENCE_S)
    assert [asyncio.run(client.check("a")).remaining for _ in range(2)] == [1, 0]
    asyncio.run(client.aclose())


@every_transport
def test_a_notice_extends_the_default_time_out(node: FakeNode, connect: Connect) -> None:
    node.respond = lambda request: [request.notice(200_000)]

    def is_extended() -> bool:
        client, started = connect(timeout_s=None), time.monotonic()
        assert client.check("a").silence == "timed_out"
        return time.monotonic() - started >= 0.2

    # A busy machine may delay a notice beyond the default time-out.
    assert any(is_extended() for _ in range(20))
    assert node.requests[0].trailer == b"WAIT\xff\xff\xff\xff"


def test_a_given_time_out_bounds_the_wait(node: FakeNode, connect: Connect) -> None:
    assert connect(timeout_s=20).check("a").allowed
    assert node.requests[0].trailer == b"WAIT" + (10_000_000).to_bytes(4, "little")
