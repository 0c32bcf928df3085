"""The asyncio client. The calls of an event loop share one connection per address.

It reads its sockets itself instead of using a transport, so that it can look for a reply before it
declares a time-out. It starts a task only for a settlement.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, TypeVar

from ._address import parse_addresses
from ._channel import Channel, resolve
from ._codec import MalformedError, decode_id, decode_notice, encode_check, encode_settlement
from ._core import Core, Exchange, Route, Steps
from ._local import OnSilence
from ._model import Answer, BusyError, Check, CheckOptions, Cost, Error, Settled, Silence
from ._reservation import AsyncReservation

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack

# It bounds the memory of waiting calls while a node is slow.
FRAMES_IN_FLIGHT_MAX = 1024
# Tasks can send many frames before the loop polls. A UDP socket would drop their replies once its
# buffer is full, so the sender reads after this many frames.
_READ_EVERY_FRAMES = 32

_T = TypeVar("_T")


class AsyncClient:
    """Sends checks from asyncio. The arguments and calls are those of `Client`.

    It may be created outside an event loop, and used in several. A cancelled call does not disturb
    the others, but the node may have spent its cost. A call raises `BusyError` if its loop has
    1,024 frames in flight.

    A commit, release or renewal goes on if its caller is cancelled, because that is how servers
    end the handler of a caller that has disconnected. It treats a busy loop like a silent node.
    """

    def __init__(
        self,
        addresses: str | Sequence[str] | None = None,
        *,
        timeout_s: float | None = None,
        on_silence: OnSilence = "allow",
    ) -> None:
        self._core = Core(parse_addresses(addresses), timeout_s, on_silence)
        self._drivers: dict[asyncio.AbstractEventLoop, _Driver] = {}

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
        return await self._driver().run(self._core.call(check))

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

    def fall_back(self, check: Check) -> Answer:
        """Answers by the policy with the cause `overloaded`, for use after a `BusyError`."""
        # An invalid check is an error under every policy.
        encode_check(check)
        return self._core.fall_back(check, "overloaded")

    async def aclose(self) -> None:
        """Waits for this loop's settlements, and closes each connection once its calls end.

        A later call connects again.
        """
        self._close_stale_drivers()
        driver = self._driver()
        try:
            if driver.settlements:
                await asyncio.wait(driver.settlements)
        finally:
            driver.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def _settle(self, record: bytes) -> Settled:
        settlements = self._driver().settlements
        task = asyncio.create_task(self._settle_with_retries(record))
        settlements.add(task)
        task.add_done_callback(settlements.discard)
        return await asyncio.shield(task)

    async def _settle_with_retries(self, record: bytes) -> Settled:
        pauses_s = self._core.retry_pauses_s()
        while True:
            try:
                settled = await self._driver().run(self._core.settle(record))
            except BusyError:
                settled = Settled(False, silence="overloaded")
            if not settled.silence or (pause_s := next(pauses_s, None)) is None:
                return settled
            await asyncio.sleep(pause_s)

    def _driver(self) -> _Driver:
        loop = asyncio.get_running_loop()
        if (driver := self._drivers.get(loop)) is None:
            self._close_stale_drivers()
            driver = self._drivers[loop] = _Driver(loop)
        return driver

    def _close_stale_drivers(self) -> None:
        for loop in list(self._drivers):
            if loop.is_closed() and (driver := self._drivers.pop(loop, None)):
                driver.close()


class _Driver:
    """The state of a client in one event loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        # The loop keeps only weak references to tasks. Each of these ends after its attempts.
        self.settlements: set[asyncio.Task[Settled]] = set()
        self._loop = loop
        self._links: dict[Route, _Link] = {}
        self._lookups: dict[Route, asyncio.Future[str | None]] = {}
        self._in_flight = 0

    async def run(self, steps: Steps[_T]) -> _T:
        # A call has one frame in flight at a time.
        if self._in_flight >= FRAMES_IN_FLIGHT_MAX:
            raise BusyError(
                f"{FRAMES_IN_FLIGHT_MAX} frames are already in flight; use batches or slow down"
            )
        self._in_flight += 1
        try:
            exchange = next(steps)
            while True:
                exchange = steps.send(await self._exchange(exchange))
        except StopIteration as end:
            result: _T = end.value
            return result
        finally:
            self._in_flight -= 1

    def close(self) -> None:
        for link in self._links.values():
            link.retire()

    async def _exchange(self, exchange: Exchange) -> bytes | Silence:
        route = exchange.route
        # An open connection may have broken since its last use. It then accepts no byte.
        link = self._usable_link(route)
        if link and (reply := await link.exchange(exchange)) != "unreachable":
            return reply
        ip = None
        if route.address.is_name and not (ip := await self._resolve(exchange)):
            return "unreachable"
        # Another call may have connected during the lookup.
        if not (link := self._usable_link(route)):
            try:
                link = self._links[route] = _Link(self._loop, Channel(route.address, ip))
            except OSError:
                return "unreachable"
        return await link.exchange(exchange)

    def _usable_link(self, route: Route) -> _Link | None:
        link = self._links.get(route)
        return link if link and not link.is_paused else None

    async def _resolve(self, exchange: Exchange) -> str | None:
        """Gives the resolver half of the wait. A slower lookup goes on, and serves a later call."""
        route = exchange.route
        if (lookup := self._lookups.get(route)) is None:
            lookup = self._loop.run_in_executor(None, resolve, route.address, route.turn)
            self._lookups[route] = lookup
        started, half_s = time.monotonic(), exchange.wait_s / 2
        await asyncio.wait([lookup], timeout=half_s)
        exchange.wait_s -= min(time.monotonic() - started, half_s)
        if not lookup.done():
            return None
        self._lookups.pop(route, None)
        return lookup.result()


