"""The blocking client. Each call borrows a connection, so threads never wait for each other."""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from ._address import parse_addresses
from ._codec import encode_settlement
from ._core import Core
from ._credentials import Credentials, File
from ._forwarding import Forward, StaleListError, Verdict
from ._local import DEFAULT_POLICY, OnSilence
from ._model import Answer, Check, CheckOptions, Cost, Error, Settled
from ._pool import Pool
from ._reservation import Reservation
from ._round import Dialer

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack


class Client:
    """Sends checks and blocks until the answer or the time-out.

    Threads may share a client, and it may be created before a fork. It connects at its first call.
    Only the lookup of a UDP host and the wait for a TCP connection, up to a second, can outlast
    a fixed time-out.

    The arguments from `token` on matter only for `tcp://` and `tls://` addresses. Each defaults to
    a variable, such as `RLNODE_TOKEN_FILE`. A new connection reads the files again.

    Args:
        addresses: One address, or up to 16 in order of preference. The default is `RLNODE_ADDR`,
            or else `127.0.0.1:7400`.
        timeout_s: The wait for each frame: above 0 and at most 60 seconds. The default is 20 ms,
            which grows while a node is alive or waits for its peers. A given time-out is fixed,
            so a flood that delays this process can reach the policy.
        on_silence: The answer if no node gives one: "allow", "deny" or a `LocalLimit`. If it is
            not given, middleware with an `Outcome` still counts failures locally.
        token: The caller's token.
        token_file: A file whose first line, after any `#` comments, is the token.
        ca_file: The authorities of the node's certificate, as PEM. The default is the system's.
        cert_file: The caller's certificate and its chain, as PEM.
        key_file: The unencrypted key of that certificate, as PEM.
        server_name: The name that the node's certificate must have, instead of the host.

    Raises:
        ValueError: An argument is invalid, or a file is unusable.
    """

    def __init__(
        self,
        addresses: str | Sequence[str] | None = None,
        *,
        timeout_s: float | None = None,
        on_silence: OnSilence = DEFAULT_POLICY,
        token: str | None = None,
        token_file: File | None = None,
        ca_file: File | None = None,
        cert_file: File | None = None,
        key_file: File | None = None,
        server_name: str | None = None,
    ) -> None:
        parsed = parse_addresses(addresses)
        self._credentials = Credentials(
            parsed,
            token=token,
            token_file=token_file,
            ca_file=ca_file,
            cert_file=cert_file,
            key_file=key_file,
            server_name=server_name,
        )
        self._has_default_policy = on_silence is DEFAULT_POLICY
        self._new_core = partial(Core, parsed, timeout_s, on_silence)
        self._pool = self._new_pool()

    def check(
        self, key: str | bytes, endpoint: str | bytes = "", **options: Unpack[CheckOptions]
    ) -> Answer:
        """Spends the cost if every limit admits it. The arguments are those of `Check`.

        Like `peek`, `debit` and `refund`, it raises `InvalidCheckError`, `RejectedError` or
        `CredentialError`.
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
        the errors of `check`.
        """
        return self._settle(encode_settlement("commit", reservation_id, cost))

    def release(self, reservation_id: str) -> Settled:
        """Returns all units of a reservation and frees its slots."""
        return self._settle(encode_settlement("release", reservation_id))

    def renew(self, reservation_id: str, ttl_s: float | None = None) -> Settled:
        """Keeps a reservation open for `ttl_s` from now, or else for its last time to live."""
        return self._settle(encode_settlement("renew", reservation_id, ttl_s=ttl_s))

    def fall_back(self, check: Check, error: Error) -> Answer:
        """Answers by the policy, with the cause `unreachable` after a `CredentialError`."""
        return self._own_pool().core.fall_back_after(check, error)

    @property
    def fallbacks(self) -> int:
        """How many checks and reserves were decided without a node, for any cause."""
        return self._own_pool().core.fallbacks

    @property
    def credential_fallbacks(self) -> int:
        """How many checks the middleware or `fall_back` has decided after a `CredentialError`."""
        return self._own_pool().core.credential_fallbacks

    def close(self) -> None:
        """Closes the idle connections. A later call connects again."""
        self._pool.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _forward(self, request: Forward) -> Verdict:
        pool = self._own_pool()
        try:
            return pool.run(pool.core.forward(request))
        except StaleListError:
            return pool.run(pool.core.forward(request, has_all_headers=True))

    def _commit_strictly(self, record: bytes) -> Settled:
        pool = self._own_pool()
        started_ns = pool.core.clock_ns()
        while True:
            settled = pool.settle(record)
            if not pool.run(pool.core.should_repeat(settled, started_ns)):
                return settled

    def _settle(self, record: bytes) -> Settled:
        return self._own_pool().settle(record)

    def _new_pool(self) -> Pool:
        core = self._new_core()
        return Pool(core, {it: Dialer(it.address, self._credentials) for it in core.routes})

    def _own_pool(self) -> Pool:
        # A forked child must not read its parent's replies or wait for a lock of its threads.
        # `os.register_at_fork` would miss servers that fork in C.
        inherited = self._pool
        if inherited.pid != os.getpid():
            self._pool = self._new_pool()
            inherited.close()
        return self._pool
