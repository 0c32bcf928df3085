"""Fail-over and backoff, as docs/connect/clients.md specifies them.

This module owns no socket. A call is a generator that yields each `Exchange` with a node, and the
client sends back the reply frame or the cause of the silence. It may also yield a pause in seconds,
or `Probes`.
"""

import itertools
import logging
import random
from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from . import _codec as codec
from ._address import Address
from ._model import NS_PER_S, Answer, Check, CredentialError, Silence

MAY_HAVE_SPENT = ("timed_out", "lost", "garbled")
_BACKOFF_NS_MIN, _BACKOFF_NS_MAX = 10_000_000, NS_PER_S
_PROBE = Check("-", op="peek", cost=0)
_PROBE_RECORD = codec.encode_check(_PROBE, max_wait_us=0)

log = logging.getLogger("rlnode")


class Route:
    """The health of one address.

    Threads share it without a lock. A race costs at most an extra peek or connection attempt.
    """

    def __init__(self, address: Address, rng: random.Random) -> None:
        self.address = address
        self.is_padded = address.is_remote
        self.is_up = False
        self.retry_at_ns = 0
        # A deadline instead of a flag, so that a cancelled test needs no cleanup.
        self.tested_until_ns = 0
        # It grows with each silence, so frames that fail together count once.
        self.epoch = 0
        # It grows with each failed attempt, and selects among the IP addresses of a name.
        self.turn = 0
        # Why the latest round of a TCP address has failed, if it has.
        self.round_error: CredentialError | OSError | None = None
        self._failures = 0
        self._rng = rng

    def handle_welcome(self) -> None:
        """Ends the backoff of the calls that have given up on the round."""
        self.round_error, self.retry_at_ns = None, 0

    def handle_answer(self) -> None:
        if self._failures:
            log.info("the node at `%s` answers again", self.address)
        self.is_up, self._failures, self.retry_at_ns = True, 0, 0

    def handle_silence(self, silence: Silence, epoch: int, now_ns: int, *, backs_off: bool) -> None:
        """Marks the address down. If it was down already, the attempt counts as failed."""
        if epoch != self.epoch:
            return
        self.epoch += 1
        if self.is_up:
            self.is_up = False
            return
        if not self._failures:
            cause = str(self.round_error or silence)
            log.warning("the node at `%s` does not answer (%s)", self.address, cause)
        self._failures += 1
        self.turn += 1
        if backs_off:
            ceiling_ns = min(_BACKOFF_NS_MIN << min(self._failures, 16), _BACKOFF_NS_MAX)
            self.retry_at_ns = now_ns + self._rng.randint(_BACKOFF_NS_MIN, ceiling_ns)


@dataclass(slots=True)
class Exchange:
    """An order to send `frame` once, and to wait `wait_s` seconds for the reply with its id.

    A notice with that id extends the wait once.
    """

    route: Route
    frame_id: int
    frame: bytes
    wait_s: float
    # Only for a reserve. It turns a reply that no caller has seen into the order that releases it.
    undo: "_Undo | None" = None
    # The client reports here how long it has waited for a round before the time-out started.
    grace_ns: int = 0


@dataclass(frozen=True, slots=True)
class Probes:
    """An order to run `steps`. A client whose callers can be cancelled leaves them to a task."""

    steps: "Steps[None]"


_T = TypeVar("_T")
Steps = Generator[Exchange | Probes | float, Any, _T]
_Undo = Callable[[Route, bytes], Exchange | None]
Routed = list[_T | int] | codec.Rejection | CredentialError | Silence


@dataclass(slots=True)
class Frame(Generic[_T]):
    """The records of one frame, and what is left of its time-out."""

    checks: list[Check]
    records: list[bytes]
    left_ns: int
    decode: codec.Decoder[_T]
    # The room that the reply needs beyond the answers to `checks`.
    extra_bytes: int = 0
    undo: _Undo | None = None
    # Whether neither a fixed time-out nor a slow node leaves this reserve to the policy. It may
    # then be repeated.
    is_strict: bool = False


