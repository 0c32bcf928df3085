"""The blocking client. Each call borrows a connection, so threads never wait for each other."""

from __future__ import annotations

import os
import select
import time
from collections import deque
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, TypeVar

from ._address import parse_addresses
from ._channel import Channel, resolve
from ._codec import MalformedError, decode_id, decode_notice, encode_settlement
from ._core import Core, Exchange, Route, Steps
from ._local import OnSilence
from ._model import Answer, Check, CheckOptions, Cost, Error, Settled, Silence
from ._reservation import Reservation

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack

# The idle connections kept per address. It exceeds the threads of a typical server process.
IDLE_MAX = 64

_T = TypeVar("_T")


class Client:
    """Sends checks and blocks until the answer or the time-out.

    Threads may share a client, and it may be created before a fork. It connects at its first call.
    Only the lookup of a host name can outlast the time-out.

    Args:
        addresses: One address, or up to 16 in order of preference. The default is `RLNODE_ADDR`,
            or else `127.0.0.1:7400`.
        timeout_s: The wait for each frame: above 0 and at most 60 seconds. The default is 20 ms,
            which a node extends while it waits for its peers. A given time-out is fixed.
        on_silence: The answer if no node gives one: "allow", "deny" or a `LocalLimit`.

    Raises:
        ValueError: An argument is invalid.
    """

    def __init__(
        self,
        addresses: str | Sequence[str] | None = None,
        *,
        timeout_s: float | None = None,
        on_silence: OnSilence = "allow",
    ) -> None:
        self._new_core = partial(Core, parse_addresses(addresses), timeout_s, on_silence)
        self._pool = _Pool(self._new_core())

    def check(
        self, key: str | bytes, endpoint: str | bytes = "", **options: Unpack[CheckOptions]
    ) -> Answer:
        """Spends the cost if every limit admits it. The arguments are those of `Check`.

        Like `peek`, `debit` and `refund`, it raises `InvalidCheckError` or `RejectedError`.
        """
        return self.send(Check(key, endpoint, **options))

    def peek(
        self, key: str | bytes, endpoint: str | bytes = "", **options: Unpack[CheckOptions]
    ) -> Answer:
        """Answers like `check`, but spends nothing."""
        return self.send(Check(key, endpoint, op="peek", **options))

    def debit(
        self, key: str | bytes, endpoint: str | bytes = "", **options: Unpack[CheckOptions]
    ) -> Answer:
        """Always spends, for costs that are known only afterwards."""
        return self.send(Check(key, endpoint, op="debit", **options))

    def refund(
        self, key: str | bytes, endpoint: str | bytes = "", **options: Unpack[CheckOptions]
    ) -> Answer:
        """Returns units that a check or debit spent."""
        return self.send(Check(key, endpoint, op="refund", **options))

    def send(self, check: Check) -> Answer:
        """Applies the operation of `check`."""
        pool = self._own_pool()
        return pool.run(pool.core.call(check))

    def batch(self, checks: Iterable[Check]) -> list[Answer | Error]:
        """Sends any number of checks, and returns an answer or an error for each, in order."""
        pool = self._own_pool()
        return pool.run(pool.core.batch(checks))

    def reserve(
        self,
        key: str | bytes,
        endpoint: str | bytes = "",
        *,
        min_cost: Cost | None = None,
        ttl_s: float | None = None,
        **options: Unpack[CheckOptions],
    ) -> Reservation:
        """Decides like `check`, and holds the cost and any slots until they are settled.

        Args:
            min_cost: The least that is of use, for any units of the cost. The node then grants as
                much of the cost as is left.
            ttl_s: How long it stays open. `None` or 0 selects the lease of its slots, or a minute.
        """
        pool = self._own_pool()
        reserved = pool.run(pool.core.reserve(Check(key, endpoint, **options), min_cost, ttl_s))
        return Reservation(reserved, self._settle)

    def commit(self, reservation_id: str, cost: Cost | None = None) -> Settled:
        """Charges the real cost and frees the slots. An omitted unit costs what was granted.

        Like `release` and `renew`, it makes up to three attempts while no node answers, and raises
        `InvalidCheckError` or `RejectedError`.
        """
        return self._settle(encode_settlement("commit", reservation_id, cost))

    def release(self, reservation_id: str) -> Settled:
        """Returns all units of a reservation and frees its slots."""
        return self._settle(encode_settlement("release", reservation_id))

    def renew(self, reservation_id: str, ttl_s: float | None = None) -> Settled:
        """Keeps a reservation open for `ttl_s` from now, or else for its last time to live."""
        return self._settle(encode_settlement("renew", reservation_id, ttl_s=ttl_s))

    def close(self) -> None:
        """Closes the idle connections. A later call connects again."""
        self._pool.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _settle(self, record: bytes) -> Settled:
        pool = self._own_pool()
        pauses_s = pool.core.retry_pauses_s()
        while True:
            settled = pool.run(pool.core.settle(record))
            if not settled.silence or (pause_s := next(pauses_s, None)) is None:
                return settled
            time.sleep(pause_s)

    def _own_pool(self) -> _Pool:
        # A forked child must not read its parent's replies or wait for a lock of its threads.
        # `os.register_at_fork` would miss servers that fork in C.
        inherited = self._pool
        if inherited.pid != os.getpid():
            self._pool = _Pool(self._new_core())
            inherited.close()
        return self._pool


