"""Encodes requests and decodes replies as docs/reference/protocol.md specifies. It does no I/O."""

import math
import re
import struct
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TypeVar, get_args

from ._model import (
    NS_PER_S,
    Answer,
    Attributes,
    Check,
    Cost,
    Detail,
    Freshness,
    InvalidCheckError,
    Op,
    Reason,
    Reserved,
    Settled,
    SettleOp,
    SettleOutcome,
    UnfitRequestError,
    divide_up,
)

HEADER = struct.Struct("<2sBBIQHH")
FRAME_BYTES_MAX = 65_507
RECORDS_BYTES_MAX = FRAME_BYTES_MAX - HEADER.size
CHECKS_MAX = 256
DEFAULT_WAIT = 0xFFFF_FFFF
"""The value of `max_wait_us` that selects the node's default."""
ANSWER_BYTES_MAX = 193
"""The longest reply record without details and header values."""
GRANT_BYTES_MAX = 53
"""What an allowed reserve adds to its answer."""
TRAILER = struct.Struct("<4sI")
"""What follows the records of a frame that asks for the wait that the cluster needs."""
NOTICE_BYTES = 24
TOKEN_BYTES_MAX = 256

ERROR_TOO_SHORT = 6
ERROR_OVERLOADED = 7
STATUS_UNSUPPORTED, STATUS_STARTING, STATUS_OTHER_HEADERS = 1, 8, 12
REPORT, FORWARD = 10, 11
MODE_CHECK, MODE_RESERVE, _MODE_PEEK = 0, 2, 3

_MAGIC, _VERSION = b"RL", 1
_REQUEST, _REPLY, _ERROR, _NOTICE, _HELLO, _WELCOME, _GOAWAY = 1, 2, 3, 4, 5, 6, 7
_HELLO_ID = 1
_NO_BOUND = 0xFFFF_FFFF
_NOTICE_US_MAX = 1_000_000
_RESERVE = 5
HAS_GRANT, _IS_SETTLED, HIDES_QUOTA = 4, 8, 64
_ALL_ONES = 2**64 - 1
_TTL_MS_MAX = 2**32 - 1
_ATTRIBUTES_MAX, _COSTS_MAX, _NAME_BYTES_MAX = 16, 4, 64

RECORD = struct.Struct("<HBBIBBHH")
_ATTRIBUTE = struct.Struct("<BH")
_COST = struct.Struct("<BQ")
_ANSWER = struct.Struct("<H6B6QI4x")
_DETAIL = struct.Struct("<H3B3x5Q")
_REJECTION = struct.Struct("<HBB")
_LENGTH = struct.Struct("<H")
_TERMS = struct.Struct("<BI")
GRANT = struct.Struct("<16sIB")
_SETTLED = struct.Struct("<BI")

# The literal types list their values in the order of the protocol's codes.
_OPS: dict[Op, int] = {op: code for code, op in enumerate(get_args(Op), 1)}
_SETTLE_OPS: dict[SettleOp, int] = {op: code for code, op in enumerate(get_args(SettleOp), 6)}
_OUTCOMES: dict[int, SettleOutcome] = dict(enumerate(get_args(SettleOutcome)))
_REASONS: dict[int, Reason] = dict(enumerate(get_args(Reason)))
_FRESHNESS: dict[int, Freshness] = dict(enumerate(get_args(Freshness)))

_HEADERS_BYTES_MAX = 644
# Three details with the longest names, or about nine typical ones. One check with details and
# header values then still fits in an Ethernet packet.
_DETAILS_BYTES = 3 * 177

_R = TypeVar("_R")
Decoder = Callable[[bytes, int], tuple[_R | int, int]]
"""Returns the result or status of the record at an offset in a frame, and the record's end."""


class MalformedError(Exception):
    """The bytes from the node are not a valid frame."""


@dataclass(frozen=True, slots=True)
class Rejection:
    """An error frame. The node decided no check of the request."""

    code: int
    versions: tuple[int, int]


