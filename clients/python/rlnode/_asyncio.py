"""Runs calls on asyncio. The calls of an event loop share one connection per address.

It reads its sockets itself instead of using a transport, so that it can look for a reply before it
declares a time-out. It starts a task only for a settlement.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from typing import TypeVar
from weakref import WeakSet

from ._channel import Channel, resolve
from ._codec import MalformedError, decode_id, decode_notice
from ._core import FRAMES_IN_FLIGHT_MAX, LATE_S_MAX, Core, Exchange, Route, Steps, refuse_if_busy
from ._model import BusyError, Settled, Silence

# Tasks can send many frames before the loop polls. A UDP socket would drop their replies once its
# buffer is full, so the sender reads after this many frames.
_READ_EVERY_FRAMES = 32

_T = TypeVar("_T")


class AsyncioDriver:
    """The state of a client in one event loop."""

    def __init__(self, core: Core, loop: asyncio.AbstractEventLoop) -> None:
        self._core = core
        # The loop keeps only weak references to tasks. Each of these ends after its attempts.
        self._settlements: set[asyncio.Task[Settled]] = set()
        self._loop = loop
        self._links: dict[Route, _Link] = {}
        # A link that has been replaced may still wait for a late grant.
        self._open_links: WeakSet[_Link] = WeakSet()
        self._lookups: dict[Route, asyncio.Future[str | None]] = {}
        self._in_flight = 0

    async def run(self, steps: Steps[_T]) -> _T:
        refuse_if_busy(self._in_flight)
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

    async def settle(self, record: bytes) -> Settled:
        """Goes on if the caller is cancelled."""
        task = asyncio.create_task(self._settle_with_retries(record))
        self._settlements.add(task)
        task.add_done_callback(self._settlements.discard)
        return await asyncio.shield(task)

    async def aclose(self) -> None:
        try:
            if self._settlements:
                await asyncio.wait(self._settlements)
        finally:
            self.close()

    def close(self) -> None:
        for link in list(self._open_links):
            link.shut()

    async def _settle_with_retries(self, record: bytes) -> Settled:
        pauses_s = self._core.retry_pauses_s()
        while True:
            try:
                settled = await self.run(self._core.settle(record))
            except BusyError:
                settled = Settled(False, silence="overloaded")
            if not settled.silence or (pause_s := next(pauses_s, None)) is None:
                return settled
            await asyncio.sleep(pause_s)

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
            self._open_links.add(link)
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
        # The reserves whose reply no caller has seen. They keep the socket open.
        self._reserves: dict[int, Exchange] = {}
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
        if exchange.undo and len(self._reserves) < 2 * FRAMES_IN_FLIGHT_MAX:
            self._reserves[frame_id] = exchange
        if len(self._waiting) % _READ_EVERY_FRAMES == 0:
            self._read()
        try:
            if isinstance(outcome := await reply, bytes) and exchange.undo:
                self._forget_reserve(frame_id)
            return outcome
        finally:
            # Only a cancelled call is still waiting here.
            self._finish(frame_id, "lost")
            if frame_id in self._reserves:
                self._abandon(frame_id, None if reply.cancelled() else reply.result())

    def shut(self) -> None:
        """Like `_retire`, but gives up on the grants that have not arrived."""
        if self._reserves and not self._loop.is_closed():
            self._read()
        self._reserves = {id_: it for id_, it in self._reserves.items() if id_ in self._waiting}
        self._retire()

    def _retire(self) -> None:
        """Takes no more frames, and closes the socket after the last one in flight."""
        self.is_paused = True
        if not (self._waiting or self._reserves) or self._loop.is_closed():
            self._close("lost")

    def _abandon(self, frame_id: int, reply: bytes | Silence | None) -> None:
        """Releases what the reply grants, now or when it arrives."""
        if not isinstance(reply, bytes):
            self._loop.call_later(LATE_S_MAX, self._forget_reserve, frame_id)
            return
        exchange = self._reserves[frame_id]
        if exchange.undo and (release := exchange.undo(reply)):
            with suppress(OSError):
                self._send(decode_id(release), release)
        self._forget_reserve(frame_id)

    def _forget_reserve(self, frame_id: int) -> None:
        if self._reserves.pop(frame_id, None) and self.is_paused:
            self._retire()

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
                if not (self._waiting or self._reserves):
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
            caller = self._waiting.get(frame_id)
            if frame_id in self._reserves and (caller is None or caller.cancelled()):
                self._abandon(frame_id, frame)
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
        self._retire()

    def _finish(self, frame_id: int, outcome: bytes | Silence) -> None:
        """Ends a call, unless it has ended already."""
        if (reply := self._waiting.pop(frame_id, None)) is None:
            return
        self._timers.pop(frame_id).cancel()
        self._extensions.pop(frame_id, None)
        self._unsent.pop(frame_id, None)
        if not reply.done() and not self._loop.is_closed():
            reply.set_result(outcome)
        if self.is_paused:
            self._retire()

    def _close(self, silence: Silence) -> None:
        self.is_paused = True
        if self._channel.socket.fileno() < 0:
            return
        if not self._loop.is_closed():
            self._loop.remove_reader(self._fd)
            self._loop.remove_writer(self._fd)
        self._channel.socket.close()
        self._reserves.clear()
        for frame_id in list(self._waiting):
            self._finish(frame_id, silence)
