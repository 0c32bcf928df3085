"""Runs rounds in the background, and hands their TCP connections to the calls that wait.

A round has its own thread, so neither a time-out nor a cancellation ends it, and its files and
its handshake never block an event loop.
"""

import threading
import time
from collections import deque
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager

from ._model import NS_PER_S, CredentialError
from ._round import Dialer
from ._routing import Exchange, Route
from ._session import Session

# Calls wait this long for a round before their time-out starts.
_GRACE_S = 1.0
# A frame claims this many connections at most, in case the node ends each one at once.
CLAIMS_MAX = 4
# A burst of threads shares the open connections, instead of making a handshake each.
_ROUNDS_MAX = 4
# The pause between rounds while a node serves its open connections but takes no more.
_GROWTH_PAUSE_S = 0.25

Claim = Future[Session | None]
"""A place in the queue for a connection. The result is `None` if the round has failed."""


class Connector:
    """The connections to one address. Threads may share it."""

    def __init__(self, route: Route, dialer: Dialer, idle_max: int) -> None:
        self._route = route
        self._dialer = dialer
        self._idle_max = idle_max
        self._lock = threading.Lock()
        self._idle: deque[Session] = deque()
        # The connections that are idle, or that a call will soon give back.
        self._open: set[Session] = set()
        self._claims: deque[Claim] = deque()
        self._rounds = 0
        self._grace_until = 0.0
        self._grows_at = 0.0
        self._is_closed = False

    def take_idle(self) -> Session | None:
        try:
            return self._idle.pop()
        except IndexError:
            return None

    def claim(self) -> Claim:
        """Queues for the next connection that a round opens or a call gives back."""
        claim = Claim()
        with self._lock:
            self._is_closed = False
            if session := self.take_idle():
                claim.set_result(session)
            else:
                self._claims.append(claim)
        self._start_rounds()
        return claim

    @contextmanager
    def waiting(self, exchange: Exchange) -> Iterator[float]:
        """Yields the seconds to wait for a claim. Those after the grace shorten the time-out."""
        started = time.monotonic()
        unused_s = _GRACE_S - exchange.grace_ns / NS_PER_S
        grace_s = max(min(self._grace_until - started, unused_s), 0)
        yield grace_s + exchange.wait_s
        waited_s = time.monotonic() - started
        exchange.grace_ns += round(min(waited_s, grace_s) * NS_PER_S)
        exchange.wait_s = max(exchange.wait_s - max(waited_s - grace_s, 0), 0)

    def withdraw(self, claim: Claim) -> None:
        """Gives up a claim, and any connection that it has got. Its round goes on."""
        with self._lock:
            if not claim.done():
                self._claims.remove(claim)
                claim.set_result(None)
        if session := claim.result():
            self.give_back(session)

    def give_back(self, session: Session) -> None:
        """Passes a connection on, or closes it if it is unusable or spare."""
        with self._lock:
            if session.is_silent:
                # Each further connection to that host would take as long to find out.
                for other in (session, *self._open):
                    if other.ip == session.ip:
                        other.leave()
            self._place(session)
        self._start_rounds()

    def detach(self, session: Session) -> None:
        """Stops counting on the return of a connection."""
        with self._lock:
            self._open.discard(session)
        self._start_rounds()

    def close(self) -> None:
        """Keeps no idle connection until the next claim.

        It takes no lock, because a forked child may have inherited that locked.
        """
        self._is_closed = True
        self._close_idle()

    def _place(self, session: Session) -> None:
        self._open.add(session)
        if session.is_leaving:
            self._drop(session)
        elif self._claims:
            self._claims.popleft().set_result(session)
        elif len(self._idle) < self._idle_max:
            self._idle.append(session)
        else:
            self._drop(session)
        if self._is_closed:
            self._close_idle()

    def _close_idle(self) -> None:
        while session := self.take_idle():
            self._drop(session)

    def _drop(self, session: Session) -> None:
        self._open.discard(session)
        session.socket.close()

    def _start_rounds(self) -> None:
        # Starting a thread switches greenlets, so it happens outside the lock.
        while self._claims and self._begin_round():
            try:
                threading.Thread(target=self._run_round, name="rlnode", daemon=True).start()
            except RuntimeError as error:
                self._end_round(OSError(error))
                return

    def _begin_round(self) -> bool:
        """Counts a further round, if one is needed. One finds out whether the node answers."""
        with self._lock:
            now = time.monotonic()
            wanted = min(len(self._claims), _ROUNDS_MAX if self._open else 1)
            if self._rounds >= wanted or (self._open and now < self._grows_at):
                return False
            self._rounds += 1
            self._grace_until = 0 if self._route.round_error else now + _GRACE_S
            return True

    def _run_round(self) -> None:
        outcome: Session | CredentialError | OSError = OSError("the round was interrupted")
        try:
            outcome = self._dialer.run_round(follows_failure=bool(self._route.round_error))
        finally:
            self._end_round(outcome)
        self._start_rounds()

    def _end_round(self, outcome: Session | CredentialError | OSError) -> None:
        with self._lock:
            self._rounds -= 1
            if isinstance(outcome, Session):
                self._route.handle_welcome()
                self._place(outcome)
            elif self._open or self._rounds:
                self._grows_at = time.monotonic() + _GROWTH_PAUSE_S
            else:
                self._route.round_error = outcome
                while self._claims:
                    self._claims.popleft().set_result(None)


def to_connectors(dialers: dict[Route, Dialer], idle_max: int) -> dict[Route, Connector]:
    """Returns a connector for each TCP address."""
    return {
        route: Connector(route, dialer, idle_max)
        for route, dialer in dialers.items()
        if route.address.is_tcp
    }
