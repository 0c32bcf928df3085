"""Addresses, backoff and fail-over, on a fake clock and without sockets."""

from collections.abc import Callable
from typing import TypeVar

import pytest
from frames import OVERLOADED, STARTING, Request, status
from scripted_node import allow

from rlnode import Answer, Check, OnSilence, Silence
from rlnode._address import parse_addresses
from rlnode._core import Core
from rlnode._routing import Exchange, Probes, Steps

MS = 1_000_000
T = TypeVar("T")
Behaviour = Silence | Callable[[Request], bytes]


def healthy(request: Request) -> bytes:
    return allow(request)[0]


def starting(request: Request) -> bytes:
    return request.reply(*[status(STARTING)] * len(request.records))


def overloaded(request: Request) -> bytes:
    return request.error(OVERLOADED)


class World:
    """A core and its nodes `/0`, `/1` and so on. Only a time-out takes time."""

    def __init__(
        self, *nodes: Behaviour, policy: OnSilence = "allow", timeout_s: float | None = 0.02
    ) -> None:
        self.nodes = list(nodes)
        self.now_ns = 0
        self.sent: list[str] = []
        self.waits_s: list[float] = []
        addresses = parse_addresses([f"/{number}" for number in range(len(nodes))])
        self.core = Core(addresses, timeout_s, policy, lambda: self.now_ns, seed=1)

    def check(self) -> Answer:
        self.sent.clear()
        self.waits_s.clear()
        return self.run(self.core.call(Check("k")))

    def run(self, steps: Steps[T], pending: Exchange | Probes | float | None = None) -> T:
        try:
            exchange = pending or next(steps)
            while True:
                exchange = steps.send(self.answer(exchange))
        except StopIteration as end:
            result: T = end.value
            return result

    def answer(self, exchange: Exchange | Probes | float) -> bytes | Silence | None:
        if isinstance(exchange, Probes):
            self.run(exchange.steps)
            return None
        if not isinstance(exchange, Exchange):
            self.now_ns += round(exchange * 1e9)
            return None
        request, number = Request.parse(exchange.frame), self.core.routes.index(exchange.route)
        self.sent.append(f"{request.op} {number}")
        self.waits_s.append(exchange.wait_s)
        node = self.nodes[number]
        if node == "timed_out":
            self.now_ns += round(exchange.wait_s * 1e9)
        return node if isinstance(node, str) else node(request)


@pytest.mark.parametrize(
    ("text", "parsed", "is_remote"),
    [
        ("127.0.0.1:1", "udp://127.0.0.1:1", False),
        ("[::1]:1", "udp://[::1]:1", False),
        ("localhost:1", "udp://localhost:1", False),
        ("udp://edge-1:65535", "udp://edge-1:65535", True),
        ("192.0.2.1:1", "udp://192.0.2.1:1", True),
        ("tls://edge-1:1", "tls://edge-1:1", False),
        ("tcp://[::1]:1", "tcp://[::1]:1", False),
        ("./a.sock", "unix://./a.sock", False),
        ("/a.seq", "seqpacket:///a.seq", False),
        ("unix:///a.seq", "unix:///a.seq", False),
        ("seqpacket://a", "seqpacket://a", False),
    ],
)
def test_parses_address(text: str, parsed: str, is_remote: bool) -> None:
    (address,) = parse_addresses(text)
    assert (str(address), address.is_remote) == (parsed, is_remote)


@pytest.mark.parametrize(
    "text",
    ["", "a", "a:0", "a:65536", "::1:1", "[a]:1", "a..b:1", "ftp://a:1", "/a/", "/" + "a" * 107],
)
def test_refuses_address(text: str) -> None:
    with pytest.raises(ValueError, match="not a valid node address"):
        parse_addresses(text)


@pytest.mark.parametrize("count", [0, 17])
def test_refuses_list_of_wrong_length(count: int) -> None:
    with pytest.raises(ValueError, match="give 1 to 16"):
        parse_addresses(["/a"] * count)


def test_reads_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RLNODE_ADDR", "/a, b:1")
    assert [str(it) for it in parse_addresses(None)] == ["unix:///a", "udp://b:1"]
    monkeypatch.delenv("RLNODE_ADDR")
    assert [str(it) for it in parse_addresses(None)] == ["udp://127.0.0.1:7400"]


