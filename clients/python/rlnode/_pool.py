"""Runs calls by blocking their thread. Each call borrows a connection."""

from __future__ import annotations

import os
import threading
import time
from collections import deque
from collections.abc import Iterator
from concurrent import futures
from contextlib import suppress
from typing import TypeVar

from ._channel import Channel, find_shortage, silence_of
from ._codec import MalformedError, decode_id, decode_notice
from ._connector import CLAIMS_MAX, Connector, to_connectors
from ._core import LATE_S_MAX, Core
from ._model import Settled, Silence
from ._round import Dialer
from ._routing import Exchange, Probes, Route, Steps
from ._sender import NotAskedError
from ._session import Session

# The idle connections kept per address. It exceeds the threads of a typical server process.
IDLE_MAX = 64

_T = TypeVar("_T")


class Pool:
    """The state of a client in one process."""

    def __init__(self, core: Core, dialers: dict[Route, Dialer]) -> None:
        self.core = core
        self.pid = os.getpid()
        self._dialers = dialers
        self._connectors = to_connectors(dialers, IDLE_MAX)
        # `append` and `pop` of a deque are atomic.
        self._idle: dict[Route, deque[Channel]] = {route: deque() for route in core.routes}
        # One for each thread that awaits a late grant. Beyond those, a grant expires by itself.
        self._watchers = threading.Semaphore(IDLE_MAX)

    def run(self, steps: Steps[_T], *, is_skipped: bool = False) -> _T:
        try:
            step = next(steps)
            while True:
                # Under a flood, every call may be skipped. Probes must still end the outage.
                if is_skipped and not isinstance(step, Probes):
                    is_skipped = False
                    step = steps.throw(NotAskedError())
                if isinstance(step, Exchange):
                    step = steps.send(self._exchange(step))
                elif isinstance(step, Probes):
                    self.run(step.steps)
                    step = next(steps)
                else:
                    time.sleep(step)
                    step = next(steps)
        except StopIteration as end:
            result: _T = end.value
            return result
        finally:
            steps.close()

    def settle(self, record: bytes) -> Settled:
        pauses_s = self.core.retry_pauses_s(record)
        while True:
            settled = self.run(self.core.settle(record))
            if not settled.silence or (pause_s := next(pauses_s, None)) is None:
                return settled
            time.sleep(pause_s)

    def close(self) -> None:
        for connector in self._connectors.values():
            connector.close()
        for idle in self._idle.values():
            while channel := _take(idle):
                channel.socket.close()

    def _exchange(self, exchange: Exchange) -> bytes | Silence:
        route = exchange.route
        # An idle connection may have broken since its last use. It then accepts no byte.
        while channel := _take(self._idle[route]):
            if (reply := self._borrow(channel, exchange)) != "unreachable":
                return reply
        if connector := self._connectors.get(route):
            return self._exchange_over_tcp(connector, exchange)
        ip = None
        if route.address.is_name and not (ip := self._dialers[route].resolver.pick(route.turn)):
            return silence_of(find_shortage())
        try:
            channel = Channel(route.address, ip)
        except OSError as error:
            return silence_of(error)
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
            elif not (reply in (None, "timed_out") and self._watch(channel, exchange)):
                channel.socket.close()

    def _exchange_over_tcp(self, connector: Connector, exchange: Exchange) -> bytes | Silence:
        for session in _sessions(connector, exchange):
            if (reply := self._borrow_session(connector, session, exchange)) != "unreachable":
                return reply
        return silence_of(exchange.route.round_error)

    def _borrow_session(
        self, connector: Connector, session: Session, exchange: Exchange
    ) -> bytes | Silence:
        """Uses a TCP connection. It outlives a time-out, because a new one costs a handshake."""
        reply: bytes | Silence | None = None
        try:
            session.poll()
            sent_at = time.monotonic()
            is_usable = not (session.is_leaving or session.is_silent)
            reply = _round_trip(session, exchange) if is_usable else "unreachable"
            if isinstance(reply, bytes):
                session.handle_timely_reply()
            elif reply == "timed_out":
                session.handle_timeout(sent_at)
            return reply
        finally:
            if not isinstance(reply, bytes) and reply != "timed_out":
                session.leave()
            if not (reply in (None, "timed_out") and self._watch(session, exchange)):
                connector.give_back(session)

    def _watch(self, channel: Channel, exchange: Exchange) -> bool:
        """Hands the connection to a thread that releases a late grant. Returns whether it has."""
        if not exchange.undo or not self._watchers.acquire(blocking=False):
            return False

        def release_late_grant() -> None:
            if isinstance(channel, Session):
                self._release_over_tcp(channel, exchange)
            else:
                with channel.socket, suppress(OSError):
                    if release := _await_grant(channel, exchange):
                        channel.socket.send(release.frame)
            self._watchers.release()

        try:
            threading.Thread(target=release_late_grant, name="rlnode", daemon=True).start()
        except RuntimeError:
            self._watchers.release()
            return False
        return True

    def _release_over_tcp(self, session: Session, exchange: Exchange) -> None:
        connector = self._connectors[exchange.route]
        connector.detach(session)
        if not (release := _await_grant(session, exchange)):
            connector.give_back(session)
        elif self._borrow_session(connector, session, release) == "unreachable":
            self._exchange_over_tcp(connector, release)


