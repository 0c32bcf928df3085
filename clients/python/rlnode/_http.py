"""The rules of docs/connect/middleware.md, which ASGI and WSGI share. It does no I/O."""

import ipaddress
import re
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any

from ._address import parse_ip
from ._codec import ATTRIBUTES_MAX
from ._cors import CrossOriginCall, PreflightMemory
from ._model import Answer, Check, CredentialError, Error, UnfitRequestError
from ._paths import routed_endpoint
from ._responses import Headers, Refusal, added_headers, refuse_answer, refuse_error
from ._routing import log

WARN_EVERY_S = 10

_ANONYMOUS = "-"
_WITH_PORT = re.compile(r"\[(.+)\](?::\d+)?|([\d.]+):\d+")
_NAT64 = ipaddress.IPv6Network("64:ff9b::/96")
# Each network chooses where these addresses have the IPv4 address (RFC 8215).
_LOCAL_NAT64 = ipaddress.IPv6Network("64:ff9b:1::/48")


@dataclass(frozen=True, slots=True)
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
        cls, method: str, paths: list[bytes], ip: str | None, header: Callable[[str], str]
    ) -> "HttpRequest":
        """`header` returns the value of a header, or the empty text."""
        # Some proxies forward the caller's port, which differs for each connection.
        if ip and (match := _WITH_PORT.fullmatch(ip)):
            ip = match[1] or match[2]
        if not (origin := header("origin")):
            return cls(method, paths, ip, None, False)
        asked = header("access-control-request-method") if method == "OPTIONS" else ""
        headers = header("access-control-request-headers") if asked else ""
        path = paths[-1].decode("latin-1")
        call = CrossOriginCall(origin, header("host"), path, asked or method, headers)
        return cls(method, paths, ip, call, bool(asked))

    def to_checks(self, given: dict[str, Any], *, ignores_slash: bool = False) -> list[Check]:
        """Returns a check for each reading. `given` has the results of the user's functions."""
        key = given.get("key")
        if not key and self.ip and ("key" not in given or self.is_preflight):
            key = _network(self.ip)
        attributes = {**({"ip": self.ip} if self.ip else {}), **dict(given.get("attributes", {}))}
        if "endpoint" in given:
            endpoints = [given["endpoint"]]
        else:
            endpoints = [routed_endpoint(self.method, path) for path in self.paths]
            # A line break alone can also be the value of a parameter.
            lone = [it for it in self.paths if it.endswith(b"/\n")]
            endpoints += [routed_endpoint(self.method, path) + "%0A" for path in lone]
            if ignores_slash and len(attributes) < ATTRIBUTES_MAX:
                attributes.setdefault("path-ignores", "slash")
        cost = given.get("cost", 1)
        return [
            Check(
                key or _ANONYMOUS, it, cost=cost, attributes=attributes, details=True, headers=True
            )
            for it in endpoints
        ]


def _network(address: str) -> str:
    """The key of a client address. An IPv6 caller usually controls a whole /64."""
    ip = parse_ip(address) if ":" in address else None
    if not isinstance(ip, ipaddress.IPv6Address):
        return address if ip is None else str(ip)
    if ip in _NAT64:
        return str(ipaddress.IPv4Address(ip.packed[-4:]))
    return str(ip if ip in _LOCAL_NAT64 else ipaddress.IPv6Network((int(ip), 64), strict=False))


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

    def added_headers(self, answer: Answer, own: Headers) -> Headers:
        """What to add to the application's `own` headers."""
        return added_headers(answer, own) if self._has_headers else []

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

    def handle_response(self, request: HttpRequest, status: int, headers: Headers) -> None:
        """Takes note of the application's response."""
        if request.call and request.is_preflight:
            self._preflights.remember(request.call, status, headers, self._clock_s())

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
