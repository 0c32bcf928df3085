"""The headers and the responses that the middleware sends for an answer."""

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from http import HTTPStatus

from ._forwarding import Headers, Verdict
from ._local import LOCAL_NAME
from ._model import NS_PER_S, Error, UnfitRequestError, divide_up
from ._routing import log

PlainResponse = tuple[int, Mapping[str, str], str | bytes]

ABANDONED = 499

_QUOTA_EXCEEDED = "https://iana.org/assignments/http-problem-types#quota-exceeded"
_JSON = json.JSONEncoder(separators=(",", ":"))
_HEADER_NAME = re.compile(r"[\w!#$%&'*+.^`|~-]+", re.ASCII)
_HEADER_VALUE = re.compile(r"[\t -~\x80-\xff]*")
_FAMILY = re.compile(r"x-ratelimit-|ratelimit-(?=(?:limit|remaining|reset)$)")


@dataclass(frozen=True, slots=True)
class Refusal:
    """A response in place of the application's."""

    status: int
    headers: Headers
    body: bytes
    is_denial: bool = False
    """Whether a limit or a rule has denied the request, so that `on_denied` may replace it."""


def limit_headers(lines: Sequence[tuple[str, str]], own: Headers) -> Sequence[tuple[str, str]]:
    """The node's `lines` that may join a response's `own` headers.

    If those describe another limiter, only `RateLimit` and `RateLimit-Policy` have room for both.
    """
    for name, _ in own:
        if "ratelimit-" in name.lower() and (family := _family(name.lower())):
            lines = [it for it in lines if _family(it[0]) != family]
    return lines


def _family(name: str) -> str | None:
    return match[0] if (match := _FAMILY.match(name)) else None


def refuse_abandoned() -> Refusal:
    """The response to a caller that has left a queue. The status is nginx's, and is for the log."""
    return Refusal(ABANDONED, [("content-type", "text/plain"), ("content-length", "0")], b"")


def refuse_error(error: Error) -> Refusal:
    """The response to a request whose check has no answer."""
    if isinstance(error, UnfitRequestError):
        return _problem(HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE, str(error), [])
    log.error("%s", error)
    return _problem(HTTPStatus.INTERNAL_SERVER_ERROR, "the rate limiter rejected the check", [])


def refuse_verdict(verdict: Verdict, *, has_headers: bool) -> Refusal:
    """The response to a request that may not pass. A denial has the body of `GET /v1/auth`."""
    if verdict.status == HTTPStatus.BAD_REQUEST:
        return _problem(verdict.status, verdict.detail, [])
    answer = verdict.answer
    headers = list(verdict.lines) if has_headers else []
    if answer.retry_after_ns is not None:
        headers.append(("retry-after", str(max(divide_up(answer.retry_after_ns, NS_PER_S), 1))))
    if answer.silence and answer.limit_name != LOCAL_NAME:
        return _problem(HTTPStatus.SERVICE_UNAVAILABLE, "the rate limiter does not answer", headers)

    is_quota = answer.reason in ("limit", "share", "isolated", "full")
    fields = {
        "type": _QUOTA_EXCEEDED if is_quota else "about:blank",
        "title": "Request cannot be satisfied as assigned quota has been exceeded"
        if is_quota
        else "Request is denied",
        "violated-policies": [
            detail.limit_name for detail in answer.details if not (detail.allowed or detail.shadow)
        ],
        "limit_name": answer.limit_name,
        "limit": answer.limit,
        "remaining": answer.remaining,
        "reset_after_ms": _to_ms(answer.reset_after_ns),
        "retry_after_ms": (retry_ms := _to_ms(answer.retry_after_ns)),
        "reason": answer.reason,
    }
    by = f" by `{answer.limit_name}`" if answer.limit_name else ""
    advice = "no wait helps" if retry_ms is None else f"it would pass in {retry_ms} ms"
    detail = f"denied{by} ({answer.reason or 'unknown'}); {advice}"
    # A local limit has no status, and a turn in a queue that never comes may have 200.
    status = verdict.status if verdict.status > 400 else HTTPStatus.TOO_MANY_REQUESTS
    return _problem(status, detail, headers, **fields)


def from_plain(response: PlainResponse) -> Refusal:
    """The response with that status, those headers and that body."""
    status, named, body = response
    headers = {"content-type": "text/plain; charset=utf-8"}
    headers.update((name.lower(), value) for name, value in named.items())
    return Refusal(status, list(headers.items()), body.encode() if isinstance(body, str) else body)


def complete_refusal(own: Refusal, standard: Refusal) -> Refusal:
    """Adds the headers that the application's `own` refusal lacks.

    Raises:
        ValueError: A server could not send it.
    """
    if own.status not in range(200, 600) or not isinstance(own.body, bytes):
        raise ValueError("a response needs a status from 200 to 599, and text or bytes as its body")
    for name, value in own.headers:
        if not (_HEADER_NAME.fullmatch(name) and _HEADER_VALUE.fullmatch(value)):
            raise ValueError(f"the header `{name}` has an invalid character")
    taken = {name.lower() for name, _ in own.headers} - {"vary"}
    offered = [it for it in standard.headers if not it[0].startswith("content-")]
    offered.append(("content-length", str(len(own.body))))
    return Refusal(own.status, own.headers + [it for it in offered if it[0] not in taken], own.body)


def _problem(status: int, detail: str, headers: Headers, /, **fields: object) -> Refusal:
    """A response with problem details (RFC 9457). Only a denial has further `fields`."""
    title = fields.get("title") or HTTPStatus(status).phrase
    plain = {"type": "about:blank", "title": title, "status": int(status)}
    body = _JSON.encode({**plain, "detail": detail, **fields}).encode()
    content = [("content-type", "application/problem+json"), ("content-length", str(len(body)))]
    return Refusal(status, [*content, *headers, ("cache-control", "no-store")], body, bool(fields))


def _to_ms(time_ns: int | None) -> int | None:
    return None if time_ns is None else divide_up(time_ns, 1_000_000)
