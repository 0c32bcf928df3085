//! The ceiling: the proven upper bound of a cluster's overshoot over one exact bucket.
//!
//! crates/limiter/ceiling.md has the derivation, which uses the same constants as the share
//! computation. All arithmetic is in integers and rounds towards a higher ceiling.

use super::demand::{IDLE, STEPS_PER_SECOND};
use super::hot::CLAIMS_PART;
use super::parameters::SLACK;
use super::share::is_small;
use crate::model::{Leeway, Rate};

/// The ceiling's assumptions about a cluster and a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Circumstances {
    /// The number of members, which all reach each other.
    pub members: usize,
    /// The limit's refill rate.
    pub rate: Rate,
    /// The limit's capacity, in units.
    pub burst: u64,
    /// The time between sync rounds, in nanoseconds.
    pub sync_interval_ns: u64,
    /// Every member acknowledges a batch within this time, in nanoseconds.
    pub acknowledged_within_ns: u64,
    /// The longest time that a check is deferred, in nanoseconds.
    pub held_ns: u64,
}

/// One, in the fixed point of this file.
const ONE: u128 = 1_000_000_000;
/// The most reported demand that a node can have forgotten. It has two parts:
///
/// - An idle bucket drops its demand at most once a second. With decay, all drops sum to 1.6 times
///   the last.
/// - Rounding loses less than 1/256 per decay step. With decay, that sums to 64.5 steps, plus one
///   step for the offset between clocks.
const FORGOTTEN_MAX: u128 = ONE * IDLE as u128 / 256 * 8 / 5 + ONE * 26 / 100;
/// Time over which demand fades to 1/e, in nanoseconds.
const FADING_NS: u128 = 1_000_000_000;
/// After this many time constants, too little demand remains to bound a share.
const FADED: u128 = 20 * ONE;

/// Returns the most units that a cluster admits above `burst + rate * t` in any window of length t.
///
/// This assumes that all members reach each other, can store every key, configure the same limit
/// and receive only checks. The ceiling of a single node is 0.
///
/// # Examples
///
/// ```
/// use limiter::internals::bound::{Circumstances, ceiling};
/// use limiter::Rate;
///
/// const MS: u64 = 1_000_000;
/// let three = Circumstances {
///     members: 3,
///     rate: Rate { count: 100, period_ns: 3_600_000 * MS },
///     burst: 100,
///     sync_interval_ns: 200 * MS,
///     acknowledged_within_ns: 20 * MS,
///     held_ns: 5 * MS,
/// };
/// let ten = Circumstances { members: 10, ..three };
/// assert_eq!((ceiling(&three), ceiling(&ten)), (100, 354));
/// assert_eq!(ceiling(&Circumstances { members: 1, ..three }), 0);
/// ```
pub fn ceiling(circumstances: &Circumstances) -> u64 {
    ceiling_with(circumstances, Leeway::default())
}

/// Like [`ceiling`], for a limit with an [overdraft](crate::Overdraft). The result is higher by at
/// most [`Leeway::price`].
pub fn ceiling_with(circumstances: &Circumstances, leeway: Leeway) -> u64 {
    let Circumstances { members, burst, .. } = *circumstances;
    ceiling_of_audit(circumstances, leeway).min(hidden_max(members, burst, leeway))
}

/// Returns the most units that all `members` but one can have in flight. That bounds the overshoot of a
/// limit of `burst` units, even while late members are skipped.
pub fn hidden_max(members: usize, burst: u64, leeway: Leeway) -> u64 {
    let share = if is_small(burst, members) { SLACK } else { burst / 2 };
    share.max(leeway.unseen_max(burst)).saturating_mul(members.saturating_sub(1) as u64)
}

/// The ceiling for the records of an audit file. Its release may have had larger shares than today's.
pub fn ceiling_of_audit(circumstances: &Circumstances, leeway: Leeway) -> u64 {
    let unknown_ns = unknown_ns(circumstances);
    // An earmark counts when it is made, but is spent or released up to this much later.
    let earmarked_ns = u128::from(circumstances.held_ns) + unknown_ns;
    derive(circumstances, leeway, SLACK, earmarked_ns)
}

