//! Converts usage to and from the form in which the leader has it.

use crate::algorithm::Now;
use crate::bucket::{MISSING_TICKS_MAX, Parameters, Spent, UsageParts};
use crate::model::{ExactUsage, SavedUsage};

impl Spent {
    /// Like [`Self::load`], for an exact bucket.
    pub(crate) fn from_exact(
        (usage, age_ns): (&ExactUsage, i64),
        parameters: &Parameters,
        now: Now,
    ) -> Self {
        let (ahead_ns, age_ns) = (age_ns.min(0).unsigned_abs(), age_ns.max(0).unsigned_abs());
        let Some(counter) = parameters.counter() else {
            return Self::load((&usage.0, age_ns), parameters, None, now);
        };
        let count = match usage.0 {
            // A window from a clock that is ahead lasts until this clock has reached its end.
            SavedUsage::Window { start_ms, length_ms, left_ns, units } => {
                let left_ns = left_ns.saturating_add(ahead_ns);
                counter.load(
                    &SavedUsage::Window { start_ms, length_ms, left_ns, units },
                    age_ns,
                    now,
                )
            }
            _ => counter.load_in(1, (&usage.0, age_ns), now),
        };
        count.map_or(Self::Nothing, Self::Count)
    }

    /// Undoes the cut of a queue's debt in [`Self::from_exact`], unless the rate has changed. A faster queue
    /// may have given its last call a turn that far ahead.
    pub(crate) fn keep_turns(
        &mut self,
        (usage, age_ns): (&ExactUsage, i64),
        parameters: &Parameters,
        now: Now,
    ) {
        if let (SavedUsage::Level { missing, .. }, Some(level)) = (&usage.0, parameters.level())
            && !usage.has_other_rate(parameters)
        {
            let refill = level.elapsed(age_ns.max(0).unsigned_abs());
            let missing = missing.saturating_sub(u64::try_from(refill).unwrap_or(u64::MAX));
            if missing > self.missing_of_level(level, now.ns) {
                self.set_missing(level, now.ns, missing.min(MISSING_TICKS_MAX));
            }
        }
    }

    /// Describes the usage of an exact bucket.
    pub(crate) fn to_exact(&self, parameters: &Parameters, now: Now) -> ExactUsage {
        ExactUsage(match parameters.counter().zip(self.count()) {
            Some((counter, count)) => counter.save_in(1, count, now),
            None => UsageParts { full_at: self.full_at(), ..UsageParts::default() }
                .save(parameters, now),
        })
    }
}

impl ExactUsage {
    /// Whether it is that of a token or leaky bucket whose rate is not that of `parameters`.
    pub(crate) fn has_other_rate(&self, parameters: &Parameters) -> bool {
        let SavedUsage::Level { per_ns, per_unit, .. } = self.0 else { return false };
        let Some(level) = parameters.level() else { return false };
        per_ns != level.per_ns() || per_unit != level.per_unit()
    }
}
