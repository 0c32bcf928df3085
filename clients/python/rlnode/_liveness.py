"""Tells an outage from an overloaded client (docs/connect/clients.md#overload-and-outages).

This module owns no socket or clock.
"""

from ._model import NS_PER_S, Silence

# The time-out of a probe, and the least time between two. A slower answer is no sign of life.
PROBE_NS = 50_000_000
# What a frame adds to the default time-out. With the probes, a frozen node costs about a second.
PATIENCE_NS = 400_000_000
STRICT_PATIENCE_NS = NS_PER_S
_PROBES_MAX = 16
# A probe that took longer to find no node has waited for a connection or for a test.
_REFUSAL_NS_MAX = PROBE_NS // 4


class Liveness:
    """It counts unanswered probes instead of time, so a stalled process does not blame the node.

    Threads share it without a lock. A race miscounts a probe, until the next sign of life.
    """

    def __init__(self) -> None:
        # It grows with each sign of life.
        self.signs = 0
        # Whether the policy has answered since the last sign of life.
        self.is_silent = False
        self._failed_probes = 0
        self._probe_at_ns = 0
        # When the first patient frame since the last sign of life was sent.
        self._asked_at_ns: int | None = None

    @property
    def is_outage(self) -> bool:
        return self._failed_probes >= _PROBES_MAX

    def handle_sign_of_life(self) -> None:
        self.signs += 1
        self.is_silent = False
        self._failed_probes = 0
        self._asked_at_ns = None

    def handle_patient_frame(self, now_ns: int) -> bool:
        """Returns whether probes must find out if the node is slow, or this process."""
        if (asked_at_ns := self._asked_at_ns) is None:
            asked_at_ns = self._asked_at_ns = now_ns
        return now_ns - asked_at_ns > PROBE_NS

    def poll_probe(self, now_ns: int) -> bool:
        """Returns whether the caller must send the next probe."""
        if now_ns < self._probe_at_ns:
            return False
        # A deadline instead of a flag, so that a cancelled probe needs no cleanup.
        self._probe_at_ns = now_ns + NS_PER_S
        return True

    def handle_probe(self, sent_at_ns: int, now_ns: int, silence: Silence | None) -> None:
        self._probe_at_ns = sent_at_ns + PROBE_NS
        is_late = silence == "unreachable" and now_ns - sent_at_ns > _REFUSAL_NS_MAX
        if silence in (None, "overloaded"):
            self.handle_sign_of_life()
        elif silence == "timed_out" or is_late:
            self._failed_probes += 1
        else:
            self._failed_probes = _PROBES_MAX
