//! `GET /v1/auth`: decides the request that a gateway forwards.
//!
//! `forwarded.rs` parses the request, and `node/headers.rs` builds the headers.

use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use config::Dialect;
use config::wait::DEFAULT_MAX_WAIT;
use limiter::Decision;
use wire::forwarded::Spellings;
use wire::path::Paths;

use super::forwarded::{Forwarded, parse_forwarded};
use super::problem::ProblemDetails;
use super::response_headers::add_rate_limit_headers;
use super::routes::{measured, refuse_invalid, refuse_undecided, warn_of_refusal};
use crate::node::headers::rate_limit_headers;
use crate::node::labels::ListenerKind;
use crate::node::odd_path::OddPath;
use crate::node::{Node, Submission, Undecided};

/// Answers a request. The response may take over the memory of `headers`.
pub(super) async fn answer(node: &Node, query: &str, headers: &mut HeaderMap) -> Response {
    measured(node, async |now_ns| decide(node, now_ns, query, headers).await).await
}

async fn decide(node: &Node, mut now_ns: u64, query: &str, headers: &mut HeaderMap) -> Response {
    let Forwarded { mut check, denied } = match parse_forwarded(query, headers) {
        Ok(forwarded) => forwarded,
        Err(error) => {
            warn_of_refusal(node, &error);
            return refuse_invalid(node, error);
        }
    };
    let (dialects, paths) = {
        let settings = node.settings();
        check = check.with_paths(settings.paths);
        (settings.headers, settings.paths)
    };
    check.details = has_body(denied) || dialects.has(Dialect::RateLimit06);
    let mut limits = dialects.lists_limits().then(Vec::new);
    // A gateway may time out after a few milliseconds, unless it sends `max_wait_ms`.
    let max_wait = Some(check.max_wait_or(DEFAULT_MAX_WAIT));
    let listener = ListenerKind::Http;
    let spellings = Spellings::of(&check.endpoint).filter(|_| paths == Paths::Normal);
    let path = spellings.map(|it| Box::new(OddPath::new(&check.to_request(), it)));
    let request = || {
        let mut request = check.to_request();
        if let Some(path) = &path {
            path.apply(&mut request);
        }
        request
    };
    let submitted = match path.as_ref().and_then(|it| node.refuse_path(&request(), it, listener)) {
        Some(denial) => Ok(Submission::Decided(denial)),
        None => node.submit_with_limits(now_ns, &request(), listener, max_wait, limits.as_mut()),
    };
    let decision = match submitted {
        Ok(Submission::Decided(decision)) => decision,
        Ok(Submission::Deferred(deferred)) => {
            let decision = deferred.await;
            now_ns = node.clock().now_ns();
            if let Some(limits) = &mut limits {
                *limits = node.limiter().service_limits(now_ns, &request(), &decision);
            }
            decision
        }
        Err(undecided) => {
            if let Undecided::Request(error) = undecided {
                warn_of_refusal(node, error);
            }
            return refuse_undecided(undecided);
        }
    };
    if let Some(path) = &path {
        node.note_other_reading(&decision, [check.to_request()], &request(), path);
    }
    let mut response = response_to(&decision, denied, headers);
    let reset_at_ms = node.clock().unix_ms(now_ns, decision.verdict.reset_after);
    let limits = limits.as_deref().unwrap_or_default();
    let added = rate_limit_headers(dialects, &decision, reset_at_ms, limits, usize::MAX);
    add_rate_limit_headers(response.headers_mut(), &added);
    response
}

/// The status and the body for `decision`. Hyper parses the next request into the response's map of
/// headers, so a connection that passes `spent` on allocates no new one.
fn response_to(decision: &Decision<'_>, denied: StatusCode, spent: &mut HeaderMap) -> Response {
    let status = if decision.verdict.allowed { StatusCode::OK } else { denied };
    let mut response = if has_body(status) {
        ProblemDetails::denial(status, decision).into_response()
    } else {
        status.into_response()
    };
    spent.clear();
    std::mem::swap(spent, response.headers_mut());
    if !spent.is_empty() {
        response.headers_mut().extend(spent.drain());
    }
    response
}

/// Gateways that want 403 do not read the body of a denial, and an unread body would make them close
/// the connection.
fn has_body(status: StatusCode) -> bool {
    status == StatusCode::TOO_MANY_REQUESTS
}
