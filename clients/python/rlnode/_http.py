"""The rules of docs/connect/middleware.md, which ASGI and WSGI share. It does no I/O."""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any

from ._codec import ATTRIBUTES_MAX
from ._cors import CrossOriginCall, PreflightMemory
from ._keys import ANONYMOUS, address_key, without_port
from ._model import Answer, Check, CredentialError, Error, UnfitRequestError
from ._paths import routed_endpoints
from ._responses import Headers, Refusal, limit_headers, refuse_answer, refuse_error
from ._routing import log

WARN_EVERY_S = 10

Lines = Callable[[Any, bytes], list[bytes]]
"""Returns the lines of a header in a scope or an environ. The name is in lower case."""


@dataclass(slots=True)
class HttpRequest:
    """What the middleware reads from a scope or an environ."""

    method: str
    paths: list[bytes]
    """The decoded path in each of its readings."""
    ip: str | None
    call: CrossOriginCall | None
    is_preflight: bool

    @classmethod
    def read(
        cls, method: str, paths: list[bytes], ip: str | None, source: object, lines: Lines
    ) -> "HttpRequest":
        """`source` is the scope or the environ."""
        ip = ip and without_port(ip)
        if not ((origins := lines(source, b"origin")) and origins[0]):
            return cls(method, paths, ip, None, False)
        is_options = method == "OPTIONS"
        asked = _first(lines(source, b"access-control-request-method")) if is_options else ""
        headers = _first(lines(source, b"access-control-request-headers")) if asked else ""
        host, path = _first(lines(source, b"host")), paths[-1].decode("latin-1")
        call = CrossOriginCall(_first(origins), host, path, asked or method, headers)
        return cls(method, paths, ip, call, bool(asked))

    def to_checks(self, given: dict[str, Any], *, ignores_slash: bool = False) -> list[Check]:
        """Returns a check for each reading. `given` has the results of the user's functions."""
        key = given.get("key")
        if not key:
            is_by_address = "key" not in given or self.is_preflight
            key = address_key(self.ip) if self.ip and is_by_address else ANONYMOUS
        attributes: dict[str, str | bytes] = {"ip": self.ip} if self.ip else {}
        if "attributes" in given:
            attributes.update(given["attributes"])
        if "endpoint" in given:
            endpoints = [given["endpoint"]]
        else:
            endpoints = routed_endpoints(self.method, self.paths)
            if ignores_slash and len(attributes) < ATTRIBUTES_MAX:
                attributes.setdefault("path-ignores", "slash")
        cost = given.get("cost", 1)
        return [
            Check(key, it, cost=cost, attributes=attributes, details=True, headers=True)
            for it in endpoints
        ]


def _first(lines: list[bytes]) -> str:
    return lines[0].decode("latin-1") if lines else ""


def to_peeks(readings: Sequence[Check]) -> list[Check]:
    """The peeks whose answers `choose` needs."""
    return [replace(check, op="peek", headers=False) for check in readings]


def choose(readings: list[Check], peeked: Sequence[Answer | Error]) -> list[Check]:
    """Returns the first reading that meets the limits of all, or else all."""
    # A caller must not shed a reading by its length.
    for error in peeked:
        if isinstance(error, UnfitRequestError):
            raise error
    answers = [it for it in peeked if isinstance(it, Answer) and not it.silence]
    if len(answers) < len(readings):
        return readings
    limits = [{detail.limit_name for detail in answer.details} for answer in answers]
    union = set().union(*limits)
    if union in limits and not any(answer.details_cut for answer in answers):
        return [readings[limits.index(union)]]
    return readings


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

    def handle_credential_error(self, error: CredentialError) -> None:
        """Reports why the policy decides."""
        if (now_s := self._clock_s()) >= self._report_at_s:
            self._report_at_s = now_s + WARN_EVERY_S
            log.error("%s; the policy for a silent node decides meanwhile", str(error))

    def handle_answer(self, request: HttpRequest, answer: Answer) -> Refusal | None:
        """Returns the response to send instead of running the application, if any."""
        if answer.silence:
            self._warn_of_silence(answer)
        if answer.allowed and answer.delay_ns is not None:
            return None
        return self._for_browser(request, refuse_answer(answer, has_headers=self._has_headers))

    def handle_response(
        self, request: HttpRequest, answer: Answer, status: int, headers: Headers
    ) -> Headers:
        """Takes note of the application's response, and returns the headers to add to it."""
        if request.is_preflight and request.call:
            self._preflights.remember(request.call, status, headers, self._clock_s())
        return limit_headers(answer, headers) if self._has_headers else []

    def _for_browser(self, request: HttpRequest, refusal: Refusal) -> Refusal:
        if request.call is None:
            return refusal
        if request.is_preflight:
            return self._preflights.replay(request.call, self._clock_s()) or refusal
        return self._preflights.make_readable(request.call, refusal, self._clock_s())

    def _warn_of_silence(self, answer: Answer) -> None:
        self._unanswered += 1
        if (now_s := self._clock_s()) >= self._warn_at_s:
            count, self._unanswered, self._warn_at_s = self._unanswered, 0, now_s + WARN_EVERY_S
            message = "the node does not answer (%s); requests decided without a node: %d"
            log.warning(message, answer.silence, count)
