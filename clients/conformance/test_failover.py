"""Nodes that stop and return, and lists of addresses."""

import time

import pytest

from frames import STARTING, status
from scripted_node import Script, by_op, hang_up, ignore, overloaded, replying, wait_until
from stage import SHORT_MS, Stage, every_transport, gist, gists


@every_transport
def test_a_restart_costs_only_the_calls_during_it(stage: Stage, transport: str) -> None:
    def stop() -> None:
        node.stop()
        # TCP takes a write after its peer has closed. Without a goaway, a call is therefore lost
        # until the client has read the end of the connection.
        if transport in ("tcp", "tls"):
            time.sleep(2 * SHORT_MS / 1000)

    node = stage.node(transport)
    client = stage.connect(node)
    assert client.is_answered()
    stop()
    node.start()
    assert client.is_answered()
    stop()
    assert gist(client.check()) == ("lost" if transport == "udp" else "unreachable")
    node.start()
    wait_until(client.is_answered)


@every_transport
def test_a_list_fails_over_and_back(stage: Stage, transport: str) -> None:
    first = stage.node(transport)
    second = stage.node(transport)
    first.stop()
    client = stage.connect(first, second)
    assert gists(map(client.check, "ab")) == ["a", "b"]
    assert second.ops == ["peek", "check", "check"]
    first.start()
    wait_until(lambda: client.is_answered() and "check" in first.ops)
    first.stop()
    assert gist(client.check()) in ("a", "lost")
    assert client.is_answered()


@pytest.mark.parametrize(
    ("failure", "result"),
    [
        (overloaded, "a"),
        (replying(status(STARTING)), "a"),
        (hang_up, "lost"),
        (replying(), "garbled"),
    ],
)
def test_only_an_unspent_frame_moves_on(stage: Stage, failure: Script, result: str) -> None:
    first = stage.node("unix", by_op(check=failure))
    second = stage.node()
    assert gist(stage.connect(first, second).check()) == result
    assert second.ops == (["peek", "check"] if result == "a" else [])


def test_a_silent_list_gets_only_peeks(stage: Stage) -> None:
    node = stage.node("unix", ignore)
    assert gist(stage.connect(node, node, timeout_ms=4 * SHORT_MS).check()) == "unreachable"
    wait_until(lambda: len(node.ops) >= 2)
    assert node.ops == ["peek", "peek"]
