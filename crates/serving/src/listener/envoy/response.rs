//! Builds the response to Envoy from decisions: statuses, response headers and the body of a
//! denial.

use std::cmp::Reverse;

use limiter::{Decision, Verdict};
use serde_json::json;

use super::messages::{
    Code, CurrentLimit, DescriptorStatus, Duration, HeaderValue, RateLimitResponse, Unit,
};

pub(super) struct DescriptorDecision<'d> {
    pub(super) decision: Decision<'d>,
    /// False for debits and refunds, which always succeed.
    pub(super) may_deny: bool,
    /// The descriptor's position in the call. It may have any number of decisions.
    pub(super) position: usize,
    /// Whether the caller reads `unit_multiplier`. An older Envoy would report the bare unit.
    pub(super) has_multiplier: bool,
}

/// Builds the response to a call with `descriptors` from their decisions.
pub(super) fn response(
    descriptors: usize,
    decided: &[DescriptorDecision<'_>],
) -> RateLimitResponse {
    let denied = decided.iter().filter(|it| it.may_deny && !it.decision.verdict.allowed);
    // Report the denial with the longest wait, because an earlier retry would fail again.
    let worst = denied.map(|it| &it.decision.verdict).max_by_key(|it| it.retry_after);
    let mut response = RateLimitResponse {
        overall_code: Code::Ok.into(),
        statuses: (0..descriptors).map(|position| status_at(position, decided)).collect(),
        response_headers_to_add: Vec::new(),
        raw_body: Vec::new(),
    };
    if let Some(verdict) = worst {
        response.overall_code = Code::OverLimit.into();
        // Only denials get headers. On an allowed request, Envoy would append them to the
        // upstream's own headers.
        response.response_headers_to_add = headers(verdict);
        response.raw_body = body(verdict).into_bytes();
    }
    response
}

/// The status of a descriptor is that of its longest denial, or else of its fewest units left.
fn status_at(position: usize, decided: &[DescriptorDecision<'_>]) -> DescriptorStatus {
    let own = decided.iter().filter(|it| it.position == position);
    let tightest = own.max_by_key(|DescriptorDecision { decision, may_deny, .. }| {
        let Verdict { allowed, retry_after, remaining, .. } = decision.verdict;
        (*may_deny && !allowed, retry_after, Reverse(remaining.unwrap_or(u64::MAX)))
    });
    tightest
        .map_or_else(|| DescriptorStatus { code: Code::Ok.into(), ..Default::default() }, status)
}

fn status(decided: &DescriptorDecision<'_>) -> DescriptorStatus {
    let verdict = &decided.decision.verdict;
    let code = if decided.may_deny && !verdict.allowed { Code::OverLimit } else { Code::Ok };
    // Envoy makes its headers of the other fields.
    if !verdict.has_headers {
        return DescriptorStatus { code: code.into(), ..Default::default() };
    }
    DescriptorStatus {
        code: code.into(),
        current_limit: verdict
            .limit
            .map(|limit| current_limit(verdict, limit, decided.has_multiplier)),
        limit_remaining: verdict.remaining.map_or(0, saturating_u32),
        // Round up to whole seconds, because Envoy truncates fractions.
        duration_until_reset: verdict.limit.and(verdict.reset_after.to_secs()).map(|seconds| {
            Duration { seconds: i64::try_from(seconds).expect("a wait is below 2^64 ns"), nanos: 0 }
        }),
    }
}

/// The capacity per window. The unit is `Unknown` unless the window is one of Envoy's units, or with
/// `has_multiplier` a multiple of one.
fn current_limit(verdict: &Verdict<'_>, limit: u64, has_multiplier: bool) -> CurrentLimit {
    let window_ns = verdict.window.to_ns();
    let multiples = Unit::KNOWN.into_iter().filter_map(|unit| {
        let unit_ns = unit.to_ns().filter(|unit_ns| window_ns.is_multiple_of(*unit_ns))?;
        Some((u32::try_from(window_ns / unit_ns).ok()?, unit))
    });
    let usable = multiples.filter(|(count, _)| *count == 1 || (has_multiplier && *count > 1));
    let (count, unit) = usable.min_by_key(|(count, _)| *count).unwrap_or((1, Unit::Unknown));
    CurrentLimit {
        requests_per_unit: saturating_u32(limit),
        unit: unit.into(),
        name: verdict.limit_name.to_owned(),
        unit_multiplier: (count > 1).then_some(count),
    }
}

fn headers(verdict: &Verdict<'_>) -> Vec<HeaderValue> {
    let header = |key: &str, value: String| HeaderValue { key: key.to_owned(), value };
    let mut headers = vec![header("content-type", "application/problem+json".to_owned())];
    if let Some(seconds) = verdict.retry_after.to_secs() {
        headers.push(header("retry-after", seconds.max(1).to_string()));
    }
    headers
}

/// A problem document with the same field names as on the HTTP listener.
fn body(verdict: &Verdict<'_>) -> String {
    json!({
        "type": "about:blank",
        "title": "Too Many Requests",
        "status": 429,
        "limit_name": verdict.limit_name,
        "limit": verdict.limit,
        "remaining": verdict.remaining,
        "reset_after_ms": verdict.reset_after.to_ms(),
        "retry_after_ms": verdict.retry_after.to_ms(),
        "reason": verdict.reason.as_str(),
    })
    .to_string()
}

fn saturating_u32(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}
