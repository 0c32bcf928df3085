//! Builds the rate limit response headers of a decision: `X-RateLimit-*`, `RateLimit*` and
//! `Retry-After`.
//!
//! The active [`Dialects`] select the headers. [`wire::ratelimit`] encodes the values of
//! `RateLimit` and `RateLimit-Policy`.

use arrayvec::ArrayVec;
use config::{Dialect, Dialects};
use limiter::internals::ServiceLimit;
use limiter::{Decision, Verdict, Wait};
use wire::ratelimit::{INTEGER_MAX, RateLimitFields, Revision};

const MS_PER_S: u64 = 1_000;
/// The values of two ordinary limits fit in this.
const VALUES_BYTES_USUAL: usize = 192;
/// The names of one response's headers and their separators fit in this.
const NAMES_BYTES_MAX: usize = 144;
/// Two numbers of 15 digits, `;w=` and a separator.
const POLICY_06_BYTES_MAX: usize = 35;

/// A header that tells a caller of its limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "`name` says what each is")]
pub enum RateLimitHeader {
    Limit,
    Remaining,
    Reset,
    Limit06,
    Remaining06,
    Reset06,
    State,
    Policy,
    RetryAfter,
}

impl RateLimitHeader {
    /// The header's name, in its usual spelling.
    pub fn name(self) -> &'static str {
        match self {
            Self::Limit => "X-RateLimit-Limit",
            Self::Remaining => "X-RateLimit-Remaining",
            Self::Reset => "X-RateLimit-Reset",
            Self::Limit06 => "RateLimit-Limit",
            Self::Remaining06 => "RateLimit-Remaining",
            Self::Reset06 => "RateLimit-Reset",
            Self::State => "RateLimit",
            Self::Policy => "RateLimit-Policy",
            Self::RetryAfter => "Retry-After",
        }
    }
}

/// The headers of one response.
#[derive(Clone, Debug, Default)]
pub struct RateLimitHeaders {
    values: String,
    /// Each header, and where its value ends. Conflicting dialects never meet, so none repeats.
    ends: ArrayVec<(RateLimitHeader, usize), 9>,
}

impl RateLimitHeaders {
    /// Yields each header with its value, which is printable ASCII and not empty.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (RateLimitHeader, &str)> + Clone {
        let mut start = 0;
        self.ends.iter().map(move |&(header, end)| {
            (header, &self.values[std::mem::replace(&mut start, end)..end])
        })
    }

    /// Returns the lines for a middleware, which writes `Retry-After` itself.
    pub(crate) fn to_lines(&self) -> Vec<u8> {
        let mut lines = Vec::with_capacity(self.values.len() + NAMES_BYTES_MAX);
        for (header, value) in self.iter().filter(|(it, _)| *it != RateLimitHeader::RetryAfter) {
            lines.extend(header.name().bytes().map(|byte| byte.to_ascii_lowercase()));
            lines.push(b'\n');
            lines.extend_from_slice(value.as_bytes());
            lines.push(b'\n');
        }
        lines.pop();
        lines
    }

    fn push(&mut self, header: RateLimitHeader, value: &str) {
        if !value.is_empty() {
            self.values.push_str(value);
            self.ends.push((header, self.values.len()));
        }
    }

    fn push_number(&mut self, header: RateLimitHeader, value: Option<u64>) {
        if let Some(value) = value {
            self.push(header, itoa::Buffer::new().format(value));
        }
    }

    /// Adds the capacity, the remaining units and `reset`, if the limit has a capacity. A `reset` of
    /// `None` means never, and is omitted.
    fn push_quota(
        &mut self,
        headers: [RateLimitHeader; 3],
        verdict: &Verdict<'_>,
        reset: Option<u64>,
    ) {
        let values = [verdict.limit, verdict.remaining, verdict.limit.and(reset)];
        headers.into_iter().zip(values).for_each(|(header, value)| self.push_number(header, value));
    }
}

