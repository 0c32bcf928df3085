"""Sends frames so that only an outage leaves them to the policy.

docs/connect/clients.md#overload-and-outages has the rule. This module owns no socket.
"""

from dataclasses import dataclass, replace
from typing import TypeVar

from . import _codec as codec
from ._liveness import PATIENCE_NS, PROBE_NS, STRICT_PATIENCE_NS, Liveness
from ._model import CredentialError, Silence
from ._routing import MAY_HAVE_SPENT, Frame, Routed, Router, Steps

# How often a call looks at the result of another call's probe.
_PAUSE_S = 0.01

_T = TypeVar("_T")


@dataclass(frozen=True, slots=True)
class Overload:
    """A frame without an answer although a node is alive. It is denied under every policy."""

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

    def send(self, frame: Frame[_T]) -> Steps[Routed[_T] | Overload]:
        """A silence in the result is for the policy."""
        is_guarded = frame.is_strict or not (self._is_fixed or self._is_first_call)
        self._is_first_call = False
        # In a list, the usual time-out is what causes fail-over.
        may_wait = is_guarded and len(self._router.routes) == 1
        outcome: Routed[_T] | Overload
        try:
            outcome = yield from self.attempt(frame, may_wait=may_wait)
        except NotAskedError:
            outcome = "not_asked"
        if is_guarded and isinstance(outcome, str):
            outcome = yield from self._recover(frame, outcome)
        if isinstance(outcome, str):
            self.liveness.is_silent = True
        return outcome

    def attempt(self, frame: Frame[_T], *, may_wait: bool) -> Steps[Routed[_T]]:
        """Sends a frame once, and notes a sign of life."""
        liveness = self.liveness
        is_patient = may_wait and not self._is_fixed and not liveness.is_outage
        now_ns = self._clock_ns()
        if is_patient and liveness.handle_patient_frame(now_ns) and liveness.poll_probe(now_ns):
            yield from self._probe()
            now_ns = self._clock_ns()
        patience_ns = STRICT_PATIENCE_NS if frame.is_strict else PATIENCE_NS
        frame.left_ns = self._timeout_ns + (patience_ns if is_patient else 0)
        outcome = yield from self._router.route(frame)
        is_timely = not is_patient or frame.is_strict or self._clock_ns() - now_ns <= PROBE_NS
        if is_timely and not _silence_of(outcome):
            liveness.handle_sign_of_life()
        return outcome

    def is_down(self, silence: Silence) -> Steps[bool]:
        """After a silence, waits for a sign of life or an outage."""
        liveness = self.liveness
        signs = liveness.signs
        if silence == "overloaded":
            liveness.handle_sign_of_life()
        while liveness.signs == signs and not liveness.is_outage:
            if liveness.poll_probe(self._clock_ns()):
                yield from self._probe()
            else:
                yield _PAUSE_S
        return liveness.is_outage

    def _recover(self, frame: Frame[_T], silence: Silence) -> Steps[Routed[_T] | Overload]:
        """Asks a living node once more, without spending a cost twice."""
        if (yield from self.is_down(silence)):
            return silence
        if silence in MAY_HAVE_SPENT and not frame.is_strict:
            if not (peeks := codec.as_peeks(frame.records)):
                return Overload(silence)
            frame = replace(frame, records=peeks)
        outcome = yield from self.attempt(frame, may_wait=True)
        if not isinstance(outcome, str):
            return outcome
        cause = silence if silence in MAY_HAVE_SPENT else outcome
        return cause if (yield from self.is_down(outcome)) else Overload(cause)

    def _probe(self) -> Steps[None]:
        sent_at_ns = self._clock_ns()
        outcome = yield from self._router.probe(PROBE_NS)
        self.liveness.handle_probe(sent_at_ns, self._clock_ns(), _silence_of(outcome))


class NotAskedError(Exception):
    """A client throws it into a call that has waited for its turn behind a silent node."""


def _silence_of(outcome: Routed[_T]) -> Silence | None:
    if isinstance(outcome, CredentialError):
        return "unreachable"
    return outcome if isinstance(outcome, str) else None
