//! What a member's buckets contain, and the log of the batches that another member may lack.
//!
//! An *origin* is one process, named by its incarnation. It gives its batches ascending
//! *positions*. Positions with the same upper bits form a *segment*, and an origin closes a segment
//! by skipping to the next. Nodes add up the batches of a segment, and drop only whole segments.

use std::ops::Range;

use compact::{SortedMap, SortedSet};

use super::delta::{BucketId, RuleNumber, SnapshotEntry, When};
use super::limit_record::LimitRecord;
use super::reset::{FORGIVEN, ResetOrigin};
use super::saved::SavedBucket;

/// The hash space has this many *parts*. A node reads, sends and merges a part in one step.
pub const PARTS: u16 = 1 << PART_BITS;
const PART_BITS: u32 = 10;

/// A segment has 2 to the power of this many positions.
pub const SEGMENT_BITS: u32 = 24;

/// The most origins in a vector.
pub const ORIGINS_MAX: usize = 16_384;

/// Returns the part of the bucket with this hash. A shard of the store covers adjacent parts.
#[inline]
pub fn part_of(hash: u64) -> u16 {
    (hash.rotate_left(32) >> (u64::BITS - PART_BITS)) as u16
}

/// Returns the first position of the segment that has `position`.
pub fn segment_start(position: u64) -> u64 {
    position >> SEGMENT_BITS << SEGMENT_BITS
}

/// Returns the first position from `position` on at which a segment starts.
pub fn segment_end(position: u64) -> u64 {
    segment_start(position.saturating_add((1 << SEGMENT_BITS) - 1))
}

/// How much a state has of one origin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OriginVersion {
    /// The buckets contain all batches before this position, and no other.
    pub seen: u64,
    /// The tail lacks the batches before this position, at which a segment starts.
    pub dropped: u64,
    /// When `seen` last advanced, on this node's clock.
    pub active_ns: u64,
}

impl OriginVersion {
    /// Returns the position that another state must have seen to catch up from the tail.
    pub fn catch_up_from(self) -> u64 {
        self.dropped.min(self.seen)
    }
}

/// The versions of all origins that a state knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VersionVector(pub SortedMap<u64, OriginVersion>);

impl VersionVector {
    /// Returns the version of `origin`, which is zero if the state has nothing of it.
    pub fn of(&self, origin: u64) -> OriginVersion {
        self.0.get(&origin).copied().unwrap_or_default()
    }

    /// Returns the origins of which `other` has seen more, with its versions. Origins that were
    /// last active before `since_ns` do not count, because their usage has expired.
    pub fn lacking<'v>(
        &'v self,
        other: &'v Self,
        since_ns: u64,
    ) -> impl Iterator<Item = (u64, OriginVersion)> + 'v {
        let versions = other.0.iter().map(|(origin, version)| (*origin, *version));
        versions
            .filter(move |(origin, it)| it.active_ns >= since_ns && self.of(*origin).seen < it.seen)
    }

    /// Returns whether the tail of `other` has all the batches that this state lacks. The rest of a
    /// segment only comes as a sum, so this state must still have its own part of that segment.
    pub fn can_catch_up(&self, other: &Self, since_ns: u64) -> bool {
        self.lacking(other, since_ns).all(|(origin, it)| {
            let own = self.of(origin);
            own.seen >= it.catch_up_from().max(own.dropped)
        })
    }

    /// Returns the versions that differ from those in `earlier`.
    pub fn changes(&self, earlier: &Self) -> Vec<(u64, OriginVersion)> {
        let versions = self.0.iter().map(|(origin, version)| (*origin, *version));
        let differs = |(origin, it): &(u64, OriginVersion)| {
            let before = earlier.of(*origin);
            (it.seen, it.dropped) != (before.seen, before.dropped)
        };
        versions.filter(differs).collect()
    }
}

/// The usage of one bucket in one batch, or in several batches of one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TailRow {
    /// The process that admitted the usage.
    pub origin: u64,
    /// The position of the last of those batches.
    pub position: u64,
    /// The bucket.
    pub bucket: BucketId,
    /// The units spent, less those returned.
    pub units: i64,
    /// The time of the usage, as its algorithm records it.
    pub when: When,
    /// When the last batch arrived, on this node's clock. For a log, this is the time in `when`.
    pub at_ns: u64,
}

