"""The records by which middleware forwards a request and reports its response. It does no I/O.

crates/wire/client-protocol.md specifies them.
"""

import re
import struct
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from typing import Any

from . import _codec as codec
from ._keys import ANONYMOUS, address_key
from ._model import Answer, Attributes, Check, Cost, Error, Reserved, UnfitRequestError

Headers = list[tuple[str, str]]

NOTES_MAX = 8
ROOM_BYTES = 1400
"""The padding that leaves room for the answer to one request beyond loopback."""

_NEEDS_BYTES, _IS_FORWARDED = 32, 128
_REQUEST = struct.Struct("<BII7H")
_RESPONSE = struct.Struct("<HI5H")
_REPORT = struct.Struct("<HQ")
_LENGTH = struct.Struct("<H")
_CREDENTIAL = re.compile(rb'(?:bearer|token|basic)\s+(?:token=)?"?([^\s,;"]+)', re.IGNORECASE)
_SPELLINGS = bytes.maketrans(b"_.[ ", b"----")
# A caller chooses the names of its headers, so the memory of them has bounds.
_FIELDS_MAX, _FIELD_LENGTH_MAX = 1024, 128


class StaleListError(Error):
    """The node has another list of headers. Nothing was spent."""


class HeaderList(dict[str | bytes, bytes]):
    """The headers that a node reads, or all of them if `names` is `None`. Threads may share it.

    It maps the name of a header in ASGI, or a variable of WSGI, to the encoded name that is sent.
    That is empty if the node does not read the header.
    """

    def __init__(self, list_id: int, names: Collection[bytes] | None) -> None:
        self.id = list_id
        self._names = names

    def __missing__(self, field: str | bytes) -> bytes:
        name = field if isinstance(field, bytes) else _header_of(field)
        is_read = self._names is None or name.lower().translate(_SPELLINGS) in self._names
        encoded = _string(name) if name and is_read else b""
        if len(self) >= _FIELDS_MAX:
            self.clear()
        if len(field) <= _FIELD_LENGTH_MAX:
            self[field] = encoded
        return encoded


def _header_of(variable: str) -> bytes:
    if variable.startswith("HTTP_") or variable in ("CONTENT_TYPE", "CONTENT_LENGTH"):
        return variable.removeprefix("HTTP_").encode(errors="replace").lower().replace(b"_", b"-")
    return b""


ALL_HEADERS = HeaderList(0, None)

Select = Callable[[Any, HeaderList], list[tuple[bytes, bytes]]]
"""Returns the encoded name and the value of each listed header in a scope or an environ."""


@dataclass(slots=True)
class Forward:
    """An HTTP request, and what the middleware's options add to it."""

    method: str
    paths: list[bytes]
    """The escaped path that the router matches, and any others that it may route by."""
    query: bytes
    address: str
    host: bytes
    source: object
    """The scope or the environ."""
    select: Select
    key: bytes = b""
    key_header: bytes = b""
    key_lines: Sequence[bytes] = ()
    endpoint: bytes = b""
    attributes: Attributes | None = None
    cost: Cost | None = None
    notes: Sequence[tuple[bytes, bytes]] = ()
    """The notes about outer middleware, which has counted the request."""
    estimate: dict[str, int] | None = None
    """The further costs of a request that reserves."""
    ttl_s: float | None = None
    sent: tuple[HeaderList, list[tuple[bytes, bytes]]] | None = None
    """The list that has chosen the headers, and their lines."""

    @property
    def has_credential(self) -> bool:
        """Whether the node drops a scheme from the key."""
        return self.key_header.endswith(b"authorization")

    def to_check(self) -> Check:
        """The check that the policy decides if no node does."""
        claim = b",".join(self.key_lines).strip()
        # Each spelling of one credential would otherwise have a bucket.
        if self.has_credential and (match := _CREDENTIAL.match(claim)):
            claim = match[1]
        key = self.key or claim or address_key(self.address) or ANONYMOUS
        cost = 0 if self.notes else 1 if self.cost is None else self.cost
        attributes = {"ip": (self.attributes or {}).get("ip", self.address)}
        return Check(key, cost=cost, attributes=attributes, details=True)


@dataclass(slots=True)
class Verdict:
    """The answer to a forwarded request, with what it asks of the middleware."""

    answer: Answer
    status: int = 0
    """The node's HTTP status."""
    lines: Sequence[tuple[str, str]] = ()
    """The rate limit headers."""
    grant: Reserved | None = None
    token: bytes = b""
    statuses: Sequence[int] = ()
    """The statuses that need a report. Without any, all do."""
    needs_bytes: bool = False
    detail: str = ""
    """Why the node cannot read the request, or why the client cannot use the node."""
    header_list: HeaderList | None = None


