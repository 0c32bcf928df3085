"""Reserves, their guards, and the rules for sending again."""

import threading

import pytest

from frames import GOAWAY, GRANT, RESERVATION_ID, STARTING, UNSUPPORTED, decision, settled, status
from scripted_node import (
    Script,
    after,
    allow,
    by_op,
    deny,
    hang_up,
    ignore,
    in_turn,
    overloaded,
    replying,
    wait_until,
)
from stage import SHORT_MS, Json, Stage, every_transport, gist

COMMIT = {"op": "commit", "cost": {"tokens": 80}}
INVALID_COMMIT = {"op": "commit", "cost": {"tokens": -1}}
RELEASE = {"op": "release"}
RENEW = {"op": "renew", "ttl_ms": 1000}


@every_transport
def test_reserves_and_settles_by_id(stage: Stage, transport: str) -> None:
    node = stage.node(transport)
    client = stage.connect(node)
    held = client.reserve(cost={"tokens": 9, "": 2}, min_cost={"tokens": 3}, ttl_ms=5000)
    assert (held.allowed, held.id, held.ttl_ms) == (True, RESERVATION_ID, 30_000)
    assert held.granted == {"tokens": 3, "requests": 2}
    assert client.settle("renew", held.id, ttl_ms=7000).ttl_ms == 7000
    assert client.settle("commit", held.id, cost=1).outcome == "ok"
    assert client.settle("commit", held.id.upper()).accepted
    assert client.settle("release", held.id).accepted
    assert [(it.op, it.key, it.costs, it.ttl_ms) for it in node.records] == [
        ("reserve", "a", {"tokens": 9, "": 2}, 5000),
        ("renew", GRANT, {}, 7000),
        ("commit", GRANT, {"": 1}, 0),
        ("commit", GRANT, {}, 0),
        ("release", GRANT, {}, 0),
    ]


@pytest.mark.parametrize(
    ("steps", "sent"),
    [
        ([], [("release", {})]),
        ([RENEW], [("renew", {}), ("release", {})]),
        ([RELEASE], [("release", {})]),
        ([COMMIT], [("commit", {"tokens": 80})]),
        ([INVALID_COMMIT], [("commit", {})]),
        ([INVALID_COMMIT, RELEASE], [("commit", {})]),
        ([INVALID_COMMIT, COMMIT], [("commit", {"tokens": 80})]),
    ],
)
def test_a_guard_settles_what_is_left(stage: Stage, steps: list[Json], sent: object) -> None:
    node = stage.node()
    _, *results = stage.connect(node).guard(*steps)
    for step, result in zip(steps, results, strict=True):
        assert (result.error or result.outcome) == ("invalid" if step is INVALID_COMMIT else "ok")
    assert [(it.op, it.costs) for it in node.records[1:]] == sent
    assert {it.key for it in node.records[1:]} == {GRANT}


@pytest.mark.parametrize(
    ("script", "policy", "cause", "is_allowed"),
    [
        (deny, "allow", None, False),
        (overloaded, "deny", "overloaded", False),
        (overloaded, {"count": 5, "period_ms": 60_000}, "overloaded", True),
        (overloaded, {"count": 4, "period_ms": 60_000}, "overloaded", False),
        (replying(status(STARTING)), "allow", "starting", True),
        (replying(decision(granted=None)), "allow", "garbled", True),
        (replying(decision(granted=[])), "allow", "garbled", True),
        (replying(decision(granted=[1, 1])), "allow", "garbled", True),
    ],
)
def test_a_guard_without_a_grant_sends_nothing(
    stage: Stage, script: Script, policy: object, cause: str | None, is_allowed: bool
) -> None:
    node = stage.node("unix", script)
    client = stage.connect(node, on_silence=policy)
    held, invalid, *valid = client.guard(INVALID_COMMIT, RENEW, COMMIT, cost=5, min_cost=1)
    assert (held.allowed, held.silence, held.id, held.ttl_ms) == (is_allowed, cause, None, None)
    assert held.granted == ({"requests": 5} if is_allowed else {})
    assert invalid.error == "invalid"
    assert {(it.accepted, it.outcome) for it in valid} == {(False, "unknown")}
    assert node.ops == ["reserve"]


def test_a_commit_names_the_units_that_no_limit_counts(stage: Stage) -> None:
    node = stage.node("unix", replying(settled(unknown=0b1101)))
    result = stage.connect(node).settle("commit", RESERVATION_ID, cost={"": 1, "b": 1, "c": 1})
    assert (result.outcome, result.unknown_units) == ("ok", ["requests", "c"])


