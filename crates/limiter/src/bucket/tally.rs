//! Tallies: the short form of a [hot state](super::hot), for a bucket that is far from its limit.
//!
//! While a bucket [has plenty](super::share::has_plenty), its checks pass, claim nothing and
//! request at most an advisory flush. All that is left of its hot state is the usage that peers lack. Sync
//! rounds and acknowledgements read only the tallies, and touch no bucket.
//!
//! Opening a bucket expands its tally to a hot state, so no other code needs to know of them.
//!
//! In a partition, a limit with `when_late` [holds back](super::held) its tallies, and all others end.

use hashbrown::HashTable;

use super::parameters::Parameters;
use super::ticks::saturated;
use crate::algorithm::{Now, TokenBucket};
use crate::model::{BucketId, Delta, RuleNumber, When};

/// The most ticks that may be added to the time at which a bucket is full.
const TICKS_AHEAD_MAX: u64 = 1 << 62;

/// The tallies of one shard, by the hashes of their buckets.
pub(crate) type Tallies = HashTable<Tally>;

/// The local usage of one bucket that some peer may lack.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tally {
    pub(crate) hash: u64,
    /// It matters only while some usage is unpublished.
    pub(crate) stamp: Stamp,
    /// The units that no delta has yet.
    pub(crate) unpublished: u32,
    /// The units of the open delta, or 0 without one.
    pub(crate) in_flight: u32,
    rule_number: RuleNumber,
}

/// What a delta must say about its bucket besides the units: a copy of the level, or the window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stamp {
    /// The tick at which a level is full, or the start of a window in Unix milliseconds.
    at: u64,
    /// The length of a window, or 0 for a level.
    length_ms: u64,
}

impl Stamp {
    #[inline(always)]
    pub(super) fn level(full_at: u64) -> Self {
        Self { at: full_at, length_ms: 0 }
    }

    #[inline(always)]
    pub(super) fn window(start_ms: u64, length_ms: u64) -> Self {
        Self { at: start_ms, length_ms }
    }

    #[inline(always)]
    pub(crate) fn when(self) -> When {
        match self.length_ms {
            0 => When::Untimed,
            length_ms => When::Window { start_ms: self.at, length_ms },
        }
    }
}

impl Tally {
    /// A tally without usage.
    #[inline(always)]
    pub(crate) fn new(BucketId { rule_number, hash }: BucketId) -> Self {
        Self { hash, stamp: Stamp::default(), unpublished: 0, in_flight: 0, rule_number }
    }

    #[inline(always)]
    pub(crate) fn id(&self) -> BucketId {
        BucketId { rule_number: self.rule_number, hash: self.hash }
    }

    #[inline(always)]
    pub(crate) fn unseen(&self) -> u64 {
        u64::from(self.unpublished) + u64::from(self.in_flight)
    }

    /// Whether it stays unpublished for as long as a member is missing.
    #[inline]
    pub(crate) fn is_held(&self, parameters: &Parameters) -> bool {
        self.in_flight == 0 && parameters.holds_back_tallies()
    }

    /// Whether it can take `stamp`. All of its unpublished usage must be of one window.
    #[inline(always)]
    pub(crate) fn accepts(&self, stamp: Stamp) -> bool {
        stamp.length_ms == 0 || self.stamp == stamp || self.unpublished == 0
    }

    /// Whether its window is not the current one. Only the bucket knows if the usage still counts.
    #[inline]
    pub(crate) fn is_outdated(&self, now: Now) -> bool {
        let Stamp { at, length_ms } = self.stamp;
        length_ms > 0 && (now.unix_ns / 1_000_000).wrapping_sub(at) >= length_ms
    }

    /// Whether its level has been full for as long as so many `peers` need to refill as much usage.
    ///
    /// A member that waits for all its peers thus hides at most 1/N of the refill from them.
    pub(crate) fn has_expired(&self, parameters: &Parameters, now_ns: u64, peers: usize) -> bool {
        let Some(level) = parameters.level().filter(|_| self.in_flight == 0) else { return false };
        let of_others = parameters.ticks(u64::from(self.unpublished) * peers as u64);
        // Ticks wrap around, so a larger amount would look like a time in the past.
        let Ok(of_others @ ..TICKS_AHEAD_MAX) = u64::try_from(of_others) else { return false };
        TokenBucket::missing(self.stamp.at.wrapping_add(of_others), level.tick(now_ns)) == 0
    }

    /// Puts the unpublished usage into a delta. No other delta may be open.
    #[inline]
    pub(crate) fn publish(&mut self, parameters: &Parameters, now_ns: u64, is_calm: bool) -> Delta {
        self.in_flight = std::mem::take(&mut self.unpublished);
        let level = parameters.level().filter(|_| is_calm).map(|level| {
            let missing = TokenBucket::missing(self.stamp.at, level.tick(now_ns));
            saturated(parameters.full() - i128::from(missing))
        });
        Delta {
            bucket: self.id(),
            spent: self.in_flight.into(),
            demand: 0,
            shift: parameters.scale.shift,
            earmarked: None,
            level,
            when: self.stamp.when(),
        }
    }
}
