//! The usage that counts against a bucket, in the form that its algorithm stores.

use super::footprint::Footprint;
use super::parameters::{MISSING_TICKS_MAX, Parameters};
use crate::algorithm::{Algorithm, Count, Counter, Now, TokenBucket};

/// On a member this is the *common level*, which includes the usage of all nodes.
///
/// A faulty peer can name one bucket under two algorithms. Usage of the wrong form counts as none.
#[derive(Clone, Debug, Default)]
pub(crate) enum Spent {
    /// The bucket is full.
    #[default]
    Nothing,
    /// A token or leaky bucket that is full again at this tick, modulo 2^64.
    Level(u64),
    /// A window or log.
    Count(Count),
}

impl Spent {
    /// The ticks by which the bucket is below full.
    #[inline(always)]
    pub(crate) fn missing(&self, parameters: &Parameters, now: Now) -> u64 {
        match &parameters.algorithm {
            Algorithm::Level(level) => self.missing_of_level(level, now.ns),
            Algorithm::Count(counter) => counter.missing(self.count(), now),
        }
    }

    /// The units of a calendar's finished period, each of which is one tick.
    pub(crate) fn finished(&self, parameters: &Parameters, now: Now) -> u64 {
        parameters.counter().map_or(0, |counter| counter.finished(self.count(), now))
    }

    #[inline]
    pub(crate) fn missing_of_level(&self, level: &TokenBucket, now_ns: u64) -> u64 {
        self.full_at().map_or(0, |full_at| TokenBucket::missing(full_at, level.tick(now_ns)))
    }

    #[inline(always)]
    pub(crate) fn set_missing(&mut self, level: &TokenBucket, now_ns: u64, missing: u64) {
        let tick = level.tick(now_ns).wrapping_add(missing);
        match self {
            Self::Level(full_at) => *full_at = tick,
            _ => *self = Self::Level(tick),
        }
    }

    pub(crate) fn is_nothing(&self) -> bool {
        matches!(self, Self::Nothing)
    }

    pub(crate) fn full_at(&self) -> Option<u64> {
        if let Self::Level(full_at) = self { Some(*full_at) } else { None }
    }

    pub(crate) fn count(&self) -> Option<&Count> {
        if let Self::Count(count) = self { Some(count) } else { None }
    }

    pub(super) fn count_mut(&mut self) -> Option<&mut Count> {
        if let Self::Count(count) = self { Some(count) } else { None }
    }

    pub(super) fn count_or_fresh(&mut self, counter: &Counter, now: Now) -> &mut Count {
        if self.count().is_none() {
            *self = Self::Count(counter.fresh(now));
        }
        self.count_mut().expect("the count was just made")
    }

    /// Moves a level across a span of any length, and returns the refill that it could not take.
    ///
    /// Ticks wrap, so a level that goes unread for long could look empty again. Its state at
    /// `from_ns` is unambiguous, and the refill since then is exact in 128 bits.
    pub(crate) fn skip(&mut self, level: &TokenBucket, from_ns: u64, to_ns: u64) -> u128 {
        let missing = u128::from(self.missing_of_level(level, from_ns));
        let refill = level.elapsed(to_ns - from_ns);
        if refill >= missing {
            *self = Self::Nothing;
        }
        refill.saturating_sub(missing)
    }

    /// Converts the usage to as many units of the parameters `to`. `members` is `None` on a standalone node.
    pub(crate) fn convert(
        &mut self,
        from: &Parameters,
        to: &Parameters,
        members: Option<usize>,
        now: Now,
    ) {
        match (&*self, from.level().zip(to.level())) {
            (Self::Level(_), Some((old, new))) => {
                let before = i128::from(self.missing_of_level(old, now.ns));
                let most = members.map_or(MISSING_TICKS_MAX, |size| to.missing_max(size));
                let missing = to.convert_missing(from, before).min(most.into());
                let missing = u64::try_from(missing).expect("debt is below 2^63 ticks");
                self.set_missing(new, now.ns, missing);
            }
            (Self::Count(count), _) => {
                *self = to.convert_count(from, count, now).map_or(Self::Nothing, Self::Count);
            }
            _ => *self = Self::Nothing,
        }
    }

    #[inline]
    pub(crate) fn footprint(&self) -> Footprint {
        match self {
            Self::Nothing => Footprint::NONE,
            Self::Level(_) => Footprint::LEVEL,
            Self::Count(count) => Footprint::COUNT + Footprint::heap(count.heap_bytes()),
        }
    }

    /// The additional memory that `units` more would take.
    #[inline]
    pub(crate) fn growth(&self, parameters: &Parameters, units: u64) -> Footprint {
        match parameters.counter() {
            None if self.full_at().is_some() => Footprint::NONE,
            None => Footprint::LEVEL,
            Some(counter) => {
                let entry = if self.count().is_some() { Footprint::NONE } else { Footprint::COUNT };
                entry + Footprint::heap(counter.bytes_to_grow(self.count(), units))
            }
        }
    }
}