@pytest.mark.parametrize("failure", [overloaded, hang_up])
def test_a_commit_has_three_attempts_and_no_release_follows(stage: Stage, failure: Script) -> None:
    node = stage.node("unix", by_op(commit=failure))
    _, result = stage.connect(node).guard(COMMIT)
    assert (result.accepted, result.outcome) == (False, None)
    assert node.ops == ["reserve", "commit", "commit", "commit"]


def test_a_settlement_is_sent_until_it_is_answered(stage: Stage) -> None:
    answers = status(STARTING), decision(), settled(3, accepted=False)
    node = stage.node("unix", in_turn(*map(replying, answers)))
    result = stage.connect(node).settle("commit", RESERVATION_ID, cost={"tokens": 5})
    assert (result.accepted, result.outcome) == (False, "repeated")
    assert [it.costs for it in node.records] == [{"tokens": 5}] * 3


def test_a_settlement_fails_over(stage: Stage) -> None:
    first = stage.node("unix", in_turn(allow, allow, ignore, ignore))
    second = stage.node()
    _, result = stage.connect(first, second, timeout_ms=4 * SHORT_MS).guard(COMMIT)
    assert result.outcome == "ok"
    assert (first.ops, second.ops) == (["peek", "reserve", "commit", "peek"], ["peek", "commit"])


def test_a_reserve_is_never_sent_again(stage: Stage) -> None:
    node = stage.node("unix", by_op(reserve=ignore))
    assert gist(stage.connect(node, node, timeout_ms=4 * SHORT_MS).reserve()) == "timed_out"
    assert node.ops == ["peek", "reserve"]


@every_transport
def test_a_late_grant_is_released_once(stage: Stage, transport: str) -> None:
    may_grant = threading.Event()
    copies = 2 if transport == "udp" else 1
    node = stage.node(transport, in_turn(after(may_grant, lambda it: allow(it) * copies)))
    client = stage.connect(node, timeout_ms=SHORT_MS)
    held = client.reserve()
    may_grant.set()
    assert gist(held) == "timed_out"
    wait_until(lambda: "release" in node.ops)
    assert client.is_answered()
    assert node.ops == ["reserve", "release", "check"]
    reserve, release, _ = node.requests
    assert (release.records[0].key, release.connection) == (GRANT, reserve.connection)


def test_a_late_grant_after_a_goaway_is_released_on_a_new_connection(stage: Stage) -> None:
    may_grant = threading.Event()
    node = stage.node("tls", in_turn(after(may_grant, lambda request: [GOAWAY, *allow(request)])))
    held = stage.connect(node, timeout_ms=SHORT_MS).reserve()
    may_grant.set()
    assert gist(held) == "timed_out"
    wait_until(lambda: "release" in node.ops)
    reserve, release, *_ = node.requests
    assert release.connection is not reserve.connection
    assert release.size < 100, "TCP needs no padding"


def test_a_duplicate_of_a_grant_releases_nothing(stage: Stage) -> None:
    """A client once took the copy for a late grant. On a stream, both arrive in one read."""
    node = stage.node("unix", lambda request: [allow(request)[0] * 2])
    client = stage.connect(node)
    client.reserve()
    # The answer to this check follows the duplicate, and a client that is replaced settles first.
    client.check()
    stage.connect(node).check()
    assert node.ops == ["reserve", "check", "check"]


def test_an_older_node_rejects_each_call_once(stage: Stage) -> None:
    node = stage.node("unix", replying(status(UNSUPPORTED)))
    client = stage.connect(node)
    for result in (client.reserve(), client.settle("commit", RESERVATION_ID)):
        assert result.error == "rejected"
        assert "support" in result.message
    assert node.ops == ["reserve", "commit"]


def test_invalid_arguments_send_nothing(stage: Stage) -> None:
    node = stage.node()
    client = stage.connect(node)
    assert client.reserve(cost=5, min_cost={"tokens": 1}).error == "invalid"
    assert client.reserve(cost={"tokens": 5}, min_cost=1).error == "invalid"
    assert client.reserve(min_cost=-1).error == "invalid"
    assert client.reserve(ttl_ms=-1).error == "invalid"
    for text in ("", "00", "1" * 31, "1" * 33, "1" * 34, "1" * 32 + "\n", "g" * 32):
        result = client.settle("release", text)
        assert result.error == "invalid"
        assert "32 hexadecimal digits" in result.message
    assert node.ops == []
