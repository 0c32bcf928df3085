//! Counts a flood by sampling, while the members cannot exchange all of its usage.
//!
//! A check that would begin a delta spends `weight` units with the probability cost / `weight`, and
//! otherwise nothing. Every check thus costs its own price on average, whatever the caller does or
//! reads, and one delta stands for `weight` units.
//!
//! A sample can take more than an honest key has, so the limit *tolerates a debt* of several samples.
//! All rules see the level with that debt added. Shares and claims would cost more deltas than the
//! samples save, so in a whole cluster that level alone decides.
//!
//! Only the short path samples, and only in a bare bucket. All other usage counts exactly.

use std::hash::Hasher;
use std::sync::atomic::{AtomicU64, Ordering};

use siphasher::sip::SipHasher13;

use super::parameters::{MISSING_TICKS_MAX, Parameters};

/// Only samples can count the load, so no weight is less while the members sample.
pub const WEIGHT_MIN: u64 = 2;
/// This suffices for 64 members that each answer a few hundred thousand checks a second.
pub const WEIGHT_MAX: u64 = 256;
/// A limit with a large burst takes at most this many times the cluster's weight.
const SCALE_MAX: u64 = 4;
/// A key may be this many samples in debt. With fewer, keys at 80 % of their rate lose over 1 %.
const DEBT_SAMPLES: u64 = 8;
/// It has this many at once, so that the first sample of a burst fits.
const FIRST_DEBT_SAMPLES: u64 = 2;
/// With its burst, it has room for this many at once. While the debt grows, that is as safe as the whole debt.
const FIRST_ROOM_SAMPLES: u64 = 7;
/// Otherwise the tolerated debt changes by this fraction of the refill. A key at half its rate repays twice
/// as fast, and a short flood gives little to a key above its rate.
const DEBT_REFILL_PART: i128 = 4;
/// In a partition, a sample may take this fraction of the group's quota. Later checks of its key count exactly.
const QUOTA_PART: u64 = 4;

/// How a limit is sampled at present. The sync thread writes it, and checks read it without a lock.
#[derive(Debug, Default)]
pub(super) struct SampledLimit {
    /// The units of a sample beyond the first.
    extra_units: AtomicU64,
    /// What a sample adds to the load: the cluster's weight, or the limit's if that is less.
    load: AtomicU64,
    /// The tolerated debt, in ticks.
    debt: AtomicU64,
}

