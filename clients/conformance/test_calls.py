"""Calls and batches, and what a client makes of odd or missing replies."""

import time
from collections.abc import Iterator
from dataclasses import replace

import pytest

from frames import BAD_VERSION, FORBIDDEN, STARTING, TOO_SHORT, Request, decision, status
from scripted_node import (
    Script,
    allow,
    by_op,
    hang_up,
    ignore,
    in_turn,
    overloaded,
    rejecting,
    replying,
    wait_until,
)
from stage import SHORT_MS, Stage, every_transport, gist, gists, numbered, over

NEEDED_WAIT = 0xFFFF_FFFF


@every_transport
def test_each_call_sends_its_operation(stage: Stage, transport: str) -> None:
    node = stage.node(transport)
    client = stage.connect(node)
    fields = {"endpoint": "GET /", "attributes": {"plan": "pro"}, "costs": {"bytes": 9}}
    for op in ("check", "peek", "debit", "refund"):
        answer = client.check("a", op=op, **fields)
        assert (answer.allowed, answer.reason, answer.limit, answer.remaining) == (True, "ok", 2, 1)
        assert vars(node.records[-1]).items() >= {"op": op, "key": "a", **fields}.items()
    assert len(node.connections) <= 1


@pytest.mark.parametrize(
    ("timeout_ms", "frame_wait_us", "record_wait_us"),
    [(None, NEEDED_WAIT, NEEDED_WAIT), (10, 5000, NEEDED_WAIT), (9, 4500, 4500)],
)
def test_a_node_may_defer_for_half_of_a_given_time_out(
    stage: Stage, timeout_ms: int | None, frame_wait_us: int, record_wait_us: int
) -> None:
    node = stage.node()
    wait_until(stage.connect(node, timeout_ms=timeout_ms).is_answered)
    check = next(it for it in node.requests if it.op == "check")
    assert check.rest == b"WAIT" + frame_wait_us.to_bytes(4, "little")
    assert check.records[0].max_wait_us == record_wait_us


@every_transport
def test_a_notice_extends_the_default_time_out(stage: Stage, transport: str) -> None:
    node = stage.node(transport)
    client = stage.connect_warm(node)
    node.respond = by_op(check=lambda request: [request.notice(700_000)])
    started_s = time.monotonic()
    assert gist(client.check()) == "timed_out"
    assert time.monotonic() - started_s >= 0.7


@over("udp", "unix", "seqpacket", "tcp")
def test_concurrent_calls_take_their_replies_in_any_order(stage: Stage, transport: str) -> None:
    keys = numbered(50)

    def answer_all_backwards(_: Request) -> list[bytes]:
        for request in reversed(node.requests):
            request.send(*allow(request))
        return []

    node = stage.node(transport, in_turn(*[ignore] * 49, answer_all_backwards))
    client = stage.connect(node)
    assert gists(client.at_once({"key": key} for key in keys)) == keys
    assert len(node.connections) <= (len(keys) if client.name == "blocking" else 1)


@every_transport
def test_stray_and_repeated_replies_are_dropped(stage: Stage, transport: str) -> None:
    def respond(request: Request) -> list[bytes]:
        junk = [b"", b"short"] if transport == "udp" else []
        stray = replace(request, id=request.id + 1).error(BAD_VERSION)
        return [*junk, stray, request.notice(1000), *allow(request) * 2]

    client = stage.connect(stage.node(transport, respond))
    assert gists(map(client.check, "abc")) == ["a", "b", "c"]


@over("unix", "tls")
def test_a_reply_may_arrive_byte_by_byte(stage: Stage, transport: str) -> None:
    def respond(request: Request) -> Iterator[bytes]:
        for byte in allow(request)[0]:
            yield bytes([byte])
            time.sleep(0.0005)

    assert stage.connect(stage.node(transport, respond)).is_answered()


@over("unix", "tls")
def test_a_garbled_stream_is_replaced(stage: Stage, transport: str) -> None:
    node = stage.node(transport, in_turn(allow, lambda _: [b"HTTP/1.1 400 Bad Request\r\n\r\n"]))
    assert gists(map(stage.connect(node).check, "abc")) == ["a", "garbled", "c"]
    assert len(node.connections) == 2