def encode_forward(request: Forward, header_list: HeaderList, max_wait_us: int) -> bytes:
    """Returns the record of `request`, or raises `InvalidCheckError`."""
    attributes = codec.encode_attributes(request.attributes) if request.attributes else ()
    cost, mode, ttl_ms = request.cost, codec.MODE_CHECK, 0
    if request.estimate is not None:
        cost = codec.by_unit({} if cost is None else cost) | request.estimate
        mode, ttl_ms = codec.MODE_RESERVE, codec.to_ttl_ms(request.ttl_s)
    costs = () if cost is None else codec.encode_costs(cost)
    key, endpoint, host, key_header = (
        request.key,
        request.endpoint,
        request.host,
        request.key_header,
    )
    method = request.method.encode(errors="replace")
    address = request.address.encode(errors="replace")
    target = request.paths[0] + b"?" + request.query if request.query else request.paths[0]
    try:
        pairs = request.select(request.source, header_list)
        request.sent = header_list, pairs
        if key_header and not header_list[key_header]:
            pairs = pairs + [(ALL_HEADERS[key_header], line) for line in request.key_lines]
        notes = _encode_notes(request) if request.notes or len(request.paths) > 1 else ()
        fields = _REQUEST.pack(
            mode, ttl_ms, header_list.id, len(method), len(target), len(address), len(host),
            len(key_header), len(notes), len(pairs),
        )  # fmt: skip
        parts = [key, endpoint, *attributes, *costs, fields]
        parts += (method, target, address, host, key_header, *notes)
        for name, value in pairs:
            parts += (name, _LENGTH.pack(len(value)), value)
        body = b"".join(parts)
        if (size := codec.RECORD.size + len(body)) <= codec.RECORDS_BYTES_MAX:
            counts = len(attributes), len(costs), len(key), len(endpoint)
            return codec.RECORD.pack(size, codec.FORWARD, 1, max_wait_us, *counts) + body
    except struct.error:
        # One field alone exceeds the two bytes of its length.
        pass
    raise UnfitRequestError("the request is too large for the rate limiter; shorten its head")


def _encode_notes(request: Forward) -> list[bytes]:
    """Without a further path, a request could escape a limit, so those are never cut off."""
    notes = [*((b"path", it) for it in request.paths[1:]), *request.notes]
    return [_string(name) + _string(value) for name, value in notes[:NOTES_MAX]]


def encode_report(token: bytes, status: int, body_bytes: int = 0, grpc_status: str = "") -> bytes:
    """Returns the record that reports a response's head, or else `body_bytes` of its body."""
    body = _REPORT.pack(status, body_bytes) + _string(token)
    if grpc_status:
        # A valid value has two digits at most.
        body += _string(grpc_status[:16].encode(errors="replace"))
    size = codec.RECORD.size + len(body)
    return codec.RECORD.pack(size, codec.REPORT, 0, codec.DEFAULT_WAIT, 0, 0, 0, 0) + body


def _string(text: bytes) -> bytes:
    return _LENGTH.pack(len(text)) + text


def decode_verdict(frame: bytes, start: int) -> tuple[Verdict | int, int]:
    """The `Decoder` for a forwarded request."""
    answer, rest, end = codec.decode_decision(frame, start)
    if isinstance(answer, int):
        return answer, end
    flags, grant = frame[start + 3], None
    if flags & codec.HAS_GRANT:
        raw_id, ttl_ms, count = codec.GRANT.unpack_from(rest)
        grant = Reserved(answer, raw_id.hex(), {}, ttl_ms / 1000)
        rest = rest[codec.GRANT.size + 8 * count :]
    status, list_id, token_len, statuses_len, detail_len, lines_len, list_len = (
        _RESPONSE.unpack_from(rest)
    )
    lines_at = _RESPONSE.size + token_len + statuses_len + detail_len
    list_at = lines_at + lines_len
    text = rest[lines_at:list_at].decode("ascii")
    if not flags & _IS_FORWARDED or list_at + list_len > len(rest) or "\r" in text:
        raise codec.MalformedError
    words = iter(text.split("\n"))
    verdict = Verdict(answer, status, list(zip(words, words, strict=False)), grant)
    named = dict(verdict.lines)
    answer.headers = named.get("ratelimit", ""), named.get("ratelimit-policy", "")
    answer.hides_quota = flags & codec.HIDES_QUOTA != 0
    if token_len:
        statuses_at = _RESPONSE.size + token_len
        verdict.token = rest[_RESPONSE.size : statuses_at]
        verdict.statuses = struct.unpack_from(f"<{statuses_len // 2}H", rest, statuses_at)
        verdict.needs_bytes = flags & _NEEDS_BYTES != 0
    if detail_len:
        verdict.detail = rest[lines_at - detail_len : lines_at].decode(errors="replace")
    if list_id:
        names = frozenset(rest[list_at : list_at + list_len].split(b"\n"))
        verdict.header_list = HeaderList(list_id, names)
    return verdict, end
