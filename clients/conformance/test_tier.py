"""Several nodes behind one name: spreading, rounds, and the ways in which a client moves."""

import time
from collections.abc import Callable

import pytest

from frames import BAD_CREDENTIAL, GOAWAY, OVERLOADED, Op, Request, decision
from scripted_node import ScriptedNode, allow, by_op, ignore, in_turn, late, wait_until
from stage import SHORT_MS, Client, Stage, gist, gists, numbered, over

Greeting = Callable[[Request], bytes]


def node_in_use(client: Client, tier: list[ScriptedNode]) -> ScriptedNode:
    assert client.is_answered()
    return next(it for it in tier if it.requests)


@over("udp", "tls")
def test_clients_take_the_addresses_in_turn(stage: Stage, transport: str) -> None:
    tier = stage.tier(transport)
    for turn in range(1, 5):
        for _ in tier:
            stage.connect_by_name(tier).check()
        assert [len(it.requests) for it in tier] == [turn] * 3


@over("udp", "tls")
def test_a_client_finds_the_last_node(stage: Stage, transport: str) -> None:
    """A client once took only the first address of a name, even after its node had stopped."""
    tier = stage.tier(transport)
    client = stage.connect_by_name(tier)
    while tier:
        wait_until(client.is_answered)
        used = next(it for it in tier if it.requests)
        used.stop()
        tier.remove(used)


def test_a_goaway_moves_the_client_and_loses_no_reply(stage: Stage) -> None:
    tier = stage.tier("tls", lambda request: [GOAWAY, *allow(request)])
    keys = numbered(12)
    assert gists(map(stage.connect_by_name(tier).check, keys)) == keys
    for node in tier:
        seen = {int(record.key) for record in node.records}
        assert len(node.connections) == len(seen)
        assert seen.isdisjoint(number + 1 for number in seen)
    wait_until(lambda: all(it.fileno() < 0 for node in tier for it in node.connections))


@pytest.mark.parametrize("code", [OVERLOADED, BAD_CREDENTIAL])
def test_a_call_waits_for_a_round_past_a_frozen_and_a_refusing_node(
    stage: Stage, code: int
) -> None:
    tier = stage.tier("tcp")
    greetings: list[Greeting] = [lambda _: b"", lambda hello: hello.error(code)]
    for node in tier:
        node.greet = lambda hello: greetings.pop(0)(hello) if greetings else hello.welcome()
    assert stage.connect_by_name(tier, timeout_ms=SHORT_MS).is_answered()
    assert [len(it.tokens) for it in tier] == [1, 1, 1]


@pytest.mark.parametrize(
    ("greet", "attempts"),
    [
        (lambda hello: hello.error(OVERLOADED), 1),
        (lambda hello: hello.welcome() + GOAWAY, 2),
        (lambda _: b"HTTP/1.1 400" * 2, 1),
    ],
    ids=["stopping", "leaving", "garbled"],
)
def test_no_welcome_is_a_silence(stage: Stage, greet: Greeting, attempts: int) -> None:
    if stage.client.name == "go" and attempts > 1:
        pytest.skip("its call may rightly leave before another goroutine has read the goaway")
    node = stage.node("tls")
    node.greet = greet
    assert gist(stage.connect(node).check()) == "unreachable"
    assert (len(node.tokens), node.requests) == (attempts, [])


def test_a_round_outlasts_its_callers_and_only_the_first_has_a_grace(stage: Stage) -> None:
    hellos: list[Request] = []

    def keep(hello: Request) -> bytes:
        hellos.append(hello)
        return b""

    def waits_for_a_second() -> bool:
        started_s = time.monotonic()
        assert gist(client.check()) == "unreachable"
        return time.monotonic() - started_s > 0.99

    def has_begun_another_round() -> bool:
        assert not waits_for_a_second()
        return len(hellos) > 1

    node = stage.node("tcp")
    node.greet = keep
    client = stage.connect(node, timeout_ms=SHORT_MS)
    assert waits_for_a_second()
    wait_until(has_begun_another_round)
    node.greet = Request.welcome
    hellos[1].send(hellos[1].welcome())
    wait_until(client.is_answered)
    assert len(node.connections) == 2


def test_a_timely_reply_after_a_time_out_keeps_the_connection(stage: Stage) -> None:
    node = stage.node("tls")
    node.respond = in_turn(ignore, lambda request: allow(node.requests[0]) + allow(request))
    client = stage.connect(node, timeout_ms=SHORT_MS)
    assert gists(map(client.check, "ab")) == ["timed_out", "b"]
    time.sleep(0.5)
    assert (gist(client.check("c")), len(node.connections)) == ("c", 1)


@pytest.mark.parametrize(("transport", "silence_ms"), [("udp", 1000), ("tls", 500)])
def test_a_client_leaves_a_frozen_node_but_not_for_one_time_out(
    stage: Stage, transport: str, silence_ms: int
) -> None:
    tier = stage.tier(transport)
    client = stage.connect_by_name(tier, timeout_ms=SHORT_MS)
    frozen = node_in_use(client, tier)
    frozen.respond = ignore
    wait_until(client.is_answered)
    assert 2 <= len(frozen.requests[1:]) <= silence_ms // SHORT_MS + 1
    assert len(frozen.connections) <= 1


@pytest.mark.parametrize("op", ["check", "reserve"])
def test_a_client_leaves_a_slow_node_and_releases_its_grants(stage: Stage, op: Op) -> None:
    """Late replies, and the replies to the releases, once kept a client on such a node."""

    def grant_with_key_as_id(request: Request) -> list[bytes]:
        return [request.reply(decision(granted=[1], grant=request.records[0].key))]

    def keys(op: Op, *nodes: ScriptedNode) -> set[str]:
        return {it.key for node in nodes for it in node.records if it.op == op}

    tier = stage.tier("tcp")
    client = stage.connect_by_name(tier, timeout_ms=SHORT_MS)
    slow = node_in_use(client, tier)
    slow.respond = late(1.5 * SHORT_MS / 1000, by_op(reserve=grant_with_key_as_id))
    for number in range(10):
        getattr(client, op)(f"{number:016}")
    assert any(op in it.ops for it in tier if it is not slow)
    wait_until(lambda: keys("release", *tier) >= keys("reserve", slow))
