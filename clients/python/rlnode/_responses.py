"""The headers and the responses that the middleware sends for an answer."""

import json
from dataclasses import dataclass
from http import HTTPStatus

from ._core import log
from ._local import LOCAL_NAME
from ._model import NS_PER_S, Answer, Error, UnfitRequestError, divide_up

Headers = list[tuple[str, str]]

_QUOTA_EXCEEDED = "https://iana.org/assignments/http-problem-types#quota-exceeded"
_SINGLE_HEADERS = frozenset(("x-ratelimit-limit", "x-ratelimit-remaining", "x-ratelimit-reset"))


@dataclass(frozen=True, slots=True)
class Refusal:
    """A response in place of the application's."""

    status: HTTPStatus
    headers: Headers
    body: bytes


def limit_headers(answer: Answer) -> Headers:
    """The rate limit headers. Only a node's answer from a limit with a capacity has any."""
    if answer.silence or answer.limit is None:
        return []
    headers = [
        ("x-ratelimit-limit", str(answer.limit)),
        ("x-ratelimit-remaining", str(answer.remaining)),
    ]
    if answer.reset_at_ms is not None:
        headers.append(("x-ratelimit-reset", str(divide_up(answer.reset_at_ms, 1000))))
    if answer.headers:
        values = zip(("ratelimit", "ratelimit-policy"), answer.headers, strict=True)
        headers += [(name, value) for name, value in values if value]
    return headers


def added_headers(answer: Answer, own: Headers) -> Headers:
    """What to add to the application's `own` headers. Only the lists can describe two limiters."""
    headers = limit_headers(answer)
    if _SINGLE_HEADERS.isdisjoint(name.lower() for name, _ in own):
        return headers
    return [header for header in headers if header[0] not in _SINGLE_HEADERS]


def refuse_error(error: Error) -> Refusal:
    """The response to a request whose check has no answer."""
    if isinstance(error, UnfitRequestError):
        return _problem(HTTPStatus.BAD_REQUEST, str(error), [])
    log.error("%s", error)
    return _problem(HTTPStatus.INTERNAL_SERVER_ERROR, "the rate limiter rejected the check", [])


def refuse_answer(answer: Answer) -> Refusal:
    """The response to a denial. The body is that of the node's `GET /v1/auth`."""
    headers = limit_headers(answer)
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
    return _problem(HTTPStatus.TOO_MANY_REQUESTS, detail, headers, **fields)


def _problem(status: HTTPStatus, detail: str, headers: Headers, /, **fields: object) -> Refusal:
    """A response with problem details (RFC 9457)."""
    plain = {"type": "about:blank", "title": status.phrase, "status": status.value}
    body = json.dumps({**plain, "detail": detail, **fields}, separators=(",", ":")).encode()
    content = [("content-type", "application/problem+json"), ("content-length", str(len(body)))]
    return Refusal(status, [*content, *headers, ("cache-control", "no-store")], body)


def _to_ms(time_ns: int | None) -> int | None:
    return None if time_ns is None else divide_up(time_ns, 1_000_000)
