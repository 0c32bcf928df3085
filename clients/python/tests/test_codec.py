"""The codec and the paths against the vectors that all clients share."""

import json
import random
from contextlib import suppress
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from rlnode import Answer, Check, InvalidCheckError, Settled, asgi, normalise
from rlnode import _codec as codec
from rlnode._forwarding import Forward, HeaderList, Verdict, decode_verdict, encode_forward
from rlnode._model import Reserved

ROOT = Path(__file__).parents[3]
VECTORS = ROOT / "crates/wire/tests/frame/vectors"
MEANINGS = json.loads((VECTORS / "meanings.json").read_bytes())
RESERVATIONS = json.loads((VECTORS / "reservations.json").read_bytes())
PATHS = (ROOT / "tests/daemon/paths.tsv").read_bytes().splitlines()

Json = dict[str, Any]
# The fields of an answer that no vector sets.
_UNSET = {"silence": None, "hides_quota": False}


def load(name: str) -> bytes:
    lines = (VECTORS / name).read_text(encoding="utf-8").splitlines()
    return bytes.fromhex("".join(line.partition("#")[0] for line in lines))


def decode(frame: bytes) -> list[Answer | int] | codec.Rejection:
    return codec.decode_reply(frame, codec.decode_answer)


def each(*kinds: str, meanings: Json = MEANINGS) -> pytest.MarkDecorator:
    vectors = [vector for kind in kinds for vector in meanings[kind]]
    return pytest.mark.parametrize("vector", vectors, ids=lambda vector: vector["file"])


def patched(frame: bytes, at: int, data: bytes) -> bytes:
    return frame[:at] + data + frame[at + len(data) :]


@each("requests")
def test_encodes_request(vector: Json) -> None:
    records = [
        codec.encode_check(
            Check(
                it["key"].encode("latin-1"),
                it["endpoint"],
                op=it["op"],
                cost=dict(it["costs"]),
                attributes=dict(it["attributes"]),
                details=it["details"],
                headers=it["headers"],
            ),
            codec.DEFAULT_WAIT if it["max_wait_us"] is None else it["max_wait_us"],
        )
        for it in vector["checks"]
    ]
    assert codec.encode_request(int(vector["id"]), records) == load(vector["file"])


@each("replies")
def test_decodes_reply(vector: Json) -> None:
    frame = load(vector["file"])
    results = decode(frame)
    assert isinstance(results, list)
    found = [asdict(it) if isinstance(it, Answer) else {"status": it} for it in results]
    wanted = [it if "status" in it else {**it, **_UNSET} for it in vector["answers"]]
    assert json.loads(json.dumps(found)) == wanted
    assert codec.decode_id(frame) == int(vector["id"])


@each("errors")
@pytest.mark.parametrize("version", [b"\1", b"\2"])
def test_decodes_error_of_any_version(vector: Json, version: bytes) -> None:
    rejection = codec.Rejection(vector["code"], tuple(vector["versions"]))
    assert decode(patched(load(vector["file"]), 2, version)) == rejection


@each("replies", "errors")
def test_every_truncation_is_malformed(vector: Json) -> None:
    frame = load(vector["file"])
    for size in range(len(frame)):
        for truncated in (frame[:size], patched(frame, 4, size.to_bytes(4, "little"))[:size]):
            with pytest.raises(codec.MalformedError):
                decode(truncated)


@pytest.mark.parametrize(
    ("at", "data"),
    [
        pytest.param(0, b"X", id="magic"),
        pytest.param(2, b"\2", id="version"),
        pytest.param(3, b"\1", id="kind"),
        pytest.param(16, b"\1", id="frame flags"),
        pytest.param(18, b"\0", id="no records"),
        pytest.param(18, b"\3", id="missing record"),
        pytest.param(20, b"\x3f\0", id="short record"),
        pytest.param(26, b"\xff", id="name beyond the record"),
        pytest.param(27, b"\4", id="missing detail"),
        pytest.param(84, b"\xff", id="name is not UTF-8"),
        pytest.param(93, b"\0\0", id="short detail"),
        pytest.param(93, b"\0\1", id="detail beyond the record"),
    ],
)
def test_inconsistent_reply_is_malformed(at: int, data: bytes) -> None:
    with pytest.raises(codec.MalformedError):
        decode(patched(load("reply_denied_never.hex"), at, data))


