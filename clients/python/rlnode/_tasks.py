"""Events and background tasks that work on asyncio and on trio."""

import asyncio
import sys
from collections.abc import Callable, Coroutine
from contextlib import suppress
from contextvars import copy_context

# A loop keeps only weak references to its tasks.
_tasks: set[asyncio.Task[None]] = set()


class Event:
    """A flag that tasks can wait for."""

    def __init__(self) -> None:
        self._event = (asyncio if running_loop() else sys.modules["trio"]).Event()

    @property
    def is_set(self) -> bool:
        return bool(self._event.is_set())

    def set(self) -> None:
        self._event.set()

    async def wait(self, time_s: float | None = None) -> bool:
        """Returns whether the flag was set within that time."""
        if time_s is None or self._event.is_set():
            await self._event.wait()
        elif running_loop():
            with suppress(asyncio.TimeoutError):
                await asyncio.wait_for(self._event.wait(), time_s)
        else:
            with sys.modules["trio"].move_on_after(time_s):
                await self._event.wait()
        return self.is_set


def spawn(work: Callable[[], Coroutine[None, None, None]]) -> Callable[[], object]:
    """Starts `work`, which must not raise, and returns the function that cancels it.

    The work goes on if its caller is cancelled. A nursery would end it, and would also wrap the
    application's exceptions in a group.
    """
    if loop := running_loop():
        task = loop.create_task(work())
        _tasks.add(task)
        task.add_done_callback(_tasks.discard)
        return task.cancel
    import trio

    scope = trio.CancelScope()

    async def run() -> None:
        with scope:
            await work()

    trio.lowlevel.spawn_system_task(run, context=copy_context())
    return scope.cancel


def running_loop() -> asyncio.AbstractEventLoop | None:
    """Returns `None` on trio."""
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        if "trio" in sys.modules:
            return None
        raise
