"""Counts failed requests while no node does (docs/connect/middleware.md#overload-and-outages)."""

import re
import threading
import time
from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from urllib.parse import unquote_to_bytes

from ._forwarding import Forward
from ._keys import address_key
from ._local import LOCAL_NAME
from ._model import NS_PER_S, Answer, Detail, Reason

FAILURES_MAX = 5
WINDOW_NS = 60 * NS_PER_S
# The table then takes at most 10 MB. A further entry replaces the oldest.
ENTRIES_MAX = 10_000
_NAME_LENGTH_MAX = 256

_Name = tuple[str, bytes]


class LocalFailures:
    """The recent failures of each address at each endpoint. Threads may share it."""

    def __init__(self, clock_ns: Callable[[], int] = time.monotonic_ns) -> None:
        self._clock_ns = clock_ns
        # The count and the end of its window. The window that ends first is first.
        self._entries: OrderedDict[_Name, tuple[int, int]] = OrderedDict()
        self._lock = threading.Lock()

    def admit(self, answer: Answer, request: Forward) -> tuple[Answer, Callable[[], None] | None]:
        """Reviews the default policy's `answer`. The function counts the request as a failure."""
        if not request.address:
            return answer, None
        # Routers answer HEAD with the handler of GET.
        method = request.method.lower().replace("head", "get").encode(errors="replace")
        endpoint = request.endpoint or method + b" " + unquote_to_bytes(request.paths[-1])
        # A router may ignore the case, and repeated or trailing slashes.
        path = re.sub(b"//+", b"/", endpoint.lower()).rstrip(b"/")
        name = address_key(request.address)[:_NAME_LENGTH_MAX], path[:_NAME_LENGTH_MAX]
        count, ends_at_ns = self._entries.get(name, (0, 0))
        if count >= FAILURES_MAX and (wait_ns := ends_at_ns - self._clock_ns()) > 0:
            reason: Reason = "limit"
            verdict = False, LOCAL_NAME, reason, FAILURES_MAX, 0, wait_ns, wait_ns, 0
            answer = Answer(*verdict, details=(Detail(*verdict),), silence=answer.silence)
        return answer, partial(self._count, name)

    def _count(self, name: _Name) -> None:
        with self._lock:
            now_ns = self._clock_ns()
            count, ends_at_ns = self._entries.get(name, (0, now_ns))
            if ends_at_ns <= now_ns:
                self._entries.pop(name, None)
                count, ends_at_ns = 0, now_ns + WINDOW_NS
            self._entries[name] = count + 1, ends_at_ns
            if len(self._entries) > ENTRIES_MAX:
                self._entries.popitem(last=False)
