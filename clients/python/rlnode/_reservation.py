"""The handles that `reserve` returns. They only remember; their client does the sending."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from ._codec import encode_settlement
from ._model import Cost, Reserved, Settled, SettleOp

if TYPE_CHECKING:
    from typing_extensions import Self


class _Handle(Reserved):
    """What both styles of handle share."""

    def __init__(self, reserved: Reserved) -> None:
        super().__init__(reserved.answer, reserved.id, reserved.granted, reserved.ttl_s)
        self._is_settled = False
        self._was_used = False

    def _begin(self, op: SettleOp, cost: Cost | None, ttl_s: float | None) -> bytes | None:
        """Returns the record to send, or `None` without an id."""
        # A commit says that the call has run, even if its cost is invalid. It then costs the grant.
        self._was_used |= op == "commit"
        if op == "release" and self._was_used and not self._is_settled:
            op = "commit"
        # Invalid arguments are an error without an id too, so an outage hides no mistake.
        record = encode_settlement(op, self.id or "0" * 32, cost, ttl_s)
        # The attempt counts. A release after an unanswered commit could make the call free.
        self._is_settled |= op != "renew"
        return record if self.id else None

    def _end(self, settled: Settled) -> Settled:
        self.ttl_s = settled.ttl_s or self.ttl_s
        return settled


class Reservation(_Handle):
    """The result of `Client.reserve`. It is true if the request is allowed.

    A `with` block releases it at its end, unless `commit` or `release` was called. After a commit
    whose cost was invalid, a release charges what was granted. Without an `id`, its calls send
    nothing and have the outcome `unknown`.
    """

    def __init__(
        self,
        reserved: Reserved,
        send: Callable[[bytes], Settled],
        send_commit: Callable[[bytes], Settled] | None = None,
    ) -> None:
        super().__init__(reserved)
        self._send = send
        self._send_commit = send_commit or send

    def commit(self, cost: Cost | None = None) -> Settled:
        """Charges the real cost and frees the slots, like `Client.commit`."""
        return self._settle("commit", cost, None)

    def release(self) -> Settled:
        """Returns all units and frees the slots."""
        return self._settle("release", None, None)

    def renew(self, ttl_s: float | None = None) -> Settled:
        """Keeps it open for `ttl_s` from now, or else for its last time to live."""
        return self._settle("renew", None, ttl_s)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if not self._is_settled:
            self.release()

    def _settle(self, op: SettleOp, cost: Cost | None, ttl_s: float | None) -> Settled:
        record = self._begin(op, cost, ttl_s)
        send = self._send_commit if op == "commit" else self._send
        return self._end(send(record)) if record else Settled(False, "unknown")


class AsyncReservation(_Handle):
    """The result of `AsyncClient.reserve`. It works like `Reservation`, with `async with`."""

    def __init__(
        self,
        reserved: Reserved,
        send: Callable[[bytes], Awaitable[Settled]],
        send_commit: Callable[[bytes], Awaitable[Settled]] | None = None,
    ) -> None:
        super().__init__(reserved)
        self._send = send
        self._send_commit = send_commit or send

    async def commit(self, cost: Cost | None = None) -> Settled:
        """Charges the real cost and frees the slots, like `Client.commit`."""
        return await self._settle("commit", cost, None)

    async def release(self) -> Settled:
        """Returns all units and frees the slots."""
        return await self._settle("release", None, None)

    async def renew(self, ttl_s: float | None = None) -> Settled:
        """Keeps it open for `ttl_s` from now, or else for its last time to live."""
        return await self._settle("renew", None, ttl_s)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        if not self._is_settled:
            await self.release()

    async def _settle(self, op: SettleOp, cost: Cost | None, ttl_s: float | None) -> Settled:
        record = self._begin(op, cost, ttl_s)
        send = self._send_commit if op == "commit" else self._send
        return self._end(await send(record)) if record else Settled(False, "unknown")
