//! The JSON forms of a request and its decision. The HTTP listener uses both, and
//! `rlnode check --json` prints the decision.

use std::time::{Duration, SystemTime};

use client::{Answer, Detail};
use limiter::{Freshness, Reason, Request, Wait};
use serde::Serialize;
use serde_json::{Value, json};
use serving::host::clock::BootClock;
use serving::listener::http::decision::{DecisionJson, VerdictDetailJson, VerdictJson};

use super::costs;

/// Converts a client's answer to the JSON of the HTTP listener.
pub(super) fn to_decision(answer: &Answer, has_details: bool) -> DecisionJson<'static> {
    let decided_at = decided_at(answer);
    let detail = |it: &Detail| VerdictDetailJson {
        verdict: VerdictJson {
            allowed: it.allowed,
            limit_name: it.limit_name.clone().into(),
            limit: it.limit,
            remaining: it.remaining,
            reset_after_ms: ms(it.reset_after),
            reset_at_ms: it.reset_after.and_then(|after| unix_ms(decided_at.checked_add(after)?)),
            retry_after_ms: ms(it.retry_after),
            delay_ms: ms(it.delay),
            reason: it.reason.map(|reason| reason.as_str().into()),
        },
        shadow: it.shadow,
    };
    DecisionJson {
        verdict: VerdictJson {
            allowed: answer.allowed,
            limit_name: answer.limit_name.clone().into(),
            limit: answer.limit,
            remaining: answer.remaining,
            reset_after_ms: ms(answer.reset_after),
            reset_at_ms: answer.reset_at.and_then(unix_ms),
            retry_after_ms: ms(answer.retry_after),
            delay_ms: ms(answer.delay),
            reason: answer.reason.map(|reason| reason.as_str().into()),
        },
        freshness: answer.freshness.map(|freshness| freshness.as_str().into()),
        stale_ms: ms(Some(answer.stale)),
        details: has_details.then(|| answer.details.iter().map(detail).collect()),
    }
}

/// The inverse of [`to_decision`].
pub(super) fn to_answer(decision: DecisionJson<'_>) -> Answer {
    let DecisionJson { verdict, freshness, stale_ms, details } = decision;
    let at = |ms| SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(ms));
    let detail = |VerdictDetailJson { verdict, shadow }| {
        let mut detail = Detail::default();
        detail.limit_name = verdict.limit_name.into();
        detail.allowed = verdict.allowed;
        detail.reason = verdict.reason.as_deref().and_then(parse_reason);
        detail.shadow = shadow;
        detail.limit = verdict.limit;
        detail.remaining = verdict.remaining;
        detail.reset_after = verdict.reset_after_ms.map(Duration::from_millis);
        detail.retry_after = verdict.retry_after_ms.map(Duration::from_millis);
        detail.delay = verdict.delay_ms.map(Duration::from_millis);
        detail
    };
    let mut answer = Answer::default();
    answer.allowed = verdict.allowed;
    answer.limit_name = verdict.limit_name.into();
    answer.limit = verdict.limit;
    answer.remaining = verdict.remaining;
    answer.reset_after = verdict.reset_after_ms.map(Duration::from_millis);
    answer.reset_at = verdict.reset_at_ms.and_then(at);
    answer.retry_after = verdict.retry_after_ms.map(Duration::from_millis);
    answer.delay = verdict.delay_ms.map(Duration::from_millis);
    answer.reason = verdict.reason.as_deref().and_then(parse_reason);
    answer.freshness =
        Freshness::ALL.into_iter().find(|it| Some(it.as_str()) == freshness.as_deref());
    answer.stale = stale_ms.map_or(Duration::MAX, Duration::from_millis);
    answer.details = details.into_iter().flatten().map(detail).collect();
    answer
}

/// Returns the fields that the bodies of a check and a reserve share. The request must come from
/// the command line, so that its values are text.
pub(super) fn request_json(request: &Request<'_>) -> Value {
    let text = String::from_utf8_lossy;
    let attributes = request.attributes.iter().map(|(name, value)| (text(name), text(value)));
    json!({
        "endpoint": text(request.endpoint),
        "key": text(request.key),
        "attributes": attributes.collect::<Value>(),
        "costs": costs::to_json(&request.costs),
        "details": request.details,
    })
}

/// Formats `value` as one line of JSON.
pub(super) fn to_line(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("numbers and strings always serialise")
}

/// `None` means a reason of a newer node.
fn parse_reason(word: &str) -> Option<Reason> {
    Reason::ALL.into_iter().find(|reason| reason.as_str() == word)
}

/// Returns the time at which the node decided.
///
/// A frame carries an absolute reset time only for the deciding limit, so the details derive theirs
/// from this. If that limit never resets, the local clock stands in.
fn decided_at(answer: &Answer) -> SystemTime {
    let of_node = answer.reset_at.zip(answer.reset_after);
    of_node.and_then(|(at, after)| at.checked_sub(after)).unwrap_or_else(|| {
        let clock = BootClock::new();
        let now_ms = clock.unix_ms(clock.now_ns(), Wait::ZERO).expect("a zero wait is finite");
        SystemTime::UNIX_EPOCH + Duration::from_millis(now_ms)
    })
}

/// Converts to Unix milliseconds, rounded up. Returns `None` before 1970.
fn unix_ms(at: SystemTime) -> Option<u64> {
    ms(at.duration_since(SystemTime::UNIX_EPOCH).ok())
}

/// Converts to milliseconds, rounded up. `None` means never.
pub(super) fn ms(wait: Option<Duration>) -> Option<u64> {
    wait.and_then(|wait| u64::try_from(wait.as_nanos().div_ceil(1_000_000)).ok())
}
