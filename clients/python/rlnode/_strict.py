"""The middleware's reserve. The policy answers it only in an outage, which no caller can cause."""

import time
from collections.abc import Awaitable, Callable, Generator
from typing import Any

from ._core import Core, Steps
from ._model import NS_PER_S, Answer, BusyError, Check, Reserved
from ._tasks import sleep

# The second attempt finds a free place, a restarted node or the next address.
_ATTEMPTS_MAX = 2

# It yields a call and receives its result, or yields a pause in seconds.
Plan = Generator[Steps[Any] | float, Any, Reserved]


def reserve_strictly(core: Core, check: Check, ttl_s: float | None) -> Plan:
    for _ in range(_ATTEMPTS_MAX):
        result = yield core.try_reserve(check, None, ttl_s, is_patient=True)
        if isinstance(result, Reserved):
            return result
        mark = core.liveness.handle_silence(core.clock_ns())
        while (step := core.liveness.poll(mark, core.clock_ns())) != "alive":
            if step == "down":
                return core.reserve_by_policy(check, result)
            yield core.probe() if isinstance(step, str) else step
    return Reserved(Answer(False, retry_after_ns=NS_PER_S, silence=result), None, {}, None)


def follow(plan: Plan, run: Callable[[Steps[Any]], object]) -> Reserved:
    try:
        step = next(plan)
        while True:
            if isinstance(step, Generator):
                step = plan.send(run(step))
            else:
                time.sleep(step)
                step = next(plan)
    except StopIteration as end:
        reserved: Reserved = end.value
        return reserved


async def follow_async(plan: Plan, run: Callable[[Steps[Any]], Awaitable[object]]) -> Reserved:
    try:
        step = next(plan)
        while True:
            try:
                result = await (run(step) if isinstance(step, Generator) else sleep(step))
            except BusyError:
                result = "overloaded"
            step = plan.send(result)
    except StopIteration as end:
        reserved: Reserved = end.value
        return reserved
