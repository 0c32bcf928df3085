"""Counting by outcome (docs/connect/middleware.md#counting-by-outcome). It does no I/O."""

import inspect
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import KW_ONLY, dataclass
from http import HTTPStatus

from ._codec import encode_reserve
from ._forwarding import Headers
from ._model import Check, Cost, Reserved, Settled

# The end of a response waits this long at most for its commit. Without the wait, the caller's next
# request could overtake the commit, and find its unit or slot still reserved.
COMMIT_WAIT_S = 0.02


@dataclass(frozen=True, slots=True)
class Outcome:
    """Makes middleware reserve each request, and settle it when the response ends.

    The request holds its slots in concurrency limits until then.

    Raises:
        ValueError: An argument is invalid.
    """

    failures: Collection[int] | Callable[[int, Mapping[str, str]], bool] | None = None
    """The statuses that cost one `unit`, or a function of the status and the headers, whose names
    are in lower case. An exception is judged as status 500 without headers. A hang-up or an expiry
    costs one too, unless the server has had an error. With `None`, only slots are held."""
    _: KW_ONLY
    unit: str = "failures"
    """The unit of the limits that count failures."""
    error_unit: str | None = None
    """The unit that an exception or a 5xx status costs, unless `failures` selects the response.
    By default they cost nothing. Give it a limit without a lockout, so an outage blocks nobody."""
    ttl_s: float | None = None
    """How long a reservation outlives a crashed process. The default is the node's."""

    def __post_init__(self) -> None:
        failures = self.failures
        if inspect.iscoroutinefunction(failures):
            raise ValueError("`failures` is async; use a plain `def`")
        is_list = isinstance(failures, Collection) and all(it in range(100, 600) for it in failures)
        if not (is_list or failures is None or callable(failures)):
            raise ValueError(f"`{failures!r}` is not a list of statuses; write it like [401, 403]")
        for unit in (it for it in (self.unit, self.error_unit) if it is not None):
            if unit in ("", "requests"):
                raise ValueError(f"every request costs the unit `{unit}`; name another one")
            encode_reserve(Check("-", cost={unit: 1}), None, self.ttl_s)
        if self.error_unit and unit_of(self) in (None, self.error_unit):
            raise ValueError("`error_unit` needs `failures`, and must differ from their unit")


def unit_of(outcome: Outcome) -> str | None:
    """The unit of failures, if any."""
    return None if outcome.failures is None else outcome.unit


def estimate_of(outcome: Outcome) -> dict[str, int]:
    """What a request reserves beside its usual costs."""
    return {unit: 1 for unit in (unit_of(outcome), outcome.error_unit) if unit}


class Hold:
    """What one request has reserved, and what has become of its response."""

    def __init__(
        self,
        outcome: Outcome,
        reservation: Reserved | None,
        method: str,
        warn: Callable[..., None],
    ) -> None:
        self.unit = unit_of(outcome)
        # Inner middleware with the same unit adds its own.
        self.outcomes = [outcome]
        self.is_reserved = reservation is not None
        self.is_complete = False
        # It counts a response that `failures` selects, if no node does.
        self.count_locally: Callable[[], None] | None = None
        self._error_unit = outcome.error_unit
        self._method = method
        self._warn = warn
        self._ttl_s = (reservation.ttl_s or 0) if reservation is not None else 0
        self._expires_at_s = time.monotonic() + self._ttl_s
        self._bytes_left: int | None = None
        self._needs_body = True
        self._is_upgraded = False
        self._has_failed = False
        self._has_error = False
        self._has_hung_up = False
        self._has_failed_write = False
        self._cost: Cost | None = None

    @property
    def renew_after_s(self) -> float:
        """Half of the remaining time, so that an unanswered renewal gets further attempts."""
        return max((self._expires_at_s - time.monotonic()) / 2, self._ttl_s / 8)

    def handle_start(self, status: int, headers: Headers) -> None:
        """Judges the response by its status and headers."""
        named = {name.lower(): value for name, value in headers}
        is_empty = status in (HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED)
        length = "0" if is_empty else named.get("content-length", "")
        self._bytes_left = int(length) if length.isdecimal() else None
        self.is_complete = self._bytes_left == 0
        self._needs_body = self._method != "HEAD" and status // 100 not in (1, 3)
        self._is_upgraded = status == HTTPStatus.SWITCHING_PROTOCOLS
        self._has_hung_up &= not self._is_upgraded
        self._judge(status, named)

    def handle_body(self, size: int, *, is_last: bool = False) -> None:
        """A caller has the whole response at its stated length, even if empty chunks follow."""
        if self._bytes_left is not None:
            self._bytes_left -= size
            self.is_complete |= self._bytes_left <= 0
        self.is_complete |= is_last

    def handle_hang_up(self) -> None:
        """A caller may leave once it has all that it needs."""
        self._has_hung_up |= self._needs_body

    def handle_failed_write(self) -> None:
        """The server reports a hang-up by an exception, which the application will pass on."""
        self._has_failed_write = True
        self.handle_hang_up()

    def handle_exception(self) -> None:
        """Frameworks raise one when a WebSocket closes in good order, so that is no error."""
        if not (self._is_upgraded or self._has_failed_write):
            self._judge(HTTPStatus.INTERNAL_SERVER_ERROR, {})

    def handle_cancellation(self) -> None:
        """A time-out cancels a handler, but so does a hang-up, which must not be free."""
        self._has_error |= bool(self._error_unit) and not self._is_upgraded

    def handle_abandoned(self) -> None:
        """A request that has never reached the application has guessed nothing."""
        self.count_locally = None
        if self.unit:
            self._cost = dict.fromkeys(estimate_of(self.outcomes[0]), 0)

    def _judge(self, status: int, headers: Mapping[str, str]) -> None:
        self._has_error |= status in range(500, 600)
        for rule in (it.failures for it in self.outcomes if it.failures is not None):
            try:
                is_named = rule(status, headers) if callable(rule) else status in rule
                self._has_failed |= bool(is_named)
            except Exception as error:
                self._has_failed = True
                self._warn("`failures` raised %r, so the request counts as a failure", error)
        if self._has_failed and self.count_locally:
            self.count_locally()
            self.count_locally = None

    def _handle_end(self) -> None:
        """Fixes the cost. Later events change nothing."""
        if self.unit and self._cost is None:
            is_cut = self._has_hung_up or (self._needs_body and not self.is_complete)
            has_expired = time.monotonic() >= self._expires_at_s
            cost = dict.fromkeys(estimate_of(self.outcomes[0]), 0)
            # An error explains why a caller has left, but it does not excuse a wrong guess.
            if self._has_failed or (not self._has_error and (is_cut or has_expired)):
                cost[self.unit] = 1
            elif self._has_error and self._error_unit:
                cost[self._error_unit] = 1
            self._cost = cost

    def _handle_renewal(self, renewal: Settled) -> None:
        if renewal:
            self._ttl_s = renewal.ttl_s or self._ttl_s
            self._expires_at_s = time.monotonic() + self._ttl_s

    def _handle_commit(self, settled: Settled) -> None:
        for unit in settled.unknown_units:
            self._warn("no limit counts the unit `%s`; set it as the `unit` of a limit", unit)
        if settled.silence:
            self._handle_unsettled(settled.silence)

    def _handle_unsettled(self, cause: object) -> None:
        self._warn("cannot settle a request (%s), so its reservation may expire", str(cause))
