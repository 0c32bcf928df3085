"""The caller's address, as the middleware sends it and a local limit counts it. It does no I/O."""

import re
import socket
from ipaddress import IPv6Address

ANONYMOUS = "-"

# Python's own idea of whitespace also has the vertical tab.
_SPACE = b"\t\n\f\r "
_WITH_PORT = re.compile(r"\[(.+)\](?::\d+)?|([\d.]+):\d+")
_IPV4_MAPPED = IPv6Address("::ffff:0:0").packed[:12]
_NAT64 = IPv6Address("64:ff9b::").packed[:12]
# Each network chooses where these addresses have the IPv4 address (RFC 8215).
_LOCAL_NAT64 = IPv6Address("64:ff9b:1::").packed[:6]


def without_port(address: str) -> str:
    """Some proxies forward the caller's port, which differs for each connection."""
    match = _WITH_PORT.fullmatch(address) if ":" in address or "[" in address else None
    return match[1] or match[2] if match else address


def is_loopback(address: str) -> bool:
    return address.startswith(("127.", "::ffff:127.")) or address == "::1"


def address_key(address: str) -> str:
    """The key of a caller's address. An IPv6 caller usually controls a whole /64."""
    if ":" not in address or (packed := _pack(address)) is None:
        return address
    if packed.startswith((_IPV4_MAPPED, _NAT64)):
        return socket.inet_ntoa(packed[12:])
    if packed.startswith(_LOCAL_NAT64):
        return str(IPv6Address(packed))
    return socket.inet_ntop(socket.AF_INET6, packed[:8] + bytes(8)) + "/64"


def behind_local_proxy(peer: str, forwarded_for: list[bytes]) -> str:
    """The caller that a peer names last in these lines of `X-Forwarded-For`, or else the peer.

    The peer is on loopback, or has no address because it is on a unix socket. Nobody has vouched
    for it, so the caller is no address to a node: it selects a bucket, but never an exemption.
    """
    last = b",".join(forwarded_for).rstrip(_SPACE + b",").rpartition(b",")[2]
    address = without_port(last.lstrip(_SPACE).decode("latin-1"))
    packed = _pack(address)
    return peer if packed in (None, _pack(peer)) else f"unix:{address_key(address)}"


def _pack(address: str) -> bytes | None:
    """The 16 bytes of an address. The module `ipaddress` would take several times as long."""
    try:
        if ":" in address:
            return socket.inet_pton(socket.AF_INET6, address.partition("%")[0])
        return _IPV4_MAPPED + socket.inet_pton(socket.AF_INET, address)
    except (OSError, ValueError):
        return None
