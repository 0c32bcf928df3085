"""Batches, reservations and the policy for a silent node. This module owns no socket."""

import random
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import TypeVar

from . import _codec as codec
from ._address import Address
from ._forwarding import (
    ALL_HEADERS,
    ROOM_BYTES,
    Forward,
    StaleListError,
    Verdict,
    decode_verdict,
    encode_forward,
)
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
from ._routing import Exchange, Frame, Route, Routed, Router, Steps, read_reply
from ._sender import Overload, Sender

# A node answers or announces a wait at once. This covers scheduling delays on a busy host.
DEFAULT_TIMEOUT_S = 0.02
_TIMEOUT_S_MAX = 60
# A UDP socket of Linux holds this many usual frames, even with the default `rmem_max`.
_PLACES = 256
# The places under a fixed time-out, and those of settlements.
FRAMES_IN_FLIGHT_MAX = 1024
# It bounds the memory of waiting calls. Few servers hold more connections.
CALLS_MAX = 65_536
# Half of the default time to live.
_COMMIT_NS_MAX = 30 * NS_PER_S
# How long a client looks out for the grant of a reserve that no caller awaits any more.
LATE_S_MAX = 10
# The wait of a node that ignores the trailer.
_OLD_NODE_WAIT_NS = 5_000_000
# The least pause before each repeat of a settlement. Each outlasts the backoff that the attempts
# before it can have caused.
_RETRY_PAUSES_S = (0.02, 0.04)
_STATUSES = {
    1: "the operation is not supported",
    2: "the check has unknown flags",
    3: "the key is empty",
    4: "the key is too long",
    5: "the endpoint is too long",
    6: "an attribute is invalid",
    7: "a unit is invalid",
    9: "the operation is not allowed; a refund needs the right `refund`,"
    " and `rlnode status` says how to give it",
    10: "the fields of the reservation are missing or invalid",
    11: "the fields of the forwarded request are invalid",
}
_OLD_NODE = "the node is older than 0.10.0 and cannot serve this middleware; upgrade the node first"

