"""Addresses, batches, backoff and fail-over, on a fake clock and without sockets."""

from collections.abc import Callable
from typing import TypeVar

import pytest
from fake_node import Request, decision, echo, status

from rlnode import Answer, Check, InvalidCheckError, LocalLimit, OnSilence, RejectedError, Silence
from rlnode._address import parse_addresses
from rlnode._core import Core
from rlnode._routing import Exchange, Probes, Steps

MS = 1_000_000
T = TypeVar("T")
Behaviour = Silence | Callable[[Request], bytes]


def healthy(request: Request) -> bytes:
    return echo(request)[0]


def starting(request: Request) -> bytes:
    return request.reply(*[status(8)] * len(request.records))


def overloaded(request: Request) -> bytes:
    return request.error(7)


class World:
    """A core and its nodes `/0`, `/1` and so on. Only a time-out takes time."""

    def __init__(
        self, *nodes: Behaviour, policy: OnSilence = "allow", timeout_s: float | None = 0.02
    ) -> None:
        self.nodes = list(nodes)
        self.now_ns = 0
        self.sent: list[str] = []
        self.requests: list[Request] = []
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
        self.requests.append(request)
        self.sent.append(f"{'peek' if request.records[0].op == 2 else 'check'} {number}")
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


@pytest.mark.parametrize(("timeout_s", "max_wait_us"), [(0.01, 0xFFFF_FFFF), (0.004, 2000)])
def test_short_time_out_shortens_deferring(timeout_s: float, max_wait_us: int) -> None:
    world = World(healthy, timeout_s=timeout_s)
    world.check()
    assert world.requests[0].records[0].max_wait_us == max_wait_us


def test_batch_keeps_its_order_across_frames_and_errors() -> None:
    world = World(healthy)
    keys = ["" if number % 100 == 0 else str(number) for number in range(601)]
    results = world.run(world.core.batch(map(Check, keys)))
    assert [it.limit_name if isinstance(it, Answer) else "" for it in results] == keys
    assert [len(request.records) for request in world.requests] == [256, 256, 82]


def test_batch_splits_by_size() -> None:
    world = World(healthy)
    world.run(world.core.batch([Check("k" * 30_000)] * 3))
    assert [len(request.records) for request in world.requests] == [2, 1]


def test_batch_stops_after_a_silent_frame() -> None:
    world = World("timed_out")
    *answers, last = world.run(world.core.batch([*[Check("k")] * 600, Check("")]))
    causes = [it.silence for it in answers if isinstance(it, Answer)]
    assert causes == ["timed_out"] * 256 + ["not_asked"] * 344
    assert isinstance(last, InvalidCheckError)
    assert world.sent == ["check 0"]


def test_status_affects_only_its_check() -> None:
    world = World(lambda request: request.reply(status(9), status(8), decision()))
    rejected, *answers = world.run(world.core.batch([Check("k")] * 3))
    assert isinstance(rejected, RejectedError)
    assert [it.silence for it in answers if isinstance(it, Answer)] == ["starting", None]


def test_rejected_frame_is_an_error_and_not_a_silence() -> None:
    with pytest.raises(RejectedError, match="error 2"):
        World(lambda request: request.error(2)).check()


def test_pads_once_the_node_demands_it() -> None:
    world = World(lambda request: request.error(6) if request.size < 213 else healthy(request))
    assert [world.check().silence for _ in range(2)] == [None, None]
    assert [request.size for request in world.requests] == [43, 213, 213]
    with pytest.raises(RejectedError, match="error 6"):
        World(lambda request: request.error(6)).check()


def test_policies_answer_for_a_silent_node() -> None:
    assert World(starting).check() == Answer(True, silence="starting")
    denial = Answer(False, retry_after_ns=1000 * MS, silence="overloaded")
    assert World(overloaded, policy="deny").check() == denial
    world = World("timed_out", policy=LocalLimit(1, 60))
    assert [(it.allowed, it.silence) for it in (world.check(), world.check())] == [
        (True, "timed_out"),
        (False, "timed_out"),
    ]


def test_reply_with_the_wrong_count_is_garbled() -> None:
    assert World(lambda request: request.reply(decision(), decision())).check().silence == "garbled"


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


def test_failed_tests_spend_nothing() -> None:
    assert World("timed_out", "lost").check().silence == "unreachable"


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
