"""The warnings and the memory of preflights, on a clock of their own."""

import pytest

from rlnode import Answer
from rlnode._cors import ANSWERS_MAX, KEPT_S, CrossOriginCall, PreflightMemory
from rlnode._forwarding import Verdict
from rlnode._http import Responder
from rlnode._responses import limit_headers
from rlnode.wsgi import _read

ALLOWED = [("Access-Control-Allow-Origin", "*"), ("Set-Cookie", "secret")]


def call(path: str) -> CrossOriginCall:
    return CrossOriginCall("https://shop.example", "api", path, "GET")


def test_warns_every_ten_seconds_with_the_count(caplog: pytest.LogCaptureFixture) -> None:
    responder = Responder(iter([0, 0, 1, 9.9, 10, 11]).__next__)
    for _ in range(5):
        request = _read({"REQUEST_METHOD": "GET"}, None)
        assert responder.handle_verdict(request, Verdict(Answer(True, silence="lost"))) is None
    start = "the node does not answer (lost); requests decided without a node:"
    assert caplog.messages == [f"{start} 1", f"{start} 3"]


@pytest.mark.parametrize(("own", "left_out"), [("X-RateLimit-Used", 0), ("RateLimit-Reset", 1)])
def test_a_header_of_the_application_replaces_only_its_family(own: str, left_out: int) -> None:
    lines = [(it, "1") for it in ("x-ratelimit-limit", "ratelimit-limit", "ratelimit-policy")]
    kept = limit_headers(lines, [(own, "9"), ("RateLimit-Policy", "9")])
    assert kept == lines[:left_out] + lines[left_out + 1 :]


def test_repeats_only_the_cors_headers_of_an_approval_and_not_for_ever() -> None:
    memory = PreflightMemory()
    memory.remember(call("/"), 200, ALLOWED, 0)
    replay = memory.replay(call("/"), KEPT_S - 1)
    assert replay
    assert (replay.status, replay.headers) == (204, [("access-control-allow-origin", "*")])
    assert memory.replay(call("/"), KEPT_S) is None
    memory.remember(call("/"), 403, ALLOWED, 0)
    assert memory.replay(call("/"), 0) is None


def test_keeps_a_bounded_number_of_small_answers() -> None:
    memory, paths = PreflightMemory(), [*map(str, range(ANSWERS_MAX + 1)), "x" * 2048]
    for path in paths:
        memory.remember(call(path), 204, ALLOWED, 0)
    assert [path for path in paths if memory.replay(call(path), 0)] == [str(ANSWERS_MAX)]
