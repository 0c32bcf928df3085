"""Lets a request count once, however many middleware it passes. It does no I/O."""

from __future__ import annotations

from collections.abc import MutableMapping, Sequence
from dataclasses import replace
from typing import Any, Generic, TypeVar

from ._codec import by_unit
from ._http import to_peeks
from ._model import Answer, Check, Error
from ._outcome import Hold, Outcome, estimate_of, unit_of

_PASSED = "rlnode.passed"
# More than any limit admits.
_EXCESS = 2**63 - 1

_H = TypeVar("_H", bound=Hold)


class Passage(Generic[_H]):
    """The way of one request through one middleware.

    Args:
        state: The scope or the environ.
        client: The client that the application gave. All default clients ask the same node.
        checks: One for each reading of the path.
        is_routed: Whether their endpoints come from the path, which a mount shortens.
    """

    def __init__(
        self, state: MutableMapping[str, Any], client: object, checks: list[Check], is_routed: bool
    ) -> None:
        self.checks = checks
        self.hold: _H | None = None
        self._state = state
        self._client = client
        self._is_routed = is_routed
        self._is_paid = False
        self._passed: tuple[Passage[_H], ...] = state.get(_PASSED, ())
        self._outer: list[Passage[_H]] = (
            [it for it in self._passed if it._client is client] if self._passed else []
        )
        self.is_nested = bool(self._outer)

    def mount_peeks(self) -> list[Check]:
        """The peeks that compare this path with the one that outer middleware has counted."""
        counted = self._checks_above_mount()
        if not counted:
            return []
        # An answer does not name the unit of a limit. Only those that count these units deny this.
        usual = by_unit(1) | by_unit(self.checks[0].cost)
        excess = {unit: _EXCESS if amount else 0 for unit, amount in usual.items()}
        return to_peeks(counted + [replace(it, cost=excess) for it in self.checks])

    def handle_mount_peeks(self, peeked: Sequence[Answer | Error], *, is_strict: bool) -> None:
        """Adopts the outer path, unless that would skip a limit which only this one meets.

        The usual costs are charged again only if such a limit counts them. A denied peek
        without a node's answer does not shed this path. With `is_strict`, an allowed one does not.
        """
        counted = self._checks_above_mount()
        answers = [it for it in peeked if isinstance(it, Answer) and not it.details_cut]
        if len(answers) < len(peeked):
            return
        met = {detail.limit_name for it in answers[: len(counted)] for detail in it.details}
        own = [detail for it in answers for detail in it.details if detail.limit_name not in met]
        self._is_paid = all(it.allowed for it in own)
        if not own and not any(it.silence and (is_strict or not it.allowed) for it in answers):
            self.checks = counted

    def join(self, outcome: Outcome | None) -> bool:
        """Leaves the request to outer middleware if that does all the work, and says so."""
        if outcome is None:
            return bool(self._equals())
        for hold in self._outer_holds():
            if unit_of(outcome) in (None, hold.unit):
                hold.outcomes.append(outcome)
                return True
        return False

    def replaced_holds(self) -> list[_H]:
        """The outer holds that only have slots. They must end, or the request would take two."""
        return [it for it in self._outer_holds() if it.unit is None]

    def to_readings(self, outcome: Outcome | None) -> list[Check]:
        """The checks, with the costs that remain to be charged."""
        if outcome is None and not self._is_paid:
            return self.checks
        unit = unit_of(outcome) if outcome else None
        estimate = estimate_of(outcome) if outcome else {}
        cost = by_unit(0 if self._is_paid or self._equals() else self.checks[0].cost) | estimate
        readings = [replace(it, cost=cost) for it in self.checks]
        # A limit on failures may name the full path, whose other costs are charged already.
        above = self._checks_above_mount()
        if unit and not any(
            it.checks == above and it.hold and it.hold.unit == unit for it in self._outer
        ):
            readings += [replace(it, cost=by_unit(0) | estimate) for it in above]
        return readings

    def handle_abandoned(self) -> None:
        """The caller has left a queue, so no middleware has let the application run."""
        for passage in (*self._passed, self):
            if passage.hold:
                passage.hold.handle_abandoned()

    def __enter__(self) -> None:
        """Shows this passage to inner middleware."""
        self._state[_PASSED] = (*self._passed, self)

    def __exit__(self, *_: object) -> None:
        self._state[_PASSED] = self._passed

    def _equals(self) -> list[Passage[_H]]:
        return [it for it in self._outer if it.checks == self.checks]

    def _outer_holds(self) -> list[_H]:
        return [it.hold for it in self._equals() if it.hold]

    def _checks_above_mount(self) -> list[Check]:
        if self._outer and self._is_routed and not self._equals():
            for outer in self._outer:
                if outer._is_routed and _pathless(outer.checks[0]) == _pathless(self.checks[0]):
                    return outer.checks
        return []


def _pathless(check: Check) -> Check:
    return replace(check, endpoint="", attributes={**(check.attributes or {}), "path-ignores": ""})