@pytest.mark.parametrize(
    ("script", "results"),
    [
        (replying(status(STARTING), status(STARTING)), ["starting", "starting"]),
        (replying(status(STARTING), decision()), ["starting", "per-key"]),
        (replying(decision(), status(FORBIDDEN)), ["per-key", "rejected"]),
        (replying(status(200), decision()), ["rejected", "per-key"]),
        (replying(decision()), ["garbled", "garbled"]),
        (replying(*[decision()] * 3), ["garbled", "garbled"]),
        (overloaded, ["overloaded", "overloaded"]),
    ],
)
def test_silences_differ_from_rejections(stage: Stage, script: Script, results: list[str]) -> None:
    node = stage.node("udp", script)
    assert gists(stage.connect(node).batch("ab")) == results
    assert len(node.requests) == 1


def test_a_rejected_call_says_why(stage: Stage) -> None:
    node = stage.node("udp", in_turn(rejecting(BAD_VERSION), replying(status(FORBIDDEN))))
    version, right = map(stage.connect(node).check, "ab")
    assert version.error == right.error == "rejected"
    assert "2 to 3" in version.message
    assert "refund" in right.message


def test_frames_are_padded_once_the_node_demands_it(stage: Stage) -> None:
    node = stage.node("udp", in_turn(rejecting(TOO_SHORT), allow, rejecting(TOO_SHORT)))
    client = stage.connect(node)
    assert gists(map(client.check, "ab")) == ["a", "rejected"]
    client.guard()
    assert [it.size for it in node.requests] == [43, 213, 213, 213 + 53, 213]


@every_transport
def test_a_batch_spans_frames_and_keeps_its_order(stage: Stage, transport: str) -> None:
    node = stage.node(transport)
    client = stage.connect(node)
    keys = [key if int(key) % 100 else "" for key in numbered(601)]
    assert gists(client.batch(keys)) == [key or "invalid" for key in keys]
    client.batch("k" * size for size in (30_000, 30_000, 30_000, 65_473))
    assert [len(it.records) for it in node.requests] == [256, 256, 82, 2, 1, 1]


def test_a_batch_goes_on_after_a_rejected_frame(stage: Stage) -> None:
    client = stage.connect(stage.node("unix", in_turn(rejecting(BAD_VERSION))))
    assert gists(client.batch("a" * 257)) == ["rejected"] * 256 + ["a"]


@every_transport
def test_a_batch_stops_at_a_time_out_and_resends_nothing(stage: Stage, transport: str) -> None:
    node = stage.node(transport, ignore)
    results = stage.connect(node, timeout_ms=SHORT_MS).batch([*numbered(600), ""])
    assert gists(results) == ["timed_out"] * 256 + ["not_asked"] * 344 + ["invalid"]
    wait_until(lambda: node.requests)
    assert len(node.records) == 256


@over("unix", "seqpacket", "tcp", "tls")
def test_a_broken_connection_loses_its_frame(stage: Stage, transport: str) -> None:
    node = stage.node(transport, hang_up)
    assert gists(stage.connect(node).batch("a" * 257)) == ["lost"] * 256 + ["not_asked"]
    assert len(node.requests) == 1


@pytest.mark.parametrize(
    ("policy", "verdict"),
    [
        (None, (True, "", None, 0)),
        ("deny", (False, "", None, 1000)),
        ({"count": 9, "period_ms": 10**9}, (True, "local", 4, 0)),
    ],
)
def test_the_policy_answers_without_a_node(stage: Stage, policy: object, verdict: object) -> None:
    node = stage.node()
    node.stop()
    client = stage.connect(node, on_silence=policy)
    assert gist(client.check("")) == "invalid"
    assert gist(client.check(costs={"requests": 2, "bytes": 9})) == "unreachable"
    answer = client.check(costs=3)
    assert (answer.allowed, answer.limit_name, answer.remaining, answer.retry_after_ms) == verdict
