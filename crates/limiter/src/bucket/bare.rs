//! A *bare* bucket: a level or window whose record has nothing but its usage.
//!
//! Such a bucket fits into a few registers. It answers like a [`LocalBucket`](super::LocalBucket),
//! and so does a member's bucket that [has plenty](super::share::has_plenty).

use super::footprint::Footprint;
use super::local::{BucketDenial, BucketReading, LocalLevel};
use super::tally::Stamp;
use crate::algorithm::{Now, TokenBucket, WindowCount, WindowCounter};
use crate::model::{Reason, Wait};

/// The record of a bare bucket.
#[derive(Clone, Copy, Debug)]
pub(crate) enum BareUsage {
    Level(u64),
    Window(WindowCount),
}

/// A bare bucket at one moment. Each algorithm gets its own copy of the code that uses this, which
/// then has no branches for the other.
pub(crate) trait BareBucket<'a>: Sized {
    type Algorithm;

    /// The memory of a new record.
    const FOOTPRINT: Footprint;

    /// Returns `None` if the usage belongs to another algorithm.
    fn new(algorithm: &'a Self::Algorithm, usage: Option<BareUsage>, now: Now) -> Option<Self>;

    /// The ticks by which the bucket is below full.
    fn missing(&self) -> u64;

    /// Returns why `cost` units do not fit, if they do not.
    fn test(&self, cost: u64) -> Option<BucketDenial>;

    /// Spends a `cost` that fits.
    fn spend(&mut self, cost: u64);

    fn read(&self) -> BucketReading;

    fn usage(&self) -> BareUsage;

    fn stamp(&self) -> Stamp;
}

pub(crate) struct BareLevel<'a> {
    local: LocalLevel<'a>,
    tick: u64,
}

impl BareLevel<'_> {
    pub(super) fn algorithm(&self) -> &TokenBucket {
        self.local.level
    }

    /// The bucket as its callers see it, while these ticks of `debt` are tolerated.
    pub(crate) fn tolerating(&self, debt: u64) -> Self {
        let local = LocalLevel { missing: self.local.missing.saturating_sub(debt), ..self.local };
        Self { local, tick: self.tick }
    }
}

impl<'a> BareBucket<'a> for BareLevel<'a> {
    type Algorithm = TokenBucket;

    const FOOTPRINT: Footprint = Footprint::LEVEL;

    #[inline(always)]
    fn new(level: &'a TokenBucket, usage: Option<BareUsage>, now: Now) -> Option<Self> {
        let tick = level.tick(now.ns);
        let missing = match usage {
            None => 0,
            Some(BareUsage::Level(full_at)) => TokenBucket::missing(full_at, tick),
            Some(BareUsage::Window(_)) => return None,
        };
        Some(Self { local: LocalLevel { level, missing }, tick })
    }

    #[inline(always)]
    fn missing(&self) -> u64 {
        self.local.missing
    }

    #[inline(always)]
    fn test(&self, cost: u64) -> Option<BucketDenial> {
        self.local.test(cost)
    }

    #[inline(always)]
    fn spend(&mut self, cost: u64) {
        self.local.missing += cost * self.local.level.per_unit();
    }

    #[inline(always)]
    fn read(&self) -> BucketReading {
        self.local.read()
    }

    #[inline(always)]
    fn usage(&self) -> BareUsage {
        BareUsage::Level(self.tick.wrapping_add(self.local.missing))
    }

    #[inline(always)]
    fn stamp(&self) -> Stamp {
        Stamp::level(self.tick.wrapping_add(self.local.missing))
    }
}

pub(crate) struct BareWindow<'a> {
    window: &'a WindowCounter,
    count: WindowCount,
    missing: u64,
    length_ms: u64,
    now_ns: u64,
}

impl<'a> BareBucket<'a> for BareWindow<'a> {
    type Algorithm = WindowCounter;

    const FOOTPRINT: Footprint = Footprint::COUNT;

    #[inline(always)]
    fn new(window: &'a WindowCounter, usage: Option<BareUsage>, now: Now) -> Option<Self> {
        let count = match usage {
            None => window.count_at(None, now),
            Some(BareUsage::Window(count)) => window.count_at(Some(count), now),
            Some(BareUsage::Level(_)) => return None,
        };
        let (_, length_ms) = window.window(&count, now);
        let missing = window.missing(&count, now.ns);
        Some(Self { window, count, missing, length_ms, now_ns: now.ns })
    }

    #[inline(always)]
    fn missing(&self) -> u64 {
        self.missing
    }

    #[inline(always)]
    fn test(&self, cost: u64) -> Option<BucketDenial> {
        let wait = match self.window.limit().checked_sub(cost) {
            Some(most) if self.missing <= most * self.window.per_unit() => return None,
            Some(most) => self.until(most * self.window.per_unit()),
            None => Wait::NEVER,
        };
        Some((Reason::Limit, wait))
    }

    #[inline(always)]
    fn spend(&mut self, cost: u64) {
        self.count.current += cost;
        self.missing += cost * self.window.per_unit();
    }

    #[inline(always)]
    fn read(&self) -> BucketReading {
        BucketReading {
            limit: self.window.limit(),
            remaining: self.window.full().saturating_sub(self.missing) / self.window.per_unit(),
            reset_after: self.window.until_reset(&self.count, self.now_ns),
            window: Wait::from_ns(self.length_ms.saturating_mul(1_000_000)),
        }
    }

    #[inline(always)]
    fn usage(&self) -> BareUsage {
        BareUsage::Window(self.count)
    }

    #[inline(always)]
    fn stamp(&self) -> Stamp {
        Stamp::window(self.count.start_ms, self.length_ms)
    }
}

impl BareWindow<'_> {
    #[inline(always)]
    fn until(&self, missing: u64) -> Wait {
        self.window.until(&self.count, self.now_ns, missing)
    }
}
