"""The keys that the middleware takes from a header or an address. It does no I/O.

A gateway must find the same, so the vectors in clients/conformance hold both to one rule.
"""

import base64
import re
import socket
from ipaddress import IPv6Address

from ._address import parse_ip
from ._model import UnfitRequestError

ANONYMOUS = "-"

# Python's own idea of whitespace also has the vertical tab.
_SPACE = b"\t\n\f\r "
_SPLIT_AT_SPACE = re.compile(b"[%b]+" % _SPACE).split
_WORD = re.compile(b"[^%b,;]+" % _SPACE)
_NOT_BASE64 = re.compile(b"[^A-Za-z0-9+/]+")
_CREDENTIAL_HEADERS = (b"authorization", b"proxy-authorization")
# Proxies spread these lists over several lines, so honest callers repeat them.
_PROXY_HEADERS = (b"forwarded", b"x-forwarded-for")
_WITH_PORT = re.compile(r"\[(.+)\](?::\d+)?|([\d.]+):\d+")
_IPV4_MAPPED = IPv6Address("::ffff:0:0").packed[:12]
_NAT64 = IPv6Address("64:ff9b::").packed[:12]
# Each network chooses where these addresses have the IPv4 address (RFC 8215).
_LOCAL_NAT64 = IPv6Address("64:ff9b:1::").packed[:6]


def header_key(name: bytes, lines: list[bytes]) -> bytes:
    """The key in the lines of the header `name`, which is in lower case. It is empty for none.

    Raises:
        UnfitRequestError: The application might serve another key than the one that is counted.
    """
    if name == b"cookie":
        return b"; ".join(line.strip(_SPACE) for line in lines)
    key = b""
    for line in lines[:1] if name in _PROXY_HEADERS else lines:
        value = line.strip(_SPACE)
        for reading in _credentials(value) if name in _CREDENTIAL_HEADERS else (value,):
            if key and reading and reading != key:
                raise UnfitRequestError("the key header is repeated; send it once")
            key = key or reading
    return key


def _credentials(line: bytes) -> tuple[bytes, ...]:
    """The readings of a line without its scheme, which has many spellings."""
    scheme, rest, *_ = *_SPLIT_AT_SPACE(line, 1), b""
    if scheme.lower() in (b"bearer", b"token"):
        return (_first_token(rest),)
    if scheme.lower() == b"basic":
        # Only some decoders stop at the padding.
        return _canonical_base64(rest.partition(b"=")[0]), _canonical_base64(rest)
    return (rest or line,)


def _first_token(text: bytes) -> bytes:
    """Many applications ignore what follows a token, and Rails also accepts `token="..."`."""
    word = match[0].removeprefix(b"token=") if (match := _WORD.search(text)) else b""
    return word[1:-1] if len(word) > 1 and word[:1] == word[-1:] == b'"' else word


def _canonical_base64(text: bytes) -> bytes:
    """Rewrites what lenient decoders ignore: foreign bytes, the padding and spare bits."""
    digits = _NOT_BASE64.sub(b"", text)
    if len(digits) % 4 == 1:
        digits = digits[:-1]
    return base64.b64encode(base64.b64decode(digits + b"=" * (-len(digits) % 4)))


def without_port(address: str) -> str:
    """Some proxies forward the caller's port, which differs for each connection."""
    match = _WITH_PORT.fullmatch(address) if ":" in address or "[" in address else None
    return match[1] or match[2] if match else address


def address_key(address: str) -> str:
    """The key of a caller's address. An IPv6 caller usually controls a whole /64."""
    if ":" not in address:
        return address
    # The module `ipaddress` would add more than half to the middleware's time.
    try:
        packed = socket.inet_pton(socket.AF_INET6, address.partition("%")[0])
    except (OSError, ValueError):
        return address
    if packed.startswith((_IPV4_MAPPED, _NAT64)):
        return socket.inet_ntoa(packed[12:])
    if packed.startswith(_LOCAL_NAT64):
        return str(IPv6Address(packed))
    return socket.inet_ntop(socket.AF_INET6, packed[:8] + bytes(8)) + "/64"


def behind_unix_peer(forwarded_for: list[bytes]) -> str | None:
    """The caller that a local proxy names last in these lines of `X-Forwarded-For`.

    Nobody has vouched for that proxy. The result is therefore no address to a node: it selects a
    bucket, but never an exemption.
    """
    last = b",".join(forwarded_for).rstrip(_SPACE + b",").rpartition(b",")[2]
    address = without_port(last.lstrip(_SPACE).decode("latin-1"))
    return None if parse_ip(address) is None else f"unix:{address_key(address)}"