/// Returns the headers for `decision`. `reset_at_ms` is the Unix time in milliseconds at which the
/// deciding bucket becomes idle. A limit without a capacity has no headers. The lists of limits take
/// at most `lists_bytes_max` together.
///
/// Only a dialect that [lists limits](Dialects::lists_limits) needs `service_limits`, and only [`Dialect::RateLimit06`] needs the
/// decision's details. All times in the headers are seconds, rounded up.
pub(crate) fn rate_limit_headers(
    dialects: Dialects,
    decision: &Decision<'_>,
    reset_at_ms: Option<u64>,
    service_limits: &[ServiceLimit<'_>],
    lists_bytes_max: usize,
) -> RateLimitHeaders {
    use RateLimitHeader::{
        Limit, Limit06, Policy, Remaining, Remaining06, Reset, Reset06, RetryAfter, State,
    };
    let verdict = &decision.verdict;
    let mut headers = RateLimitHeaders::default();
    headers.values.reserve(VALUES_BYTES_USUAL);
    let dialects = if verdict.has_headers { dialects } else { Dialects::NONE };
    for dialect in Dialect::ALL.into_iter().filter(|dialect| dialects.has(*dialect)) {
        let reset = match dialect {
            Dialect::XRateLimit => reset_at_ms.map(|ms| ms.div_ceil(MS_PER_S)),
            _ => verdict.reset_after.to_secs(),
        };
        match dialect {
            Dialect::XRateLimit | Dialect::XRateLimitDelta => {
                headers.push_quota([Limit, Remaining, Reset], verdict, reset);
            }
            Dialect::RateLimit | Dialect::RateLimit12 => {
                let is_latest = dialect == Dialect::RateLimit12;
                let revision = if is_latest { Revision::Draft12 } else { Revision::Draft10 };
                let fields =
                    RateLimitFields::in_revision(revision, service_limits, lists_bytes_max);
                headers.push(State, &fields.state);
                headers.push(Policy, &fields.policy);
            }
            Dialect::RateLimit06 => {
                headers.push_quota([Limit06, Remaining06, Reset06], verdict, reset);
                let policies = counted_verdicts(decision).filter_map(policy_06);
                let policies: Vec<_> =
                    policies.take(lists_bytes_max / POLICY_06_BYTES_MAX).collect();
                headers.push(Policy, &policies.join(", "));
            }
        }
    }
    let retry_s = verdict.retry_after.to_secs().filter(|_| !verdict.allowed);
    headers.push_number(RetryAfter, retry_s.map(|seconds| seconds.max(1)));
    headers
}

/// Yields the deciding limit first, then the other limits that have headers and are not shadows.
fn counted_verdicts<'d>(decision: &'d Decision<'_>) -> impl Iterator<Item = &'d Verdict<'d>> {
    let deciding = &decision.verdict;
    let others = decision.details.iter().filter(|detail| {
        !detail.shadow && detail.has_headers && detail.limit_name != deciding.limit_name
    });
    std::iter::once(deciding).chain(others)
}

