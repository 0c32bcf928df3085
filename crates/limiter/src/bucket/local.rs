//! A bucket that this node counts alone: on a standalone node, or as an overflow bucket.

use super::parameters::{MISSING_TICKS_MAX, Parameters};
use super::spent::Spent;
use super::ticks::saturated;
use crate::algorithm::{Algorithm, CostFit, Counter, Now, TokenBucket};
use crate::model::{Op, Reason, Wait, When};

/// Why a cost does not pass, and how long until it may.
pub(crate) type BucketDenial = (Reason, Wait);

/// The effect of a commit.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Committed {
    /// The units taken or returned.
    pub(crate) units: u64,
    /// A debit reached the maximum debt.
    pub(crate) is_clipped: bool,
}

/// The values that a [`crate::Verdict`] reports about a bucket.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BucketReading {
    pub(crate) limit: u64,
    pub(crate) remaining: u64,
    pub(crate) reset_after: Wait,
    pub(crate) window: Wait,
}

/// A token or leaky bucket at one moment.
pub(super) struct LocalLevel<'a> {
    pub(super) level: &'a TokenBucket,
    /// The ticks by which the bucket is below full.
    pub(super) missing: u64,
}

impl LocalLevel<'_> {
    /// Returns why `cost` units do not fit, if they do not.
    #[inline(always)]
    pub(crate) fn test(&self, cost: u64) -> Option<BucketDenial> {
        match self.level.fit(self.missing, cost) {
            CostFit::Fits => None,
            CostFit::After(wait) => Some((Reason::Limit, wait)),
        }
    }

    /// Applies `op`. A check must have passed [`Self::test`].
    #[inline(always)]
    pub(crate) fn commit(&mut self, op: Op, cost: u64) -> Committed {
        let (level, before) = (self.level, self.missing);
        let (after, is_clipped) = match op {
            Op::Peek => (before, false),
            Op::Check | Op::Debit => level.debit(before, cost),
            Op::Refund => (level.refund(before, cost), false),
            Op::Reset => (0, false),
        };
        self.missing = after;
        let units =
            if op == Op::Check { cost } else { before.abs_diff(after).div_ceil(level.per_unit()) };
        Committed { units, is_clipped }
    }

    #[inline(always)]
    pub(crate) fn read(&self) -> BucketReading {
        BucketReading {
            limit: self.level.burst(),
            remaining: self.level.remaining(self.missing),
            reset_after: self.level.wait(self.missing),
            window: self.level.window(),
        }
    }
}

/// A bucket of any algorithm at one moment. It has the same operations as [`LocalLevel`].
pub(crate) struct LocalBucket<'a> {
    pub(crate) parameters: &'a Parameters,
    pub(crate) spent: &'a mut Spent,
    pub(crate) now: Now,
}

impl<'a> LocalBucket<'a> {
    #[inline]
    pub(crate) fn test(&self, cost: u64) -> Option<BucketDenial> {
        let counter = match &self.parameters.algorithm {
            Algorithm::Level(level) => return self.level(level).test(cost),
            Algorithm::Count(counter) => counter,
        };
        let wait = match counter.most_missing(cost) {
            Some(most) if counter.missing(self.spent.count(), self.now) <= most => return None,
            Some(most) => counter.until(self.spent.count(), self.now, most),
            None => Wait::NEVER,
        };
        Some((Reason::Limit, wait))
    }

    #[inline]
    pub(crate) fn commit(&mut self, op: Op, cost: u64) -> Committed {
        let committed = match &self.parameters.algorithm {
            Algorithm::Level(level) => {
                let mut bucket = self.level(level);
                let (before, committed) = (bucket.missing, bucket.commit(op, cost));
                if bucket.missing != before {
                    self.spent.set_missing(level, self.now.ns, bucket.missing);
                }
                committed
            }
            Algorithm::Count(counter) => self.commit_count(counter, op, cost),
        };
        if op == Op::Reset && self.spent.finished(self.parameters, self.now) == 0 {
            *self.spent = Spent::Nothing;
        }
        committed
    }

    /// Lets a queue stay busy for the `unused` time too. That is no debt, so it may exceed the maximum of one.
    #[cold]
    pub(crate) fn leave_unused(&mut self, unused: Wait) {
        let Some(level) = self.parameters.level() else { return };
        let missing = u128::from(self.level(level).missing) + level.elapsed(unused.to_ns());
        let missing = u64::try_from(missing).unwrap_or(u64::MAX).min(MISSING_TICKS_MAX);
        self.spent.set_missing(level, self.now.ns, missing);
    }

    /// The time to which a window or log assigns usage of this moment.
    pub(crate) fn when(&self) -> When {
        self.parameters.counter().map_or(When::Untimed, |it| it.when(self.spent.count(), self.now))
    }

    /// Returns up to `units` that were spent earlier, as far as they still count, and says how many.
    /// `when` is their time in a window or log, and the end of their refill in a level.
    pub(crate) fn give_back(&mut self, units: u64, when: When) -> u64 {
        let Some(counter) = self.parameters.counter() else {
            let units = self.parameters.unrefilled(units, when, self.now.ns);
            return self.commit(Op::Refund, units).units;
        };
        let counts = when != When::Untimed && counter.counts(self.spent.count(), when, self.now);
        let Some(count) = self.spent.count_mut().filter(|_| counts) else { return 0 };
        counter.add(count, when, -saturated(units.into()), self.now).unsigned_abs()
    }

    #[inline]
    pub(crate) fn read(&self) -> BucketReading {
        let (count, now) = (self.spent.count(), self.now);
        match &self.parameters.algorithm {
            Algorithm::Level(level) => self.level(level).read(),
            Algorithm::Count(counter) => BucketReading {
                limit: counter.limit(),
                remaining: counter.remaining(counter.missing(count, now)),
                reset_after: counter.until_reset(count, now),
                window: counter.period_at(count, now),
            },
        }
    }

    #[inline]
    fn level(&self, level: &'a TokenBucket) -> LocalLevel<'a> {
        LocalLevel { level, missing: self.spent.missing_of_level(level, self.now.ns) }
    }

    fn commit_count(&mut self, counter: &Counter, op: Op, cost: u64) -> Committed {
        let (now, cost) = (self.now, if op == Op::Reset { u64::MAX } else { cost });
        if cost == 0 || op == Op::Peek {
            return Committed::default();
        }
        if matches!(op, Op::Refund | Op::Reset) {
            let returned = self.spent.count_mut().map(|count| counter.refund(count, cost, now));
            let units = returned.into_iter().flatten().map(|(_, units)| units).sum();
            return Committed { units, is_clipped: false };
        }
        let used = counter.missing(self.spent.count(), now).div_ceil(counter.per_unit());
        let units = cost.min(self.parameters.debit_max().saturating_sub(used));
        // Usage without a time counts as of now.
        let count = self.spent.count_or_fresh(counter, now);
        counter.add(count, When::Untimed, units.cast_signed(), now);
        Committed { units, is_clipped: units < cost }
    }
}
