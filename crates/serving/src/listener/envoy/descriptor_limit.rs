//! The `limit` field of a descriptor: a per-request limit that replaces the configured limits.
//!
//! `descriptor.rs` decides whether it applies.

use limiter::internals::{KEY_BYTES_MAX, Terms, unknown_variant};
use limiter::{Op, Rate, Request, Verdict, Wait};

use super::messages::{RateLimitOverride, Unit};

/// Starts the key of every bucket. No UTF-8 text contains this byte, so the keys of `CL.THROTTLE`
/// do not meet these by accident. It affects bucket identities, so it must never change.
const KEY_PREFIX: &[u8] = b"\xffenvoy";

/// A longer period counts as this one, ten years, so that every count makes a valid bucket.
const PERIOD_NS_MAX: u64 = 10 * 365 * 86_400 * 1_000_000_000;

/// How many units of time the period of `sent` has.
pub(super) fn multiplier(sent: RateLimitOverride) -> u32 {
    sent.unit_multiplier.unwrap_or(1).max(1)
}

/// A descriptor's own limit, with its bucket.
#[derive(Debug)]
pub struct SuppliedLimit {
    count: u64,
    period_ns: u64,
    key: Vec<u8>,
}

impl SuppliedLimit {
    /// Returns the limit of the descriptor with this [identity], or `None` for an unknown unit.
    ///
    /// The bucket depends on the period, so that a limit per minute and one per day do not overwrite
    /// each other. It does not depend on the count, so that usage survives a change of plan.
    ///
    /// [identity]: config::descriptor::DescriptorMappings::identity
    pub fn new(sent: RateLimitOverride, identity: &[u8]) -> Option<Self> {
        let (unit_ns, multiplier) = (Unit::try_from(sent.unit).ok()?.to_ns()?, multiplier(sent));
        let period_ns = unit_ns.saturating_mul(multiplier.into()).min(PERIOD_NS_MAX);
        let mut key = [KEY_PREFIX, &sent.unit.to_be_bytes()].concat();
        if multiplier > 1 {
            // An identity starts with a zero.
            key.extend([b'x'].into_iter().chain(multiplier.to_be_bytes()));
        }
        key.extend_from_slice(identity);
        // Envoy may fail open on a refusal.
        key.truncate(KEY_BYTES_MAX);
        Some(Self { count: sent.requests_per_unit.into(), period_ns, key })
    }

    /// A token bucket that holds the count and refills in the unit of time. The limiter needs a
    /// count of at least 1, and refills at most one unit per nanosecond.
    pub(super) fn terms(&self) -> Terms {
        let Self { count, period_ns, .. } = *self;
        Terms { rate: Rate { count: count.clamp(1, period_ns), period_ns }, burst: count.max(1) }
    }

    /// The request that applies `op` with `cost` to the bucket.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub fn request(&self, op: Op, cost: u64) -> Request<'_> {
        let cost = match op {
            _ if self.count > 0 => cost,
            // A count of 0 denies everything and counts nothing. A cost that never fits lets the
            // limiter make that denial, so that the other descriptors of the call spend nothing.
            Op::Check | Op::Peek => u64::MAX,
            Op::Debit | Op::Refund | Op::Reset => 0,
            _ => unknown_variant(),
        };
        Request::check(b"", &self.key).with_op(op).with_cost(cost).with_terms(self.terms())
    }

    /// Makes `verdict` report the limit as it was sent, whatever [`Self::terms`] and the limiter
    /// have rounded.
    pub(super) fn restate(&self, verdict: &mut Verdict<'_>) {
        verdict.limit = Some(self.count);
        verdict.remaining = verdict.remaining.map(|remaining| remaining.min(self.count));
        verdict.window = Wait::from_ns(self.period_ns);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(requests_per_unit: u32, unit: i32, identity: &[u8]) -> Option<SuppliedLimit> {
        SuppliedLimit::new(
            RateLimitOverride { requests_per_unit, unit, unit_multiplier: None },
            identity,
        )
    }

    #[test]
    fn every_count_and_unit_makes_a_valid_request() {
        let long = vec![b'x'; 2 * KEY_BYTES_MAX];
        for unit in Unit::KNOWN {
            for count in [0, 1, 7, 999_999_937, 1_000_000_001, u32::MAX] {
                let limit = limit(count, unit.into(), &long).expect("a known unit");
                assert!(limit.terms().make_a_bucket(), "{count} per {unit:?}");
                assert_eq!(limit.request(Op::Check, 1).validate(), Ok(()));
            }
        }
    }

    #[test]
    fn a_multiplier_lengthens_the_period_and_has_its_own_bucket() {
        let minutes = |requests_per_unit, unit_multiplier| {
            let sent = RateLimitOverride { requests_per_unit, unit: 2, unit_multiplier };
            SuppliedLimit::new(sent, b"\0a").expect("a limit")
        };
        assert_eq!(
            minutes(10, Some(10)).terms().rate,
            Rate { count: 10, period_ns: 600_000_000_000 }
        );
        assert_ne!(minutes(10, Some(10)).key, minutes(10, None).key);
        assert!([0, 1].into_iter().all(|it| minutes(10, Some(it)).key == minutes(10, None).key));
        for count in [1, 7, u32::MAX] {
            assert!(minutes(count, Some(u32::MAX)).terms().make_a_bucket(), "{count}");
        }
    }

    #[test]
    fn an_unknown_unit_is_no_limit() {
        assert!([0, 8, -1].into_iter().all(|unit| limit(5, unit, b"a").is_none()));
    }

    /// Nodes of different versions must agree on the bucket.
    #[test]
    fn the_key_has_the_unit_but_not_the_count() {
        for count in [1, 9] {
            assert_eq!(limit(count, 2, b"a").expect("a limit").key, b"\xffenvoy\0\0\0\x02a");
        }
    }
}