def encode_check(check: Check, max_wait_us: int = DEFAULT_WAIT) -> bytes:
    """Returns the request record of `check`, or raises `InvalidCheckError`."""
    op = _OPS.get(check.op)
    if op is None:
        raise InvalidCheckError(f"`{check.op}` is not an operation; use one of {', '.join(_OPS)}")
    is_default = isinstance(check.cost, int) and check.cost == 1
    costs = [] if is_default else encode_costs(check.cost)
    return _encode_record(op, check, costs, b"H" if check.headers else b"", max_wait_us)


def as_peeks(records: Sequence[bytes]) -> list[bytes] | None:
    """Turns checks into peeks. Returns `None` if a record has another operation."""
    if any(record[2] not in (_OPS["check"], _OPS["peek"], FORWARD) for record in records):
        return None
    return list(map(_as_peek, records))


def _as_peek(record: bytes) -> bytes:
    if record[2] != FORWARD:
        return record[:2] + bytes([_OPS["peek"]]) + record[3:]
    *_, attribute_count, cost_count, key_len, endpoint_len = RECORD.unpack_from(record)
    at = RECORD.size + key_len + endpoint_len
    for _ in range(attribute_count):
        at += _ATTRIBUTE.size + sum(_ATTRIBUTE.unpack_from(record, at))
    for _ in range(cost_count):
        at += _COST.size + record[at]
    return record[:at] + bytes([_MODE_PEEK]) + record[at + 1 :]


def encode_reserve(
    check: Check, min_cost: Cost | None, ttl_s: float | None, max_wait_us: int = DEFAULT_WAIT
) -> bytes:
    """Returns the record that reserves the cost of `check`, or raises `InvalidCheckError`."""
    costs = encode_costs(check.cost)
    minimums = by_unit(check.cost)
    for unit, amount in by_unit({} if min_cost is None else min_cost).items():
        if unit not in minimums:
            raise InvalidCheckError(f"the unit `{unit}` has a minimum but no cost; give both")
        minimums[unit] = _valid_amount(amount)
    tail = _TERMS.pack(ord("H") if check.headers else 0, to_ttl_ms(ttl_s))
    tail += struct.pack(f"<{len(minimums)}Q", *minimums.values())
    return _encode_record(_RESERVE, check, costs, tail, max_wait_us)


def encode_settlement(
    op: SettleOp, reservation_id: str, cost: Cost | None = None, ttl_s: float | None = None
) -> bytes:
    """Returns the record of a commit, release or renewal, or raises `InvalidCheckError`."""
    if not isinstance(reservation_id, str) or not re.fullmatch("[0-9a-fA-F]{32}", reservation_id):
        raise InvalidCheckError(
            f"`{reservation_id}` is not a reservation's id; give its 32 hexadecimal digits"
        )
    costs = [] if cost is None else encode_costs(cost)
    tail = _TERMS.pack(0, to_ttl_ms(ttl_s))
    check = Check(bytes.fromhex(reservation_id))
    return _encode_record(_SETTLE_OPS[op], check, costs, tail, DEFAULT_WAIT)


def committed_units(record: bytes) -> list[str]:
    """Returns the units that the record of a settlement names, in their order."""
    *_, count, key_len, _ = RECORD.unpack_from(record)
    units, at = [], RECORD.size + key_len
    for _ in range(count):
        start, at = at + _COST.size, at + _COST.size + record[at]
        units.append(record[start:at].decode(errors="replace") or "requests")
    return units


def by_unit(cost: Cost) -> dict[str, int]:
    """Returns the amounts of `cost` in their order, with `requests` under that name."""
    costs = cost if isinstance(cost, Mapping) else {"": cost}
    return {unit or "requests": amount for unit, amount in costs.items()}


def _encode_record(
    op: int, check: Check, costs: list[bytes], tail: bytes, max_wait_us: int
) -> bytes:
    key, endpoint = to_bytes(check.key), to_bytes(check.endpoint)
    if not key:
        raise InvalidCheckError("the key is empty; send at least one byte")
    attributes = encode_attributes(check.attributes) if check.attributes else []
    body = b"".join([key, endpoint, *attributes, *costs, tail])
    size = RECORD.size + len(body)
    if size > RECORDS_BYTES_MAX:
        raise _too_large(size)
    flags = 1 if check.details else 0
    head = RECORD.pack(
        size, op, flags, max_wait_us, len(attributes), len(costs), len(key), len(endpoint)
    )
    return head + body


