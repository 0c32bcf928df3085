"""The rules of docs/connect/middleware.md, which ASGI and WSGI share. It does no I/O."""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from ._codec import to_bytes
from ._cors import CrossOriginCall, PreflightMemory
from ._forwarding import Forward, Headers, Verdict
from ._keys import ANONYMOUS
from ._model import Answer, Error, InvalidCheckError
from ._responses import Refusal, limit_headers, refuse_error, refuse_verdict
from ._routing import log

WARN_EVERY_S = 10

Lines = Callable[[Any, bytes], list[bytes]]
"""Returns the lines of a header in a scope or an environ. The name is in lower case."""


@dataclass(slots=True)
class HttpRequest(Forward):
    """What the middleware reads from a scope or an environ."""

    call: CrossOriginCall | None = None
    is_preflight: bool = False

    def handle_origin(self, origin: bytes, lines: Lines) -> None:
        """Takes note of a request that has the header `Origin`."""
        asked = headers = ""
        if self.method == "OPTIONS":
            asked = _first(lines(self.source, b"access-control-request-method"))
        if asked:
            headers = _first(lines(self.source, b"access-control-request-headers"))
        texts = origin.decode("latin-1"), self.host.decode("latin-1"), self.paths[0].decode()
        self.call = CrossOriginCall(*texts, asked or self.method, headers)
        self.is_preflight = bool(asked)

    def handle_key_header(self, name: bytes, lines: list[bytes]) -> None:
        """Leaves it to the node to read the key in these lines."""
        if any(lines):
            self.key_header, self.key_lines = name, lines
        else:
            self._handle_no_key()

    def handle_option(self, name: str, value: Any) -> None:
        """Takes the result of one of the user's functions, or raises `InvalidCheckError`."""
        if name == "key" and not value:
            self._handle_no_key()
        elif name == "key":
            self.key = to_bytes(value)
        elif name == "endpoint":
            self.endpoint = to_bytes(value)
        elif name == "attributes":
            self.attributes = dict(value)
        elif value is None:
            raise InvalidCheckError("the cost is `None`; return an integer or a mapping of units")
        else:
            self.cost = value

    def _handle_no_key(self) -> None:
        """A browser sends no key with a preflight, which therefore counts as without the option."""
        self.key = b"" if self.is_preflight else ANONYMOUS.encode()


def _first(lines: list[bytes]) -> str:
    return lines[0].decode("latin-1") if lines else ""


class Responder:
    """Decides the response to an answer. Threads may share it: a race repeats a warning at most."""

    def __init__(
        self, clock_s: Callable[[], float] = time.monotonic, *, has_headers: bool = True
    ) -> None:
        self._has_headers = has_headers
        self._clock_s = clock_s
        self._preflights = PreflightMemory()
        self._unanswered = 0
        self._warn_at_s = self._report_at_s = clock_s()
        self._repeat_at_s: dict[str, float] = {}

    def warn(self, template: str, *values: object) -> None:
        """Logs a warning, unless one with that template is recent."""
        now_s = self._clock_s()
        if now_s >= self._repeat_at_s.get(template, now_s):
            self._repeat_at_s[template] = now_s + WARN_EVERY_S
            log.warning(template, *values)

    def handle_own_refusal_error(self, error: Exception) -> None:
        """Reports why the caller gets the standard refusal."""
        self.warn("`on_denied` failed with %r, so the standard refusal is sent", error)

    def refuse_error(self, request: HttpRequest, error: Error) -> Refusal:
        """Returns the response to a request whose check has no answer."""
        return self._for_browser(request, refuse_error(error))

    def handle_verdict(self, request: HttpRequest, verdict: Verdict) -> Refusal | None:
        """Returns the response to send instead of running the application, if any."""
        answer = verdict.answer
        if answer.silence:
            self._warn_of_silence(answer, verdict.detail)
        if answer.allowed and answer.delay_ns is not None:
            return None
        return self._for_browser(request, refuse_verdict(verdict, has_headers=self._has_headers))

    def handle_response(
        self, request: HttpRequest, verdict: Verdict, status: int, headers: Headers
    ) -> Sequence[tuple[str, str]]:
        """Takes note of the application's response, and returns the headers to add to it."""
        if request.is_preflight and request.call:
            self._preflights.remember(request.call, status, headers, self._clock_s())
        return limit_headers(verdict.lines, headers) if self._has_headers else ()

    def _for_browser(self, request: HttpRequest, refusal: Refusal) -> Refusal:
        if request.call is None:
            return refusal
        if request.is_preflight:
            return self._preflights.replay(request.call, self._clock_s()) or refusal
        return self._preflights.make_readable(request.call, refusal, self._clock_s())

    def _warn_of_silence(self, answer: Answer, detail: str) -> None:
        now_s = self._clock_s()
        if detail and now_s >= self._report_at_s:
            self._report_at_s = now_s + WARN_EVERY_S
            log.error("%s; the policy for a silent node decides meanwhile", detail)
        self._unanswered += 1
        if now_s >= self._warn_at_s:
            count, self._unanswered, self._warn_at_s = self._unanswered, 0, now_s + WARN_EVERY_S
            message = "the node does not answer (%s); requests decided without a node: %d"
            log.warning(message, answer.silence, count)
