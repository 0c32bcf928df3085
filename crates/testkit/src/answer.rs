//! A protocol-independent answer, so that tests can compare listeners.

use serde_json::Value;

/// A decision as a listener reported it. Durations are rounded up to milliseconds, as in HTTP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    pub allowed: bool,
    pub limit_name: String,
    pub reason: String,
    pub freshness: String,
    pub limit: Option<u64>,
    pub remaining: Option<u64>,
    pub reset_after_ms: Option<u64>,
    pub reset_at_ms: Option<u64>,
    /// `None` means that the request can never pass.
    pub retry_after_ms: Option<u64>,
    pub delay_ms: Option<u64>,
}

/// Why there is no decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The node accepted the frame but refused this check.
    Status(wire::Status),
    /// The node refused the whole frame.
    Frame(wire::ErrorCode),
    /// The HTTP status and body.
    Http(u16, String),
}

impl Answer {
    /// The fields that do not depend on the time of the check.
    pub fn without_times(&self) -> (bool, &str, &str, &str, Option<u64>, Option<u64>) {
        let Self { allowed, limit_name, reason, freshness, limit, remaining, .. } = self;
        (*allowed, limit_name, reason, freshness, *limit, *remaining)
    }

    pub fn from_wire(answer: &wire::DecodedAnswer<'_>) -> Self {
        Self {
            allowed: answer.allowed,
            limit_name: answer.limit_name.to_owned(),
            reason: answer.reason.map_or("?", limiter::Reason::as_str).to_owned(),
            freshness: answer.freshness.map_or("?", limiter::Freshness::as_str).to_owned(),
            limit: answer.limit,
            remaining: answer.remaining,
            reset_after_ms: answer.reset_after.to_ms(),
            reset_at_ms: answer.reset_at_ms,
            retry_after_ms: answer.retry_after.to_ms(),
            delay_ms: answer.delay.to_ms(),
        }
    }

    /// Parses a decision from `POST /v1/check`.
    #[track_caller]
    pub fn from_json(json: &Value) -> Self {
        let field =
            |name: &str| json.get(name).unwrap_or_else(|| panic!("there is no `{name}` in {json}"));
        let text = |name: &str| {
            let word = field(name).as_str();
            word.unwrap_or_else(|| panic!("`{name}` is not a string in {json}")).to_owned()
        };
        let number = |name: &str| {
            let value = field(name);
            assert!(value.is_null() || value.is_u64(), "`{name}` is not a number in {json}");
            value.as_u64()
        };
        Self {
            allowed: field("allowed").as_bool().expect("`allowed` is true or false"),
            limit_name: text("limit_name"),
            reason: text("reason"),
            freshness: text("freshness"),
            limit: number("limit"),
            remaining: number("remaining"),
            reset_after_ms: number("reset_after_ms"),
            reset_at_ms: number("reset_at_ms"),
            retry_after_ms: number("retry_after_ms"),
            delay_ms: number("delay_ms"),
        }
    }
}
