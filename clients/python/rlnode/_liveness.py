"""Tells an outage from an overloaded client (docs/connect/middleware.md#overload-and-outages).

This module owns no socket or clock.
"""

from typing import Literal

from ._model import NS_PER_S

ROUND_NS = 50_000_000
# Together they outlast the longest backoff.
_ROUNDS_MAX = 20
# The node may have returned while the client was idle, so the last two rounds are repeated.
_ROUNDS_KEPT = _ROUNDS_MAX - 2
_IDLE_NS = NS_PER_S
_PATIENCE_NS = NS_PER_S


class Liveness:
    """It counts rounds instead of time, so that a stalled process does not blame the node.

    Threads share it without a lock. A race miscounts a round, until the next answer.
    """

    def __init__(self) -> None:
        self._answers = 0
        # The rounds since the last answer.
        self._rounds = 0
        self._round_ends_at_ns = 0
        self._silence_at_ns = 0

    @property
    def patience_ns(self) -> int:
        """What a reserve adds to the default time-out."""
        return _PATIENCE_NS if self._rounds < _ROUNDS_KEPT else 0

    def handle_answer(self) -> None:
        self._answers += 1
        self._rounds = 0

    def handle_silence(self, now_ns: int) -> int:
        """Returns the mark for `poll`."""
        if now_ns - self._silence_at_ns > _IDLE_NS:
            self._rounds = min(self._rounds, _ROUNDS_KEPT)
        self._silence_at_ns = now_ns
        return self._answers

    def poll(self, mark: int, now_ns: int) -> Literal["alive", "down", "probe"] | float:
        """Returns a call's next step, or a pause in seconds. One call probes in each round."""
        if self._answers != mark:
            return "alive"
        if self._rounds > _ROUNDS_MAX:
            return "down"
        if now_ns < self._round_ends_at_ns:
            return (self._round_ends_at_ns - now_ns) / NS_PER_S
        self._round_ends_at_ns = now_ns + ROUND_NS
        self._rounds += 1
        return "down" if self._rounds > _ROUNDS_MAX else "probe"