@each("replies", "errors")
def test_random_damage_raises_no_other_error(vector: Json) -> None:
    frame, rng = load(vector["file"]), random.Random(1)
    for _ in range(3000):
        with suppress(codec.MalformedError):
            decode(patched(frame, rng.randrange(len(frame)), rng.randbytes(2)))


@each("requests", meanings=RESERVATIONS)
def test_encodes_reservation_request(vector: Json) -> None:
    def encode(it: Json) -> bytes:
        cost, ttl_s = dict(it["costs"]), it["ttl_ms"] and it["ttl_ms"] / 1000
        if it["op"] != "reserve":
            return codec.encode_settlement(it["op"], it["reservation_id"], cost, ttl_s)
        options = {name: it[name] for name in ("details", "headers")}
        check = Check(
            it["key"], it["endpoint"], cost=cost, attributes=dict(it["attributes"]), **options
        )
        return codec.encode_reserve(check, dict(it["min_costs"]), ttl_s)

    records = [encode(it) for it in vector["checks"]]
    assert codec.encode_request(int(vector["id"]), records) == load(vector["file"])


def decoder_for(vector: Json) -> codec.Decoder[Any]:
    if (reservation := vector["answers"][0].get("reservation")) is None:
        return codec.decode_settled
    return partial(codec.decode_reserved, dict.fromkeys("abcd"[: len(reservation["granted"])], 1))


@each("replies", meanings=RESERVATIONS)
def test_decodes_reservation(vector: Json) -> None:
    def to_json(it: object) -> Json:
        assert isinstance(it, Reserved)
        assert it.ttl_s
        grant = {"id": it.id, "ttl_ms": it.ttl_s * 1000, "granted": [*it.granted.values()]}
        return {**asdict(it.answer), "reservation": grant}

    results = codec.decode_reply(load(vector["file"]), decoder_for(vector))
    assert isinstance(results, list)
    wanted = [{**it, **_UNSET} for it in vector["answers"]]
    assert json.loads(json.dumps([*map(to_json, results)])) == wanted


@each("settlements", meanings=RESERVATIONS)
def test_decodes_settlement(vector: Json) -> None:
    assert codec.decode_reply(load(vector["file"]), codec.decode_settled) == [
        Settled(it["accepted"], it["outcome"], it["ttl_ms"] / 1000 or None)
        for it in vector["answers"]
    ]


@each("replies", "settlements", meanings=RESERVATIONS)
def test_damaged_reservation_reply_raises_no_other_error(vector: Json) -> None:
    frame, decoder, rng = load(vector["file"]), decoder_for(vector), random.Random(1)
    for _ in range(3000):
        with suppress(codec.MalformedError):
            codec.decode_reply(patched(frame, rng.randrange(len(frame)), rng.randbytes(2)), decoder)


@pytest.mark.parametrize(
    ("name", "decoder"),
    [
        ("reservation_reply_allowed.hex", partial(codec.decode_reserved, {"a": 1, "b": 1})),
        ("reservation_reply_settled.hex", codec.decode_settled),
    ],
)
def test_record_that_ends_early_is_malformed(name: str, decoder: codec.Decoder[Any]) -> None:
    frame = load(name)
    for size in range(len(frame) - codec.HEADER.size):
        with pytest.raises(codec.MalformedError):
            codec.decode_reply(patched(frame, 20, size.to_bytes(2, "little")), decoder)


@pytest.mark.parametrize(
    ("ttl_s", "ttl_ms"), [(None, 0), (0, 0), (1e-6, 1), (1.1, 1100), (1e300, 4_294_967_000)]
)
def test_rounds_the_time_to_live_up(ttl_s: float | None, ttl_ms: int) -> None:
    record = codec.encode_settlement("renew", "0" * 32, ttl_s=ttl_s)
    assert int.from_bytes(record[-4:], "little") == ttl_ms


