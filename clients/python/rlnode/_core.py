"""Batches, fail-over and backoff, as docs/connect/clients.md specifies them.

This module owns no socket. A call is a generator that yields each `Exchange` with a node, and the
client sends back the reply frame or the cause of the silence.
"""

import itertools
import logging
import random
import time
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Generic, TypeVar

from . import _codec as codec
from ._address import Address
from ._liveness import ROUND_NS, Liveness
from ._local import Fallback, OnSilence
from ._model import (
    NS_PER_S,
    Answer,
    BusyError,
    Check,
    Cost,
    CredentialError,
    Error,
    InvalidCheckError,
    RejectedError,
    Reserved,
    Settled,
    Silence,
)

# A node answers or announces a wait at once. This covers scheduling delays on a busy host.
DEFAULT_TIMEOUT_S = 0.02
_TIMEOUT_S_MAX = 60
# It bounds the memory of waiting calls while a node is slow.
FRAMES_IN_FLIGHT_MAX = 1024
# How long a client looks out for the grant of a reserve that no caller awaits any more.
LATE_S_MAX = 10
# The wait of a node that ignores the trailer.
_OLD_NODE_WAIT_NS = 5_000_000
_BACKOFF_NS_MIN, _BACKOFF_NS_MAX = 10_000_000, NS_PER_S
# The least pause before each repeat of a settlement. Each outlasts the backoff that the attempts
# before it can have caused.
_RETRY_PAUSES_S = (0.02, 0.04)
_MAY_HAVE_SPENT = ("timed_out", "lost", "garbled")
_PROBE = Check("-", op="peek", cost=0)
_PROBE_RECORD = codec.encode_check(_PROBE, max_wait_us=0)
_STATUSES = {
    1: "the operation is not supported",
    2: "the check has unknown flags",
    3: "the key is empty",
    4: "the key is too long",
    5: "the endpoint is too long",
    6: "an attribute is invalid",
    7: "a unit is invalid",
    9: "the operation is not allowed; a refund needs a unix socket, or the right `refund`"
    " and either TCP or loopback",
    10: "the fields of the reservation are missing or invalid",
}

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


_T = TypeVar("_T")
Steps = Generator[Exchange, bytes | Silence, _T]
_Undo = Callable[[Route, bytes], Exchange | None]
_Outcome = list[_T | int] | codec.Rejection | CredentialError | Silence


@dataclass(slots=True)
class _Frame(Generic[_T]):
    """The records of one frame, and what is left of its time-out."""

    checks: list[Check]
    records: list[bytes]
    left_ns: int
    decode: codec.Decoder[_T]
    # The room that the reply needs beyond the answers to `checks`.
    extra_bytes: int = 0
    undo: _Undo | None = None
    # It extends the wait for the reply, but not the tests of addresses.
    patience_ns: int = 0