class _Pool:
    """The state of a client in one process."""

    def __init__(self, core: Core) -> None:
        self.core = core
        self.pid = os.getpid()
        # `append` and `pop` of a deque are atomic.
        self._idle: dict[Route, deque[Channel]] = {route: deque() for route in core.routes}

    def run(self, steps: Steps[_T]) -> _T:
        try:
            exchange = next(steps)
            while True:
                exchange = steps.send(self._exchange(exchange))
        except StopIteration as end:
            result: _T = end.value
            return result

    def close(self) -> None:
        for idle in self._idle.values():
            while channel := _take(idle):
                channel.socket.close()

    def _exchange(self, exchange: Exchange) -> bytes | Silence:
        route = exchange.route
        # An idle connection may have broken since its last use. It then accepts no byte.
        while channel := _take(self._idle[route]):
            if (reply := self._borrow(channel, exchange)) != "unreachable":
                return reply
        ip = None
        if route.address.is_name and not (ip := resolve(route.address, route.turn)):
            return "unreachable"
        try:
            channel = Channel(route.address, ip)
        except OSError:
            return "unreachable"
        return self._borrow(channel, exchange)

    def _borrow(self, channel: Channel, exchange: Exchange) -> bytes | Silence:
        """Uses a connection, and keeps it only if no reply is outstanding."""
        idle = self._idle[exchange.route]
        reply = None
        try:
            reply = _round_trip(channel, exchange)
            return reply
        finally:
            if isinstance(reply, bytes) and len(idle) < IDLE_MAX:
                idle.append(channel)
            else:
                channel.socket.close()


def _take(idle: deque[Channel]) -> Channel | None:
    try:
        return idle.pop()
    except IndexError:
        return None


def _round_trip(channel: Channel, exchange: Exchange) -> bytes | Silence:
    try:
        sent = channel.socket.send(exchange.frame)
    except OSError:
        return "unreachable"
    deadline = time.monotonic() + exchange.wait_s
    try:
        if sent < len(exchange.frame):
            channel.socket.settimeout(exchange.wait_s)
            channel.socket.sendall(exchange.frame[sent:])
            channel.socket.setblocking(False)
        return _receive(channel, exchange.frame_id, deadline)
    except (TimeoutError, BlockingIOError):
        return "timed_out"
    except OSError:
        return "lost"
    except MalformedError:
        return "garbled"


def _receive(channel: Channel, frame_id: int, deadline: float) -> bytes | Silence:
    """Waits for a reply. It reads once after the deadline, in case this thread was stalled."""
    poller = select.poll()
    poller.register(channel.socket, select.POLLIN)
    extension_s = 0.0
    while True:
        left_s = max(deadline + extension_s - time.monotonic(), 0)
        if poller.poll(left_s * 1000):
            with suppress(BlockingIOError):
                for frame in channel.receive():
                    if decode_id(frame) != frame_id:
                        continue
                    if (wait_s := decode_notice(frame)) is None:
                        return frame
                    if not extension_s:
                        extension_s = left_s = wait_s
        if not left_s:
            return "timed_out"
