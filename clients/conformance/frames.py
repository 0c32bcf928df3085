"""The node's side of docs/reference/protocol.md.

It shares no code with any client, so their mistakes cannot cancel out.
"""

import io
import socket
import struct
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Literal, get_args

Op = Literal["check", "peek", "debit", "refund", "reserve", "commit", "release", "renew"]
OPS = get_args(Op)
SETTLEMENTS = ("commit", "release", "renew")

HEADER = struct.Struct("<2sBBIQHH")
FRAME_BYTES_MAX = 65_507
REQUEST, REPLY, ERROR, NOTICE, HELLO, WELCOME = range(1, 7)
# Like a welcome, it has a body that a client must skip.
GOAWAY = HEADER.pack(b"RL", 1, 7, 25, 0, 0, 0) + b"later"

# The codes of error frames.
BAD_VERSION, TOO_SHORT, OVERLOADED, NO_CREDENTIAL, BAD_CREDENTIAL, NO_RIGHT = 2, 6, 7, 8, 9, 10
# The statuses of records.
UNSUPPORTED, STARTING, FORBIDDEN = 1, 8, 9

# A settlement has the id in place of a key, so these 16 bytes are text.
GRANT = "a reservation id"
RESERVATION_ID = GRANT.encode().hex()


@dataclass
class Record:
    op: Op
    key: str
    endpoint: str
    attributes: dict[str, str]
    costs: dict[str, int]
    max_wait_us: int
    wants_details: bool
    wants_headers: bool = False
    ttl_ms: int = 0
    minimums: tuple[int, ...] = ()

    @classmethod
    def parse(cls, data: bytes) -> "Record":
        read = io.BytesIO(data).read
        op, flags, wait_us, attributes, costs, *lengths = struct.unpack("<2xBBIBBHH", read(14))
        key, endpoint = (read(length).decode() for length in lengths)
        record = cls(OPS[op - 1], key, endpoint, {}, {}, wait_us, flags == 1)
        for _ in range(attributes):
            name, value = (read(length).decode() for length in struct.unpack("<BH", read(3)))
            record.attributes[name] = value
        for _ in range(costs):
            length, amount = struct.unpack("<BQ", read(9))
            record.costs[read(length).decode()] = amount
        record.wants_headers = read(1) == b"H"
        if record.op in ("reserve", *SETTLEMENTS):
            (record.ttl_ms,) = struct.unpack("<I", read(4))
        if record.op == "reserve":
            record.minimums = struct.unpack(f"<{costs}Q", read(8 * costs))
        return record


@dataclass
class Request:
    """A frame from a client. Its methods encode the frames that can answer it."""

    id: int
    size: int
    records: list[Record]
    # The token of a hello, or else the trailer and the padding.
    rest: bytes
    # A TLS socket serves one thread, so there only the node may call this.
    send: Callable[[bytes], object] = lambda _: None
    connection: socket.socket | None = None

    @classmethod
    def parse(cls, frame: bytes, kind: int = REQUEST) -> "Request":
        *start, size, frame_id, flags, count = HEADER.unpack_from(frame)
        assert (start, flags) == ([b"RL", 1, kind], 0)
        assert size == len(frame) <= FRAME_BYTES_MAX
        records = []
        rest = frame[HEADER.size :]
        for _ in range(count):
            length = int.from_bytes(rest[:2], "little")
            records.append(Record.parse(rest[:length]))
            rest = rest[length:]
        return cls(frame_id, size, records, rest)

    @property
    def op(self) -> Op:
        return self.records[0].op

    def reply(self, *answers: bytes) -> bytes:
        return self._frame(REPLY, b"".join(answers), len(answers))

    def error(self, code: int) -> bytes:
        """It claims that the node supports the versions 2 to 3."""
        return self._frame(ERROR, struct.pack("<HBB", code, 2, 3))

    def notice(self, wait_us: int) -> bytes:
        return self._frame(NOTICE, struct.pack("<I", wait_us))

    def welcome(self) -> bytes:
        return self._frame(WELCOME, b"later")

    def _frame(self, kind: int, body: bytes, count: int = 0) -> bytes:
        return HEADER.pack(b"RL", 1, kind, HEADER.size + len(body), self.id, 0, count) + body


def decision(
    *,
    allowed: bool = True,
    name: str = "per-key",
    reason: int | None = None,
    limit: int | None = 2,
    remaining: int | None = 1,
    reset_at_ms: int | None = 1_700_000_000_100,
    retry_ns: int | None = 0,
    delay_ns: int = 0,
    details: Sequence[str] | None = None,
    detail_flags: Sequence[int] = (),
    details_cut: bool = False,
    granted: Sequence[int] | None = None,
    grant: str = GRANT,
    ttl_ms: int = 30_000,
    headers: Sequence[str] | None = None,
) -> bytes:
    """The answer to a check, with a reservation if `granted`. A number of `None` is all ones.

    By default, the reason, the details and the header values follow from the other arguments.
    """
    if reason is None:
        reason = int(not allowed)
    if details is None:
        details = [name] if name else []
    if headers is None:
        headers = [f'"{name}";r={remaining}', f'"{name}";q={limit}']
    level = _numbers(limit, remaining, 60 * 10**9)
    waits = _numbers(retry_ns, delay_ns)
    body = level + _numbers(reset_at_ms) + waits + bytes(8) + name.encode()
    for detail, flags in zip(details, detail_flags or [allowed] * len(details), strict=True):
        body += struct.pack("<H3B3x", 48 + len(detail), flags, reason, len(detail))
        body += level + waits + detail.encode()
    if granted is not None:
        body += struct.pack("<16sIB", grant.encode(), ttl_ms, len(granted)) + _numbers(*granted)
    for value in headers:
        body += struct.pack("<H", len(value)) + value.encode()
    flags = allowed | details_cut << 1 | (granted is not None) << 2
    return struct.pack("<H6B", 8 + len(body), 0, flags, reason, 4, len(name), len(details)) + body


def settled(outcome: int = 0, *, accepted: bool = True, ttl_ms: int = 0, unknown: int = 0) -> bytes:
    """The answer to a settlement. `unknown` has a bit for each cost that no limit counts."""
    tail = bytes([unknown] if unknown else [])
    return struct.pack("<HBB60xBI", 69 + len(tail), 0, 8 | accepted, outcome, ttl_ms) + tail


def status(code: int) -> bytes:
    """The answer to a record that the node has not decided."""
    return struct.pack("<HB61x", 64, code)


def _numbers(*numbers: int | None) -> bytes:
    return struct.pack(f"<{len(numbers)}Q", *(2**64 - 1 if it is None else it for it in numbers))