class Core:
    """The state that the calls of one client share."""

    def __init__(
        self,
        addresses: Sequence[Address],
        timeout_s: float | None,
        on_silence: OnSilence,
        clock_ns: Callable[[], int] = time.monotonic_ns,
        seed: int | None = None,
    ) -> None:
        self._is_fixed = is_fixed = timeout_s is not None
        if timeout_s is None:
            timeout_s = DEFAULT_TIMEOUT_S
        if not 0 < timeout_s <= _TIMEOUT_S_MAX:
            raise ValueError(
                f"the time-out `{timeout_s}` is out of range;"
                f" give more than 0 and at most {_TIMEOUT_S_MAX} seconds"
            )
        self._rng = rng = random.Random(seed)
        self.routes = [Route(address, rng) for address in addresses]
        self._timeout_ns = round(timeout_s * NS_PER_S)
        half_ns = self._timeout_ns // 2
        self._max_wait_us = half_ns // 1000 if half_ns < _OLD_NODE_WAIT_NS else codec.DEFAULT_WAIT
        self._trailer = codec.encode_trailer(half_ns // 1000 if is_fixed else None)
        self._notice_bytes = 0 if is_fixed else codec.NOTICE_BYTES
        self._fallback = Fallback(on_silence)
        self.liveness = Liveness()
        self.credential_fallbacks = 0
        self.clock_ns = clock_ns
        # A random start keeps a reused UDP port from matching the replies to another client.
        self._ids = itertools.count(rng.getrandbits(63) + 1)

    def batch(self, checks: Iterable[Check]) -> Steps[list[Answer | Error]]:
        """Returns an answer or an error for each check, in order."""
        errors: dict[int, Error] = {}
        valid = []
        for index, check in enumerate(checks):
            try:
                valid.append((check, codec.encode_check(check, self._max_wait_us)))
            except InvalidCheckError as error:
                errors[index] = error
        results: list[Answer | Error] = []
        outcome: _Outcome[Answer] = []
        for frame in self._pack(valid):
            outcome = "not_asked" if isinstance(outcome, str) else (yield from self._route(frame))
            results += self._results(frame.checks, outcome)
        for index, invalid in errors.items():
            results.insert(index, invalid)
        return results

    def call(self, check: Check) -> Steps[Answer]:
        """Returns the answer to one check, or raises its error."""
        record = codec.encode_check(check, self._max_wait_us)
        frame = _Frame([check], [record], self._timeout_ns, codec.decode_answer)
        (result,) = self._results(frame.checks, (yield from self._route(frame)))
        if isinstance(result, Error):
            raise result
        return result

    def reserve(self, check: Check, min_cost: Cost | None, ttl_s: float | None) -> Steps[Reserved]:
        """Reserves the cost of `check`. It fails over and falls back like a check."""
        result = yield from self.try_reserve(check, min_cost, ttl_s)
        return result if isinstance(result, Reserved) else self.reserve_by_policy(check, result)

    def try_reserve(
        self, check: Check, min_cost: Cost | None, ttl_s: float | None, *, is_patient: bool = False
    ) -> Steps[Reserved | Silence]:
        record = codec.encode_reserve(check, min_cost, ttl_s, self._max_wait_us)
        decode = partial(codec.decode_reserved, check.cost)
        frame = _Frame([check], [record], self._timeout_ns, decode, codec.GRANT_BYTES_MAX)
        frame.undo = partial(self._release, decode)
        if is_patient and not self._is_fixed:
            frame.patience_ns = self.liveness.patience_ns
        return (yield from self._route_one(frame))

    def reserve_by_policy(self, check: Check, silence: Silence) -> Reserved:
        # A full client has not validated the check.
        codec.encode_check(check)
        answer = self.fall_back(check, silence)
        return Reserved(answer, None, codec.by_unit(check.cost) if answer else {}, None)

    def probe(self) -> Steps[object]:
        """Asks for a sign of life."""
        return self._route(_Frame([_PROBE], [_PROBE_RECORD], ROUND_NS, codec.decode_answer))

    def settle(self, record: bytes) -> Steps[Settled]:
        """Makes one attempt. A silence marks the address down, so the next attempt fails over."""
        decode = partial(codec.decode_settled, units=codec.committed_units(record))
        frame = _Frame([], [record], self._timeout_ns, decode, codec.ANSWER_BYTES_MAX)
        result = yield from self._route_one(frame)
        return result if isinstance(result, Settled) else Settled(False, silence=result)

    def retry_pauses_s(self) -> Iterator[float]:
        """Yields the pause before each repeat of an unanswered settlement."""
        return (pause_s * self._rng.uniform(1, 1.5) for pause_s in _RETRY_PAUSES_S)

    def fall_back(self, check: Check, silence: Silence) -> Answer:
        """Answers a valid check by the policy."""
        return self._fallback.answer(check, silence, self.clock_ns())

    def fall_back_after(self, check: Check, error: Error | None) -> Answer:
        """Answers a check by the policy, after its call has raised `error`."""
        # An invalid check is an error under every policy.
        codec.encode_check(check)
        if not isinstance(error, CredentialError):
            return self.fall_back(check, "overloaded")
        self.credential_fallbacks += 1
        return self.fall_back(check, "unreachable")

    def _release(
        self, decode: codec.Decoder[Reserved], route: Route, reply: bytes
    ) -> Exchange | None:
        match _read(reply, decode, 1):
            case [Reserved(id=str(granted))]:
                release = codec.encode_settlement("release", granted)
                is_tcp, frame_id = route.address.is_tcp, next(self._ids)
                size_min = 0 if is_tcp else codec.padded_size([], codec.ANSWER_BYTES_MAX)
                request = codec.encode_request(frame_id, [release], size_min)
                return Exchange(route, frame_id, request, self._timeout_ns / NS_PER_S)
        return None

    def _pack(self, valid: Iterable[tuple[Check, bytes]]) -> Iterator[_Frame[Answer]]:
        frame, size = _Frame([], [], self._timeout_ns, codec.decode_answer), 0
        for check, record in valid:
            if frame.checks and (
                len(frame.checks) == codec.CHECKS_MAX
                or size + len(record) + codec.TRAILER.size > codec.RECORDS_BYTES_MAX
            ):
                yield frame
                frame, size = _Frame([], [], self._timeout_ns, codec.decode_answer), 0
            frame.checks.append(check)
            frame.records.append(record)
            size += len(record)
        if frame.checks:
            yield frame

    def _route_one(self, frame: _Frame[_T]) -> Steps[_T | Silence]:
        """Returns the result of a frame's only record, or raises its error."""
        outcome = yield from self._route(frame)
        if isinstance(outcome, str):
            return outcome
        if not isinstance(outcome, list):
            raise _frame_error(outcome)
        (result,) = outcome
        if isinstance(result, int):
            raise _status_error(result)
        return result

    def _route(self, frame: _Frame[_T]) -> Steps[_Outcome[_T]]:
        """Offers the frame to each address in turn, until a node may have spent it."""
        outcome: _Outcome[_T] = "unreachable"
        for route in self.routes:
            if not route.is_up:
                if self._skips(route):
                    continue
                if len(self.routes) > 1 and (silence := (yield from self._test(route, frame))):
                    # The cause describes the frame, which has not left this process.
                    outcome = "unreachable" if silence in _MAY_HAVE_SPENT else silence
                    continue
            outcome = yield from self._send(route, frame)
            if not isinstance(outcome, str) or outcome in _MAY_HAVE_SPENT:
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

    def _test(self, route: Route, frame: _Frame[_T]) -> Steps[Silence | None]:
        """Peeks at a down address, with half of the frame's remaining time."""
        probe = _Frame([_PROBE], [_PROBE_RECORD], frame.left_ns // 2, codec.decode_answer)
        frame.left_ns -= probe.left_ns
        route.tested_until_ns = self.clock_ns() + probe.left_ns
        outcome = yield from self._send(route, probe)
        route.tested_until_ns = 0
        frame.left_ns += probe.left_ns
        return outcome if isinstance(outcome, str) else None

    def _send(self, route: Route, frame: _Frame[_T]) -> Steps[_Outcome[_T]]:
        """Exchanges the frame with one node, and records the node's health."""
        is_padded, epoch, frame_id = route.is_padded, route.epoch, next(self._ids)
        extra_bytes = frame.extra_bytes + self._notice_bytes
        size_min = codec.padded_size(frame.checks, extra_bytes) if is_padded else 0
        request = codec.encode_request(frame_id, frame.records, size_min, self._trailer)
        started_ns = self.clock_ns()
        wait_s = (frame.left_ns + frame.patience_ns) / NS_PER_S
        exchange = Exchange(route, frame_id, request, wait_s, frame.undo)
        reply = yield exchange
        now_ns = self.clock_ns()
        # If this process stalls during a test, the frame still keeps its own half of the time.
        frame.left_ns = max(frame.left_ns - (now_ns - started_ns - exchange.grace_ns), 0)

        outcome = (
            reply if isinstance(reply, str) else _read(reply, frame.decode, len(frame.records))
        )
        if isinstance(outcome, str):
            backs_off = len(self.routes) > 1 or outcome in ("unreachable", "lost")
            route.handle_silence(outcome, epoch, now_ns, backs_off=backs_off)
            return outcome
        route.handle_answer()
        self.liveness.handle_answer()
        is_too_short = (
            isinstance(outcome, codec.Rejection) and outcome.code == codec.ERROR_TOO_SHORT
        )
        if is_too_short and not is_padded:
            route.is_padded = True
            return (yield from self._send(route, frame))
        return outcome

    def _results(self, checks: list[Check], outcome: _Outcome[Answer]) -> list[Answer | Error]:
        if isinstance(outcome, str):
            return [self.fall_back(check, outcome) for check in checks]
        if not isinstance(outcome, list):
            return [_frame_error(outcome) for _ in checks]
        return [
            result if isinstance(result, Answer) else self._undecided(check, result)
            for check, result in zip(checks, outcome, strict=True)
        ]

    def _undecided(self, check: Check, status: int) -> Answer | Error:
        if status == codec.STATUS_STARTING:
            return self.fall_back(check, "starting")
        return _status_error(status)


def refuse_if_busy(in_flight: int) -> None:
    """Raises `BusyError` at the bound. A call has one frame in flight at a time."""
    if in_flight >= FRAMES_IN_FLIGHT_MAX:
        raise BusyError(
            f"{FRAMES_IN_FLIGHT_MAX} frames are already in flight; use batches or slow down"
        )


def _frame_error(rejection: codec.Rejection | CredentialError) -> Error:
    if isinstance(rejection, CredentialError):
        return rejection
    lowest, highest = rejection.versions
    return RejectedError(
        f"the node rejected the frame with error {rejection.code};"
        f" it supports frame versions {lowest} to {highest}"
    )


def _status_error(status: int) -> RejectedError:
    meaning = _STATUSES.get(status, "this client does not know that status")
    return RejectedError(f"the node rejected the check with status {status}: {meaning}")


def _read(reply: bytes, decode: codec.Decoder[_T], count: int) -> _Outcome[_T]:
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
