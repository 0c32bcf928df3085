//! A bucket that this node counts alone: on a standalone node, or as an overflow bucket.

use super::parameters::Parameters;
use super::spent::Spent;
use crate::algorithm::{Algorithm, Counter, Now, Room, TokenBucket};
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

/// A bucket at one moment.
pub(crate) struct LocalBucket<'a> {
    pub(crate) parameters: &'a Parameters,
    pub(crate) spent: &'a mut Spent,
    pub(crate) now: Now,
}

impl LocalBucket<'_> {
    /// Returns why `cost` units do not fit, if they do not.
    #[inline(always)]
    pub(crate) fn test(&self, cost: u64) -> Option<BucketDenial> {
        let missing = self.spent.missing(self.parameters, self.now);
        let wait = match &self.parameters.algorithm {
            Algorithm::Level(level) => match level.room(missing, cost) {
                Room::Fits => return None,
                Room::After(wait) => wait,
            },
            Algorithm::Count(counter) => match counter.most_missing(cost) {
                Some(most) if missing <= most => return None,
                Some(most) => counter.until(self.spent.count(), self.now, most),
                None => Wait::NEVER,
            },
        };
        Some((Reason::Limit, wait))
    }

    /// Applies `op`. A check must have passed [`Self::test`].
    #[inline(always)]
    pub(crate) fn commit(&mut self, op: Op, cost: u64) -> Committed {
        let committed = match &self.parameters.algorithm {
            Algorithm::Level(level) => self.commit_level(level, op, cost),
            Algorithm::Count(counter) => self.commit_count(counter, op, cost),
        };
        if op == Op::Reset {
            *self.spent = Spent::Nothing;
        }
        committed
    }

    #[inline(always)]
    fn commit_level(&mut self, level: &TokenBucket, op: Op, cost: u64) -> Committed {
        let before = self.spent.missing_of_level(level, self.now.ns);
        let (after, is_clipped) = match op {
            Op::Peek => (before, false),
            Op::Check | Op::Debit => level.debit(before, cost),
            Op::Refund => (level.refund(before, cost), false),
            Op::Reset => (0, false),
        };
        if after != before {
            self.spent.set_missing(level, self.now.ns, after);
        }
        let units =
            if op == Op::Check { cost } else { before.abs_diff(after).div_ceil(level.per_unit()) };
        Committed { units, is_clipped }
    }

    fn commit_count(&mut self, counter: &Counter, op: Op, cost: u64) -> Committed {
        let (now, cost) = (self.now, if op == Op::Reset { u64::MAX } else { cost });
        if cost == 0 || op == Op::Peek {
            return Committed::default();
        }
        if matches!(op, Op::Refund | Op::Reset) {
            let returned = self.spent.count_mut().map(|count| counter.give_back(count, cost, now));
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

    #[inline(always)]
    pub(crate) fn read(&self) -> BucketReading {
        let (limit, now) = (self.parameters.capacity(), self.now);
        let missing = self.spent.missing(self.parameters, now);
        match &self.parameters.algorithm {
            Algorithm::Level(level) => BucketReading {
                limit,
                remaining: level.remaining(missing),
                reset_after: level.wait(missing),
                window: level.window(),
            },
            Algorithm::Count(counter) => BucketReading {
                limit,
                remaining: counter.remaining(missing),
                reset_after: counter.until(self.spent.count(), now, 0),
                window: counter.period_at(self.spent.count(), now),
            },
        }
    }
}
