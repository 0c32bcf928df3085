"""A connection that the calls of an asyncio event loop share.

It reads its socket itself instead of using a transport, so that it can look for a reply before it
declares a time-out.
"""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress

from ._channel import Channel
from ._codec import MalformedError, decode_id, decode_notice
from ._core import FRAMES_IN_FLIGHT_MAX, LATE_S_MAX
from ._model import Silence
from ._routing import Exchange
from ._session import Session

# Tasks can send many frames before the loop polls. A UDP socket would drop their replies once its
# buffer is full, so the sender reads after this many frames.
_READ_EVERY_FRAMES = 32


class Link:
    """A connection with any number of frames in flight."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, channel: Channel, handle_notice: Callable[[], None]
    ) -> None:
        self.is_paused = False
        self._handle_notice = handle_notice
        self._loop = loop
        self._channel = channel
        self._fd = channel.socket.fileno()
        self._waiting: dict[int, asyncio.Future[bytes | Silence]] = {}
        self._timers: dict[int, asyncio.TimerHandle] = {}
        # The seconds that notices have added to the time-outs.
        self._extensions: dict[int, float] = {}
        # The reserves whose reply no caller has seen. They keep the socket open.
        self._reserves: dict[int, Exchange] = {}
        # Those of them whose caller has its reply, but has not woken up yet.
        self._answered: set[int] = set()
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
        reply: asyncio.Future[bytes | Silence] = self._loop.create_future()
        self._waiting[frame_id] = reply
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
            self._answered.discard(frame_id)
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
        if exchange.undo and (release := exchange.undo(exchange.route, reply)):
            self._release(release)
        self._forget_reserve(frame_id)

    def _release(self, release: Exchange) -> None:
        with suppress(OSError):
            self._send(release.frame_id, release.frame)

    def _forget_reserve(self, frame_id: int) -> None:
        if self._reserves.pop(frame_id, None) and self.is_paused:
            self._retire()

    def _send(self, frame_id: int, frame: bytes) -> None:
        if self._rest or self._unsent:
            self._unsent[frame_id] = frame
            return
        data = self._channel.seal(frame)
        try:
            self._rest = data[self._channel.socket.send(data) :]
        except BlockingIOError:
            if data is frame:
                self._unsent[frame_id] = frame
            else:
                self._rest = data
        if self._rest or self._unsent:
            self._loop.add_writer(self._fd, self._flush)

    def _flush(self) -> None:
        try:
            while self._rest or self._unsent:
                if not self._rest:
                    self._rest = self._channel.seal(self._unsent.pop(next(iter(self._unsent))))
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
            # The network may repeat a datagram, and the copy must not pass for a late grant.
            if frame_id in self._reserves and frame_id not in self._answered:
                caller = self._waiting.get(frame_id)
                if caller is None or caller.cancelled():
                    self._abandon(frame_id, frame)
                else:
                    self._answered.add(frame_id)
            self._finish(frame_id, frame)
        elif frame_id in self._waiting:
            self._extensions[frame_id] = wait_s
            self._handle_notice()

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
        self._handle_timeout()

    def _handle_timeout(self) -> None:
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


class TcpLink(Link):
    """A link that outlives a time-out, and ends after a goaway or once timely replies cease."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        session: Session,
        handle_notice: Callable[[], None],
        divert: Callable[[Exchange], None],
    ) -> None:
        """`divert` sends a release on another connection."""
        super().__init__(loop, session, handle_notice)
        self._session = session
        self._divert = divert

    async def exchange(self, exchange: Exchange) -> bytes | Silence:
        session = self._session
        # The loop may have been blocked or stopped since a goaway, a close or a reply came.
        if not (self._waiting or self._reserves):
            session.poll()
        elif session.is_silent or not self._waiting:
            self._read()
        if session.is_leaving or session.is_silent:
            self._leave()
            return "unreachable"
        sent_at = time.monotonic()
        outcome = await super().exchange(exchange)
        if outcome == "timed_out":
            session.handle_timeout(sent_at)
        return outcome

    def _handle_timeout(self) -> None:
        """Keeps the connection, because a new one costs a handshake."""

    def _finish(self, frame_id: int, outcome: bytes | Silence) -> None:
        if isinstance(outcome, bytes) and frame_id in self._waiting:
            self._session.handle_timely_reply()
        super()._finish(frame_id, outcome)

    def _release(self, release: Exchange) -> None:
        # A goaway would drop a release that waits for room in the socket.
        if self._session.is_leaving or self._session.is_silent or self._rest or self._unsent:
            self._divert(release)
        else:
            super()._release(release)

    def _read(self) -> None:
        super()._read()
        if self._session.is_leaving and not self.is_paused:
            self._leave()

    def _close(self, silence: Silence) -> None:
        if not self.is_paused:
            self._leave()
        super()._close(silence)

    def _leave(self) -> None:
        """Lets the frames that have not left this process move to the next connection."""
        self._session.leave()
        for frame_id in list(self._unsent):
            self._reserves.pop(frame_id, None)
            self._finish(frame_id, "unreachable")
        self._unsent.clear()
        self._retire()
