"""The asynchronous client. `_asyncio` and `_trio` run its calls."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from ._address import parse_addresses
from ._asyncio import AsyncioDriver
from ._codec import encode_settlement
from ._core import Core
from ._credentials import Credentials, File
from ._forwarding import Forward, StaleListError, Verdict
from ._local import DEFAULT_POLICY, OnSilence
from ._model import Answer, BusyError, Check, CheckOptions, Cost, Error, Settled
from ._reservation import AsyncReservation
from ._round import Dialer
from ._tasks import running_loop

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack

    from ._trio import TrioDriver


class AsyncClient:
    """Sends checks from asyncio or trio. The arguments and calls are those of `Client`.

    It may be created outside an event loop, and used in several. A cancelled call does not disturb
    the others, but the node may have spent its cost. The client releases the grant of a cancelled
    reserve. A call raises `BusyError` if its loop has 65,536 calls in progress.

    A commit, release or renewal goes on if its caller is cancelled, because that is how servers
    end the handler of a caller that has disconnected. It treats a busy loop like a silent node.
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
        credentials = Credentials(
            parsed,
            token=token,
            token_file=token_file,
            ca_file=ca_file,
            cert_file=cert_file,
            key_file=key_file,
            server_name=server_name,
        )
        self._has_default_policy = on_silence is DEFAULT_POLICY
        self._core = Core(parsed, timeout_s, on_silence)
        self._dialers = {it: Dialer(it.address, credentials) for it in self._core.routes}
        self._drivers: dict[asyncio.AbstractEventLoop, AsyncioDriver] = {}
        self._trio: TrioDriver | None = None

    async def check(
        self, key: str | bytes, endpoint: str | bytes = "", **options: Unpack[CheckOptions]
    ) -> Answer:
        """Spends the cost if every limit admits it. The arguments are those of `Check`."""
        return await self.send(Check(key, endpoint, **options))

    async def peek(
        self, key: str | bytes, endpoint: str | bytes = "", **options: Unpack[CheckOptions]
    ) -> Answer:
        """Answers like `check`, but spends nothing."""
        return await self.send(Check(key, endpoint, op="peek", **options))

    async def debit(
        self, key: str | bytes, endpoint: str | bytes = "", **options: Unpack[CheckOptions]
    ) -> Answer:
        """Always spends, for costs that are known only afterwards."""
        return await self.send(Check(key, endpoint, op="debit", **options))

    async def refund(
        self, key: str | bytes, endpoint: str | bytes = "", **options: Unpack[CheckOptions]
    ) -> Answer:
        """Returns units that a check or debit spent."""
        return await self.send(Check(key, endpoint, op="refund", **options))

    async def send(self, check: Check) -> Answer:
        """Applies the operation of `check`."""
        return await self._driver().call(check, self._core.call(check))

    async def batch(self, checks: Iterable[Check]) -> list[Answer | Error]:
        """Sends any number of checks, and returns an answer or an error for each, in order."""
        return await self._driver().run(self._core.batch(checks))

    async def reserve(
        self,
        key: str | bytes,
        endpoint: str | bytes = "",
        *,
        min_cost: Cost | None = None,
        ttl_s: float | None = None,
        **options: Unpack[CheckOptions],
    ) -> AsyncReservation:
        """Decides like `check`, and holds the cost and any slots until they are settled."""
        steps = self._core.reserve(Check(key, endpoint, **options), min_cost, ttl_s)
        return AsyncReservation(await self._driver().run(steps), self._settle)

    async def commit(self, reservation_id: str, cost: Cost | None = None) -> Settled:
        """Charges the real cost and frees the slots. An omitted unit costs what was granted."""
        return await self._settle(encode_settlement("commit", reservation_id, cost))

    async def release(self, reservation_id: str) -> Settled:
        """Returns all units of a reservation and frees its slots."""
        return await self._settle(encode_settlement("release", reservation_id))

    async def renew(self, reservation_id: str, ttl_s: float | None = None) -> Settled:
        """Keeps a reservation open for `ttl_s` from now, or else for its last time to live."""
        return await self._settle(encode_settlement("renew", reservation_id, ttl_s=ttl_s))

    def fall_back(self, check: Check, error: Error | None = None) -> Answer:
        """Answers by the policy, with the cause `unreachable` after a `CredentialError`.

        Otherwise the cause is `overloaded`. After a `BusyError`, the policy may let a flood pass.
        """
        return self._core.fall_back_after(check, error)

    @property
    def fallbacks(self) -> int:
        """How many checks and reserves were decided without a node, for any cause."""
        return self._core.fallbacks

    @property
    def credential_fallbacks(self) -> int:
        """How many checks the middleware or `fall_back` has decided after a `CredentialError`."""
        return self._core.credential_fallbacks

    async def aclose(self) -> None:
        """Waits for this loop's settlements, and closes each connection once its calls end.

        A later call connects again.
        """
        self._close_stale_drivers()
        await self._driver().aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def _forward(self, request: Forward) -> Verdict:
        driver, core = self._driver(), self._core
        try:
            try:
                return await driver.call(request, core.forward(request))
            except StaleListError:
                return await driver.run(core.forward(request, has_all_headers=True))
        except BusyError:
            return Verdict(core.deny(request.to_check(), "overloaded"))

    async def _commit_strictly(self, record: bytes) -> Settled:
        started_ns = self._core.clock_ns()
        while True:
            settled = await self._settle(record)
            if not settled.silence:
                return settled
            if not await self._driver().follow(self._core.should_repeat(settled, started_ns)):
                return settled

    async def _settle(self, record: bytes) -> Settled:
        return await self._driver().settle(record)

    def _driver(self) -> AsyncioDriver | TrioDriver:
        if (loop := running_loop()) is None:
            from ._trio import TrioDriver

            self._trio = self._trio or TrioDriver(self._core, self._dialers)
            return self._trio
        if (driver := self._drivers.get(loop)) is None:
            self._close_stale_drivers()
            driver = self._drivers[loop] = AsyncioDriver(self._core, self._dialers, loop)
        return driver

    def _close_stale_drivers(self) -> None:
        for loop in list(self._drivers):
            if loop.is_closed() and (driver := self._drivers.pop(loop, None)):
                driver.close()