class _Link:
    """A connection with any number of frames in flight."""

    def __init__(self, loop: asyncio.AbstractEventLoop, channel: Channel) -> None:
        self.is_paused = False
        self._loop = loop
        self._channel = channel
        self._fd = channel.socket.fileno()
        self._waiting: dict[int, asyncio.Future[bytes | Silence]] = {}
        self._timers: dict[int, asyncio.TimerHandle] = {}
        # The seconds that notices have added to the time-outs.
        self._extensions: dict[int, float] = {}
        # The frames that wait for room in the socket, and the rest of a frame that is partly sent.
        self._unsent: dict[int, bytes] = {}
        self._rest = b""
        loop.add_reader(self._fd, self._read)

    async def exchange(self, exchange: Exchange) -> bytes | Silence:
        frame_id = exchange.frame_id
        try:
            self._send(frame_id, exchange.frame)
        except OSError:
            self._read()
            self._close("lost")
            return "unreachable"
        self._waiting[frame_id] = self._loop.create_future()
        reply = self._waiting[frame_id]
        deadline = time.monotonic() + exchange.wait_s
        self._timers[frame_id] = self._loop.call_later(
            exchange.wait_s, self._expire, frame_id, deadline
        )
        if len(self._waiting) % _READ_EVERY_FRAMES == 0:
            self._read()
        try:
            return await reply
        finally:
            # Only a cancelled call is still waiting here.
            self._finish(frame_id, "lost")

    def retire(self) -> None:
        """Takes no more frames, and closes the socket after the last one in flight."""
        self.is_paused = True
        if not self._waiting or self._loop.is_closed():
            self._close("lost")

    def _send(self, frame_id: int, frame: bytes) -> None:
        if self._rest or self._unsent:
            self._unsent[frame_id] = frame
            return
        try:
            self._rest = frame[self._channel.socket.send(frame) :]
        except BlockingIOError:
            self._unsent[frame_id] = frame
        if self._rest or self._unsent:
            self._loop.add_writer(self._fd, self._flush)

    def _flush(self) -> None:
        try:
            while self._rest or self._unsent:
                if not self._rest:
                    self._rest = self._unsent.pop(next(iter(self._unsent)))
                self._rest = self._rest[self._channel.socket.send(self._rest) :]
        except BlockingIOError:
            return
        except OSError:
            self._read()
            self._close("lost")
        else:
            self._loop.remove_writer(self._fd)

    def _read(self) -> None:
        """Delivers the replies that have arrived. The bound protects the loop from a flood."""
        try:
            for _ in range(2 * FRAMES_IN_FLIGHT_MAX):
                for frame in self._channel.receive():
                    self._handle_frame(frame)
                if not self._waiting:
                    return
        except BlockingIOError:
            return
        except OSError:
            self._close("lost")
        except MalformedError:
            self._close("garbled")

    def _handle_frame(self, frame: bytes) -> None:
        frame_id = decode_id(frame)
        if (wait_s := decode_notice(frame)) is None:
            self._finish(frame_id, frame)
        elif frame_id in self._waiting:
            self._extensions[frame_id] = wait_s

    def _expire(self, frame_id: int, deadline: float) -> None:
        now = time.monotonic()
        # A blocked loop can run this timer before it sees a reply or a notice that came in time.
        self._read()
        if frame_id not in self._waiting:
            return
        # A loop that caches its clock, such as uvloop, can also fire early after it was blocked.
        if (left_s := deadline + self._extensions.get(frame_id, 0) - now) > 0:
            self._timers[frame_id] = self._loop.call_later(left_s, self._expire, frame_id, deadline)
            return
        self._finish(frame_id, "timed_out")
        # The next call reconnects, and so finds a node whose name or socket has moved.
        self.retire()

    def _finish(self, frame_id: int, outcome: bytes | Silence) -> None:
        """Ends a call, unless it has ended already."""
        if (reply := self._waiting.pop(frame_id, None)) is None:
            return
        self._timers.pop(frame_id).cancel()
        self._extensions.pop(frame_id, None)
        self._unsent.pop(frame_id, None)
        if not reply.done() and not self._loop.is_closed():
            reply.set_result(outcome)
        if self.is_paused and not self._waiting:
            self._close("lost")

    def _close(self, silence: Silence) -> None:
        self.is_paused = True
        if self._channel.socket.fileno() < 0:
            return
        if not self._loop.is_closed():
            self._loop.remove_reader(self._fd)
            self._loop.remove_writer(self._fd)
        self._channel.socket.close()
        for frame_id in list(self._waiting):
            self._finish(frame_id, silence)
