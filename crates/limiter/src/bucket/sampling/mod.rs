//! Counts a flood by sampling, while the members cannot exchange all of its usage.
//!
//! | a limit that is | is counted so |
//! |---|---|
//! | a quick level with `when_late` | [Each check is a sample or free](level), and the level tolerates a debt. |
//! | a long quota of some size | [A new key gets its bucket by chance](hold), and counts exactly from then on. |
//!
//! Keys on a plan that their checks name count exactly, unless they alone overload the members.
//!
//! The [`Sampler`] has all of the state. Only the short path draws, so all other usage counts exactly.

mod hold;
mod level;

use std::hash::Hasher;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use siphasher::sip::SipHasher13;

pub(super) use self::level::SPENT_PART;
pub(crate) use self::level::{CommonWeight, LevelSampling};
use self::level::{DEBT_BITS, SampledLevel};
use super::parameters::Parameters;
use crate::model::RuleNumber;

/// Only samples can count the load, so no weight is less while the members sample.
pub const WEIGHT_MIN: u64 = 2;
/// This suffices for 64 members that each answer a few hundred thousand checks a second.
pub const WEIGHT_MAX: u64 = 256;

/// How an overload counts the buckets of some parameters. Only those of a rule itself are ever sampled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum SampledAs {
    #[default]
    Never,
    /// The [level](level) of this rule.
    Level(RuleNumber),
    /// By [sample and hold](hold).
    Held,
    /// Likewise, but only while the keys on named plans are sampled too.
    HeldOnPlan,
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
    /// Whether the keys on named plans alone overload the members.
    pub samples_plans: bool,
}

/// The state of a member's sampling. The sync thread writes it, and checks read it without a lock.
#[derive(Debug)]
pub struct Sampler {
    /// Whether any limit has a weight or tolerates a debt. Otherwise nothing else needs reading.
    is_active: AtomicBool,
    /// The cluster's weight.
    weight: AtomicU64,
    /// The same for the keys on named plans. It is 1, or the cluster's.
    plans_weight: AtomicU64,
    /// The deltas of those keys in the whole cluster while the sampler was active, each times that weight.
    plans_load: AtomicU64,
    /// One for each rule number, from the first overload on.
    levels: OnceLock<Box<[SampledLevel]>>,
    /// Only who knows the cluster's secret can predict the draws.
    keyed: SipHasher13,
    /// The load of all samples so far.
    load: AtomicU64,
}

impl Sampler {
    pub(super) fn new(secret: &[u8; 16]) -> Self {
        // A derived key keeps the tosses apart from the hashes of buckets, which operators can see.
        let derive = |label: &[u8]| SipHasher13::new_with_key(secret).hash(label);
        Self {
            is_active: AtomicBool::new(false),
            weight: AtomicU64::new(1),
            plans_weight: AtomicU64::new(1),
            plans_load: AtomicU64::new(0),
            levels: OnceLock::new(),
            keyed: SipHasher13::new_with_keys(derive(b"first coin"), derive(b"second coin")),
            load: AtomicU64::new(0),
        }
    }

    /// Whether any limit is sampled, or its keys may still be repaying their samples.
    #[inline(always)]
    pub fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// Whether the cluster's weight is above 1.
    pub fn is_sampling(&self) -> bool {
        self.weight.load(Ordering::Relaxed) > 1
    }

    /// The load of all samples since the start. Divided by a weight of the cluster, it estimates the deltas
    /// that the same checks would begin with that weight.
    pub fn load(&self) -> u64 {
        self.load.load(Ordering::Relaxed)
    }

    /// Estimates the deltas that the keys on named plans would have caused in the whole cluster without
    /// sampling. It grows only while the sampler is active.
    pub fn plans_load(&self) -> u64 {
        self.plans_load.load(Ordering::Relaxed)
    }

    pub(crate) fn add_plan_deltas(&self, deltas: usize) {
        let weight = self.plans_weight.load(Ordering::Relaxed);
        self.plans_load.fetch_add(deltas as u64 * weight, Ordering::Relaxed);
    }