def to_bytes(value: str | bytes) -> bytes:
    """Encodes a field of a check, or raises `InvalidCheckError`."""
    if isinstance(value, bytes):
        return value
    try:
        return value.encode()
    except (AttributeError, UnicodeEncodeError):
        raise InvalidCheckError(f"`{value!r}` is neither valid text nor bytes") from None


def encode_attributes(attributes: Attributes) -> list[bytes]:
    if len(attributes) > _ATTRIBUTES_MAX:
        raise InvalidCheckError(f"the check has more than {_ATTRIBUTES_MAX} attributes")
    encoded = []
    for label, content in attributes.items():
        name, value = to_bytes(label), to_bytes(content)
        if not 1 <= len(name) <= _NAME_BYTES_MAX:
            raise InvalidCheckError(f"the name `{label}` must have 1 to {_NAME_BYTES_MAX} bytes")
        if len(value) > RECORDS_BYTES_MAX:
            raise _too_large(len(value))
        encoded.append(_ATTRIBUTE.pack(len(name), len(value)) + name + value)
    return encoded


def encode_costs(cost: Cost) -> list[bytes]:
    costs = cost if isinstance(cost, Mapping) else {"": cost}
    if len(costs) > _COSTS_MAX:
        raise InvalidCheckError(f"the check has costs in more than {_COSTS_MAX} units")
    if "" in costs and "requests" in costs:
        raise InvalidCheckError("the empty unit means `requests`; give only one of them")
    encoded = []
    for label, amount in costs.items():
        unit = to_bytes(label)
        if len(unit) > _NAME_BYTES_MAX:
            raise InvalidCheckError(f"the unit `{label}` has more than {_NAME_BYTES_MAX} bytes")
        encoded.append(_COST.pack(len(unit), _valid_amount(amount)) + unit)
    return encoded


def _valid_amount(amount: int) -> int:
    if not isinstance(amount, int) or not 0 <= amount <= _ALL_ONES:
        raise InvalidCheckError(f"the cost `{amount!r}` is not an integer from 0 to 2**64 - 1")
    return amount


