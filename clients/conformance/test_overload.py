"""A client with the default time-out, under load and in an outage."""

import time

from frames import Request
from scripted_node import ScriptedNode, allow, by_op, deny, ignore, in_turn, late, wait_until
from stage import Client, Stage, gists, numbered, real_time

# Twice the calls that make a client loaded, since they do not all start and end together.
LOAD = [{"key": "load"}] * 32
CHECK_AND_DEBIT = [{"key": "check"}, {"key": "debit", "op": "debit"}]


def warm_client(stage: Stage, *nodes: ScriptedNode) -> Client:
    """The rules for overload spare a client's first call."""
    client = stage.connect(*nodes, timeout_ms=None)
    wait_until(client.is_answered)
    return client


@real_time
def test_without_load_the_policy_decides_a_lost_call(stage: Stage) -> None:
    node = stage.node("udp")
    client = warm_client(stage, node)
    node.respond = by_op(ignore, peek=deny)
    for answer in client.at_once(CHECK_AND_DEBIT):
        assert (answer.allowed, answer.silence) == (True, "timed_out")


@real_time
def test_under_load_a_peek_decides_a_lost_check_and_a_lost_debit_is_denied(stage: Stage) -> None:
    node = stage.node("udp")
    client = warm_client(stage, node)
    node.respond = by_op(ignore, peek=allow)
    *_, check, debit = client.at_once(LOAD + CHECK_AND_DEBIT)
    assert (check.silence, debit.silence, debit.allowed) == (None, "timed_out", False)
    assert [it.op for it in node.records if it.key == "check"] == ["check", "peek"]
    assert [it.op for it in node.records if it.key == "debit"] == ["debit"]


@real_time
def test_under_load_the_next_node_decides_a_check_that_a_frozen_one_has_taken(stage: Stage) -> None:
    first = stage.node("udp")
    second = stage.node("udp", deny)
    client = warm_client(stage, first, second)
    first.respond = ignore
    answers = client.at_once({"key": key} for key in numbered(len(LOAD)))
    taken = {it.key for it in first.records if it.op == "check"} - {"a"}
    assert {(answers[int(key)].allowed, answers[int(key)].silence) for key in taken} == {
        (False, None)
    }
    assert {it.op for it in second.records if it.key in taken} == {"peek"}


@real_time
def test_a_burst_waits_for_its_turn(stage: Stage) -> None:
    def hesitate(request: Request) -> list[bytes]:
        time.sleep(0.1)
        return allow(request)

    node = stage.node()
    client = warm_client(stage, node)
    node.respond = in_turn(hesitate)
    assert set(gists(client.at_once([{"key": "a"}] * 1500))) == {"a"}


def test_a_node_that_is_always_slow_is_left_to_the_policy(stage: Stage) -> None:
    node = stage.node()
    client = warm_client(stage, node)
    node.respond = late(0.2, deny)
    wait_until(lambda: client.check().allowed)


def test_probes_end_an_outage(stage: Stage) -> None:
    def recover(probe: Request) -> list[bytes]:
        node.respond = allow
        return allow(probe)

    node = stage.node("udp")
    client = warm_client(stage, node)
    node.respond = ignore
    assert client.check().allowed
    # It answers nothing until it is probed, like a node beyond the time-out.
    node.respond = by_op(ignore, peek=recover)
    wait_until(client.is_answered)
