//! The sampling of a level with `when_late` that refills within a minute.
//!
//! A check that would begin a delta spends `weight` units with the probability cost / `weight`, and
//! otherwise nothing. Every check thus costs its own price on average, whatever the caller does or
//! reads, and one delta stands for `weight` units.
//!
//! A sample can take more than an honest key has, so the limit *tolerates a debt* of several samples.
//! All rules see the level with that debt added. Shares and claims would cost more deltas than the
//! samples save, so in a whole cluster that level alone decides.

use std::sync::atomic::{AtomicU64, Ordering};

use super::{SampledGroup, WEIGHT_MAX, WEIGHT_MIN};
use crate::bucket::parameters::{MISSING_TICKS_MAX, Parameters};
use crate::model::WhenLate;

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
/// A key with less than this fraction of its burst left is at its limit.
pub(in crate::bucket) const SPENT_PART: i128 = 16;
/// A kept debt has this many binary places of a unit, so that it outlasts a change of the ticks.
pub(super) const DEBT_BITS: u32 = 32;

/// How a level is sampled at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LevelSampling {
    /// The units that a sample spends. With 1, every check counts exactly.
    pub(crate) weight: u64,
    /// The ticks by which the level may be below empty, and still pass checks.
    pub(crate) debt: u64,
}

impl LevelSampling {
    pub(crate) const NONE: Self = Self { weight: 1, debt: 0 };

    /// The `level` that decides checks, and that callers see.
    #[inline(always)]
    pub(crate) fn with_debt(self, parameters: &Parameters, level: i128) -> i128 {
        match self.debt {
            0 => level,
            debt => (level + i128::from(debt)).min(parameters.full()),
        }
    }

    /// Whether this `level` alone decides in a whole cluster. So it does for a key at its limit, with
    /// `when_late`: that takes every unit anyway, and the refill repays those that several members take.
    #[inline(always)]
    pub(crate) fn is_by_level(self, parameters: &Parameters, level: i128) -> bool {
        let is_spent = || level < parameters.full() / SPENT_PART && parameters.level().is_some();
        self.debt > 0 || (parameters.leeway.when_late == WhenLate::Allow && is_spent())
    }

    /// The most units that a member may have in flight while the level alone decides. That is the burst
    /// of `when_late`, of which the first check may have been a sample.
    pub(crate) fn allowance(self, parameters: &Parameters) -> u64 {
        parameters.capacity() + self.weight - 1
    }

    /// The part of those that needs no early flush.
    pub(crate) fn overdraft(self, parameters: &Parameters) -> u64 {
        parameters.capacity() / 2 + self.weight
    }

    /// Whether the limit is sampled, and these `ticks` of usage are less than two samples.
    pub(crate) fn is_single_sample(self, parameters: &Parameters, ticks: i128) -> bool {
        self.weight > 1 && ticks < parameters.ticks(2 * self.weight)
    }

    /// The ticks by which sampling can deepen the debt that `members` cause together: a sample each.
    pub(crate) fn in_flight(self, members: usize) -> u64 {
        (self.debt / FIRST_DEBT_SAMPLES).saturating_mul(members as u64)
    }

    /// The tolerated debt in whole units, rounded up.
    pub(crate) fn debt_units(self, parameters: &Parameters) -> u64 {
        self.debt.div_ceil(parameters.per_unit())
    }

    /// The same in 2^-[`DEBT_BITS`] units.
    pub(crate) fn kept_debt(self, parameters: &Parameters) -> u64 {
        let debt = (u128::from(self.debt) << DEBT_BITS).div_ceil(parameters.per_unit().into());
        u64::try_from(debt).expect("a debt has at most eight samples")
    }

    /// Follows the cluster's weight as far as `parameters` can, `elapsed_ns` after the last such call.
    pub(crate) fn following(
        self,
        parameters: &Parameters,
        common: CommonWeight,
        group: SampledGroup,
        elapsed_ns: u64,
    ) -> Self {
        let (before, debt_max) =
            (i128::from(self.debt), parameters.tolerated_debt_max(group.members));
        let step = parameters.flow(elapsed_ns) / DEBT_REFILL_PART;
        let mut debt = (before - step).max(0);
        let mut weight = common.for_burst(parameters.capacity()).min(1 + debt_max / DEBT_SAMPLES);
        if group.is_whole {
            let samples = |count: u64| parameters.ticks(count * (weight - 1));
            // An honest key begins with a full bucket, which stands in for a part of the debt.
            let first = samples(FIRST_ROOM_SAMPLES) - parameters.full();
            let first = first.max(samples(FIRST_DEBT_SAMPLES));
            let wanted = samples(DEBT_SAMPLES);
            debt = wanted.clamp(debt, before + step).max(first);
        } else {
            // A group takes no new debt, so a sample must fit into its quota. That has at least an overdraft.
            let quota = parameters.capacity() / group.members as u64 * group.reached as u64;
            weight =
                weight.min((quota / QUOTA_PART).max(parameters.leeway.overdraft.max(1).into()));
        }
        // A reload may have lowered the limit, or a member may have left.
        let debt = debt.min(parameters.ticks(debt_max));
        Self { weight, debt: u64::try_from(debt).expect("its maximum fits beside the capacity") }
    }
}

impl Parameters {
    /// The most units of debt that so many `members` tolerate. They are within the price of `when_late`,
    /// and a level can express them. Peers accept the delta of a sample with that debt.
    pub(crate) fn tolerated_debt_max(&self, members: usize) -> u64 {
        let capacity = self.capacity();
        let expressible = (MISSING_TICKS_MAX / self.per_unit()).saturating_sub(capacity) / 2;
        let debt = self.leeway.price(members, capacity).min(expressible);
        let extra_units = self.spent_max().saturating_sub(capacity).min(WEIGHT_MAX - 1);
        (debt / DEBT_SAMPLES).min(extra_units) * DEBT_SAMPLES
    }
}

/// The [`LevelSampling`] of one rule, as the sampler keeps it.
#[derive(Debug, Default)]
pub(super) struct SampledLevel {
    /// The units of a sample beyond the first.
    extra_units: AtomicU64,
    /// See [`LevelSampling::kept_debt`].
    debt: AtomicU64,
}

impl SampledLevel {
    pub(super) fn read(&self, parameters: &Parameters) -> LevelSampling {
        let debt = u128::from(self.debt.load(Ordering::Relaxed));
        let ticks = (debt * u128::from(parameters.per_unit())) >> DEBT_BITS;
        LevelSampling {
            weight: 1 + self.extra_units.load(Ordering::Relaxed),
            debt: u64::try_from(ticks).unwrap_or(0),
        }
    }

    pub(super) fn write(&self, parameters: &Parameters, sampling: LevelSampling) {
        self.debt.store(sampling.kept_debt(parameters), Ordering::Relaxed);
        self.extra_units.store(sampling.weight - 1, Ordering::Relaxed);
    }

    pub(super) fn clear(&self) {
        self.debt.store(0, Ordering::Relaxed);
        self.extra_units.store(0, Ordering::Relaxed);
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

#[cfg(test)]
mod tests {
    use super::*;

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
}
