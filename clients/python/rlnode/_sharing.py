"""Puts the checks of one turn of an asyncio loop into shared frames.

A frame for each would cost a busy server more CPU time than all the rest of its middleware.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial

from ._core import Core
from ._model import Answer, Check, Error
from ._routing import Steps

# So many calls in progress each have their own frame, because sharing takes two turns of the loop.
ALONE_MAX = 4
# The reply then has 4 KiB for the details and headers of each.
CHECKS_MAX = 16
# The largest record that shares a frame. So many of them fit in one.
RECORD_BYTES_MAX = 2048
# A deferred check delays its whole frame, so each notice stops the sharing for this long.
PAUSE_S = 10

_Results = list[Answer | Error]


@dataclass(slots=True)
class _Frame:
    calls: list[tuple[Check, bytes, asyncio.Future[Answer | Error]]] = field(default_factory=list)
    task: asyncio.Task[None] | None = None


class Sharing:
    """The shared frames of one event loop. Each has a task, which ends with its last caller."""

    def __init__(
        self,
        core: Core,
        loop: asyncio.AbstractEventLoop,
        follow: Callable[[Steps[_Results]], Awaitable[_Results]],
    ) -> None:
        self._core = core
        self._loop = loop
        self._follow = follow
        self._open: _Frame | None = None
        self._paused_until = 0.0

    def handle_notice(self) -> None:
        self._paused_until = time.monotonic() + PAUSE_S

    def to_record(self, check: Check) -> bytes | None:
        """Returns the record for `call`, or `None` if the check needs its own frame."""
        may_share = self._open or (
            self._core.may_share_frames and time.monotonic() >= self._paused_until
        )
        # A peek can stand in for a lost frame only if that has no other operation.
        if not may_share or check.op != "check":
            return None
        record = self._core.encode(check)
        return record if len(record) <= RECORD_BYTES_MAX else None

    async def call(self, check: Check, record: bytes) -> Answer:
        """Like `Core.call`."""
        frame = self._open
        if frame is None or len(frame.calls) == CHECKS_MAX:
            frame = self._open = _Frame()
            # The loop's own factory might be eager, and then send the frame before anyone joins.
            frame.task = asyncio.Task(self._send(frame), loop=self._loop)
            frame.task.add_done_callback(partial(self._end, frame))
        reply = self._loop.create_future()
        frame.calls.append((check, record, reply))
        try:
            result: Answer | Error = await reply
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
        results = await self._follow(self._core.call_together(list(checks), list(records)))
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
        if self._open is frame:
            self._open = None