def test_refuses_invalid_settings() -> None:
    for timeout_s in (0, 61):
        with pytest.raises(ValueError, match="time-out"):
            World(healthy, timeout_s=timeout_s)
    with pytest.raises(ValueError, match="not a policy"):
        # The test needs a policy that the type forbids.
        World(healthy, policy="open")  # type: ignore[arg-type]


def test_single_address_reconnects_at_once_and_then_backs_off() -> None:
    world = World(healthy)
    world.check()
    world.nodes[0] = "lost"
    assert [world.check().silence for _ in range(3)] == ["lost", "lost", "unreachable"]
    assert world.sent == []


def test_single_address_does_not_back_off_from_time_outs() -> None:
    world = World("timed_out")
    assert {world.check().silence for _ in range(20)} == {"timed_out"}


def test_backoff_grows_from_10_ms_to_a_second_and_warns_once(
    caplog: pytest.LogCaptureFixture,
) -> None:
    world = World("unreachable")
    delays_ns = []
    for _ in range(100):
        world.check()
        delays_ns.append(world.core.routes[0].retry_at_ns - world.now_ns)
        world.now_ns += delays_ns[-1]
    assert 10 * MS <= min(delays_ns) <= delays_ns[0] <= 20 * MS
    assert 900 * MS < max(delays_ns) <= 1000 * MS
    assert caplog.messages == ["the node at `unix:///0` does not answer (unreachable)"]


def test_frames_that_fail_together_count_once() -> None:
    world = World(healthy)
    world.check()
    calls = [world.core.call(Check("k")) for _ in range(5)]
    world.nodes[0] = "lost"
    for call, exchange in [(call, next(call)) for call in calls]:
        world.run(call, exchange)
    world.nodes[0] = healthy
    assert world.check().silence is None


def test_tests_an_address_of_a_list_once() -> None:
    world = World(healthy, healthy)
    world.check()
    assert world.sent == ["peek 0", "check 0"]
    world.check()
    assert world.sent == ["check 0"]


def test_each_test_gets_half_of_the_remaining_time() -> None:
    world = World("timed_out", "timed_out", healthy)
    assert world.check().silence is None
    assert world.sent == ["peek 0", "peek 1", "peek 2", "check 2"]
    assert world.waits_s == [0.01, 0.005, 0.0025, 0.005]


def test_stall_during_a_test_leaves_time_for_the_frame() -> None:
    world = World(healthy, healthy)
    call = world.core.call(Check("k"))
    probe = next(call)
    world.now_ns += 500 * MS
    world.run(call, probe)
    assert world.waits_s == [0.01, 0.01]


@pytest.mark.parametrize("failure", ["unreachable", starting, overloaded])
def test_unspent_frame_moves_on(failure: Behaviour) -> None:
    world = World(healthy, healthy)
    world.check()
    world.nodes[0] = failure
    assert world.check().silence is None
    assert world.sent == ["check 0", "peek 1", "check 1"]


@pytest.mark.parametrize("failure", ["timed_out", "lost", "garbled"])
def test_dead_node_costs_one_frame_and_is_preferred_after_its_return(failure: Silence) -> None:
    world = World(healthy, healthy)
    world.check()
    world.nodes[0] = failure
    assert (world.check().silence, world.sent) == (failure, ["check 0"])
    assert (world.check().silence, world.sent) == (None, ["peek 0", "peek 1", "check 1"])
    world.nodes[0] = healthy
    assert (world.check().silence, world.sent) == (None, ["check 1"])
    world.now_ns += 1000 * MS
    assert (world.check().silence, world.sent) == (None, ["peek 0", "check 0"])


def test_calls_skip_an_address_under_test_only_if_another_is_up() -> None:
    world = World("unreachable", healthy)
    next(world.core.call(Check("k")))
    world.check()
    assert world.sent == ["peek 0", "peek 1", "check 1"]

    world.now_ns += 1000 * MS
    next(world.core.call(Check("k")))
    world.check()
    assert world.sent == ["check 1"]
    # That test never ends, as if its call were cancelled.
    world.now_ns += 10 * MS
    world.check()
    assert world.sent == ["peek 0", "check 1"]
