//! The JSON forms of a request and its decision. The HTTP listener uses both, and
//! `rlnode check --json` prints the decision.

use std::time::{Duration, SystemTime};

use client::{Answer, Detail, Source};
use limiter::{Freshness, Reason, Request, Wait};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use server::clock::BootClock;

use super::costs;

/// A decision. Infinite waits and absent numbers are null.
#[derive(Serialize, Deserialize)]
pub(super) struct CheckJson {
    allowed: bool,
    limit_name: String,
    limit: Option<u64>,
    remaining: Option<u64>,
    reset_after_ms: Option<u64>,
    reset_at_ms: Option<u64>,
    retry_after_ms: Option<u64>,
    delay_ms: Option<u64>,
    reason: Option<String>,
    freshness: Option<String>,
    stale_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    details: Option<Vec<CheckDetailJson>>,
}

impl CheckJson {
    pub(super) fn new(answer: &Answer, has_details: bool) -> Self {
        let decided_at = decided_at(answer);
        Self {
            allowed: answer.allowed,
            limit_name: answer.limit_name.clone(),
            limit: answer.limit,
            remaining: answer.remaining,
            reset_after_ms: ms(answer.reset_after),
            reset_at_ms: answer.reset_at.and_then(unix_ms),
            retry_after_ms: ms(answer.retry_after),
            delay_ms: ms(answer.delay),
            reason: answer.reason.map(|reason| reason.as_str().to_owned()),
            freshness: answer.freshness.map(|freshness| freshness.as_str().to_owned()),
            stale_ms: ms(Some(answer.stale)),
            details: has_details.then(|| {
                answer
                    .details
                    .iter()
                    .map(|detail| CheckDetailJson::new(detail, decided_at))
                    .collect()
            }),
        }
    }

    pub(super) fn into_answer(self) -> Answer {
        let at = |ms| SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(ms));
        let freshness = self.freshness.as_deref();
        Answer {
            source: Source::Node,
            allowed: self.allowed,
            limit_name: self.limit_name,
            limit: self.limit,
            remaining: self.remaining,
            reset_after: self.reset_after_ms.map(Duration::from_millis),
            reset_at: self.reset_at_ms.and_then(at),
            retry_after: self.retry_after_ms.map(Duration::from_millis),
            delay: self.delay_ms.map(Duration::from_millis),
            reason: self.reason.as_deref().and_then(parse_reason),
            freshness: Freshness::ALL.into_iter().find(|it| Some(it.as_str()) == freshness),
            stale: self.stale_ms.map_or(Duration::MAX, Duration::from_millis),
            details: self.details.into_iter().flatten().map(CheckDetailJson::into_detail).collect(),
            details_cut: false,
        }
    }
}

#[derive(Serialize, Deserialize)]
struct CheckDetailJson {
    allowed: bool,
    limit_name: String,
    limit: Option<u64>,
    remaining: Option<u64>,
    reset_after_ms: Option<u64>,
    reset_at_ms: Option<u64>,
    retry_after_ms: Option<u64>,
    delay_ms: Option<u64>,
    reason: Option<String>,
    shadow: bool,
}

impl CheckDetailJson {
    fn new(detail: &Detail, decided_at: SystemTime) -> Self {
        let reset_at = detail.reset_after.and_then(|after| decided_at.checked_add(after));
        Self {
            allowed: detail.allowed,
            limit_name: detail.limit_name.clone(),
            limit: detail.limit,
            remaining: detail.remaining,
            reset_after_ms: ms(detail.reset_after),
            reset_at_ms: reset_at.and_then(unix_ms),
            retry_after_ms: ms(detail.retry_after),
            delay_ms: ms(detail.delay),
            reason: detail.reason.map(|reason| reason.as_str().to_owned()),
            shadow: detail.shadow,
        }
    }

    fn into_detail(self) -> Detail {
        Detail {
            limit_name: self.limit_name,
            allowed: self.allowed,
            reason: self.reason.as_deref().and_then(parse_reason),
            shadow: self.shadow,
            limit: self.limit,
            remaining: self.remaining,
            reset_after: self.reset_after_ms.map(Duration::from_millis),
            retry_after: self.retry_after_ms.map(Duration::from_millis),
            delay: self.delay_ms.map(Duration::from_millis),
        }
    }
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
