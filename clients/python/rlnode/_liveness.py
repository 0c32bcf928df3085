"""Tells an outage from an overloaded client (docs/connect/clients.md#overload-and-outages).

This module owns no socket or clock.
"""

from ._model import NS_PER_S, Silence

# The time-out of a probe, and the least time between two. A slower answer is no sign of life.
PROBE_NS = 50_000_000
# What a frame adds to the default time-out. With the probes, a frozen node costs about a second.
PATIENCE_NS = 400_000_000
STRICT_PATIENCE_NS = NS_PER_S
# A loaded process can be later than PROBE_NS itself, and would then never end an outage.
_LOADED_PROBE_NS = 1_500_000_000
_PROBES_MAX = 16
# A probe that took longer to find no node has waited for a connection or for a test.
_REFUSAL_NS_MAX = PROBE_NS // 4
# A series whose probe has not ended by then has lost its loop. It outlasts the wait for a round.
_PROBE_NS_MAX = 2 * NS_PER_S
# In an outage, a probe needs this many calls and this long since the last one. Few blocking calls
# then wait for a probe, and a dead node gets few connections.
_OUTAGE_CALLS_PER_PROBE = 16
_OUTAGE_PROBE_GAP_NS = NS_PER_S // 2


class Liveness:
    """It counts unanswered probes instead of time, so a stalled process does not blame the node.

    Threads share it without a lock. A race miscounts a probe, until the next sign of life.
    """

    def __init__(self) -> None:
        # It grows with each sign of life.
        self.signs = 0
        # Whether the policy has answered since the last sign of life.
        self.is_silent = False
        # Whether the last sign of life was the silence `overloaded`.
        self.is_overloaded = False
        self.is_outage = False
        self._failed_probes = 0
        self._probe_at_ns = 0
        self._calls_since_probe = 0
        # When the first patient frame since the last sign of life was sent.
        self._asked_at_ns: int | None = None

    def probe_timeout_ns(self, *, is_loaded: bool) -> int:
        return _LOADED_PROBE_NS if is_loaded and self.is_outage else PROBE_NS

    def handle_sign_of_life(self, silence: Silence | None = None) -> None:
        self.is_overloaded = silence == "overloaded"
        self.signs += 1
        self.is_silent = self.is_outage = False
        self._failed_probes = 0
        self._asked_at_ns = None

    def handle_frame(self, now_ns: int, *, is_patient: bool) -> bool:
        """Returns whether a frame calls for probes.

        They find out if the node is slow or this process, or if a distant node is back.
        """
        if self.is_outage:
            self._calls_since_probe += 1
            return self._calls_since_probe >= _OUTAGE_CALLS_PER_PROBE
        if not is_patient:
            return False
        if (asked_at_ns := self._asked_at_ns) is None:
            asked_at_ns = self._asked_at_ns = now_ns
        return now_ns - asked_at_ns > PROBE_NS

    def poll_probes(self, now_ns: int) -> bool:
        """Returns whether the caller must run a series of probes, and then call `end_probes`."""
        if now_ns < self._probe_at_ns + (_OUTAGE_PROBE_GAP_NS if self.is_outage else 0):
            return False
        self._probe_at_ns = now_ns + _PROBE_NS_MAX
        self._calls_since_probe = 0
        return True

    def end_probes(self, last_sent_at_ns: int) -> None:
        self._probe_at_ns = last_sent_at_ns + PROBE_NS

    def handle_probe(self, sent_at_ns: int, now_ns: int, silence: Silence | None) -> None:
        self._probe_at_ns = now_ns + _PROBE_NS_MAX
        is_late = silence == "unreachable" and now_ns - sent_at_ns > _REFUSAL_NS_MAX
        if silence in (None, "overloaded"):
            self.handle_sign_of_life(silence)
        elif silence == "timed_out" or is_late:
            self._failed_probes += 1
        else:
            self._failed_probes = _PROBES_MAX
        self.is_outage = self._failed_probes >= _PROBES_MAX
