"""The middleware's reserve and commit. They tell an outage from an overloaded client."""

import time
from collections.abc import Awaitable, Callable, Generator
from typing import Any, TypeVar

from ._core import Core, Steps
from ._model import NS_PER_S, Answer, BusyError, Check, Reserved, Settled
from ._tasks import sleep

# The second attempt finds a free place, a restarted node or the next address.
_ATTEMPTS_MAX = 2
# Half of the default time to live.
_COMMIT_NS_MAX = 30 * NS_PER_S

_T = TypeVar("_T")

# It yields a call and receives its result, or yields a pause in seconds.
Plan = Generator[Steps[Any] | float, Any, _T]


def reserve_strictly(core: Core, check: Check, ttl_s: float | None) -> Plan[Reserved]:
    for _ in range(_ATTEMPTS_MAX):
        result = yield core.try_reserve(check, None, ttl_s, is_patient=True)
        if isinstance(result, Reserved):
            return result
        if (yield from _is_down(core)):
            return core.reserve_by_policy(check, result)
    return Reserved(Answer(False, retry_after_ns=NS_PER_S, silence=result), None, {}, None)


def should_repeat(core: Core, commit: Settled, started_ns: int) -> Plan[bool]:
    """A lost commit would count as a failure, so it is repeated while a node is alive."""
    if not commit.silence or core.clock_ns() - started_ns >= _COMMIT_NS_MAX:
        return False
    return not (yield from _is_down(core))


def _is_down(core: Core) -> Plan[bool]:
    """Waits until a node answers any frame, or counts as down."""
    mark = core.liveness.handle_silence(core.clock_ns())
    while (step := core.liveness.poll(mark, core.clock_ns())) not in ("alive", "down"):
        yield core.probe() if isinstance(step, str) else step
    return step == "down"


def follow(plan: Plan[_T], run: Callable[[Steps[Any]], object]) -> _T:
    try:
        step = next(plan)
        while True:
            if isinstance(step, Generator):
                step = plan.send(run(step))
            else:
                time.sleep(step)
                step = next(plan)
    except StopIteration as end:
        value: _T = end.value
        return value


async def follow_async(plan: Plan[_T], run: Callable[[Steps[Any]], Awaitable[object]]) -> _T:
    try:
        step = next(plan)
        while True:
            try:
                result = await (run(step) if isinstance(step, Generator) else sleep(step))
            except BusyError:
                result = "overloaded"
            step = plan.send(result)
    except StopIteration as end:
        value: _T = end.value
        return value
