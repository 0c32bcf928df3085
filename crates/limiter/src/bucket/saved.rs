//! Saves the usage of a bucket, and loads it under the parameters that the bucket has by then.

use compact::CompactSort;

use super::hot::HotState;
use super::parameters::Parameters;
use super::spent::Spent;
use super::ticks::saturated;
use super::unreplicated::Unreplicated;
use crate::algorithm::{Algorithm, Count, Counter, Now, TokenBucket};
use crate::model::SavedUsage;

/// The parts of a record that count as usage.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct UsageParts<'a> {
    pub(crate) full_at: Option<u64>,
    pub(crate) count: Option<&'a Count>,
    pub(crate) unreplicated: Option<&'a Unreplicated>,
    /// Its unpublished usage comes off the sum.
    pub(crate) unpublished: Option<&'a HotState>,
}

impl UsageParts<'_> {
    /// Describes the sum of the parts.
    #[inline]
    pub(crate) fn save(self, parameters: &Parameters, now: Now) -> SavedUsage {
        match &parameters.algorithm {
            Algorithm::Level(level) => {
                let tick = level.tick(now.ns);
                let common = self.full_at.map_or(0, |full_at| TokenBucket::missing(full_at, tick));
                let (per_ns, per_unit) = (level.per_ns(), level.per_unit());
                let unpublished =
                    parameters.signed_ticks(self.unpublished.map_or(0, |it| it.unpublished));
                let others = i128::from(self.unreplicated.map_or(0, |it| it.ticks)) - unpublished;
                match common.saturating_add_signed(saturated(others)) {
                    0 => SavedUsage::Nothing,
                    missing => SavedUsage::Level { missing, per_ns, per_unit },
                }
            }
            Algorithm::Count(counter) => self.save_count(counter, now),
        }
    }

    fn save_count(self, counter: &Counter, now: Now) -> SavedUsage {
        let unreplicated = self.unreplicated.and_then(Unreplicated::count);
        let mut unpublished =
            self.unpublished.map_or(&[][..], HotState::unpublished_times).to_vec();
        if unreplicated.is_none() && unpublished.is_empty() {
            return self.count.map_or(SavedUsage::Nothing, |count| counter.save(count, now));
        }
        let mut sum = self.count.cloned().unwrap_or_else(|| counter.fresh(now));
        for (when, units) in unreplicated.iter().flat_map(|it| counter.parts(it, now)) {
            counter.add(&mut sum, when, saturated(units.into()), now);
        }
        // Undo refunds first, because a count that they emptied has no usage to take off.
        unpublished.compact_sort_by_key(|(_, units)| *units >= 0);
        for (when, units) in
            unpublished.into_iter().filter(|it| counter.counts(self.count, it.0, now))
        {
            counter.add(&mut sum, when, units.saturating_neg(), now);
        }
        counter.save(&sum, now)
    }
}

impl Spent {
    /// What is left of the usage that was saved `age_ns` ago. A level keeps its units if the rate
    /// has changed, but no more debt than is possible among `members`. A lower rate leaves it one burst of
    /// debt, as after a reload.
    pub(crate) fn load(
        (saved, age_ns): (&SavedUsage, u64),
        parameters: &Parameters,
        members: Option<usize>,
        now: Now,
    ) -> Self {
        match (&parameters.algorithm, saved) {
            (Algorithm::Level(level), &SavedUsage::Level { missing, per_ns, per_unit }) => {
                let refill = u128::from(age_ns) * u128::from(per_ns);
                let mut missing = u128::from(missing).saturating_sub(refill);
                if per_unit != level.per_unit() {
                    let scaled = missing * u128::from(level.per_unit());
                    missing = scaled.div_ceil(per_unit.max(1).into());
                }
                let burst = level.burst() * level.per_unit();
                let is_lowered = u128::from(per_ns) * u128::from(level.per_unit())
                    > u128::from(level.per_ns()) * u128::from(per_unit);
                let members = members.filter(|_| !is_lowered);
                let most = members.map_or(2 * burst, |size| parameters.missing_max(size));
                match u64::try_from(missing).map_or(most, |missing| missing.min(most)) {
                    0 => Self::Nothing,
                    missing => Self::Level(level.tick(now.ns).wrapping_add(missing)),
                }
            }
            (Algorithm::Level(_), _) => Self::Nothing,
            (Algorithm::Count(counter), _) => {
                let Some(mut count) = counter.load(saved, age_ns, now) else {
                    return Self::Nothing;
                };
                counter.align(&mut count, now);
                Self::Count(count)
            }
        }
    }

    /// The smallest usage that contains both, given that they may describe the same units.
    pub(crate) fn larger(&self, other: Self, parameters: &Parameters, now: Now) -> Self {
        match (parameters.counter(), self, other) {
            (Some(counter), Self::Count(own), Self::Count(other)) => {
                Self::Count(counter.larger(own, other, now))
            }
            (_, Self::Nothing, other) => other,
            (.., other) if other.missing(parameters, now) > self.missing(parameters, now) => other,
            _ => self.clone(),
        }
    }
}
