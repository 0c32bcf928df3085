"""Answers checks when no node does. The caller passes in the time."""

import hashlib
import math
import threading
from collections import OrderedDict
from dataclasses import dataclass
from typing import Literal, cast

from ._codec import to_bytes
from ._keys import ANONYMOUS, address_key
from ._model import NS_PER_S, Answer, Check, Detail, Reason, Silence, divide_up

LOCAL_NAME = "local"
# The table then takes about 20 MB. Further keys share one bucket.
KEYS_MAX = 100_000
# A decision adds one bucket at most, so a sweep of several keeps up.
_SWEEP_BUCKETS = 4
_OVERFLOW = b""


@dataclass(frozen=True, slots=True)
class LocalLimit:
    """Admits `count` requests per key in `period_s` seconds while no node answers.

    It is a token bucket with a burst of `count`. Each client counts on its own.
    """

    count: int
    period_s: float

    def __post_init__(self) -> None:
        if not isinstance(self.count, int) or self.count < 1:
            raise ValueError(f"the count `{self.count}` is not a positive integer")
        if not 0.001 <= self.period_s < math.inf:
            raise ValueError(f"the period `{self.period_s}` is out of range; give 0.001 s or more")


OnSilence = Literal["allow", "deny"] | LocalLimit


class _Unwritten(str):
    """Tells the default from the same text in a program."""


DEFAULT_POLICY = cast(OnSilence, _Unwritten("allow"))
"""It allows, but lets middleware count failures locally."""


class Fallback:
    """Applies a policy for a silent node. Threads may share it."""

    def __init__(self, policy: OnSilence) -> None:
        if policy not in ("allow", "deny") and not isinstance(policy, LocalLimit):
            raise ValueError(f'`{policy}` is not a policy; give "allow", "deny" or a LocalLimit')
        self._allows = policy == "allow"
        self._buckets = Buckets(policy) if isinstance(policy, LocalLimit) else None

    def answer(self, check: Check, silence: Silence, now_ns: int) -> Answer:
        """Answers a valid check."""
        if self._buckets is None:
            retry_after_ns = 0 if self._allows else NS_PER_S
            return Answer(self._allows, retry_after_ns=retry_after_ns, silence=silence)
        answer = self._buckets.decide(check, now_ns)
        answer.silence = silence
        return answer


class Buckets:
    """The token buckets of a local limit.

    A nanosecond has `count` ticks and a unit has `period_ns` ticks, so no step rounds. A bucket is
    the tick at which it becomes idle, as in the generic cell rate algorithm.
    """

    def __init__(self, limit: LocalLimit, keys_max: int = KEYS_MAX) -> None:
        self._count = limit.count
        self._unit = round(limit.period_s * NS_PER_S)
        self._capacity = self._count * self._unit
        self._keys_max = keys_max
        self._idle_at: OrderedDict[bytes, int] = OrderedDict()
        self._lock = threading.Lock()

    def __len__(self) -> int:
        return len(self._idle_at)

    def decide(self, check: Check, now_ns: int) -> Answer:
        """Applies the operation of a valid check to its cost in `requests`."""
        cost = _requests(check) * self._unit
        key = _bucket_of(check)
        now = now_ns * self._count
        with self._lock:
            self._sweep(now)
            if key not in self._idle_at and len(self._idle_at) >= self._keys_max:
                key = _OVERFLOW
            used = max(self._idle_at.get(key, now) - now, 0)
            lacking = 0
            if check.op == "debit":
                used = min(used + cost, 2 * self._capacity)
            elif check.op == "refund":
                used = max(used - cost, 0)
            elif cost and used + cost > self._capacity:
                lacking = used + cost - self._capacity
            else:
                used += cost
            if check.op != "peek":
                self._idle_at[key] = now + used

        reason: Reason = "limit" if lacking else "ok"
        remaining = max(self._capacity - used, 0) // self._unit
        reset_ns = divide_up(used, self._count)
        retry_ns = None if lacking and cost > self._capacity else divide_up(lacking, self._count)
        verdict = not lacking, LOCAL_NAME, reason, self._count, remaining, reset_ns, retry_ns, 0
        return Answer(*verdict, details=(Detail(*verdict),) if check.details else ())

    def _sweep(self, now: int) -> None:
        """Visits the next few buckets in turn, and drops the idle ones."""
        for _ in range(min(_SWEEP_BUCKETS, len(self._idle_at))):
            key, idle_at = self._idle_at.popitem(last=False)
            if idle_at > now:
                self._idle_at[key] = idle_at


def _bucket_of(check: Check) -> bytes:
    """As on a node, a caller without a key counts under its address, which no key can name."""
    kind, name = b"k", to_bytes(check.key)
    if name == ANONYMOUS.encode() and (ip := (check.attributes or {}).get("ip")):
        kind, name = b"a", address_key(to_bytes(ip).decode("latin-1")).encode()
    # The hash bounds the memory of long keys.
    return hashlib.blake2b(kind + name, digest_size=16).digest()


def _requests(check: Check) -> int:
    cost = check.cost
    return cost if isinstance(cost, int) else cost.get("requests", cost.get("", 1))