_T = TypeVar("_T")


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
        is_fixed = timeout_s is not None
        if timeout_s is None:
            timeout_s = DEFAULT_TIMEOUT_S
        if not 0 < timeout_s <= _TIMEOUT_S_MAX:
            raise ValueError(
                f"the time-out `{timeout_s}` is out of range;"
                f" give more than 0 and at most {_TIMEOUT_S_MAX} seconds"
            )
        self._rng = rng = random.Random(seed)
        self._timeout_ns = round(timeout_s * NS_PER_S)
        half_ns = self._timeout_ns // 2
        self._max_wait_us = half_ns // 1000 if half_ns < _OLD_NODE_WAIT_NS else codec.DEFAULT_WAIT
        self._router = Router(addresses, half_ns // 1000 if is_fixed else None, clock_ns, rng)
        self._sender = Sender(self._router, self._timeout_ns, is_fixed=is_fixed)
        self._fallback = Fallback(on_silence)
        self._header_list = ALL_HEADERS
        self.routes = self._router.routes
        self.liveness = self._sender.liveness
        self._is_fixed = is_fixed
        self.places = FRAMES_IN_FLIGHT_MAX if is_fixed else _PLACES
        self.fallbacks = 0
        self.credential_fallbacks = 0
        self.clock_ns = clock_ns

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
        outcome: Routed[Answer] | Overload = []
        for frame in self._pack(valid):
            if isinstance(outcome, str):
                outcome = "not_asked"
            elif isinstance(outcome, Overload):
                outcome = Overload("not_asked")
            else:
                outcome = yield from self._sender.send(frame)
            results += self._results(frame.checks, outcome)
        for index, invalid in errors.items():
            results.insert(index, invalid)
        return results

    def call(self, check: Check) -> Steps[Answer]:
        """Returns the answer to one check, or raises its error."""
        record = codec.encode_check(check, self._max_wait_us)
        frame = Frame([check], [record], self._timeout_ns, codec.decode_answer)
        (result,) = self._results(frame.checks, (yield from self._sender.send(frame)))
        if isinstance(result, Error):
            raise result
        return result

    def forward(self, request: Forward, *, has_all_headers: bool = False) -> Steps[Verdict]:
        """Returns the verdict on an HTTP request, or raises its error.

        After a `StaleListError`, the caller sends the request once more with `has_all_headers`.
        """
        header_list = ALL_HEADERS if has_all_headers else self._header_list
        record = encode_forward(request, header_list, self._max_wait_us)
        frame = Frame([], [record], self._timeout_ns, decode_verdict, ROOM_BYTES)
        if request.estimate is not None:
            frame.undo = partial(self._release, decode_verdict)
            frame.is_strict = True
        result = self._to_verdict(request, (yield from self._sender.send(frame)), 0)
        if isinstance(result, Error):
            raise result
        return result

    def forward_together(
        self, requests: list[Forward], records: list[bytes]
    ) -> Steps[list[Verdict | Error]]:
        """Like `call_together`, for HTTP requests that do not reserve."""
        frame = Frame([], records, self._timeout_ns, decode_verdict, ROOM_BYTES * len(records))
        outcome = yield from self._sender.send(frame, len(records))
        return [self._to_verdict(it, outcome, at) for at, it in enumerate(requests)]

    def encode(self, call: Check | Forward) -> bytes:
        """Returns the record for a shared frame, or raises `InvalidCheckError`."""
        if isinstance(call, Forward):
            return encode_forward(call, self._header_list, self._max_wait_us)
        return codec.encode_check(call, self._max_wait_us)

    def call_together(
        self, checks: list[Check], records: list[bytes]
    ) -> Steps[list[Answer | Error]]:
        """Like `call` for each check, but in one frame, which their records must fit."""
        frame = Frame(checks, records, self._timeout_ns, codec.decode_answer)
        return self._results(checks, (yield from self._sender.send(frame, len(checks))))

    @property
    def may_share_frames(self) -> bool:
        """Whether calls may go together.

        Under a fixed time-out, a node does not announce that it defers a frame. Several padded
        checks would exceed a packet. A silent node is left to single calls, which pace the probes.
        """
        is_padded = any(route.is_padded for route in self.routes)
        return not (self._is_fixed or is_padded or self.liveness.is_silent)

    def reserve(self, check: Check, min_cost: Cost | None, ttl_s: float | None) -> Steps[Reserved]:
        """Reserves the cost of `check`. It fails over and falls back like a check."""
        record = codec.encode_reserve(check, min_cost, ttl_s, self._max_wait_us)
        decode = partial(codec.decode_reserved, check.cost)
        frame = Frame([check], [record], self._timeout_ns, decode, codec.GRANT_BYTES_MAX)
        frame.undo = partial(self._release, decode)
        outcome = yield from self._sender.send(frame)
        if isinstance(outcome, Overload):
            return Reserved(self.deny(check, outcome.silence), None, {}, None)
        if isinstance(result := _sole_result(outcome), Reserved):
            return result
        answer = self.fall_back(check, result)
        return Reserved(answer, None, codec.by_unit(check.cost) if answer else {}, None)

    def settle(self, record: bytes) -> Steps[Settled]:
        """Makes one attempt at a settlement or a report.

        A silence marks the address down, so the next attempt fails over.
        """
        decode: codec.Decoder[Settled] = codec.decode_reported
        if not (is_report := record[2] == codec.REPORT):
            decode = partial(codec.decode_settled, units=codec.committed_units(record))
        frame = Frame([], [record], self._timeout_ns, decode, codec.ANSWER_BYTES_MAX)
        # A report has no second attempt, so it waits as long as a check.
        may_wait = is_report and len(self.routes) == 1
        result = _sole_result((yield from self._sender.attempt(frame, may_wait)))
        return result if isinstance(result, Settled) else Settled(False, silence=result)

    def should_repeat(self, commit: Settled, started_ns: int) -> Steps[bool]:
        """A lost commit would count as a failure, so it is repeated while a node is alive."""
        if not commit.silence or self.clock_ns() - started_ns >= _COMMIT_NS_MAX:
            return False
        return not (yield from self._sender.is_down(commit.silence))

    def retry_pauses_s(self, record: bytes) -> Iterator[float]:
        """Yields the pause before each repeat of a settlement. A report would count twice."""
        pauses_s = () if record[2] == codec.REPORT else _RETRY_PAUSES_S
        return (pause_s * self._rng.uniform(1, 1.5) for pause_s in pauses_s)

    def fall_back(self, check: Check, silence: Silence) -> Answer:
        """Answers a valid check by the policy."""
        self.fallbacks += check.op != "peek"
        return self._fallback.answer(check, silence, self.clock_ns())

    def deny(self, check: Check, silence: Silence) -> Answer:
        """Answers a check that a living node has not decided. A flood must not reach the policy."""
        # A full client has not validated the check.
        codec.encode_check(check)
        self.fallbacks += check.op != "peek"
        return Answer(False, retry_after_ns=NS_PER_S, silence=silence)

    def fall_back_after(self, check: Check, error: Error | None) -> Answer:
        """Answers a check by the policy, after its call has raised `error`."""
        # An invalid check is an error under every policy.
        codec.encode_check(check)
        if not isinstance(error, CredentialError):
            return self.fall_back(check, "overloaded")
        self.credential_fallbacks += 1
        return self.fall_back(check, "unreachable")

    def _to_verdict(
        self, request: Forward, outcome: Routed[Verdict] | Overload, at: int
    ) -> Verdict | Error:
        """The result of the record at that index of a frame."""
        result = outcome[at] if isinstance(outcome, list) else outcome
        if isinstance(result, Verdict):
            if result.header_list is not None:
                self._header_list = result.header_list
            return result
        if result == codec.STATUS_OTHER_HEADERS:
            self._header_list = ALL_HEADERS
            return StaleListError("the node asks for other headers, although it has all of them")
        check = request.to_check()
        if result == codec.STATUS_UNSUPPORTED:
            return Verdict(self.fall_back(check, "unreachable"), detail=_OLD_NODE)
        if isinstance(result, CredentialError):
            return Verdict(self.fall_back_after(check, result), detail=str(result))
        (answer,) = self._results([check], [result] if isinstance(result, int) else result)
        return Verdict(answer) if isinstance(answer, Answer) else answer

    def _release(
        self, decode: codec.Decoder[Reserved | Verdict], route: Route, reply: bytes
    ) -> Exchange | None:
        match read_reply(reply, decode, 1):
            case [Reserved(id=str(granted)) | Verdict(grant=Reserved(id=str(granted)))]:
                release = codec.encode_settlement("release", granted)
                is_tcp, frame_id = route.address.is_tcp, next(self._router.ids)
                size_min = 0 if is_tcp else codec.padded_size([], codec.ANSWER_BYTES_MAX)
                request = codec.encode_request(frame_id, [release], size_min)
                return Exchange(route, frame_id, request, self._timeout_ns / NS_PER_S)
        return None

    def _pack(self, valid: Iterable[tuple[Check, bytes]]) -> Iterator[Frame[Answer]]:
        frame, size = Frame([], [], self._timeout_ns, codec.decode_answer), 0
        for check, record in valid:
            if frame.checks and (
                len(frame.checks) == codec.CHECKS_MAX
                or size + len(record) + codec.TRAILER.size > codec.RECORDS_BYTES_MAX
            ):
                yield frame
                frame, size = Frame([], [], self._timeout_ns, codec.decode_answer), 0
            frame.checks.append(check)
            frame.records.append(record)
            size += len(record)
        if frame.checks:
            yield frame

    def _results(
        self, checks: list[Check], outcome: Routed[Answer] | Overload
    ) -> list[Answer | Error]:
        if isinstance(outcome, list):
            results: list[Answer | Error] = []
            for at, it in enumerate(outcome):
                results.append(self._undecided(checks[at], it) if isinstance(it, int) else it)
            return results
        if isinstance(outcome, Overload):
            return [self.deny(check, outcome.silence) for check in checks]
        if isinstance(outcome, str):
            return [self.fall_back(check, outcome) for check in checks]
        return [_frame_error(outcome) for _ in checks]

    def _undecided(self, check: Check, status: int) -> Answer | Error:
        if status == codec.STATUS_STARTING:
            return self.fall_back(check, "starting")
        return _status_error(status)


def refuse_if_busy(calls: int) -> None:
    """Raises `BusyError` at the bound."""
    if calls >= CALLS_MAX:
        raise BusyError(f"{CALLS_MAX} calls are already in progress; use batches or slow down")


def _sole_result(outcome: Routed[_T]) -> _T | Silence:
    """Returns the result of a frame's only record, or raises its error."""
    if isinstance(outcome, str):
        return outcome
    if not isinstance(outcome, list):
        raise _frame_error(outcome)
    (result,) = outcome
    if isinstance(result, int):
        raise _status_error(result)
    return result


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