impl Clone for SampledLimit {
    /// A copy of some parameters describes other buckets, or those of the past.
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl Parameters {
    /// The units that a sample spends. With 1, every check counts exactly.
    #[inline]
    pub(crate) fn weight(&self) -> u64 {
        1 + self.sampled.extra_units.load(Ordering::Relaxed)
    }

    /// The ticks by which a level may be below empty, and still pass checks.
    #[inline(always)]
    pub(crate) fn tolerated_debt(&self) -> u64 {
        self.sampled.debt.load(Ordering::Relaxed)
    }

    /// Whether the limit is sampled, or keys may still be repaying their samples.
    #[inline(always)]
    pub(crate) fn tolerates_debt(&self) -> bool {
        self.tolerated_debt() > 0
    }

    /// The `level` that decides checks, and that callers see.
    #[inline(always)]
    pub(crate) fn with_tolerated_debt(&self, level: i128) -> i128 {
        match self.tolerated_debt() {
            0 => level,
            debt => (level + i128::from(debt)).min(self.full()),
        }
    }

    /// The most units that a member may have in flight while the level alone decides. That is the burst
    /// of `when_late`, of which the first check may have been a sample.
    pub(crate) fn sampled_allowance(&self) -> u64 {
        self.capacity() + self.weight() - 1
    }

    /// The part of those that needs no early flush.
    pub(crate) fn sampled_overdraft(&self) -> u64 {
        self.capacity() / 2 + self.weight()
    }

    /// Whether the limit is sampled, and these `ticks` of usage are less than two samples.
    pub(crate) fn is_single_sample(&self, ticks: i128) -> bool {
        let weight = self.weight();
        weight > 1 && ticks < self.ticks(2 * weight)
    }

    /// The ticks by which sampling can deepen the debt that `members` cause together: a sample each.
    pub(super) fn samples_in_flight(&self, members: usize) -> u128 {
        u128::from(self.tolerated_debt() / FIRST_DEBT_SAMPLES) * members as u128
    }

    /// Follows the cluster's weight as far as this limit can, `elapsed_ns` after the last such call.
    pub(crate) fn follow_weight(&self, common: CommonWeight, group: SampledGroup, elapsed_ns: u64) {
        let before = i128::from(self.tolerated_debt());
        let step = self.flow(elapsed_ns) / DEBT_REFILL_PART;
        let mut debt = (before - step).max(0);
        let mut weight = common
            .for_burst(self.capacity())
            .min(1 + self.tolerated_debt_max(group.members) / DEBT_SAMPLES);
        if group.is_whole {
            let wanted = self.ticks(DEBT_SAMPLES * (weight - 1));
            // An honest key begins with a full bucket, which stands in for a part of the debt.
            let first = self.ticks(FIRST_ROOM_SAMPLES * (weight - 1)) - self.full();
            let first = first.max(self.ticks(FIRST_DEBT_SAMPLES * (weight - 1)));
            debt = wanted.clamp(debt, before + step).max(first);
        } else {
            // A group takes no new debt, so a sample must fit into its quota. That has at least an overdraft.
            let quota = self.capacity() / group.members as u64 * group.reached as u64;
            weight = weight.min((quota / QUOTA_PART).max(self.leeway.overdraft.max(1).into()));
        }
        // A reload may have lowered the limit, or a member may have left.
        let debt = debt.min(self.ticks(self.tolerated_debt_max(group.members)));
        let debt = u64::try_from(debt).expect("its maximum fits beside the capacity");
        self.sampled.debt.store(debt, Ordering::Relaxed);
        self.sampled.extra_units.store(weight - 1, Ordering::Relaxed);
        self.sampled.load.store(weight.min(common.weight), Ordering::Relaxed);
    }

    /// The most units of debt that so many `members` tolerate. They are within the price of `when_late`,
    /// and a level can express them. Peers accept the delta of a sample with that debt.
    pub(crate) fn tolerated_debt_max(&self, members: usize) -> u64 {
        let capacity = self.capacity();
        let expressible = (MISSING_TICKS_MAX / self.per_unit()).saturating_sub(capacity) / 2;
        let debt = self.leeway.price(members, capacity).min(expressible);
        let extra_units = self.spent_max().saturating_sub(capacity).min(WEIGHT_MAX - 1);
        (debt / DEBT_SAMPLES).min(extra_units) * DEBT_SAMPLES
    }

    /// The units by which samples can have taken a level below empty. A reset returns them too.
    pub(crate) fn sampled_depth(&self) -> u64 {
        2 * self.tolerated_debt().div_ceil(self.per_unit())
    }

    /// Goes on from the `former` parameters of the same rule, whose keys are still in debt.
    pub(crate) fn inherit_debt(&self, former: &Self) {
        let debt = self.convert_ticks(former, former.tolerated_debt().into());
        self.sampled.debt.store(u64::try_from(debt).unwrap_or(0), Ordering::Relaxed);
    }
}

/// The cluster's weight, which is that of the limit with the least burst.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommonWeight {
    pub(crate) weight: u64,
    pub(crate) least_burst: u64,
}

impl CommonWeight {
    /// The same debt matters less beside a larger `burst`, so such a limit saves deltas for the others. With the
    /// square root, the debts are the least parts of their bursts. The least weight stays, since it shows that
    /// sampling can end.
    fn for_burst(self, burst: u64) -> u64 {
        let scale = (burst / self.least_burst.max(1)).isqrt().clamp(1, SCALE_MAX);
        let scaled = self.weight + self.weight.saturating_sub(WEIGHT_MIN) * (scale - 1);
        // Members that are one step apart must still agree within a factor of two.
        scaled.min(1 << (self.weight - 1).min(WEIGHT_MAX.ilog2().into()))
    }
}