class Router:
    """Chooses the node for each frame."""

    def __init__(
        self,
        addresses: Sequence[Address],
        wait_us_max: int | None,
        clock_ns: Callable[[], int],
        rng: random.Random,
    ) -> None:
        """`wait_us_max` bounds how long a node may defer a frame. Without it, the node says so."""
        self.routes = [Route(address, rng) for address in addresses]
        self.clock_ns = clock_ns
        # A random start keeps a reused UDP port from matching the replies to another client.
        self.ids = itertools.count(rng.getrandbits(63) + 1)
        self._trailer = codec.encode_trailer(wait_us_max)
        self._notice_bytes = codec.NOTICE_BYTES if wait_us_max is None else 0

    def probe(self, timeout_ns: int) -> Steps[Routed[Answer]]:
        """Asks for a sign of life, even at the addresses that are backing off."""
        for route in self.routes:
            route.retry_at_ns = 0
        return self.route(Frame([_PROBE], [_PROBE_RECORD], timeout_ns, codec.decode_answer))

    def route(self, frame: Frame[_T]) -> Steps[Routed[_T]]:
        """Offers the frame to each address in turn, until a node may have spent it."""
        outcome: Routed[_T] = "unreachable"
        for route in self.routes:
            if not route.is_up:
                if self._skips(route):
                    continue
                if len(self.routes) > 1 and (silence := (yield from self._test(route, frame))):
                    # The cause describes the frame, which has not left this process.
                    outcome = "unreachable" if silence in MAY_HAVE_SPENT else silence
                    continue
            outcome = yield from self._send(route, frame)
            if not isinstance(outcome, str) or outcome in MAY_HAVE_SPENT:
                return outcome
            if not frame.left_ns:
                break
        return self._refusal() or outcome

    def _refusal(self) -> CredentialError | None:
        for route in self.routes:
            if isinstance(error := route.round_error, CredentialError):
                return CredentialError(f"cannot use the node at `{route.address}`: {error}")
        return None

    def _skips(self, route: Route) -> bool:
        now_ns = self.clock_ns()
        if now_ns < route.retry_at_ns:
            return True
        # An earlier route cannot take the frame, even if a late reply has marked it up.
        later = self.routes[self.routes.index(route) + 1 :]
        return now_ns < route.tested_until_ns and any(other.is_up for other in later)

    def _test(self, route: Route, frame: Frame[_T]) -> Steps[Silence | None]:
        """Peeks at a down address, with half of the frame's remaining time."""
        probe = Frame([_PROBE], [_PROBE_RECORD], frame.left_ns // 2, codec.decode_answer)
        frame.left_ns -= probe.left_ns
        route.tested_until_ns = self.clock_ns() + probe.left_ns
        outcome = yield from self._send(route, probe)
        route.tested_until_ns = 0
        frame.left_ns += probe.left_ns
        return outcome if isinstance(outcome, str) else None

    def _send(self, route: Route, frame: Frame[_T]) -> Steps[Routed[_T]]:
        """Exchanges the frame with one node, and records the node's health."""
        is_padded, epoch, frame_id = route.is_padded, route.epoch, next(self.ids)
        size_min = self._padded_size(frame) if is_padded else 0
        request = codec.encode_request(frame_id, frame.records, size_min, self._trailer)
        started_ns = self.clock_ns()
        exchange = Exchange(route, frame_id, request, frame.left_ns / NS_PER_S, frame.undo)
        reply: bytes | Silence = yield exchange
        now_ns = self.clock_ns()
        # If this process stalls during a test, the frame still keeps its own half of the time.
        left_ns = frame.left_ns - (now_ns - started_ns - exchange.grace_ns)
        frame.left_ns = left_ns if left_ns > 0 else 0

        outcome = (
            reply if isinstance(reply, str) else read_reply(reply, frame.decode, len(frame.records))
        )
        if isinstance(outcome, str):
            backs_off = len(self.routes) > 1 or outcome in ("unreachable", "lost")
            route.handle_silence(outcome, epoch, now_ns, backs_off=backs_off)
            return outcome
        route.handle_answer()
        is_too_short = (
            isinstance(outcome, codec.Rejection) and outcome.code == codec.ERROR_TOO_SHORT
        )
        if is_too_short and not is_padded:
            route.is_padded = True
            return (yield from self._send(route, frame))
        return outcome

    def _padded_size(self, frame: Frame[_T]) -> int:
        return codec.padded_size(frame.checks, frame.extra_bytes + self._notice_bytes)


def read_reply(reply: bytes, decode: codec.Decoder[_T], count: int) -> Routed[_T]:
    """Decodes the reply to `count` records, and recognises the replies that count as silence."""
    try:
        outcome = codec.decode_reply(reply, decode)
    except codec.MalformedError:
        return "garbled"
    if isinstance(outcome, codec.Rejection):
        return "overloaded" if outcome.code == codec.ERROR_OVERLOADED else outcome
    if len(outcome) != count:
        return "garbled"
    if isinstance(outcome[0], int) and outcome.count(codec.STATUS_STARTING) == count:
        return "starting"
    return outcome
