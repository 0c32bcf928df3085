"""Looks up all IP addresses of a host name, and spreads connections over them."""

import itertools
import os
import random
import socket
import threading
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache

from ._address import Address

# A lookup takes many seconds to fail while its DNS server is silent.
_LOOKUP_S_MAX = 0.4


class Resolver:
    """The IP addresses of one host. Threads share it: a race repeats a lookup at most."""

    def __init__(self, address: Address) -> None:
        self._address = address
        self._ips = [] if address.is_name else [address.location]
        self._avoided: str | None = None
        self._lookup: threading.Thread | None = None
        self._udp_starts: dict[int, int] = {}

    def pick(self, turn: int) -> str | None:
        """Returns the IP address for a UDP socket, if any is known. It may block for seconds.

        Each `turn` selects the next one. IPv4 comes first, like a node's default.
        """
        self._look_up()
        if (pid := os.getpid()) not in self._udp_starts:
            self._udp_starts[pid] = next(_starts(pid))
        known, start = self._ips, self._udp_starts[pid]
        ips = _rotate([ip for ip in known if ":" not in ip], start)
        ips += _rotate([ip for ip in known if ":" in ip], start)
        return ips[turn % len(ips)] if ips else None

    def order(self) -> list[str]:
        """Returns the IP addresses for a round. The first lookup may block for seconds."""
        if not self._address.is_name:
            return self._ips
        if self._ips:
            self._look_up_briefly()
        else:
            self._look_up()
        known, avoided = self._ips, self._avoided
        # If the avoided address took part in the rotation, its successor would get both shares.
        others = _rotate([ip for ip in known if ip != avoided], next(_starts(os.getpid())))
        return others + [ip for ip in known if ip == avoided]

    def avoid(self, ip: str) -> None:
        """Puts `ip` last in each round, until another takes its place."""
        self._avoided = ip

    def _look_up_briefly(self) -> None:
        """A slower lookup goes on, and serves a later round."""
        lookup = self._lookup
        if not (lookup and lookup.is_alive()):
            lookup = threading.Thread(target=self._look_up, name="rlnode", daemon=True)
            try:
                lookup.start()
            except RuntimeError:
                return
            self._lookup = lookup
        lookup.join(_LOOKUP_S_MAX)

    def _look_up(self) -> None:
        """Keeps the last result if the lookup fails."""
        host, port = self._address.location, self._address.port
        with suppress(OSError):
            found = socket.getaddrinfo(host, port, type=socket.SOCK_DGRAM)
            self._ips = sorted({str(target[0]) for *_, target in found})


@lru_cache(maxsize=1)
def _starts(_pid: int) -> Iterator[int]:
    """The counter of a process. Its random start spreads processes that make one connection."""
    return itertools.count(random.SystemRandom().getrandbits(32))


def _rotate(ips: list[str], start: int) -> list[str]:
    return [ips[(start + step) % len(ips)] for step in range(len(ips))]
