"""Sends frames so that no flood leaves them to the policy.

docs/connect/clients.md#overload-and-outages has the rule. This module owns no socket.
"""

from dataclasses import dataclass, replace
from typing import TypeVar

from . import _codec as codec
from ._liveness import PATIENCE_NS, PROBE_NS, STRICT_PATIENCE_NS, Liveness
from ._model import NS_PER_S, CredentialError, Silence
from ._routing import MAY_HAVE_SPENT, Frame, Probes, Routed, Router, Steps

# With fewer calls in progress, no flood can be the reason for a missing answer.
_LOADED_CALLS_MIN = 16
# How often a call looks at the result of the probes.
_PAUSE_S = 0.01

_T = TypeVar("_T")


@dataclass(frozen=True, slots=True)
class Overload:
    """A frame whose answer a flood may have cost. It is denied under every policy."""

    silence: Silence


class Sender:
    """Sends the frames of one client. Threads may share it."""

    def __init__(self, router: Router, timeout_ns: int, *, is_fixed: bool) -> None:
        self.liveness = Liveness()
        self._router = router
        self._clock_ns = router.clock_ns
        self._timeout_ns = timeout_ns
        self._is_fixed = is_fixed
        self._is_first_call = True
        # In a list, the usual time-out is what causes fail-over.
        self._is_sole_address = len(router.routes) == 1
        # An item for each call in progress. Unlike a counter, a list needs no lock.
        self._calls: list[None] = []
        # Skipped calls end at once, so `_calls` does not show this load.
        self._was_last_skipped = False

    def send(self, frame: Frame[_T], calls: int = 1) -> Steps[Routed[_T] | Overload]:
        """Sends the frame of that many calls. A silence in the result is for the policy."""
        is_guarded = frame.is_strict or not (self._is_fixed or self._is_first_call)
        self._is_first_call = False
        self._calls.extend([None] * calls)
        try:
            load = len(self._calls)
            outcome: Routed[_T] | Overload
            try:
                outcome = yield from self.attempt(frame, is_guarded and self._is_sole_address)
            except NotAskedError:
                outcome = "not_asked"
            self._was_last_skipped = outcome == "not_asked"
            if not isinstance(outcome, str):
                return outcome
            if is_guarded:
                is_loaded = frame.is_strict or max(load, len(self._calls)) >= _LOADED_CALLS_MIN
                outcome = yield from self._recover(frame, outcome, is_loaded=is_loaded)
            if isinstance(outcome, str):
                self.liveness.is_silent = True
            return outcome
        finally:
            del self._calls[-calls:]

    def attempt(self, frame: Frame[_T], may_wait: bool) -> Steps[Routed[_T]]:
        """Sends a frame once, and notes a sign of life."""
        liveness = self.liveness
        is_patient = may_wait and not self._is_fixed and not liveness.is_outage
        now_ns = self._clock_ns()
        if liveness.handle_frame(now_ns, is_patient=is_patient) and liveness.poll_probes(now_ns):
            yield Probes(self._probe(liveness.signs))
            now_ns = self._clock_ns()
            is_patient = is_patient and not liveness.is_outage
        patience_ns = STRICT_PATIENCE_NS if frame.is_strict else PATIENCE_NS
        frame.left_ns = self._timeout_ns + (patience_ns if is_patient else 0)
        outcome = yield from self._router.route(frame)
        is_timely = not is_patient or frame.is_strict or self._clock_ns() - now_ns <= PROBE_NS
        if is_timely and not isinstance(outcome, (str, CredentialError)):
            liveness.handle_sign_of_life()
        return outcome

    def is_down(self, silence: Silence) -> Steps[bool]:
        """After a silence, waits for a sign of life or an outage."""
        liveness = self.liveness
        signs = liveness.signs
        if silence == "overloaded":
            liveness.handle_sign_of_life(silence)
        while liveness.signs == signs and not liveness.is_outage:
            if liveness.poll_probes(self._clock_ns()):
                yield Probes(self._probe(signs))
            else:
                yield _PAUSE_S
        return liveness.is_outage

    def _recover(
        self, frame: Frame[_T], silence: Silence, *, is_loaded: bool
    ) -> Steps[Routed[_T] | Overload]:
        """Asks a living node once more, without spending a cost twice."""
        if (yield from self.is_down(silence)):
            return silence
        if silence in MAY_HAVE_SPENT and not frame.is_strict:
            # A peek could deny a check for its own spending, which only a flood justifies.
            if not is_loaded:
                return silence
            if not (peeks := codec.as_peeks(frame.records)):
                return Overload(silence)
            frame = replace(frame, records=peeks)
        outcome = yield from self.attempt(frame, may_wait=True)
        if not isinstance(outcome, str):
            return outcome
        cause = silence if silence in MAY_HAVE_SPENT else outcome
        if (yield from self.is_down(outcome)):
            return cause
        is_short = outcome == "overloaded" or (
            outcome not in MAY_HAVE_SPENT and self.liveness.is_overloaded
        )
        return Overload(cause) if is_loaded or is_short else cause

    def _probe(self, signs: int) -> Steps[None]:
        """Probes until there are more than `signs` signs of life, or an outage."""
        liveness = self.liveness
        sent_at_ns = self._clock_ns()
        try:
            while True:
                is_loaded = self._was_last_skipped or len(self._calls) >= _LOADED_CALLS_MIN
                timeout_ns = liveness.probe_timeout_ns(is_loaded=is_loaded)
                outcome = yield from self._router.probe(timeout_ns)
                now_ns = self._clock_ns()
                liveness.handle_probe(sent_at_ns, now_ns, _silence_of(outcome))
                if liveness.signs != signs or liveness.is_outage:
                    return
                yield max(sent_at_ns + PROBE_NS - now_ns, 0) / NS_PER_S
                sent_at_ns = self._clock_ns()
        finally:
            liveness.end_probes(sent_at_ns)


class NotAskedError(Exception):
    """A client throws it into a call that has waited for its turn behind a silent node."""


def _silence_of(outcome: Routed[_T]) -> Silence | None:
    if isinstance(outcome, CredentialError):
        return "unreachable"
    return outcome if isinstance(outcome, str) else None