def _sessions(connector: Connector, exchange: Exchange) -> Iterator[Session]:
    """Yields the connections to try: the idle ones, and then those that the call waits for."""
    for _ in range(CLAIMS_MAX):
        while session := connector.take_idle():
            yield session
        claim = connector.claim()
        try:
            with connector.waiting(exchange) as wait_s:
                futures.wait([claim], wait_s)
            session = claim.result() if claim.done() and exchange.wait_s else None
        finally:
            if not session:
                connector.withdraw(claim)
        if not session:
            return
        yield session


def _await_grant(channel: Channel, exchange: Exchange) -> Exchange | None:
    """Waits for the late reply to a reserve, and returns the order that releases its grant."""
    try:
        reply = _receive(channel, exchange.frame_id, time.monotonic() + LATE_S_MAX)
    except (OSError, MalformedError):
        channel.leave()
        return None
    undo = exchange.undo
    return undo(exchange.route, reply) if undo and isinstance(reply, bytes) else None


def _take(shared: deque[_T]) -> _T | None:
    try:
        return shared.pop()
    except IndexError:
        return None


def _round_trip(channel: Channel, exchange: Exchange) -> bytes | Silence:
    try:
        data = channel.seal(exchange.frame)
        sent = channel.socket.send(data)
    except OSError:
        return "unreachable"
    deadline = time.monotonic() + exchange.wait_s
    try:
        if sent < len(data):
            channel.socket.settimeout(exchange.wait_s)
            channel.socket.sendall(data[sent:])
            channel.socket.setblocking(False)
        return _receive(channel, exchange.frame_id, deadline)
    except (TimeoutError, BlockingIOError):
        # The stream ends within a frame.
        channel.leave()
        return "timed_out"
    except OSError:
        return "lost"
    except MalformedError:
        return "garbled"


def _receive(channel: Channel, frame_id: int, deadline: float) -> bytes | Silence:
    """Waits for a reply. It reads once after the deadline, in case this thread was stalled."""
    extension_s = 0.0
    while True:
        left_s = deadline + extension_s - time.monotonic()
        try:
            frames = channel.receive() if channel.await_bytes(left_s if left_s > 0 else 0) else []
        except BlockingIOError:
            frames = []
        for frame in frames:
            if decode_id(frame) != frame_id:
                continue
            if (wait_s := decode_notice(frame)) is None:
                return frame
            if not extension_s:
                extension_s = left_s = wait_s
        if left_s <= 0:
            return "timed_out"
