"""Parses the addresses of nodes. It opens no sockets and resolves no names."""

import ipaddress
import os
import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

DEFAULT_ADDRESS = "127.0.0.1:7400"
# The tests of down addresses share one time-out, so a longer list would not be reached.
ADDRESSES_MAX = 16
# The size of Linux's `sun_path`, without the terminating zero.
_PATH_BYTES_MAX = 107
_HOST_AND_PORT = re.compile(r"(?:\[(?P<ipv6>.+)\]|(?P<host>[\w.-]+)):(?P<port>\d{1,5})", re.ASCII)


@dataclass(frozen=True, slots=True)
class Address:
    """Where a node listens."""

    transport: Literal["udp", "tcp", "tls", "unix", "seqpacket"]
    location: str
    """A host for UDP and TCP, and a path otherwise."""
    port: int = 0

    def __str__(self) -> str:
        if not self.has_host:
            return f"{self.transport}://{self.location}"
        host = f"[{self.location}]" if ":" in self.location else self.location
        return f"{self.transport}://{host}:{self.port}"

    @property
    def is_tcp(self) -> bool:
        """Whether the transport is TCP, with or without TLS."""
        return self.transport in ("tcp", "tls")

    @property
    def has_host(self) -> bool:
        """Whether the location is a host, and not a path."""
        return self.transport == "udp" or self.is_tcp

    @property
    def is_name(self) -> bool:
        """Whether the host needs the system's resolver."""
        return self.has_host and parse_ip(self.location) is None

    @property
    def is_remote(self) -> bool:
        """Whether this is UDP beyond loopback, where a node requires padding."""
        if self.transport != "udp":
            return False
        ip = parse_ip(self.location)
        return self.location != "localhost" if ip is None else not ip.is_loopback


def parse_addresses(given: str | Sequence[str] | None) -> list[Address]:
    """Parses one address or a list, by default from `RLNODE_ADDR`. Raises `ValueError`."""
    if given is None:
        given = os.environ.get("RLNODE_ADDR") or DEFAULT_ADDRESS
    texts = [text.strip() for text in given.split(",")] if isinstance(given, str) else given
    if not 1 <= len(texts) <= ADDRESSES_MAX:
        raise ValueError(f"the list has {len(texts)} addresses; give 1 to {ADDRESSES_MAX}")
    return [_parse(text) for text in texts]


def _parse(text: str) -> Address:
    try:
        match text.split("://", 1):
            case ["udp", rest]:
                return Address("udp", *_parse_host(rest))
            case ["tcp", rest]:
                return Address("tcp", *_parse_host(rest))
            case ["tls", rest]:
                return Address("tls", *_parse_host(rest))
            case ["unix", path]:
                return Address("unix", _parse_path(path))
            case ["seqpacket", path]:
                return Address("seqpacket", _parse_path(path))
            case [_, _]:
                raise ValueError(
                    "the scheme is one of udp://, tcp://, tls://, unix://, seqpacket://"
                )
        if text.startswith(("/", "./", "../")):
            return Address("seqpacket" if text.endswith(".seq") else "unix", _parse_path(text))
        return Address("udp", *_parse_host(text))
    except ValueError as error:
        raise ValueError(f"`{text}` is not a valid node address: {error}") from None


def _parse_host(text: str) -> tuple[str, int]:
    match = _HOST_AND_PORT.fullmatch(text)
    if not match or not 1 <= int(match["port"]) <= 65_535:
        raise ValueError(
            "write HOST:PORT as in `127.0.0.1:7400` or `[::1]:7400`,"
            " or a path that starts with `/` or `./`"
        )
    host = match["host"] or str(ipaddress.IPv6Address(match["ipv6"]))
    # The resolver would raise this error at every call, for example for `a..b`.
    host.encode("idna")
    return host, int(match["port"])


def _parse_path(path: str) -> str:
    if not path or path.endswith("/") or "\0" in path:
        raise ValueError("give the path of a socket file")
    if len(os.fsencode(path)) > _PATH_BYTES_MAX:
        raise ValueError(f"the path is longer than {_PATH_BYTES_MAX} bytes; move the socket")
    return path


def parse_ip(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    """Parses an IP address, and converts an IPv4-mapped one to IPv4."""
    try:
        ip = ipaddress.ip_address(text)
    except ValueError:
        return None
    return (ip.ipv4_mapped or ip) if isinstance(ip, ipaddress.IPv6Address) else ip