def test_drops_header_values_with_a_line_break() -> None:
    results = decode(load("reply_headers.hex").replace(b";r=0", b"\r\na:"))
    assert isinstance(results, list)
    assert isinstance(results[0], Answer)
    assert results[0].headers is None


def test_splits_a_stream_at_any_point() -> None:
    frames = [load("reply_allowed.hex"), load("error_version.hex"), load("reply_headers.hex")]
    stream = b"".join(frames)
    for at in range(len(stream)):
        first, rest = codec.split_stream(stream[:at])
        second, rest = codec.split_stream(rest + stream[at:])
        assert (first + second, rest) == (frames, b"")


@pytest.mark.parametrize(("at", "data"), [(0, b"X"), (4, b"\x13\0"), (4, b"\xe4\xff")])
def test_stream_without_boundaries_is_malformed(at: int, data: bytes) -> None:
    with pytest.raises(codec.MalformedError):
        codec.split_stream(patched(load("reply_allowed.hex"), at, data))


@pytest.mark.parametrize(
    "fields",
    [
        {"key": ""},
        {"key": None},
        {"key": "\ud800"},
        {"key": "k" * 65_474},
        {"op": "reserve"},
        {"cost": -1},
        {"cost": 0.5},
        {"cost": 1.0},
        {"cost": 2**64},
        {"cost": dict.fromkeys("abcde", 1)},
        {"cost": {"u" * 65: 1}},
        {"cost": {"": 1, "requests": 1}},
        {"attributes": {"": "v"}},
        {"attributes": {"n" * 65: "v"}},
        {"attributes": {"n": "v" * 70_000}},
        {"attributes": {str(number): "" for number in range(17)}},
    ],
)
def test_refuses_invalid_check(fields: Json) -> None:
    with pytest.raises(InvalidCheckError):
        codec.encode_check(Check(**{"key": "k", **fields}))


def test_forwards_a_request_as_the_vectors_show() -> None:
    scope = {"headers": [(b"X-Api-Key", b"ann"), (b"Accept", b"*/*")]}
    request = Forward("POST", [b"/login"], b"a=1", "192.0.2.1", b"shop", scope, asgi._select)
    request.key_header, request.estimate, request.ttl_s = b"x-api-key", {"failures": 1}, 30
    request.notes = [(b"paid", b"/api/login"), (b"owed", b"failures")]
    record = encode_forward(request, HeaderList(9, [b"x-api-key"]), codec.DEFAULT_WAIT)
    assert codec.encode_request(7, [record]) == load("middleware_request.hex")

    verdict, _ = decode_verdict(load("middleware_reply.hex"), codec.HEADER.size)
    assert isinstance(verdict, Verdict)
    assert (verdict.token, verdict.statuses, verdict.needs_bytes) == (b"opaque", (401, 403), True)
    assert (verdict.status, verdict.lines) == (200, [("x-ratelimit-limit", "10")])
    assert verdict.header_list is not None
    assert (verdict.header_list.id, verdict.header_list["HTTP_COOKIE"]) == (9, b"\6\0cookie")


def test_largest_check_fills_a_frame() -> None:
    assert len(codec.encode_request(1, [codec.encode_check(Check("k" * 65_473))])) == 65_507


def test_padding_makes_room_for_the_reply_within_a_frame() -> None:
    full = Check("k", details=True, headers=True)
    assert codec.padded_size([Check("k")]) == 213
    assert 213 + 644 + 177 <= codec.padded_size([full]) <= 1452
    assert codec.padded_size([full] * 256) == 65_507


@pytest.mark.parametrize("line", [*PATHS, b"/caf\xe9\t/caf%E9"])
def test_normalises_path(line: bytes) -> None:
    sent, normal = line.split(b"\t")
    assert normalise(sent) == normal
