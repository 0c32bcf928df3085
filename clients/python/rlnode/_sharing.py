"""Puts the checks of one turn of an asyncio loop into shared frames.

A frame for each would cost a busy server more CPU time than all the rest of its middleware.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from ._core import Core
from ._forwarding import Forward
from ._model import Check, Error
from ._routing import Steps

# So many calls in progress each have their own frame, because sharing takes two turns of the loop.
ALONE_MAX = 4
# The reply then has 4 KiB for the details and headers of each.
CHECKS_MAX = 16
# The largest record that shares a frame. So many of them fit in one.
RECORD_BYTES_MAX = 2048
# A deferred check delays its whole frame, so each notice stops the sharing for this long.
PAUSE_S = 10


@dataclass(slots=True)
class _Frame:
    """It has either checks, whose results are answers, or forwarded requests with verdicts."""

    is_forwarded: bool
    calls: list[tuple[Any, bytes, asyncio.Future[Any]]] = field(default_factory=list)
    task: asyncio.Task[None] | None = None


class Sharing:
    """The shared frames of one event loop. Each has a task, which ends with its last caller."""

    def __init__(
        self,
        core: Core,
        loop: asyncio.AbstractEventLoop,
        follow: Callable[[Steps[Any]], Awaitable[Any]],
    ) -> None:
        self._core = core
        self._loop = loop
        self._follow = follow
        # The frames that calls may still join, by `is_forwarded`.
        self._open: dict[bool, _Frame] = {}
        self._paused_until = 0.0

    def handle_notice(self) -> None:
        self._paused_until = time.monotonic() + PAUSE_S

    def to_record(self, check: Check | Forward) -> bytes | None:
        """Returns the record for `call`, or `None` if the check needs its own frame."""
        may_share = self._open or (
            self._core.may_share_frames and time.monotonic() >= self._paused_until
        )
        # A peek can stand in for a lost frame only if that has no other operation.
        is_check = check.estimate is None if isinstance(check, Forward) else check.op == "check"
        if not (may_share and is_check):
            return None
        record = self._core.encode(check)
        return record if len(record) <= RECORD_BYTES_MAX else None

    async def call(self, check: Check | Forward, record: bytes) -> Any:
        """Like `Core.call` or `Core.forward`."""
        is_forwarded = isinstance(check, Forward)
        frame = self._open.get(is_forwarded)
        if frame is None or len(frame.calls) == CHECKS_MAX:
            frame = self._open[is_forwarded] = _Frame(is_forwarded)
            # The loop's own factory might be eager, and then send the frame before anyone joins.
            frame.task = asyncio.Task(self._send(frame), loop=self._loop)
            frame.task.add_done_callback(partial(self._end, frame))
        reply = self._loop.create_future()
        frame.calls.append((check, record, reply))
        try:
            result = await reply
        except asyncio.CancelledError:
            if frame.task and all(it.done() for _, _, it in frame.calls):
                self._seal(frame)
                frame.task.cancel()
            raise
        if isinstance(result, Error):
            raise result
        return result

    async def _send(self, frame: _Frame) -> None:
        self._seal(frame)
        # A caller that is cancelled already spends nothing.
        if not (calls := [it for it in frame.calls if not it[2].done()]):
            return
        checks, records, replies = zip(*calls, strict=True)
        together = self._core.forward_together if frame.is_forwarded else self._core.call_together
        results = await self._follow(together(list(checks), list(records)))
        for reply, result in zip(replies, results, strict=True):
            if not reply.done():
                reply.set_result(result)

    def _end(self, frame: _Frame, task: asyncio.Task[None]) -> None:
        """No caller may wait for ever, even if the task was cancelled before its start."""
        self._seal(frame)
        frame.task = None
        error = None if task.cancelled() else task.exception()
        for _, _, reply in frame.calls if error or task.cancelled() else ():
            if error and not reply.done():
                reply.set_exception(error)
            else:
                reply.cancel()

    def _seal(self, frame: _Frame) -> None:
        if self._open.get(frame.is_forwarded) is frame:
            del self._open[frame.is_forwarded]
