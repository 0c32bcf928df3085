//! Encodes the values of the HTTP headers `RateLimit` and `RateLimit-Policy`.
//!
//! Both are structured field lists (RFC 9651), as draft-ietf-httpapi-ratelimit-headers defines
//! them. The limiter chooses the limits and computes their times.

use limiter::internals::{DEFAULT_UNIT, ServiceLimit};
use limiter::{Verdict, Wait};

/// Largest integer of a structured field: 15 digits.
pub const INTEGER_MAX: u64 = 999_999_999_999_999;
/// An item with a name of ordinary length fits in this, so its list need not grow.
const ITEM_BYTES_USUAL: usize = 64;
const NS_PER_S: u64 = 1_000_000_000;

/// The revision of the draft, which names the parameters of `RateLimit`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Revision {
    /// The units left are `r`, and the seconds until there are more are `t`.
    Draft10,
    /// They are `a` and `w`.
    Draft12,
}

/// The values of both headers, in printable ASCII. An empty value means that there is no header.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RateLimitFields {
    /// `RateLimit`, such as `"name";r=50;t=30`.
    pub state: String,
    /// `RateLimit-Policy`, such as `"name";q=100;w=3600`.
    pub policy: String,
    /// The node's file turns the headers off for this answer, so send no `X-RateLimit-*` either.
    pub hides_quota: bool,
}

impl RateLimitFields {
    /// Like [`Self::new`], unless the `deciding` verdict has no headers.
    #[doc(hidden)]
    pub fn of(deciding: &Verdict<'_>, limits: &[ServiceLimit<'_>], bytes_max: usize) -> Self {
        if !deciding.has_headers {
            return Self { hides_quota: true, ..Self::default() };
        }
        Self::new(limits, bytes_max)
    }

    /// Encodes the first of `limits`, as many as fit in `bytes_max` for both values together.
    #[doc(hidden)]
    pub fn new(limits: &[ServiceLimit<'_>], bytes_max: usize) -> Self {
        Self::in_revision(Revision::Draft10, limits, bytes_max)
    }

    /// Like [`Self::new`], with the parameters of `revision`.
    #[doc(hidden)]
    pub fn in_revision(revision: Revision, limits: &[ServiceLimit<'_>], bytes_max: usize) -> Self {
        let list = || String::with_capacity(limits.len() * ITEM_BYTES_USUAL);
        let mut fields = Self { state: list(), policy: list(), hides_quota: false };
        for limit in limits {
            let (state_end, policy_end) = (fields.state.len(), fields.policy.len());
            fields.push(revision, limit);
            if fields.state.len() + fields.policy.len() > bytes_max {
                fields.state.truncate(state_end);
                fields.policy.truncate(policy_end);
                break;
            }
        }
        fields
    }

    fn push(&mut self, revision: Revision, limit: &ServiceLimit<'_>) {
        let Self { state, policy, .. } = self;
        let start = state.len();
        if start > 0 {
            state.push_str(", ");
        }
        push_quoted(state, limit.limit_name);
        policy.push_str(&state[start..]);
        let [remaining, more_after] = match revision {
            Revision::Draft10 => [";r=", ";t="],
            Revision::Draft12 => [";a=", ";w="],
        };
        push_integer(state, remaining, Some(limit.remaining));
        push_integer(state, more_after, limit.more_after.and_then(Wait::to_secs));
        push_integer(policy, ";q=", Some(quota_of(limit)));
        match limit.unit.as_str() {
            DEFAULT_UNIT => {}
            // The draft registers this name for bytes.
            "bytes" => policy.push_str(";qu=\"content-bytes\""),
            unit => {
                policy.push_str(";qu=");
                push_quoted(policy, unit);
            }
        }
        push_integer(policy, ";w=", limit.window.to_secs().filter(|seconds| *seconds > 0));
    }
}

/// The units for the header's window, which has whole seconds. With the capacity alone, a client
/// would take a bucket that fills in 0.2 s for one that is five times slower.
fn quota_of(limit: &ServiceLimit<'_>) -> u64 {
    let window_ns = limit.window.to_ns();
    if limit.window == Wait::NEVER || window_ns.is_multiple_of(NS_PER_S) {
        return limit.limit;
    }
    let stated_ns = u128::from(window_ns).next_multiple_of(NS_PER_S.into());
    let units = u128::from(limit.limit).saturating_mul(stated_ns) / u128::from(window_ns);
    u64::try_from(units).unwrap_or(u64::MAX)
}

#[inline]
fn push_integer(item: &mut String, prefix: &str, value: Option<u64>) {
    if let Some(value) = value {
        item.push_str(prefix);
        item.push_str(itoa::Buffer::new().format(value.min(INTEGER_MAX)));
    }
}

/// Appends `text` as a structured field string. Characters other than printable ASCII become `?`.
fn push_quoted(item: &mut String, text: &str) {
    let is_plain = |byte: &u8| matches!(byte, b' '..=b'~') && !matches!(byte, b'"' | b'\\');
    let (plain, rest) = text.split_at(text.bytes().take_while(is_plain).count());
    item.push('"');
    item.push_str(plain);
    for character in rest.chars() {
        match character {
            '"' | '\\' => item.extend(['\\', character]),
            ' '..='~' => item.push(character),
            _ => item.push('?'),
        }
    }
    item.push('"');
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counting(unit: &str) -> ServiceLimit<'static> {
        let (window, more_after) = (Wait::from_ns(60_000_000_000), Some(Wait::from_ns(1)));
        ServiceLimit {
            limit_name: "a",
            unit: unit.into(),
            limit: 9,
            window,
            remaining: 4,
            more_after,
        }
    }

    #[test]
    fn a_unit_other_than_requests_is_named() {
        assert_eq!(
            RateLimitFields::new(&["requests", "bytes", "tokens"].map(counting), usize::MAX).policy,
            r#""a";q=9;w=60, "a";q=9;qu="content-bytes";w=60, "a";q=9;qu="tokens";w=60"#
        );
    }

    /// `100/s` with a burst of 20 used to appear as 20 a second.
    #[test]
    fn the_policy_states_the_real_rate() {
        for (limit, window, policy) in [
            (20, Wait::from_ns(200_000_000), "q=100;w=1"),
            (60, Wait::from_ns(1_200_000_000), "q=100;w=2"),
            (7, Wait::from_ns(1_500_000_000), "q=9;w=2"),
            (u64::MAX, Wait::from_ns(1), "q=999999999999999;w=1"),
            (5, Wait::ZERO, "q=5"),
            (5, Wait::NEVER, "q=5"),
        ] {
            let limits = [ServiceLimit { limit, window, ..counting("requests") }];
            assert_eq!(RateLimitFields::new(&limits, usize::MAX).policy, format!("\"a\";{policy}"));
        }
    }

    #[test]
    fn strings_stay_within_structured_fields() {
        let texts = [" a~", "a\"b", "a\\b", "\n", "\x7f", "\u{e9}"];
        let mut quoted = String::new();
        texts.iter().for_each(|text| push_quoted(&mut quoted, text));
        assert_eq!(quoted, r#"" a~""a\"b""a\\b""?""?""?""#);
    }

    #[test]
    fn the_bound_drops_whole_limits_from_both_values() {
        let limits = ["requests"; 2].map(counting);
        let RateLimitFields { state, policy, .. } = RateLimitFields::new(&limits, 49);
        assert_eq!([state, policy], [r#""a";r=4;t=1"#, r#""a";q=9;w=60"#]);
        assert_eq!(RateLimitFields::new(&limits, 50), RateLimitFields::new(&limits, usize::MAX));
    }
}