/// The ceiling of a limit that has the flag `fast` in an audit file. It made no earmarks, and each
/// member had up to eight units beside its share.
#[doc(hidden)]
pub fn ceiling_of_fast(circumstances: &Circumstances, leeway: Leeway) -> u64 {
    derive(circumstances, leeway, (circumstances.burst / 2).clamp(SLACK, 8), 0)
}

/// The maximum age of a peer's usage that this node has not received.
fn unknown_ns(circumstances: &Circumstances) -> u128 {
    u128::from(circumstances.sync_interval_ns)
        + 2 * u128::from(circumstances.acknowledged_within_ns)
}

/// A node may have `slack` units in flight, however small its share is.
fn derive(circumstances: &Circumstances, leeway: Leeway, slack: u64, earmarked_ns: u128) -> u64 {
    let Circumstances { members, rate, burst, .. } = *circumstances;
    if members < 2 {
        return 0;
    }
    let acknowledged = u128::from(circumstances.acknowledged_within_ns);
    let peers = members as u128 - 1;
    let extra = u128::from(slack.max(leeway.unseen_max(burst)));
    let by_each = peers * largest_share(members, burst).max(extra);
    let unknown_ns = unknown_ns(circumstances);
    let by_shares = sum_of_shares(members, unknown_ns, acknowledged).map(|shares| {
        let level = refill(rate, 2 * unknown_ns + earmarked_ns).saturating_add(burst.into());
        (level.saturating_mul(shares)).div_ceil(ONE) + peers * extra
    });
    let unknown = by_shares.map_or(by_each, |by_shares| by_shares.min(by_each));
    let earmarked = refill(rate, earmarked_ns);
    u64::try_from(unknown.saturating_add(earmarked)).unwrap_or(u64::MAX)
}

/// The share of `burst` for a node that has all the demand.
fn largest_share(members: usize, burst: u64) -> u128 {
    let members = members as u128;
    (u128::from(burst) * (4 * members + 1)).div_ceil(5 * members)
}

/// An upper bound, in [`ONE`], on the sum of the peers' shares at the time of each one's last
/// usage. Returns `None` if demand decays too much in `unknown_ns` to give a bound.
fn sum_of_shares(members: usize, unknown_ns: u128, acknowledged_ns: u128) -> Option<u128> {
    // Each node counts decay steps on its own clock, which adds a step at either end. Also, a
    // partly acknowledged claim has not decayed since it was sent.
    let steps_ns = (2 * FADING_NS).div_ceil(u128::from(STEPS_PER_SECOND));
    let kept = fading(steps_ns + acknowledged_ns)?;
    // In the worst case, all demand is forgotten demand.
    let left = fading(unknown_ns)?.checked_sub(FORGOTTEN_MAX / 5).filter(|left| *left > 0)?;
    let demand = ((ONE + FORGOTTEN_MAX) * 4 / 5 + 1) * ONE / left + 1;
    let claims = u128::from(CLAIMS_PART);
    let by_demand = (demand * ONE * claims).div_ceil(kept * (claims - 1));
    let peers = members as u128 - 1;
    let equal = (ONE * peers).div_ceil(5 * members as u128);
    Some(by_demand + equal)
}

/// The decay factor after `ns`, in [`ONE`] and rounded down.
fn fading(ns: u128) -> Option<u128> {
    let exponent = ns * ONE / FADING_NS + 1;
    if exponent > FADED {
        return None;
    }
    // The series of e^x, with every term rounded up. For x <= 20, each term from the 60th on is at
    // most a third of its predecessor.
    let (mut sum, mut term) = (ONE, ONE);
    for k in 1..=100 {
        term = (term * exponent).div_ceil(k * ONE);
        sum += term;
    }
    Some(ONE * ONE / (sum + term))
}