impl TailRow {
    /// Whether it stands for a reset, and not for batches. `replica/resets.rs` explains its fields.
    pub fn is_reset(&self) -> bool {
        self.reset().is_some()
    }

    /// The origin of its reset, if it stands for one.
    pub(crate) fn reset(&self) -> Option<ResetOrigin> {
        ResetOrigin::from_origin(self.origin)
    }

    /// Whether it is a reset that has yet to expire.
    pub(crate) fn is_live_reset(&self, now_ns: u64) -> bool {
        self.reset().is_some_and(|it| now_ns.saturating_sub(self.at_ns) < it.lifetime_ns())
    }

    /// Whether it is the reset of a quota that lasts much longer than `lifetime_ns`.
    pub(crate) fn is_longer_reset(&self, lifetime_ns: u64) -> bool {
        self.is_live_reset(self.at_ns.saturating_add(lifetime_ns.saturating_mul(2)))
    }

    /// Converts between the [`crate::internals::Rule::id`] of its limit and the saved one. They differ
    /// for a reset, as the storage format demands.
    pub fn saved_rule(&self, rule: u64) -> u64 {
        if self.is_reset() { rule ^ FORGIVEN } else { rule }
    }

    /// The rows of a bucket add up if they have the same origin, segment, window and sign. Returns
    /// stay apart from usage, because a refill makes them worth less.
    pub(crate) fn sum_key(&self) -> (u64, u64, When, bool) {
        (self.origin, segment_start(self.position), self.when, self.units < 0)
    }
}

/// The place of a batch among those of its origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchPlace {
    /// The process that sent the batch.
    pub origin: u64,
    /// The origin's position before the batch. A state that has seen less must skip the batch.
    pub previous: u64,
    /// The position of the batch, and the origin's position after it.
    pub positions: Range<u64>,
}

/// A set of parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartSet([u64; PARTS as usize / 64]);

impl PartSet {
    /// No part.
    pub const EMPTY: Self = Self([0; PARTS as usize / 64]);
    /// Every part.
    pub const ALL: Self = Self([u64::MAX; PARTS as usize / 64]);

    /// Adds `part`.
    pub fn insert(&mut self, part: u16) {
        self.0[usize::from(part / 64)] |= 1 << (part % 64);
    }

    /// Returns whether the set has the part of `bucket`.
    #[inline]
    pub fn has(&self, bucket: BucketId) -> bool {
        let part = part_of(bucket.hash);
        self.0[usize::from(part / 64)] >> (part % 64) & 1 == 1
    }
}

/// Which buckets a chunk lists, besides those whose usage the receiver lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChunkScope {
    /// No others. The receiver has missed batches, and catches up.
    CatchUp,
    /// Those in which a difference between two nodes would last. The receiver compares its own
    /// with them, although it has missed no batch.
    AntiEntropy,
    /// All. A bucket that is not listed is full.
    All,
}

/// The state of some parts, as one node sends it to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MergeChunk {
    /// The parts.
    pub parts: Range<u16>,
    /// What they contain.
    pub vector: VersionVector,
    /// Which buckets are listed.
    pub scope: ChunkScope,
    /// The published usage of the listed buckets that are not full.
    pub states: Vec<SnapshotEntry>,
    /// The rows of the listed buckets, from the segments that either node may lack a part of.
    pub rows: Vec<TailRow>,
    /// The published usage that the listed buckets remember of a former quota, as a journal has it
    /// but under their limit's own identity. The records of coverage go with it.
    pub remembered: Vec<SavedBucket>,
    /// Further rows, which count only for remembered usage. A receiver may have them in `rows`.
    pub remembered_rows: Vec<TailRow>,
    /// What the buckets of the differing rules count now, and for how long. A receiver has this in
    /// `remembered`.
    pub presents: Vec<SavedBucket>,
    /// The rules in which the other node may have other quotas. This is not sent: each node has its own view.
    pub differing_rules: SortedSet<RuleNumber>,
}

