"""Checks, answers and errors. A denial and a silent node are answers, not errors."""

from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass
from typing import Literal, TypedDict

Op = Literal["check", "peek", "debit", "refund"]
Reason = Literal["ok", "limit", "share", "isolated", "deny", "banned", "unmatched", "full"]
Freshness = Literal["synced", "stale", "split", "starting", "alone"]
Silence = Literal[
    "unreachable", "starting", "overloaded", "not_asked", "timed_out", "lost", "garbled"
]
SettleOp = Literal["commit", "release", "renew"]
SettleOutcome = Literal["ok", "pending", "late", "repeated", "expired", "unknown"]
Cost = int | Mapping[str, int]
Attributes = Mapping[str, str | bytes]

NS_PER_S = 1_000_000_000


@dataclass(slots=True)
class Check:
    """A request to admit a cost. The client sends text as UTF-8."""

    key: str | bytes
    """The identity of the caller. It must not be empty."""
    endpoint: str | bytes = ""
    """The thing that the caller calls, such as `POST /search`. The node does not normalise it."""
    _: KW_ONLY
    op: Op = "check"
    cost: Cost = 1
    """A number of `requests`, or the amounts of up to 4 units. An amount is below 2**64."""
    attributes: Attributes | None = None
    """Up to 16 further values, with names of 1 to 64 bytes."""
    details: bool = False
    """Whether to fill `Answer.details`."""
    headers: bool = False
    """Whether to fill `Answer.headers`."""


class CheckOptions(TypedDict, total=False):
    """The fields of `Check` that a single call takes as keywords."""

    cost: Cost
    attributes: Attributes | None
    details: bool
    headers: bool


@dataclass(slots=True)
class Detail:
    """One limit's verdict on a check. The fields mean the same as in `Answer`."""

    allowed: bool
    limit_name: str
    reason: Reason | None
    limit: int | None
    remaining: int | None
    reset_after_ns: int | None
    retry_after_ns: int | None
    delay_ns: int | None
    shadow: bool = False
    """Whether the limit only counts, without affecting the decision."""


@dataclass(slots=True)
class Answer:
    """The answer to a check. The values belong to the deciding limit.

    An answer is true if it allows the request. In a time, `None` means never.
    """

    allowed: bool
    limit_name: str = ""
    """The limit, as `name` or `name/override`. It is empty if no limit decided."""
    reason: Reason | None = None
    """`None` if no limit was consulted, or if this client does not know the node's value."""
    limit: int | None = None
    """The capacity in units. `None` if the request is unlimited or no limit decided."""
    remaining: int | None = None
    """The whole units left after this call. `None` as for `limit`."""
    reset_after_ns: int | None = 0
    """The time until the bucket is idle."""
    retry_after_ns: int | None = 0
    """The shortest wait after which the same call passes. It is 0 if the call is allowed."""
    delay_ns: int | None = 0
    """How long an allowed caller must wait for its turn in a queue."""
    reset_at_ms: int | None = None
    """The Unix time at which the bucket becomes idle. Only a node reports it."""
    freshness: Freshness | None = None
    """How current the node's view of the cluster was."""
    stale_ms: int = 0
    """The longest time since the node heard from a reachable peer, if it is stale or split."""
    details_cut: bool = False
    """Whether the node omitted details to make its reply fit."""
    details: tuple[Detail, ...] = ()
    """Every limit that applied, in configuration order, if the check requested details."""
    headers: tuple[str, str] | None = None
    """The values of `RateLimit` and `RateLimit-Policy`, if requested. Empty means no header."""
    silence: Silence | None = None
    """Why the client's policy answered. `None` means that the node did."""
    hides_quota: bool = False
    """With `headers`: the node's file turns them off here, so send no `X-RateLimit-*` either."""

    def __bool__(self) -> bool:
        return self.allowed

    @property
    def retry_after_s(self) -> float | None:
        """`retry_after_ns` in seconds."""
        return None if self.retry_after_ns is None else self.retry_after_ns / NS_PER_S

    @property
    def delay_s(self) -> float | None:
        """`delay_ns` in seconds."""
        return None if self.delay_ns is None else self.delay_ns / NS_PER_S


@dataclass(slots=True, eq=False)
class Reserved:
    """The answer to a reserve, with what it granted."""

    answer: Answer
    """The decision, as for a check."""
    id: str | None
    """32 hexadecimal digits that settle it on any node. `None` unless a node allowed it."""
    granted: dict[str, int]
    """The amount for each unit of the cost. It is empty if denied. A policy grants the estimate."""
    ttl_s: float | None
    """The time to live, from the reserve or the latest renewal. `None` as for `id`."""

    def __bool__(self) -> bool:
        return self.answer.allowed


@dataclass(slots=True)
class Settled:
    """The answer to a commit, release or renewal. It is true if the node accepted it."""

    accepted: bool
    """Whether it has taken effect or will."""
    outcome: SettleOutcome | None = None
    """`None` if no node answered, or if this client does not know the node's value."""
    ttl_s: float | None = None
    """The new time to live after a renewal, if the node knows it."""
    silence: Silence | None = None
    """Why no node answered. `None` means that one did."""
    unknown_units: tuple[str, ...] = ()
    """The units of a commit that no limit counts. They are probably misspelt."""

    def __bool__(self) -> bool:
        return self.accepted


class Error(Exception):
    """A check has no answer. Nothing was spent for it."""


class InvalidCheckError(Error, ValueError):
    """The caller's check breaks a bound of the protocol, so the client did not send it."""


class UnfitRequestError(InvalidCheckError):
    """A check or a forwarded request that does not fit in a frame."""


class RejectedError(Error):
    """The node rejected the check or its frame."""


class CredentialError(Error):
    """The node refused the client's credential, or the client does not trust the node's."""


class BusyError(Error):
    """The caller has too many calls in progress, so the client did not send the call."""


def divide_up(dividend: int, divisor: int) -> int:
    """Divides and rounds up, so that a stated wait is long enough."""
    return -(-dividend // divisor)
