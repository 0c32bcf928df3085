//! Builds the rate limit headers, and the responses to requests that do not pass. Both match those
//! of a node's `GET /v1/auth`.

use std::time::Duration;

use client::internals::clock;
use client::{Answer, RateLimitFields, Source};
use http::header::{CACHE_CONTROL, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use limiter::{Reason, Wait};
use serde_json::{Value, json};
use wire::problem::{ABOUT_BLANK, DenialText, MEDIA_TYPE};

use crate::backend::NoDecision;

/// Adds the headers that describe the caller's quota. A fallback's answer says nothing about it.
///
/// An inner layer may have added its own. The `RateLimit` lists then name the limits of both, and
/// the `X-RateLimit-*` headers of the inner layer stay.
pub(crate) fn add_headers(headers: &mut HeaderMap, answer: &Answer, fields: RateLimitFields) {
    const SINGLE: [&str; 3] = ["x-ratelimit-limit", "x-ratelimit-remaining", "x-ratelimit-reset"];
    let [limit_name, remaining_name, reset_name] = SINGLE;
    if answer.source == Source::Node
        && !fields.hides_quota
        && let Some((limit, remaining)) = answer.limit.zip(answer.remaining)
        && !SINGLE.iter().any(|name| headers.contains_key(*name))
    {
        headers.insert(limit_name, limit.into());
        headers.insert(remaining_name, remaining.into());
        if let Some(reset_at) = answer.reset_at {
            let unix_s = clock::to_unix_ns(reset_at).div_ceil(1_000_000_000);
            headers.insert(reset_name, unix_s.into());
        }
    }
    for (name, list) in [("ratelimit", fields.state), ("ratelimit-policy", fields.policy)] {
        if !list.is_empty() {
            headers.append(name, list.try_into().expect("the items are printable ASCII"));
        }
    }
}

/// The response to a denied request, without the rate limit headers. `own` is the application's.
pub(crate) fn denial(answer: &Answer, own: Option<Response<String>>) -> Response<String> {
    refusal(own.unwrap_or_else(|| denial_problem(answer)), to_wait(answer.retry_after).to_secs())
}

fn denial_problem(answer: &Answer) -> Response<String> {
    let (status, retry_after) = (StatusCode::TOO_MANY_REQUESTS, to_wait(answer.retry_after));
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
            (StatusCode::BAD_REQUEST, "the key or the path is too long; send a shorter one", None)
        }
        NoDecision::DotSegment => {
            (StatusCode::BAD_REQUEST, "the path has a `.` or `..` segment; resolve it", None)
        }
        NoDecision::AmbiguousKey => {
            (StatusCode::BAD_REQUEST, "the key header has two different keys; send one", None)
        }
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
