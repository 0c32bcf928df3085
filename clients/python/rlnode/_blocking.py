"""The blocking client. Each call borrows a connection, so threads never wait for each other."""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from ._address import parse_addresses
from ._codec import encode_settlement
from ._core import Core
from ._local import OnSilence
from ._model import Answer, Check, CheckOptions, Cost, Error, Settled
from ._pool import Pool
from ._reservation import Reservation

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack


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
        self._pool = Pool(self._new_core())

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
        return self._own_pool().settle(record)

    def _own_pool(self) -> Pool:
        # A forked child must not read its parent's replies or wait for a lock of its threads.
        # `os.register_at_fork` would miss servers that fork in C.
        inherited = self._pool
        if inherited.pid != os.getpid():
            self._pool = Pool(self._new_core())
            inherited.close()
        return self._pool
