"""Lets a request count once, however many middleware it passes. It does no I/O."""

from __future__ import annotations

from collections.abc import MutableMapping
from typing import Any, Generic, TypeVar

from ._codec import by_unit
from ._forwarding import Forward
from ._outcome import Hold, Outcome, estimate_of, unit_of

_PASSED = "rlnode.passed"

_H = TypeVar("_H", bound=Hold)


class Passage(Generic[_H]):
    """The way of one request through one middleware.

    Args:
        state: The scope or the environ.
        client: The client that the application gave. All default clients ask the same node.
    """

    __slots__ = ("_client", "_passed", "_request", "_state", "hold")

    def __init__(self, state: MutableMapping[str, Any], client: object, request: Forward) -> None:
        self.hold: _H | None = None
        self._state = state
        self._client = client
        self._request = request
        self._passed: tuple[Passage[_H], ...] = state.get(_PASSED, ())

    def join(self, outcome: Outcome | None) -> bool:
        """Leaves the request to outer middleware if that does all the work, and says so.

        Otherwise the request gets the terms of `outcome`, and notes on what is counted already.
        """
        request = self._request
        if outcome:
            request.estimate, request.ttl_s = estimate_of(outcome), outcome.ttl_s
        if not self._passed:
            return False
        same_client = (it for it in self._passed if it._client is self._client)
        outer = [it for it in same_client if _is_same(it._request, request)]
        for it in outer:
            if request.endpoint or it._request.paths == request.paths:
                if outcome is None:
                    return True
                if it.hold and unit_of(outcome) in (None, it.hold.unit):
                    it.hold.outcomes.append(outcome)
                    return True
        if outer:
            request.notes = _notes(request, outer)
        return False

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


def _is_same(outer: Forward, inner: Forward) -> bool:
    """Middleware in between may have put a verified user in place of the caller's claim."""
    if outer.sent and inner.select(inner.source, outer.sent[0]) != outer.sent[1]:
        return False
    return _terms(outer) == _terms(inner)


def _terms(request: Forward) -> tuple[object, ...]:
    """What two instances must agree on to count once. A mount changes only the path."""
    key = request.key or b",".join(request.key_lines), request.has_credential
    cost = by_unit(1 if request.cost is None else request.cost)
    place = request.address, request.host, request.query
    return key, place, request.attributes or {}, cost, request.endpoint or request.method


def _notes(request: Forward, outer: list[Passage[_H]]) -> list[tuple[bytes, bytes]]:
    notes = []
    if request.estimate is not None:
        held = [it._request.estimate or {} for it in outer if it.hold and it.hold.is_reserved]
        owed = [unit for unit in request.estimate if not any(unit in it for it in held)]
        notes = [(b"owed", unit.encode()) for unit in owed]
        if not held:
            notes.append((b"owed-slots", b""))
    # The paths with a final line break go last, because few records have room for all notes.
    paid = dict.fromkeys(path for it in outer for path in it._request.paths)
    return notes + [(b"paid", it) for it in sorted(paid, key=lambda it: it.endswith(b"%0A"))]