impl MergeChunk {
    /// A chunk that lists nothing yet.
    pub fn new(parts: Range<u16>, vector: VersionVector, scope: ChunkScope) -> Self {
        Self {
            parts,
            vector,
            scope,
            states: Vec::new(),
            rows: Vec::new(),
            remembered: Vec::new(),
            remembered_rows: Vec::new(),
            presents: Vec::new(),
            differing_rules: SortedSet::new(),
        }
    }

    /// Returns whether a bucket remembers usage. The record of a limit's coverage is no usage.
    pub fn remembers_usage(&self) -> bool {
        !self.remembered.iter().all(LimitRecord::is_one)
    }

    /// Returns the number of entries in all its lists.
    pub fn entries(&self) -> usize {
        let remembered = self.remembered.len() + self.remembered_rows.len() + self.presents.len();
        self.states.len() + self.rows.len() + remembered
    }
}

/// Which of two states can be brought up to date with the rows of the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergeBase {
    /// Both can.
    Either,
    /// Only this node's.
    Own,
    /// Only the peer's.
    Theirs,
    /// Neither, because both have dropped batches that the other lacks. Each side adds the rows that
    /// the other has kept, and the larger sum stays.
    Fork,
}

impl MergeBase {
    /// Compares the vectors of two states. See [`VersionVector::lacking`] for `since_ns`.
    pub fn of(own: &VersionVector, theirs: &VersionVector, since_ns: u64) -> Self {
        match (own.can_catch_up(theirs, since_ns), theirs.can_catch_up(own, since_ns)) {
            (true, true) => Self::Either,
            (true, false) => Self::Own,
            (false, true) => Self::Theirs,
            (false, false) => Self::Fork,
        }
    }

    /// Returns whether the merge needs all buckets of the peer.
    pub fn needs_snapshot(self) -> bool {
        matches!(self, Self::Theirs | Self::Fork)
    }
}

/// A piece of a member's history in a form that outlives the process. Its times are those of this
/// node's clock. Pieces must be loaded in the order in which they were saved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SavedHistory {
    /// The versions of an origin. Each applies from the given part on, and the first from part 0.
    Origin(u64, Vec<(u16, OriginVersion)>),
    /// The earlier rows of this part are obsolete.
    Clear(u16),
    /// A row, with the [`TailRow::saved_rule`] of its limit. Its rule number has no meaning.
    Row(u64, TailRow),
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEGMENT: u64 = 1 << SEGMENT_BITS;

    fn vector(versions: &[(u64, u64, u64)]) -> VersionVector {
        let version =
            |&(origin, seen, dropped)| (origin, OriginVersion { seen, dropped, active_ns: 5 });
        VersionVector(versions.iter().map(version).collect())
    }

    #[test]
    fn a_state_is_a_base_if_the_other_tail_has_all_that_it_lacks() {
        let ahead = vector(&[(1, 3 * SEGMENT, 2 * SEGMENT)]);
        let base = |own: &[_]| MergeBase::of(&vector(own), &ahead, 0);
        assert_eq!(base(&[(1, 2 * SEGMENT, SEGMENT), (2, 7, 0)]), MergeBase::Either);
        assert_eq!(base(&[(1, 2 * SEGMENT - 1, 0), (2, 7, 0)]), MergeBase::Theirs);
        assert_eq!(base(&[(1, 2 * SEGMENT, 0), (2, SEGMENT, SEGMENT)]), MergeBase::Own);
        assert_eq!(base(&[(2, 7, SEGMENT)]), MergeBase::Fork);
        assert_eq!(
            base(&[(1, 2 * SEGMENT + 1, 3 * SEGMENT)]),
            MergeBase::Theirs,
            "a segment that is cut"
        );
    }

    #[test]
    fn an_origin_whose_usage_has_expired_does_not_count() {
        let old = vector(&[(1, SEGMENT, SEGMENT)]);
        assert_eq!([5, 6].map(|since_ns| vector(&[]).can_catch_up(&old, since_ns)), [false, true]);
    }

    #[test]
    fn a_segment_ends_where_the_next_starts() {
        let ends = [0, 1, SEGMENT, u64::MAX].map(segment_end);
        assert_eq!(ends, [0, SEGMENT, SEGMENT, segment_start(u64::MAX)]);
    }
}
