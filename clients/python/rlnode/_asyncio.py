"""Runs calls on asyncio. The calls of an event loop share one connection per address.

It starts a task only for a settlement, a shared frame, and probes.
"""

from __future__ import annotations

import asyncio

# asyncio imports it at the first lookup, when the process may have no descriptor left.
import concurrent.futures.thread  # noqa: F401
import time
from collections import deque
from collections.abc import Coroutine
from contextlib import suppress
from typing import TypeVar
from weakref import WeakSet

from ._channel import Channel, find_shortage, silence_of
from ._connector import CLAIMS_MAX, Claim, Connector, to_connectors
from ._core import FRAMES_IN_FLIGHT_MAX, Core, refuse_if_busy
from ._forwarding import Forward
from ._link import Link, TcpLink
from ._model import Check, Settled, Silence
from ._round import Dialer
from ._routing import Exchange, Probes, Route, Steps
from ._sender import NotAskedError
from ._sharing import ALONE_MAX, Sharing

_T = TypeVar("_T")


class AsyncioDriver:
    """The state of a client in one event loop."""

    def __init__(
        self, core: Core, dialers: dict[Route, Dialer], loop: asyncio.AbstractEventLoop
    ) -> None:
        self._core = core
        self._dialers = dialers
        self._connectors = to_connectors(dialers, idle_max=0)
        # The calls to an address share a claim, and a future that tells this loop of its end.
        self._claims: dict[Route, tuple[Claim, asyncio.Future[None]]] = {}
        # The loop keeps only weak references to tasks. Each of these ends after its attempts.
        self._settlements: set[asyncio.Task[object]] = set()
        self._probes: asyncio.Task[None] | None = None
        self._loop = loop
        self._links: dict[Route, Link] = {}
        # A link that has been replaced may still wait for a late grant.
        self._open_links: WeakSet[Link] = WeakSet()
        self._lookups: dict[Route, asyncio.Future[str | None]] = {}
        self._places = _Places(loop, core.places)
        self._sharing = Sharing(core, loop, self.follow)
        self._settling = 0

    async def call(self, check: Check | Forward, alone: Steps[_T]) -> _T:
        """Like `run` for the steps of one check, unless that shares a frame with others."""
        is_skipped = not self._places.try_take() and await self._await_place()
        try:
            is_crowded = self._places.taken > ALONE_MAX and not is_skipped
            if is_crowded and (record := self._sharing.to_record(check)):
                result: _T = await self._sharing.call(check, record)
                return result
            return await self.follow(alone, is_skipped=is_skipped)
        finally:
            self._places.give_back()

    async def run(self, steps: Steps[_T]) -> _T:
        """Waits for a place, and runs a call."""
        is_skipped = not self._places.try_take() and await self._await_place()
        try:
            return await self.follow(steps, is_skipped=is_skipped)
        finally:
            self._places.give_back()

    async def follow(self, steps: Steps[_T], *, is_skipped: bool = False) -> _T:
        try:
            step = next(steps)
            while True:
                # Under a flood, every call may be skipped. Probes must still end the outage.
                if is_skipped and not isinstance(step, Probes):
                    is_skipped = False
                    step = steps.throw(NotAskedError())
                if isinstance(step, Exchange):
                    step = steps.send(await self._exchange(step))
                    continue
                if isinstance(step, Probes):
                    self._probes = self._loop.create_task(self.follow(step.steps))
                else:
                    await self._pause(step)
                step = next(steps)
        except StopIteration as end:
            result: _T = end.value
            return result
        finally:
            steps.close()

    async def settle(self, record: bytes) -> Settled:
        """Goes on if the caller is cancelled."""
        return await asyncio.shield(self._start(self._settle_with_retries(record)))

    async def aclose(self) -> None:
        try:
            if self._settlements:
                await asyncio.wait(self._settlements)
            if self._probes and self._probes.cancel():
                await asyncio.wait([self._probes])
        finally:
            self.close()

    def close(self) -> None:
        for link in list(self._open_links):
            link.shut()
        while self._claims:
            route, (claim, _) = self._claims.popitem()
            self._connectors[route].withdraw(claim)

    async def _await_place(self) -> bool:
        """Returns whether the call has waited behind a silent node, and so is skipped."""
        await self._places.take_in_turn()
        return self._core.liveness.is_silent

    async def _pause(self, time_s: float) -> None:
        """Ends early with the probes, so that a dead node costs no wait."""
        probes = self._probes
        if probes and not probes.done() and probes is not asyncio.current_task():
            await asyncio.wait([probes], timeout=time_s)
        else:
            await asyncio.sleep(time_s)

    def _start(self, settlement: Coroutine[None, None, _T]) -> asyncio.Task[_T]:
        task = self._loop.create_task(settlement)
        self._settlements.add(task)
        task.add_done_callback(self._settlements.discard)
        return task

    async def _settle_with_retries(self, record: bytes) -> Settled:
        pauses_s = self._core.retry_pauses_s(record)
        while True:
            settled = await self._settle_once(record)
            if not settled.silence or (pause_s := next(pauses_s, None)) is None:
                return settled
            await asyncio.sleep(pause_s)

    async def _settle_once(self, record: bytes) -> Settled:
        """Settlements have places of their own, which a flood of checks cannot take."""
        if self._settling == FRAMES_IN_FLIGHT_MAX:
            return Settled(False, silence="overloaded")
        self._settling += 1
        try:
            return await self.follow(self._core.settle(record))
        finally:
            self._settling -= 1

    async def _exchange(self, exchange: Exchange) -> bytes | Silence:
        route = exchange.route
        # An open connection may have broken since its last use. It then accepts no byte.
        link = self._usable_link(route)
        if link and (reply := await link.exchange(exchange)) != "unreachable":
            return reply
        if connector := self._connectors.get(route):
            return await self._exchange_after_round(connector, exchange)
        ip = None
        if route.address.is_name and not (ip := await self._resolve(exchange)):
            return silence_of(find_shortage())
        # Another call may have connected during the lookup.
        if not (link := self._usable_link(route)):
            try:
                channel = Channel(route.address, ip)
                link = self._links[route] = Link(self._loop, channel, self._sharing.handle_notice)
            except OSError as error:
                return silence_of(error)
            self._open_links.add(link)
        return await link.exchange(exchange)

    async def _exchange_after_round(
        self, connector: Connector, exchange: Exchange
    ) -> bytes | Silence:
        route = exchange.route
        for _ in range(CLAIMS_MAX):
            if not self._usable_link(route):
                ended = self._join_round(route)
                with connector.waiting(exchange) as wait_s:
                    await asyncio.wait([ended], timeout=wait_s)
                if route.round_error or not exchange.wait_s:
                    break
            link = self._usable_link(route)
            if link and (reply := await link.exchange(exchange)) != "unreachable":
                return reply
        return silence_of(route.round_error)

    def _join_round(self, route: Route) -> asyncio.Future[None]:
        if route not in self._claims:
            claim = self._connectors[route].claim()
            ended = self._loop.create_future()
            self._claims[route] = claim, ended

            def wake_loop(_: Claim) -> None:
                # If the loop is closed, `close` will withdraw the claim.
                with suppress(RuntimeError):
                    self._loop.call_soon_threadsafe(self._end_round, route, claim, ended)

            claim.add_done_callback(wake_loop)
        return self._claims[route][1]

    def _end_round(self, route: Route, claim: Claim, ended: asyncio.Future[None]) -> None:
        ended.set_result(None)
        if self._claims.get(route) != (claim, ended):
            return
        del self._claims[route]
        if session := claim.result():
            self._connectors[route].detach(session)
            link = TcpLink(self._loop, session, self._sharing.handle_notice, self._divert)
            self._links[route] = link
            self._open_links.add(link)

    def _divert(self, release: Exchange) -> None:
        self._start(self._exchange(release))

    def _usable_link(self, route: Route) -> Link | None:
        link = self._links.get(route)
        return link if link and not link.is_paused else None

    async def _resolve(self, exchange: Exchange) -> str | None:
        """Gives the resolver half of the wait. A slower lookup goes on, and serves a later call."""
        route = exchange.route
        if (lookup := self._lookups.get(route)) is None:
            lookup = self._loop.run_in_executor(
                None, self._dialers[route].resolver.pick, route.turn
            )
            self._lookups[route] = lookup
        started, half_s = time.monotonic(), exchange.wait_s / 2
        await asyncio.wait([lookup], timeout=half_s)
        exchange.wait_s -= min(time.monotonic() - started, half_s)
        if not lookup.done():
            return None
        self._lookups.pop(route, None)
        return lookup.result()


class _Places:
    """Hands out places in order. `asyncio.Semaphore` would search its whole queue for each."""

    def __init__(self, loop: asyncio.AbstractEventLoop, count: int) -> None:
        self._loop = loop
        self.taken = 0
        self._count = count
        self._waiting = 0
        self._turns: deque[asyncio.Future[None]] = deque()

    def try_take(self) -> bool:
        """Returns whether a place was free. Raises `BusyError` if the call may not even wait."""
        refuse_if_busy(self.taken + self._waiting)
        if self.taken == self._count:
            return False
        self.taken += 1
        return True

    async def take_in_turn(self) -> None:
        turn = self._loop.create_future()
        self._turns.append(turn)
        self._waiting += 1
        try:
            await turn
        except asyncio.CancelledError:
            if not turn.cancelled():
                self.give_back()
            raise
        finally:
            self._waiting -= 1

    def give_back(self) -> None:
        while self._turns:
            if not (turn := self._turns.popleft()).cancelled() and not self._loop.is_closed():
                turn.set_result(None)
                return
        self.taken -= 1
