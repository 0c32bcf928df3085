"""A client with the default time-out, under load and in an outage."""

import time
from collections.abc import Iterable

import pytest

from frames import Request
from scripted_node import Script, allow, by_op, deny, ignore, late, wait_until
from stage import Stage, numbered

LOADED_CALLS_MIN = 16
# Twice the calls that make a client loaded, since they do not all start and end together.
LOAD = [{"key": "load"}] * 2 * LOADED_CALLS_MIN
CHECK_AND_DEBIT = [{"key": "check"}, {"key": "debit", "op": "debit"}]


def hesitating(script: Script) -> Script:
    """Freezes the connection at the first request, but too briefly for an outage."""
    pauses_s = iter([0.2])

    def respond(request: Request) -> Iterable[bytes]:
        if pause_s := next(pauses_s, None):
            time.sleep(pause_s)
        return script(request)

    return respond


def test_without_load_the_policy_decides_a_lost_call(stage: Stage) -> None:
    node = stage.node("udp")
    client = stage.connect_warm(node)
    node.respond = by_op(ignore, peek=deny)
    for answer in client.at_once(CHECK_AND_DEBIT):
        assert (answer.allowed, answer.silence) == (True, "timed_out")


def test_under_load_a_peek_decides_a_lost_check_and_a_lost_debit_is_denied(stage: Stage) -> None:
    node = stage.node("udp")
    client = stage.connect_warm(node)
    node.respond = by_op(ignore, peek=allow)
    *_, check, debit = client.at_once(LOAD + CHECK_AND_DEBIT)
    assert (check.silence, debit.silence, debit.allowed) == (None, "timed_out", False)
    assert [it.op for it in node.records if it.key == "check"] == ["check", "peek"]
    assert [it.op for it in node.records if it.key == "debit"] == ["debit"]


def test_under_load_the_next_node_decides_a_check_that_a_frozen_one_has_taken(stage: Stage) -> None:
    keys = numbered(len(LOAD))
    # A list has only 20 ms for a frame, and a stalled machine starts too few calls in that time to
    # load the client. The first node's count shows that. No answer has a say in the repetition.
    for _ in range(20):
        first = stage.node("udp")
        second = stage.node("udp")
        client = stage.connect_warm(first, second)
        first.respond = ignore
        second.respond = hesitating(deny)
        answers = client.at_once({"key": key} for key in keys)
        checked = [it.key for it in first.records + second.records if it.op == "check"]
        assert all(checked.count(key) <= 1 for key in keys)
        taken = {it.key for it in first.records if it.op == "check"} - {"a"}
        # Even without load, only a check that the frozen node has taken may reach the policy.
        assert {key for key in keys if answers[int(key)].allowed} <= taken
        if len(taken) >= LOADED_CALLS_MIN:
            break
    else:
        pytest.fail("the client was never loaded")
    for key in taken:
        assert (answers[int(key)].allowed, answers[int(key)].silence) == (False, None)
    assert {it.op for it in second.records if it.key in taken} == {"peek"}


@pytest.mark.parametrize("trial", range(5))
def test_a_burst_waits_for_its_turn(stage: Stage, trial: int) -> None:
    """A race may spare some bursts, so several clients must each hold theirs."""
    node = stage.node()
    client = stage.connect_warm(node)
    node.respond = hesitating(deny)
    answers = client.at_once([{"key": "a"}] * 1500)
    assert {(it.allowed, it.silence) for it in answers} == {(False, None)}


def test_a_node_that_is_always_slow_is_left_to_the_policy(stage: Stage) -> None:
    node = stage.node()
    client = stage.connect_warm(node)
    node.respond = late(0.2, deny)
    wait_until(lambda: client.check().allowed)


def test_probes_end_an_outage(stage: Stage) -> None:
    def recover(probe: Request) -> list[bytes]:
        node.respond = allow
        return allow(probe)

    node = stage.node("udp")
    client = stage.connect_warm(node)
    node.respond = ignore
    assert client.check().allowed
    # It answers nothing until it is probed, like a node beyond the time-out.
    node.respond = by_op(ignore, peek=recover)
    wait_until(client.is_answered)
