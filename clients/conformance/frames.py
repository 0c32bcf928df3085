"""The node's side of docs/reference/protocol.md.

It shares no code with any client, so their mistakes cannot cancel out.
"""

import io
import socket
import struct
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Literal, get_args

Op = Literal[
    "check", "peek", "debit", "refund", "reserve", "commit", "release", "renew", "report", "forward"
]
# No client uses operation 9, which is for gateways.
OPS = dict(zip((*range(1, 9), 10, 11), get_args(Op), strict=True))
SETTLEMENTS = ("commit", "release", "renew")

HEADER = struct.Struct("<2sBBIQHH")
FRAME_BYTES_MAX = 65_507
REQUEST, REPLY, ERROR, NOTICE, HELLO, WELCOME = range(1, 7)
# Like a welcome, it has a body that a client must skip.
GOAWAY = HEADER.pack(b"RL", 1, 7, 25, 0, 0, 0) + b"later"

# The codes of error frames.
BAD_VERSION, TOO_SHORT, OVERLOADED, NO_CREDENTIAL, BAD_CREDENTIAL, NO_RIGHT = 2, 6, 7, 8, 9, 10
# The statuses of records.
UNSUPPORTED, STARTING, FORBIDDEN, OTHER_HEADERS = 1, 8, 9, 12
# The modes of a forwarded request.
CHECKS, TAKES_SLOTS, RESERVES, PEEKS = range(4)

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
        record = cls(OPS[op], key, endpoint, {}, {}, wait_us, flags == 1)
        for _ in range(attributes):
            name, value = (read(length).decode() for length in struct.unpack("<BH", read(3)))
            record.attributes[name] = value
        for _ in range(costs):
            length, amount = struct.unpack("<BQ", read(9))
            record.costs[read(length).decode()] = amount
        if record.op == "forward":
            return Forward(**vars(record)).complete(read)
        if record.op == "report":
            return Report(**vars(record)).complete(read)
        record.wants_headers = read(1) == b"H"
        if record.op in ("reserve", *SETTLEMENTS):
            (record.ttl_ms,) = struct.unpack("<I", read(4))
        if record.op == "reserve":
            record.minimums = struct.unpack(f"<{costs}Q", read(8 * costs))
        return record


@dataclass
class Forward(Record):
    """A request that a middleware forwards. Bytes that are not UTF-8 appear as `\\xff`."""

    mode: int = CHECKS
    list_id: int = 0
    method: str = ""
    target: str = ""
    address: str = ""
    host: str = ""
    key_header: str = ""
    notes: list[tuple[str, str]] = field(default_factory=list)
    headers: list[tuple[str, str]] = field(default_factory=list)

    def complete(self, read: Callable[[int], bytes]) -> "Forward":
        self.mode, self.ttl_ms, self.list_id = struct.unpack("<BII", read(9))
        *lengths, notes, headers = struct.unpack("<7H", read(14))
        texts = [read(length).decode(errors="backslashreplace") for length in lengths]
        self.method, self.target, self.address, self.host, self.key_header = texts
        self.notes = [(_string(read), _string(read)) for _ in range(notes)]
        self.headers = [(_string(read), _string(read)) for _ in range(headers)]
        assert not read(1)
        return self


@dataclass
class Report(Record):
    """The head of a response, or with `body_bytes` its body."""

    http_status: int = 0
    body_bytes: int = 0
    token: str = ""
    grpc_status: str = ""

    def complete(self, read: Callable[[int], bytes]) -> "Report":
        self.http_status, self.body_bytes = struct.unpack("<HQ", read(10))
        self.token = _string(read)
        self.grpc_status = _string(read)
        return self


class Decision(bytes):
    """The answer to a check. `Request.reply` gives a `Forward` the bytes of `forwarded` instead."""

    forwarded: Callable[[Forward], bytes]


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
        encoded = list(answers)
        for index, (record, answer) in enumerate(zip(self.records, answers, strict=False)):
            if isinstance(answer, Decision) and isinstance(record, Forward):
                encoded[index] = answer.forwarded(record)
            elif isinstance(answer, Decision) and isinstance(record, Report):
                encoded[index] = status(0)
        return self._frame(REPLY, b"".join(encoded), len(encoded))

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
    http_status: int | None = None,
    token: str = "",
    statuses: Sequence[int] = (),
    needs_bytes: bool = False,
    detail: str = "",
    lines: Sequence[str] | None = None,
    list_id: int = 0,
    names: Sequence[str] = (),
) -> bytes:
    """The answer to a check, with a reservation if `granted`. A number of `None` is all ones.

    By default, the reason, the details and the header values follow from the other arguments.
    The arguments from `http_status` on serve a forwarded request, which gets a reservation if its
    mode asks for one. `lines` has names and values in turn.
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
    for label, flags in zip(details, detail_flags or [allowed] * len(details), strict=True):
        body += struct.pack("<H3B3x", 48 + len(label), flags, reason, len(label))
        body += level + waits + label.encode()
    if lines is None and name and limit is not None:
        lines = ["x-ratelimit-limit", str(limit), "x-ratelimit-remaining", str(remaining)]
        if reset_at_ms is not None:
            lines += ["x-ratelimit-reset", str(-(-reset_at_ms // 1000))]
        for line in zip(("ratelimit", "ratelimit-policy"), headers, strict=False):
            lines += line

    def encode(flags: int, amounts: Sequence[int] | None, tail: bytes) -> bytes:
        if amounts is not None:
            head = struct.pack("<16sIB", grant.encode(), ttl_ms, len(amounts))
            tail = head + _numbers(*amounts) + tail
        flags |= allowed | details_cut << 1 | (amounts is not None) << 2
        size = 8 + len(body) + len(tail)
        return struct.pack("<H6B", size, 0, flags, reason, 4, len(name), len(details)) + body + tail

    def forwarded(record: Forward) -> bytes:
        amounts = granted
        if amounts is None and allowed and record.mode == RESERVES:
            amounts = list(record.costs.values())
        fields = [token.encode(), struct.pack(f"<{len(statuses)}H", *statuses), detail.encode()]
        fields += ["\n".join(lines or ()).encode(), "\n".join(names).encode()]
        code = http_status or (200 if allowed else 429)
        head = struct.pack("<HI5H", code, list_id, *map(len, fields))
        return encode(1 << 7 | needs_bytes << 5, amounts, head + b"".join(fields))

    values = b"".join(struct.pack("<H", len(value)) + value.encode() for value in headers)
    answer = Decision(encode(0, granted, values))
    answer.forwarded = forwarded
    return answer


def settled(outcome: int = 0, *, accepted: bool = True, ttl_ms: int = 0, unknown: int = 0) -> bytes:
    """The answer to a settlement. `unknown` has a bit for each cost that no limit counts."""
    tail = bytes([unknown] if unknown else [])
    return struct.pack("<HBB60xBI", 69 + len(tail), 0, 8 | accepted, outcome, ttl_ms) + tail


def status(code: int) -> bytes:
    """The answer to a record that the node has not decided, or with 0 to a report."""
    return struct.pack("<HB61x", 64, code)


def _string(read: Callable[[int], bytes]) -> str:
    return read(int.from_bytes(read(2), "little")).decode(errors="backslashreplace")


def _numbers(*numbers: int | None) -> bytes:
    return struct.pack(f"<{len(numbers)}Q", *(2**64 - 1 if it is None else it for it in numbers))
