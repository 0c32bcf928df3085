"""Greets the addresses of a round with staggered attempts, like Happy Eyeballs (RFC 8305).

A client cannot tell a frozen node from a busy one. So it soon tries the next address, but keeps
its place in the queue of the silent one. If it left, a storm of reconnections would never end.
"""

import select
import time
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass

from ._address import Address
from ._channel import find_shortage
from ._credentials import Credentials
from ._model import CredentialError
from ._resolver import Resolver
from ._session import Session

# The next attempt begins after this long without progress. Two frozen hosts fit in the grace.
_STAGGER_S = 0.4
# It covers a lost SYN. With the stagger, it bounds the open attempts.
_ATTEMPT_S = 3.0
# After a failed round, the client waits longer than a node does for a handshake.
_PATIENT_ATTEMPT_S = 6.0
# A restart ends the handshakes of the old process, and a second attempt reaches the new one.
_CUT_SHORT = (BrokenPipeError, ConnectionAbortedError, ConnectionResetError)

_Failure = CredentialError | OSError


class Dialer:
    """Opens connections to one address. Threads may share it."""

    def __init__(self, address: Address, credentials: Credentials) -> None:
        self.address = address
        self.credentials = credentials
        self.resolver = Resolver(address)

    def run_round(self, *, follows_failure: bool) -> Session | _Failure:
        """Returns the first connection that a node welcomes. It may block for seconds."""
        if not (ips := self.resolver.order()):
            return find_shortage() or OSError("the host name has no address")
        race = _Race(self, ips, _PATIENT_ATTEMPT_S if follows_failure else _ATTEMPT_S)
        try:
            return race.run()
        finally:
            race.close()


@dataclass
class _Attempt:
    session: Session
    steps: Iterator[None]
    deadline: float
    is_connecting: bool = True


class _Race:
    def __init__(self, dialer: Dialer, ips: list[str], attempt_s: float) -> None:
        self._dialer = dialer
        self._attempt_s = attempt_s
        self._waiting = deque(ips)
        # The oldest is first.
        self._open: list[_Attempt] = []
        # These get further attempts while others are open, so a frozen node hides no restart.
        self._failed: list[str] = []
        self._cut_short: set[str] = set()
        self._failure: _Failure = TimeoutError("timed out")

    def run(self) -> Session | _Failure:
        """Blocks until a welcome, or until no attempt is open. A refusal outranks the rest."""
        retries_end = time.monotonic() + self._attempt_s
        self._begin_next()
        while self._open:
            if (left_s := self._open[0].deadline - time.monotonic()) <= 0:
                self._replace(self._open[0], TimeoutError("timed out"))
            elif attempt := _await_ready(self._open, min(left_s, _STAGGER_S)):
                attempt.is_connecting = False
                try:
                    next(attempt.steps)
                except StopIteration:
                    self._open.remove(attempt)
                    return attempt.session
                except (CredentialError, OSError) as error:
                    self._replace(attempt, error)
            elif left_s > _STAGGER_S:
                if time.monotonic() < retries_end:
                    self._waiting += self._failed
                    self._failed.clear()
                self._begin_next()
        return self._failure

    def close(self) -> None:
        """Ends the attempts that have lost. The next round avoids the slowest."""
        for attempt in reversed(self._open):
            attempt.session.leave()
            attempt.session.socket.close()

    def _begin_next(self) -> None:
        dialer = self._dialer
        while self._waiting:
            ip = self._waiting.popleft()
            try:
                session = Session(dialer.address, ip, dialer.credentials, dialer.resolver)
            except OSError as error:
                self._handle_failure(ip, error)
            else:
                deadline = time.monotonic() + self._attempt_s
                self._open.append(_Attempt(session, session.greet(dialer.credentials), deadline))
                return

    def _replace(self, attempt: _Attempt, failure: _Failure) -> None:
        self._open.remove(attempt)
        attempt.session.socket.close()
        self._handle_failure(attempt.session.ip, failure)
        self._begin_next()

    def _handle_failure(self, ip: str, failure: _Failure) -> None:
        self._dialer.resolver.avoid(ip)
        if isinstance(failure, _CUT_SHORT) and ip not in self._cut_short:
            self._cut_short.add(ip)
            self._waiting.appendleft(ip)
        elif not isinstance(failure, CredentialError):
            self._failed.append(ip)
        if not isinstance(self._failure, CredentialError):
            self._failure = failure


def _await_ready(attempts: list[_Attempt], wait_s: float) -> _Attempt | None:
    by_descriptor = {it.session.socket.fileno(): it for it in attempts}
    # eventlet removes `poll`. Unlike the system's, its `select` takes descriptors above 1,023.
    if hasattr(select, "poll"):
        poller = select.poll()
        for descriptor, attempt in by_descriptor.items():
            poller.register(descriptor, select.POLLOUT if attempt.is_connecting else select.POLLIN)
        ready = [descriptor for descriptor, _ in poller.poll(wait_s * 1000)]
    else:
        connecting = [descriptor for descriptor, it in by_descriptor.items() if it.is_connecting]
        readable, writable, _ = select.select(list(by_descriptor), connecting, [], wait_s)
        ready = readable + writable
    return by_descriptor[ready[0]] if ready else None
