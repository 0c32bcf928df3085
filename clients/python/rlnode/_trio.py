"""Runs calls on trio. Each blocks a thread."""

from collections.abc import Callable
from functools import partial
from typing import TypeVar

import trio

from ._core import Core, refuse_if_busy
from ._forwarding import Forward
from ._model import Check, Settled
from ._pool import IDLE_MAX, Pool
from ._round import Dialer
from ._routing import Route, Steps

_T = TypeVar("_T")


class TrioDriver:
    """The state of a client on trio."""

    def __init__(self, core: Core, dialers: dict[Route, Dialer]) -> None:
        self._pool = Pool(core, dialers)
        # The application's own blocking work must not delay a check.
        self._threads = trio.CapacityLimiter(IDLE_MAX)

    async def call(self, _: Check | Forward, alone: Steps[_T]) -> _T:
        return await self.run(alone)

    async def run(self, steps: Steps[_T]) -> _T:
        refuse_if_busy(self._threads.borrowed_tokens + self._threads.statistics().tasks_waiting)
        must_wait = not self._threads.available_tokens
        liveness = self._pool.core.liveness
        return await self._in_thread(
            lambda: self._pool.run(steps, is_skipped=must_wait and liveness.is_silent)
        )

    async def follow(self, steps: Steps[_T]) -> _T:
        return await self._in_thread(partial(self._pool.run, steps))

    async def settle(self, record: bytes) -> Settled:
        """Goes on if the caller is cancelled."""
        with trio.CancelScope(shield=True):
            return await self._in_thread(partial(self._pool.settle, record))
        raise AssertionError("nothing cancels the scope")

    async def aclose(self) -> None:
        self._pool.close()

    async def _in_thread(self, call: Callable[[], _T]) -> _T:
        """A call that has begun returns its result, so a cancelled caller still sees its grant."""
        return await trio.to_thread.run_sync(call, limiter=self._threads)