/// Units that refill in `ns`, rounded up.
fn refill(rate: Rate, ns: u128) -> u128 {
    (u128::from(rate.count).saturating_mul(ns)).div_ceil(rate.period_ns.max(1).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::WhenLate;

    const MS: u64 = 1_000_000;

    fn whole(members: usize, burst: u64, per_s: u64) -> Circumstances {
        Circumstances {
            members,
            rate: Rate { count: per_s, period_ns: 1_000 * MS },
            burst,
            sync_interval_ns: 200 * MS,
            acknowledged_within_ns: 20 * MS,
            held_ns: 5 * MS,
        }
    }

    fn of_audit(circumstances: &Circumstances) -> u64 {
        ceiling_of_audit(circumstances, Leeway::default())
    }

    #[test]
    fn each_peer_hides_half_a_burst_or_one_unit_or_its_leeway() {
        let overdraft = |overdraft| Leeway { overdraft, when_late: WhenLate::Deny };
        let late = Leeway { overdraft: 8, when_late: WhenLate::Allow };
        let cases =
            [(1_000, overdraft(8)), (5, overdraft(1)), (9, overdraft(2)), (11, overdraft(0))];
        assert_eq!(
            cases.map(|(burst, it)| ceiling_with(&whole(5, burst, 1), it)),
            [2_000, 4, 8, 20]
        );
        assert_eq!(ceiling_with(&whole(5, 100, 2), late), 400);
    }

    #[test]
    fn two_nodes_may_have_one_share_too_many() {
        // Nine tenths of the burst, and a quarter of a second of refill for earmarks.
        assert_eq!(of_audit(&whole(2, 1_000, 1_000)), 900 + 245);
        assert_eq!(ceiling_of_fast(&whole(2, 1_000, 1_000), Leeway::default()), 900);
    }

    #[test]
    fn the_ceiling_hardly_grows_with_the_cluster_size() {
        let of = |members| of_audit(&whole(members, 1_000_000, 1));
        let (five, fifty) = (of(5), of(50));
        assert!(fifty < five + five / 20, "{five} and {fifty}");
        assert!((3_300_000..3_500_000).contains(&fifty), "{fifty}");
    }

    #[test]
    fn small_buckets_are_bounded_by_the_largest_share() {
        // Nine peers have at most 41 of 50 each, plus a quarter of a second of refill.
        assert_eq!(of_audit(&whole(10, 50, 1_000)), 9 * 41 + 245);
        assert_eq!(ceiling(&whole(10, 1, 0)), 9);
    }

    #[test]
    fn fast_may_have_eight_units_on_every_node() {
        let fast = |burst| ceiling_of_fast(&whole(10, burst, 1), Leeway::default());
        // Each peer has at most two extra units of the five, and their shares add 21.
        assert_eq!(fast(5), 9 * 2 + 21);
        let more = fast(10_000) - (ceiling(&whole(10, 10_000, 1)) - 1);
        assert_eq!(more, 9 * 7);
    }

    #[test]
    fn slow_sync_rounds_leave_only_the_simple_bound() {
        let slow = Circumstances { sync_interval_ns: 10_000 * MS, ..whole(5, 1_000, 1) };
        assert_eq!(of_audit(&slow), 4 * 840 + 11);
        let hour = Circumstances { acknowledged_within_ns: 3_600_000 * MS, ..whole(5, 1_000, 1) };
        assert!(of_audit(&hour) >= 4 * 840);
    }

    #[test]
    fn nothing_overflows() {
        let most = Circumstances {
            members: 64,
            rate: Rate { count: u64::MAX, period_ns: 1 },
            burst: u64::MAX,
            sync_interval_ns: u64::MAX,
            acknowledged_within_ns: u64::MAX,
            held_ns: u64::MAX,
        };
        assert_eq!(ceiling(&most), u64::MAX);
        assert_eq!(
            ceiling(&Circumstances { rate: Rate { count: 1, period_ns: 0 }, ..most }),
            u64::MAX
        );
    }

    #[test]
    #[expect(clippy::cast_precision_loss, reason = "the model is in floats")]
    fn fading_is_never_above_the_exponential() {
        for ns in [0, 1, 31_250_000, 271_250_000, 1_000_000_000, 7_777_777_777, 20_000_000_000] {
            let Some(left) = fading(ns) else { continue };
            let exact = (-(ns as f64) / 1e9).exp() * 1e9;
            assert!(left as f64 <= exact && left as f64 > exact * 0.999_999 - 2.0, "{ns}: {left}");
        }
        assert_eq!(fading(FADED * 2), None);
    }
}