    /// Sets the cluster's `weight` and that of the named plans, after all levels have followed them.
    pub(crate) fn set_weight(&self, weight: u64, plans_weight: u64, tolerates_debt: bool) {
        self.plans_weight.store(plans_weight, Ordering::Relaxed);
        self.weight.store(weight, Ordering::Relaxed);
        self.is_active.store(weight > 1 || tolerates_debt, Ordering::Relaxed);
    }

    /// How a level with `parameters` is sampled at present.
    #[inline(always)]
    pub(crate) fn of(&self, parameters: &Parameters) -> LevelSampling {
        if self.is_active() { self.read(parameters) } else { LevelSampling::NONE }
    }

    #[inline(never)]
    fn read(&self, parameters: &Parameters) -> LevelSampling {
        match (parameters.sampled_as, self.levels.get()) {
            (SampledAs::Level(rule), Some(levels)) => levels[usize::from(rule)].read(parameters),
            _ => LevelSampling::NONE,
        }
    }

    /// Replaces how the level with `parameters` is sampled.
    pub(crate) fn store(&self, parameters: &Parameters, sampling: LevelSampling) {
        let SampledAs::Level(rule) = parameters.sampled_as else { return };
        let all = || (0..=RuleNumber::MAX).map(|_| SampledLevel::default()).collect();
        self.levels.get_or_init(all)[usize::from(rule)].write(parameters, sampling);
    }

    /// Lets the level with `parameters` tolerate at least the `debt` of another process, which is in
    /// 2^-[`DEBT_BITS`] units. Its keys owe those samples here too.
    pub(crate) fn adopt_debt(&self, parameters: &Parameters, debt: u64) {
        let own = self.of(parameters);
        let ticks = (u128::from(debt) * u128::from(parameters.per_unit())) >> DEBT_BITS;
        let most = parameters.tolerated_debt_max(crate::model::MEMBERS_MAX) * parameters.per_unit();
        let debt = u64::try_from(ticks).unwrap_or(u64::MAX).min(most);
        if debt > own.debt {
            self.store(parameters, LevelSampling { debt, ..own });
            self.is_active.store(true, Ordering::Relaxed);
        }
    }

    /// Forgets the level of a `rule` that is no longer sampled. Its number may go to another.
    pub(crate) fn forget(&self, rule: RuleNumber) {
        self.levels.get().inspect(|levels| levels[usize::from(rule)].clear());
    }

    /// Returns the units that a check of `cost` spends. No two draws may have the same `nonce`.
    #[inline(always)]
    pub(crate) fn draw(&self, cost: u64, sampling: LevelSampling, nonce: [u64; 2]) -> u64 {
        if sampling.weight == 1 {
            return cost;
        } else if !self.toss(cost, sampling.weight, nonce) {
            return 0;
        }
        self.add_load(sampling.weight);
        sampling.weight.max(cost)
    }

    /// Counts a sample that stands for `weight` checks. A larger weight than the cluster's follows that.
    pub(crate) fn add_load(&self, weight: u64) {
        self.load.fetch_add(weight.min(self.weight.load(Ordering::Relaxed)), Ordering::Relaxed);
    }

    /// Returns `true` with the probability `cost` / `weight`.
    #[inline]
    pub(crate) fn toss(&self, cost: u64, weight: u64, nonce: [u64; 2]) -> bool {
        let mut hasher = self.keyed;
        nonce.into_iter().for_each(|word| hasher.write_u64(word));
        rng::scale(hasher.finish(), weight - 1) < cost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With the weight 13, the sum of so many draws has a standard deviation of 0.2 %.
    const CHECKS: u64 = 3_000_000;

    fn draws(secret: u8, cost: u64, weight: u64) -> Vec<u64> {
        let (sampler, sampling) = (Sampler::new(&[secret; 16]), LevelSampling { weight, debt: 0 });
        (0..CHECKS).map(|toss| sampler.draw(cost, sampling, [toss, 7])).collect()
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
    fn the_samples_depend_on_the_secret() {
        let pairs = draws(1, 1, 2).into_iter().zip(draws(2, 1, 2));
        let equal = pairs.filter(|(one, other)| one == other).count() as u64;
        assert!(equal.abs_diff(CHECKS / 2) * 100 < CHECKS, "{equal}");
    }
}