def to_ttl_ms(ttl_s: float | None) -> int:
    if ttl_s is None:
        return 0
    if not isinstance(ttl_s, int | float) or not 0 <= ttl_s < math.inf:
        raise InvalidCheckError(f"the time to live `{ttl_s!r}` is invalid; give 0 or more seconds")
    # The node cuts a long time anyway.
    return divide_up(round(min(ttl_s, _TTL_MS_MAX // 1000) * NS_PER_S), 1_000_000)


def _too_large(size: int) -> InvalidCheckError:
    return UnfitRequestError(f"the check needs {size} bytes, but only {RECORDS_BYTES_MAX} fit")


def encode_trailer(bound_us: int | None) -> bytes:
    """Asks for the wait that the cluster needs. Without a bound, the node announces that wait."""
    return TRAILER.pack(b"WAIT", _NO_BOUND if bound_us is None else bound_us)


def encode_request(
    frame_id: int, records: Sequence[bytes], size_min: int = 0, trailer: bytes = b""
) -> bytes:
    """Joins records that fit in one frame, adds `trailer` if it fits, and pads to `size_min`."""
    body = b"".join(records)
    if len(body) + len(trailer) <= RECORDS_BYTES_MAX:
        body += trailer
    if size_min:
        body = body.ljust(size_min - HEADER.size, b"\0")
    size = HEADER.size + len(body)
    return HEADER.pack(_MAGIC, _VERSION, _REQUEST, size, frame_id, 0, len(records)) + body


def encode_hello(token: bytes) -> bytes:
    """Returns the first frame of a TCP connection."""
    return HEADER.pack(_MAGIC, _VERSION, _HELLO, HEADER.size + len(token), _HELLO_ID, 0, 0) + token


def padded_size(checks: Sequence[Check], extra_bytes: int = 0) -> int:
    """The size of a request that leaves room for its reply beyond loopback."""
    room = sum(
        ANSWER_BYTES_MAX
        + (_DETAILS_BYTES if check.details else 0)
        + (_HEADERS_BYTES_MAX if check.headers else 0)
        for check in checks
    )
    return min(HEADER.size + room + extra_bytes, FRAME_BYTES_MAX)


def split_stream(data: bytes) -> tuple[list[bytes], bytes]:
    """Returns the complete frames at the start of `data` and the rest.

    Raises `MalformedError` if the boundaries of the frames are lost.
    """
    frames, at = [], 0
    while len(data) - at >= HEADER.size:
        magic, _, _, size, _, _, _ = HEADER.unpack_from(data, at)
        if magic != _MAGIC or not HEADER.size <= size <= FRAME_BYTES_MAX:
            raise MalformedError
        if at + size > len(data):
            break
        frames.append(data[at : at + size])
        at += size
    return frames, data[at:]


def decode_id(frame: bytes) -> int:
    """The id in the header of `frame`, even if the rest is malformed."""
    return int.from_bytes(frame[8:16], "little")


def decode_welcome(frame: bytes) -> int | None:
    """Returns `None` for a welcome, and the code of an error frame. Raises `MalformedError`."""
    if (frame[2], frame[3], decode_id(frame)) == (_VERSION, _WELCOME, _HELLO_ID):
        return None
    if isinstance(reply := decode_reply(frame, decode_answer), Rejection):
        return reply.code
    raise MalformedError


def is_goaway(frame: bytes) -> bool:
    """Whether a frame of a stream tells the client to send no more on that connection."""
    return frame[3] == _GOAWAY


def decode_notice(frame: bytes) -> float | None:
    """If `frame` is a notice, returns the seconds that it adds to its request's time-out."""
    if len(frame) < NOTICE_BYTES or frame[3] != _NOTICE:
        return None
    magic, version, _, size, _, flags, _ = HEADER.unpack_from(frame)
    if (magic, version, size, flags) != (_MAGIC, _VERSION, len(frame), 0):
        return None
    wait_us = int.from_bytes(frame[HEADER.size : NOTICE_BYTES], "little")
    return min(wait_us, _NOTICE_US_MAX) / 1e6


def decode_reply(frame: bytes, decode: Decoder[_R]) -> list[_R | int] | Rejection:
    """Returns a result or a status for each record, or raises `MalformedError`."""
    try:
        magic, version, kind, size, _, flags, count = HEADER.unpack_from(frame)
        if magic != _MAGIC or size != len(frame):
            raise MalformedError
        # An error frame has the same layout in every version.
        if kind == _ERROR:
            code, lowest, highest = _REJECTION.unpack_from(frame, HEADER.size)
            return Rejection(code, (lowest, highest))
        if version != _VERSION or kind != _REPLY or flags or not 1 <= count <= CHECKS_MAX:
            raise MalformedError
        results, at = [], HEADER.size
        for _ in range(count):
            result, at = decode(frame, at)
            results.append(result)
    except (struct.error, UnicodeDecodeError) as error:
        raise MalformedError from error
    return results


def decode_answer(frame: bytes, start: int) -> tuple[Answer | int, int]:
    """The `Decoder` for a check."""
    answer, rest, end = decode_decision(frame, start)
    if rest and isinstance(answer, Answer):
        answer.headers = _decode_headers(rest)
        answer.hides_quota = bool(frame[start + 3] & HIDES_QUOTA)
    return answer, end


def decode_reserved(cost: Cost, frame: bytes, start: int) -> tuple[Reserved | int, int]:
    """The `Decoder` for a reserve of `cost`."""
    answer, rest, end = decode_decision(frame, start)
    if isinstance(answer, int):
        return answer, end
    reserved = Reserved(answer, None, {}, None)
    if answer.allowed:
        units = by_unit(cost)
        raw_id, ttl_ms, count = GRANT.unpack_from(rest)
        if not frame[start + 3] & HAS_GRANT or count != len(units):
            raise MalformedError
        amounts = struct.unpack_from(f"<{count}Q", rest, GRANT.size)
        granted = dict(zip(units, amounts, strict=True))
        reserved = Reserved(answer, raw_id.hex(), granted, ttl_ms / 1000)
        rest = rest[GRANT.size + 8 * count :]
    answer.headers = _decode_headers(rest)
    answer.hides_quota = bool(frame[start + 3] & HIDES_QUOTA)
    return reserved, end


def decode_settled(
    frame: bytes, start: int, units: Sequence[str] = ()
) -> tuple[Settled | int, int]:
    """The `Decoder` for a commit of `units`, a release or a renewal."""
    answer, rest, end = decode_decision(frame, start)
    if isinstance(answer, int):
        return answer, end
    if not frame[start + 3] & _IS_SETTLED:
        raise MalformedError
    outcome, ttl_ms = _SETTLED.unpack_from(rest)
    settled = Settled(answer.allowed, _OUTCOMES.get(outcome), ttl_ms / 1000 if ttl_ms else None)
    unknown = int.from_bytes(rest[_SETTLED.size : _SETTLED.size + 1], "little")
    settled.unknown_units = tuple(unit for at, unit in enumerate(units) if unknown >> at & 1)
    return settled, end


def decode_reported(frame: bytes, start: int) -> tuple[Settled | int, int]:
    """The `Decoder` for a report."""
    answer, _, end = decode_decision(frame, start)
    return answer if isinstance(answer, int) else Settled(True), end


def decode_decision(frame: bytes, start: int) -> tuple[Answer | int, bytes, int]:
    """Returns the record at `start` up to its details, its remaining bytes, and its end."""
    (
        size, status, flags, reason, freshness, name_len, detail_count,
        limit, remaining, reset_after, reset_at, retry_after, delay, stale,
    ) = _ANSWER.unpack_from(frame, start)  # fmt: skip
    at, end = start + _ANSWER.size + name_len, start + size
    if not at <= end <= len(frame):
        raise MalformedError
    if status:
        return status, b"", end
    # Keywords and a function for the optional numbers would each cost more than the unpacking.
    answer = Answer(
        flags & 1 != 0,
        frame[at - name_len : at].decode(),
        _REASONS.get(reason),
        None if limit == _ALL_ONES else limit,
        None if remaining == _ALL_ONES else remaining,
        None if reset_after == _ALL_ONES else reset_after,
        None if retry_after == _ALL_ONES else retry_after,
        None if delay == _ALL_ONES else delay,
        None if reset_at == _ALL_ONES else reset_at,
        _FRESHNESS.get(freshness),
        stale,
        flags & 2 != 0,
    )
    rest = frame[at:end]
    if detail_count:
        answer.details, rest = _decode_details(rest, detail_count)
    return answer, rest, end


def _decode_details(data: bytes, count: int) -> tuple[tuple[Detail, ...], bytes]:
    details = []
    for _ in range(count):
        size, flags, reason, name_len, limit, left, reset, retry, delay = _DETAIL.unpack_from(data)
        if not (name_end := _DETAIL.size + name_len) <= size <= len(data):
            raise MalformedError
        detail = Detail(
            flags & 1 != 0,
            data[_DETAIL.size : name_end].decode(),
            _REASONS.get(reason),
            None if limit == _ALL_ONES else limit,
            None if left == _ALL_ONES else left,
            None if reset == _ALL_ONES else reset,
            None if retry == _ALL_ONES else retry,
            None if delay == _ALL_ONES else delay,
            flags & 2 != 0,
        )
        details.append(detail)
        data = data[size:]
    return tuple(details), data


def _decode_headers(data: bytes) -> tuple[str, str] | None:
    """Returns `None` unless `data` starts with both values, because it may be a newer field."""
    try:
        middle = 2 + _LENGTH.unpack_from(data)[0]
        end = middle + 2 + _LENGTH.unpack_from(data, middle)[0]
        state, policy = data[2:middle].decode("ascii"), data[middle + 2 : end].decode("ascii")
    except (struct.error, UnicodeDecodeError):
        return None
    return (state, policy) if end <= len(data) and (state + policy).isprintable() else None
