//! Builds the rate limit headers, and the responses to requests that do not pass. Both match those
//! of a node's `GET /v1/auth`.

use std::time::Duration;

use bytes::Bytes;
use client::internals::clock;
use client::{Answer, RateLimitFields};
use http::header::{CACHE_CONTROL, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use limiter::internals::ServiceLimit;
use limiter::{Reason, Verdict, Wait};
use serde_json::{Value, json};
use wire::problem::{ABOUT_BLANK, DenialText, MEDIA_TYPE};

use crate::backend::NoDecision;

/// The size limit of both `RateLimit` headers. Proxies commonly allow 4 KiB for all headers.
const LISTS_BYTES_MAX: usize = 2 * 1024;
const LIMIT: HeaderName = HeaderName::from_static("x-ratelimit-limit");
const REMAINING: HeaderName = HeaderName::from_static("x-ratelimit-remaining");
const RESET: HeaderName = HeaderName::from_static("x-ratelimit-reset");
const STATE: HeaderName = HeaderName::from_static("ratelimit");
const POLICY: HeaderName = HeaderName::from_static("ratelimit-policy");

/// The headers that describe the caller's quota.
pub(crate) type HeaderLines = Vec<(HeaderName, HeaderValue)>;

/// The headers of a node's default dialects, for a decision in this process.
pub(crate) fn lines_of(
    answer: &Answer,
    verdict: &Verdict<'_>,
    limits: &[ServiceLimit<'_>],
) -> HeaderLines {
    let fields = RateLimitFields::of(verdict, limits, LISTS_BYTES_MAX);
    let mut lines = HeaderLines::with_capacity(5);
    if let Some((limit, remaining)) =
        answer.limit.zip(answer.remaining).filter(|_| !fields.hides_quota)
    {
        let reset_s = answer.reset_at.map(|at| clock::to_unix_ns(at).div_ceil(1_000_000_000));
        lines.extend([(LIMIT, limit.into()), (REMAINING, remaining.into())]);
        lines.extend(reset_s.map(|seconds| (RESET, seconds.into())));
    }
    for (name, list) in [(STATE, fields.state), (POLICY, fields.policy)] {
        if !list.is_empty() {
            lines.push((name, list.try_into().expect("the items are printable ASCII")));
        }
    }
    lines
}

/// Parses the headers in a node's answer. The values share the memory of `text`.
pub(crate) fn parse_lines(text: Vec<u8>) -> HeaderLines {
    let text = Bytes::from(text);
    let mut parts = text.split(|byte| *byte == b'\n');
    let next_line = || {
        let name = parts.next()?;
        let known = [LIMIT, REMAINING, RESET, STATE, POLICY]
            .into_iter()
            .find(|it| it.as_str().as_bytes() == name);
        let name = known.or_else(|| HeaderName::from_lowercase(name).ok())?;
        Some((name, HeaderValue::from_maybe_shared(text.slice_ref(parts.next()?)).ok()?))
    };
    std::iter::from_fn(next_line).collect()
}

/// Adds `lines` to a response. The application or an inner layer may have added its own. The `RateLimit`
/// lists then name the limits of both, and the other headers of a family stay as they are.
pub(crate) fn add_headers(headers: &mut HeaderMap, lines: HeaderLines) {
    let family_of = |name: &HeaderName| {
        let family =
            ["x-ratelimit-", "ratelimit-"].iter().position(|it| name.as_str().starts_with(it));
        family.filter(|_| {
            ["-limit", "-remaining", "-reset"].iter().any(|it| name.as_str().ends_with(it))
        })
    };
    let mut is_taken = [false; 2];
    headers.keys().filter_map(family_of).for_each(|family| is_taken[family] = true);
    for (name, value) in lines {
        if !family_of(&name).is_some_and(|family| is_taken[family]) {
            headers.append(name, value);
        }
    }
}

/// The response to a denied request, without the rate limit headers. `own` is the application's.
pub(crate) fn denial(
    answer: &Answer,
    status: StatusCode,
    own: Option<Response<String>>,
) -> Response<String> {
    refusal(
        own.unwrap_or_else(|| denial_problem(answer, status)),
        to_wait(answer.retry_after).to_secs(),
    )
}

fn denial_problem(answer: &Answer, status: StatusCode) -> Response<String> {
    let retry_after = to_wait(answer.retry_after);
    let text = DenialText::new(&answer.limit_name, answer.reason, retry_after.to_ms());
    let violated = answer.details.iter().filter(|detail| !detail.shadow && !detail.allowed);
    let body = json!({
        "type": text.kind,
        "title": text.title,
        "status": status.as_u16(),
        "detail": text.detail,
        "violated-policies": violated.map(|detail| &detail.limit_name).collect::<Vec<_>>(),
        "limit_name": answer.limit_name,
        "limit": answer.limit,
        "remaining": answer.remaining,
        "reset_after_ms": to_wait(answer.reset_after).to_ms(),
        "retry_after_ms": retry_after.to_ms(),
        "reason": answer.reason.map_or("unknown", Reason::as_str),
    });
    problem(status, &body)
}

/// The response to a request without a decision.
pub(crate) fn failure(why: &NoDecision) -> Response<String> {
    let (status, detail, retry_after_s) = match why {
        NoDecision::TooLarge => {
            (StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, "the request's head is too large", None)
        }
        NoDecision::Ambiguous(detail) => (StatusCode::BAD_REQUEST, &**detail, None),
        NoDecision::Unavailable => {
            (StatusCode::SERVICE_UNAVAILABLE, "the rate limiter does not answer", Some(1))
        }
        NoDecision::Misconfigured(detail) => (StatusCode::INTERNAL_SERVER_ERROR, &**detail, None),
    };
    let body = json!({
        "type": ABOUT_BLANK,
        "title": status.canonical_reason(),
        "status": status.as_u16(),
        "detail": detail,
    });
    refusal(problem(status, &body), retry_after_s)
}

fn problem(status: StatusCode, body: &Value) -> Response<String> {
    let mut response = Response::new(body.to_string());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
    response
}

/// Adds the headers of every refusal, unless `response` has them.
fn refusal(mut response: Response<String>, retry_after_s: Option<u64>) -> Response<String> {
    let headers = response.headers_mut();
    headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    if let Some(seconds) = retry_after_s {
        headers.entry(RETRY_AFTER).or_insert(seconds.max(1).into());
    }
    response
}

fn to_wait(duration: Option<Duration>) -> Wait {
    duration.map_or(Wait::NEVER, |duration| Wait::from_ns(clock::to_ns(duration)))
}
