"""Lets one test drive the blocking and the asyncio style."""

import asyncio
import inspect
from collections.abc import Callable
from typing import Any

Connect = Callable[..., Any]


class Awaiting:
    """Gives an `AsyncClient` or an `AsyncReservation` the interface of its blocking twin."""

    def __init__(self, target: object, loop: asyncio.AbstractEventLoop) -> None:
        self._target, self._loop = target, loop

    def __getattr__(self, name: str) -> Any:
        member = getattr(self._target, name)
        if not inspect.iscoroutinefunction(member):
            return member
        return lambda *args, **options: self._loop.run_until_complete(member(*args, **options))
