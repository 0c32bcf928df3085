"""Remembers the application's answers to preflights (docs/connect/middleware.md#browsers)."""

from dataclasses import replace
from http import HTTPStatus
from typing import NamedTuple

from ._forwarding import Headers
from ._responses import Refusal

ANSWERS_MAX = 1024
ANSWER_BYTES_MAX = 2048
KEPT_S = 600

_ORIGIN = "access-control-allow-origin"
_EXPOSED = (
    "Retry-After, RateLimit, RateLimit-Policy,"
    " X-RateLimit-Limit, X-RateLimit-Remaining, X-RateLimit-Reset"
)


class CrossOriginCall(NamedTuple):
    """What a preflight asks about, and what the request after it does."""

    origin: str
    host: str
    path: str
    method: str
    headers: str = ""
    """Those that a preflight asks about. Applications often answer with just these."""


class PreflightMemory:
    """Threads may share it. The caller passes in the time."""

    def __init__(self) -> None:
        self._answers: dict[CrossOriginCall, tuple[float, Headers]] = {}

    def remember(self, call: CrossOriginCall, status: int, headers: Headers, now_s: float) -> None:
        """Notes how the application has answered the preflight of `call`."""
        named = [(name.lower(), value) for name, value in headers]
        kept = [it for it in named if it[0].startswith("access-control-") or it[0] == "vary"]
        size = sum(map(len, call)) + sum(len(name) + len(value) for name, value in kept)
        # The request after the preflight does not repeat its list of headers.
        for key in (call, call._replace(headers="")):
            self._answers.pop(key, None)
            if status // 100 == 2 and _ORIGIN in dict(kept) and size <= ANSWER_BYTES_MAX:
                if len(self._answers) >= ANSWERS_MAX:
                    self._answers.clear()
                self._answers[key] = (now_s + KEPT_S, kept)

    def replay(self, call: CrossOriginCall, now_s: float) -> Refusal | None:
        """The earlier answer to the preflight of `call`."""
        headers = self._recall(call, now_s)
        return Refusal(HTTPStatus.NO_CONTENT, list(headers), b"") if headers else None

    def make_readable(self, call: CrossOriginCall, refusal: Refusal, now_s: float) -> Refusal:
        """Lets the page read `refusal`, if the application has allowed `call`."""
        names = (_ORIGIN, "access-control-allow-credentials")
        headers = [it for it in self._recall(call, now_s) if it[0] in names]
        if headers:
            headers += [("vary", "Origin"), ("access-control-expose-headers", _EXPOSED)]
        return replace(refusal, headers=refusal.headers + headers)

    def _recall(self, call: CrossOriginCall, now_s: float) -> Headers:
        until_s, headers = self._answers.get(call, (now_s, []))
        return headers if now_s < until_s else []
