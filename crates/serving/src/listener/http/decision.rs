//! The JSON form of a decision, with the field names of docs/reference/semantics.md.
#![expect(missing_docs, reason = "the manual describes each field")]

use std::borrow::Cow;

use limiter::{Decision, Verdict};
use serde::{Deserialize, Serialize};

use crate::host::clock::BootClock;

/// A decision as `POST /v1/check` returns it, and as `rlnode check --json` prints it.
///
/// Infinite waits and absent numbers are null.
#[derive(Debug, Serialize, Deserialize)]
pub struct DecisionJson<'d> {
    #[serde(flatten)]
    pub verdict: VerdictJson<'d>,
    pub freshness: Option<Cow<'d, str>>,
    pub stale_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub details: Option<Vec<VerdictDetailJson<'d>>>,
}

impl<'d> DecisionJson<'d> {
    /// Converts a decision that was made at `now_ns`.
    pub fn new(
        decision: &'d Decision<'_>,
        has_details: bool,
        clock: &BootClock,
        now_ns: u64,
    ) -> Self {
        let detail = |verdict: &'d Verdict<'_>| VerdictDetailJson {
            verdict: VerdictJson::new(verdict, clock, now_ns),
            shadow: verdict.shadow,
        };
        Self {
            verdict: VerdictJson::new(&decision.verdict, clock, now_ns),
            freshness: Some(decision.freshness.as_str().into()),
            stale_ms: Some(decision.stale_ms.into()),
            details: has_details.then(|| decision.details.iter().map(detail).collect()),
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct VerdictJson<'d> {
    pub allowed: bool,
    pub limit_name: Cow<'d, str>,
    pub limit: Option<u64>,
    pub remaining: Option<u64>,
    pub reset_after_ms: Option<u64>,
    pub reset_at_ms: Option<u64>,
    pub retry_after_ms: Option<u64>,
    pub delay_ms: Option<u64>,
    pub reason: Option<Cow<'d, str>>,
}

impl<'d> VerdictJson<'d> {
    fn new(verdict: &'d Verdict<'_>, clock: &BootClock, now_ns: u64) -> Self {
        Self {
            allowed: verdict.allowed,
            limit_name: verdict.limit_name.into(),
            limit: verdict.limit,
            remaining: verdict.remaining,
            reset_after_ms: verdict.reset_after.to_ms(),
            reset_at_ms: clock.unix_ms(now_ns, verdict.reset_after),
            retry_after_ms: verdict.retry_after.to_ms(),
            delay_ms: verdict.delay.to_ms(),
            reason: Some(verdict.reason.as_str().into()),
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct VerdictDetailJson<'d> {
    #[serde(flatten)]
    pub verdict: VerdictJson<'d>,
    pub shadow: bool,
}

#[cfg(test)]
mod tests {
    use limiter::{Freshness, Reason, Wait};

    use super::*;

    #[test]
    fn waits_are_rounded_up_to_milliseconds_and_never_is_null() {
        let clock = BootClock::new();
        let decision = Decision::new(
            {
                let mut verdict = Verdict::uncounted("per-key", Reason::Limit);
                verdict.allowed = false;
                verdict.limit = Some(5);
                verdict.remaining = Some(0);
                verdict.reset_after = Wait::NEVER;
                verdict.retry_after = Wait::from_ns(1);
                verdict
            },
            Freshness::Alone,
        );
        let json = DecisionJson::new(&decision, false, &clock, 0);
        assert_eq!(
            serde_json::to_string(&json).expect("json"),
            r#"{"allowed":false,"limit_name":"per-key","limit":5,"remaining":0,"#.to_owned()
                + r#""reset_after_ms":null,"reset_at_ms":null,"retry_after_ms":1,"delay_ms":0,"#
                + r#""reason":"limit","freshness":"alone","stale_ms":0}"#
        );
    }
}