/// `100;w=3600`.
fn policy_06(verdict: &Verdict<'_>) -> Option<String> {
    let limit = verdict.limit?.min(INTEGER_MAX);
    let seconds = verdict.window.to_secs().filter(|_| verdict.window != Wait::ZERO);
    Some(match seconds {
        Some(seconds) => format!("{limit};w={}", seconds.min(INTEGER_MAX)),
        None => limit.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use limiter::{Freshness, Reason};

    use super::*;

    const S: u64 = 1_000_000_000;

    fn verdict(name: &'static str, limit: u64, remaining: u64) -> Verdict<'static> {
        let mut verdict = Verdict::uncounted(name, Reason::Ok);
        verdict.limit = Some(limit);
        verdict.remaining = Some(remaining);
        verdict.reset_after = Wait::from_ns(30 * S);
        verdict.window = Wait::from_ns(3_600 * S);
        verdict
    }

    /// A fixed window gains no unit before its reset.
    fn as_fixed_window<'l>(verdict: &Verdict<'l>) -> Option<ServiceLimit<'l>> {
        Some(ServiceLimit {
            limit_name: verdict.limit_name,
            unit: limiter::internals::DEFAULT_UNIT.into(),
            limit: verdict.limit?,
            window: verdict.window,
            remaining: verdict.remaining?,
            more_after: Some(if verdict.allowed {
                verdict.reset_after
            } else {
                verdict.retry_after
            }),
        })
    }

    fn rendered(
        verdict: Verdict<'_>,
        details: Vec<Verdict<'_>>,
        reset_at_ms: Option<u64>,
    ) -> Vec<String> {
        let mut decision = Decision::new(verdict, Freshness::Alone);
        decision.details = details;
        rendered_in(Dialects::default(), &decision, reset_at_ms)
    }

    fn rendered_in(
        dialects: Dialects,
        decision: &Decision<'_>,
        reset_at_ms: Option<u64>,
    ) -> Vec<String> {
        let limits: Vec<_> = counted_verdicts(decision).filter_map(as_fixed_window).collect();
        rate_limit_headers(dialects, decision, reset_at_ms, &limits, usize::MAX)
            .iter()
            .map(|(header, value)| format!("{}: {value}", header.name().to_lowercase()))
            .collect()
    }

    #[test]
    fn an_allowed_request_has_no_retry_after() {
        assert_eq!(
            rendered(verdict("per-key", 100, 50), Vec::new(), Some(1_700_000_000_001)),
            [
                "x-ratelimit-limit: 100",
                "x-ratelimit-remaining: 50",
                "x-ratelimit-reset: 1700000001",
                "ratelimit: \"per-key\";r=50;t=30",
                "ratelimit-policy: \"per-key\";q=100;w=3600",
            ]
        );
    }

    #[test]
    fn each_dialect_renders_the_same_decision() {
        let mut denied = verdict("a", 5, 0);
        denied.allowed = false;
        denied.reason = Reason::Limit;
        denied.retry_after = Wait::from_ns(7 * S);
        denied.reset_after = Wait::from_ns(29 * S + 1);
        let details = vec![verdict("b", 10, 9)];
        let mut decision = Decision::new(denied, Freshness::Alone);
        decision.details = details;
        let render =
            |dialect| rendered_in(Dialects::NONE.with(dialect), &decision, Some(1_700_000_000_001));
        let x = ["x-ratelimit-limit: 5", "x-ratelimit-remaining: 0"];
        let wait = "retry-after: 7";
        assert_eq!(
            render(Dialect::XRateLimit),
            [&x[..], &["x-ratelimit-reset: 1700000001", wait]].concat()
        );
        assert_eq!(
            render(Dialect::XRateLimitDelta),
            [&x[..], &["x-ratelimit-reset: 30", wait]].concat()
        );
        assert_eq!(
            render(Dialect::RateLimit),
            [
                "ratelimit: \"a\";r=0;t=7, \"b\";r=9;t=30",
                "ratelimit-policy: \"a\";q=5;w=3600, \"b\";q=10;w=3600",
                wait
            ]
        );
        assert_eq!(
            render(Dialect::RateLimit06),
            [
                "ratelimit-limit: 5",
                "ratelimit-remaining: 0",
                "ratelimit-reset: 30",
                "ratelimit-policy: 5;w=3600, 10;w=3600",
                wait
            ]
        );
        assert_eq!(rendered_in(Dialects::NONE, &decision, None), [wait]);
    }

    #[test]
    fn retry_after_is_whole_seconds_rounded_up_and_at_least_one() {
        for (wait_ns, seconds) in [(1, "1"), (S, "1"), (S + 1, "2"), (0, "1")] {
            let mut denied = verdict("a", 5, 0);
            denied.allowed = false;
            denied.reason = Reason::Limit;
            denied.retry_after = Wait::from_ns(wait_ns);
            let headers = rendered(denied, Vec::new(), None);
            assert!(headers.contains(&format!("retry-after: {seconds}")), "{headers:?}");
        }
        let mut denied = verdict("a", 5, 0);
        denied.allowed = false;
        denied.reason = Reason::Limit;
        denied.retry_after = Wait::from_ns(7 * S);
        let headers = rendered(denied, Vec::new(), None);
        assert!(headers.contains(&"ratelimit: \"a\";r=0;t=7".to_owned()), "{headers:?}");
    }

    #[test]
    fn never_has_no_retry_after_and_no_reset() {
        let mut denied = verdict("closed", 0, 0);
        denied.allowed = false;
        denied.reason = Reason::Deny;
        denied.retry_after = Wait::NEVER;
        denied.reset_after = Wait::NEVER;
        denied.window = Wait::ZERO;
        assert_eq!(
            rendered(denied, Vec::new(), None),
            [
                "x-ratelimit-limit: 0",
                "x-ratelimit-remaining: 0",
                "ratelimit: \"closed\";r=0",
                "ratelimit-policy: \"closed\";q=0",
            ]
        );
    }

    #[test]
    fn every_limit_that_decides_is_listed_once_the_deciding_one_first() {
        let deciding = verdict("b/override", 5, 1);
        let shadow = {
            let mut verdict = verdict("shadow", 1, 0);
            verdict.shadow = true;
            verdict
        };
        let details = vec![verdict("a", 10, 9), deciding, shadow];
        let headers = rendered(deciding, details, None);
        assert_eq!(headers[2], "ratelimit: \"b/override\";r=1;t=30, \"a\";r=9;t=30");
        assert_eq!(headers[3], "ratelimit-policy: \"b/override\";q=5;w=3600, \"a\";q=10;w=3600");
    }

    #[test]
    fn a_limit_without_a_capacity_has_no_headers() {
        let mut unlimited = verdict("open", 0, 0);
        unlimited.limit = None;
        unlimited.remaining = None;
        assert_eq!(rendered(unlimited, Vec::new(), Some(1)), Vec::<String>::new());
    }

    #[test]
    fn numbers_stay_within_structured_fields() {
        let headers = rendered(verdict("big", u64::MAX, u64::MAX), Vec::new(), None);
        assert!(headers.contains(&"ratelimit: \"big\";r=999999999999999;t=30".to_owned()));
        assert!(headers.contains(&"x-ratelimit-limit: 18446744073709551615".to_owned()));
    }
}