/// What a limit's weight depends on in the cluster.
#[derive(Clone, Copy, Debug)]
pub struct SampledGroup {
    /// The number of members.
    pub members: usize,
    /// Those that this node reaches, itself included.
    pub reached: usize,
    /// Whether this node reaches them all.
    pub is_whole: bool,
}

/// Decides which checks are samples. Only who knows the cluster's secret can predict that.
#[derive(Debug)]
pub struct Sampler {
    keyed: SipHasher13,
    /// The load of all samples so far.
    load: AtomicU64,
}

impl Sampler {
    pub(super) fn new(secret: &[u8; 16]) -> Self {
        // A derived key keeps the tosses apart from the hashes of buckets, which operators can see.
        let derive = |label: &[u8]| SipHasher13::new_with_key(secret).hash(label);
        let keyed = SipHasher13::new_with_keys(derive(b"first coin"), derive(b"second coin"));
        Self { keyed, load: AtomicU64::new(0) }
    }

    /// Returns the units that a check of `cost` spends. No two calls may have the same `nonce`.
    pub(crate) fn draw(&self, cost: u64, parameters: &Parameters, nonce: [u64; 2]) -> u64 {
        let weight = parameters.weight();
        if weight == 1 {
            return cost;
        }
        let units = self.toss(cost, weight, nonce);
        if units > 0 {
            self.load.fetch_add(parameters.sampled.load.load(Ordering::Relaxed), Ordering::Relaxed);
        }
        units
    }

    /// A check that costs more than the weight is always a sample.
    fn toss(&self, cost: u64, weight: u64, nonce: [u64; 2]) -> u64 {
        let mut hasher = self.keyed;
        nonce.into_iter().for_each(|word| hasher.write_u64(word));
        if rng::scale(hasher.finish(), weight - 1) < cost { weight.max(cost) } else { 0 }
    }

    /// The load of all samples since the start. Divided by a weight of the cluster, it estimates the deltas
    /// that the same checks would begin with that weight.
    pub fn load(&self) -> u64 {
        self.load.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With the weight 13, the sum of so many draws has a standard deviation of 0.2 %.
    const CHECKS: u64 = 3_000_000;

    fn draws(secret: u8, cost: u64, weight: u64) -> Vec<u64> {
        let sampler = Sampler::new(&[secret; 16]);
        (0..CHECKS).map(|toss| sampler.toss(cost, weight, [toss, 7])).collect()
    }

    #[test]
    fn a_check_spends_its_cost_on_average() {
        for (cost, weight) in [(1, 2), (1, 13), (3, 13), (12, 13), (40, 13)] {
            let spent: u64 = draws(1, cost, weight).iter().sum();
            let due = CHECKS * cost;
            assert!(spent.abs_diff(due) * 100 < due, "{spent} for {due} with the weight {weight}");
        }
    }

    #[test]
    fn one_step_of_the_common_weight_at_most_doubles_that_of_a_limit() {
        for burst in [100, 400, 1_000, 100_000] {
            let of = |weight| CommonWeight { weight, least_burst: 100 }.for_burst(burst);
            for weight in 1..WEIGHT_MAX {
                let allowed = of(weight).max(weight + 1)..=2 * of(weight);
                assert!(allowed.contains(&of(weight + 1)), "{burst} at {weight}");
            }
        }
    }

    #[test]
    fn the_samples_depend_on_the_secret() {
        let pairs = draws(1, 1, 2).into_iter().zip(draws(2, 1, 2));
        let equal = pairs.filter(|(one, other)| one == other).count() as u64;
        assert!(equal.abs_diff(CHECKS / 2) * 100 < CHECKS, "{equal}");
    }
}
