//! What the buckets of one shard know about the cluster, and which of them have news for it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::earmark::PlaceId;
use super::footprint::{Footprint, Space};
use super::group::GroupView;
use super::parameters::Parameters;
use super::sampling::SPENT_PART;
use super::sync_state::SyncState;
use super::tally::{Tallies, Tally};
use crate::model::{BucketId, Members};

/// Unsent usage is worth an advisory flush once all members together would take this fraction of what is
/// left, if each spent as much.
const ADVISED_PART: u64 = 2;

/// The replication state of one shard. The shard's lock guards it.
#[derive(Debug)]
// A bucket with a tally needs only the first cache line.
#[repr(C, align(64))]
pub(crate) struct ShardPeers {
    /// A change reaches the shards one after the other.
    pub(crate) group: Arc<GroupView>,
    pub(crate) sync: Arc<SyncState>,
    /// A bucket has a tally or a hot state, but never both.
    tallies: Tallies,
    /// The most hot buckets and tallies, and separately the most buckets with unreplicated usage.
    pub(crate) rows_max: u16,
    /// Whether even a sole member publishes its usage, for nodes that may return.
    pub(crate) publishes_alone: bool,
    /// The hot buckets that the next sync round visits.
    dirty: Vec<BucketId>,
    /// The peers that may have earmarks here. The loss of any other needs no search.
    pub(crate) earmarking: Members,
    /// When the shard last dropped the hot state of idle buckets.
    pub(crate) cooled_ns: u64,
    pub(super) next_place: PlaceId,
    /// The checks for which this shard has drawn a sample or none.
    draws: u64,
}

impl ShardPeers {
    pub(crate) fn new(group: Arc<GroupView>, sync: Arc<SyncState>, rows_max: u16) -> Self {
        let (dirty, next_place) = (Vec::new(), PlaceId::FIRST);
        Self {
            group,
            sync,
            tallies: Tallies::new(),
            rows_max,
            dirty,
            publishes_alone: false,
            earmarking: Members::EMPTY,
            cooled_ns: 0,
            next_place,
            draws: 0,
        }
    }

    /// Whether local usage goes into batches. Otherwise the node counts like a standalone one.
    #[inline]
    pub(crate) fn replicates(&self) -> bool {
        self.group.size > 1 || self.publishes_alone
    }

    /// Whether checks have the whole limit: no member is missing, and the sync thread runs.
    #[inline(always)]
    pub(crate) fn has_whole_limit(&self, now_ns: u64) -> bool {
        self.group.is_undisturbed() && self.sync.conditions.is_alive(now_ns)
    }

    /// Whether `when_isolated` applies.
    #[inline(always)]
    pub(crate) fn is_isolated(&self, now_ns: u64) -> bool {
        let conditions = &self.sync.conditions;
        (self.group.view.isolated || conditions.may_be_isolated())
            && conditions.inherited_missing(now_ns).is_none()
    }

    /// Proposes an advisory flush if the `unpublished` units of the bucket `id` are within the overdraft, but
    /// a good part of what is left. The bucket is `missing` ticks below full, and has just spent.
    ///
    /// A single unit is never worth a message, or each first login would cost one.
    #[inline(always)]
    pub(crate) fn advise_flush(
        &self,
        id: BucketId,
        parameters: &Parameters,
        unpublished: u64,
        missing: u64,
    ) {
        if unpublished < 2 || unpublished > parameters.leeway.overdraft.into() {
            return;
        }
        let on_all = parameters.ticks(unpublished * ADVISED_PART * self.group.size as u64);
        let level = parameters.full() - i128::from(missing);
        if on_all > level
            && !self.is_only_refill(parameters, level + parameters.ticks(unpublished))
            && self.sync.conditions.takes_advice()
        {
            self.sync.flushes.advise(id);
        }
    }

    /// Whether a key that had these `ticks` lives on its refill, and they are a small part of its burst.
    /// Each key of a flood would otherwise ask for a flush in every sync round.
    #[cold]
    fn is_only_refill(&self, parameters: &Parameters, ticks: i128) -> bool {
        let refill = parameters.flow(2 * self.sync.conditions.sync_interval_ns);
        ticks <= (refill + parameters.ticks(1)).min(parameters.full() / SPENT_PART)
    }

    /// Returns a value for one [draw](super::Sampler::draw) in the bucket `hash`.
    pub(crate) fn next_nonce(&mut self, hash: u64, now_ns: u64) -> [u64; 2] {
        self.draws += 1;
        // The time keeps the members' draws apart.
        [hash ^ self.draws, now_ns]
    }

    /// The hot buckets and tallies of a shard that has `used`.
    #[inline(always)]
    pub(crate) fn hot_rows(&self, used: Footprint) -> usize {
        usize::from(used.hot) + self.tallies.len()
    }

    /// How many more of them fit.
    #[inline]
    pub(crate) fn free_rows(&self, used: Footprint, space: Space) -> usize {
        usize::from(self.rows_max).saturating_sub(self.hot_rows(used)).min(used.hot_room(space))
    }

    #[inline]
    pub(crate) fn push_dirty(&mut self, id: BucketId) {
        if self.dirty.is_empty() {
            self.sync.flushes.dirty_shards.fetch_add(1, Ordering::Relaxed);
        }
        self.dirty.push(id);
    }

    /// The address at which the next dirty bucket will be stored, for prefetching.
    pub(crate) fn dirty_end(&self) -> usize {
        self.dirty.as_ptr_range().end.addr()
    }

    /// Moves the dirty buckets to `out`.
    pub(crate) fn take_dirty(&mut self, out: &mut Vec<BucketId>) {
        if !self.dirty.is_empty() {
            self.sync.flushes.dirty_shards.fetch_sub(1, Ordering::Relaxed);
            out.append(&mut self.dirty);
        }
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(&BucketId) -> bool) {
        let mut dirty = Vec::new();
        self.take_dirty(&mut dirty);
        dirty.into_iter().filter(keep).for_each(|id| self.push_dirty(id));
    }

    /// Releases the memory that `hot` buckets cannot use.
    pub(crate) fn shrink_to(&mut self, hot: usize) {
        self.dirty.shrink_to(hot);
    }
}

/// # Tallies
///
/// A shard counts as dirty once more for as long as it has any.
impl ShardPeers {
    #[inline(always)]
    pub(crate) fn tallies(&self) -> &Tallies {
        &self.tallies
    }

    /// Whether a partition may [hold back](super::held) another one. A quarter of the rows is for the usage
    /// that cannot wait.
    pub(crate) fn may_hold_more(&self) -> bool {
        self.tallies.len() < usize::from(self.rows_max) / 4 * 3
    }

    /// Returns the tally of `hash`, and its index for [`Self::tally_at`].
    #[inline(always)]
    pub(crate) fn find_tally(&self, hash: u64) -> Option<(usize, &Tally)> {
        if self.tallies.is_empty() {
            return None;
        }
        let index = self.tallies.find_bucket_index(hash, |it| it.hash == hash)?;
        Some((index, self.tallies.get_bucket(index)?))
    }

    #[inline(always)]
    pub(crate) fn tally_at(&mut self, index: usize) -> &mut Tally {
        self.tallies.get_bucket_mut(index).expect("the tallies have not changed")
    }

    /// The tallies that a sync round publishes. Each has one open delta at a time.
    #[inline]
    pub(crate) fn due_tallies(&mut self) -> impl Iterator<Item = &mut Tally> {
        self.tallies.iter_mut().filter(|it| it.in_flight == 0)
    }

    /// Adds the tally of a bucket that has none. Returns whether the tallies may have moved.
    #[inline]
    pub(crate) fn insert_tally(&mut self, tally: Tally) -> bool {
        if self.tallies.is_empty() {
            self.sync.flushes.dirty_shards.fetch_add(1, Ordering::Relaxed);
        }
        let is_full = self.tallies.len() == self.tallies.capacity();
        self.tallies.insert_unique(tally.hash, tally, |it| it.hash);
        is_full
    }

    #[inline]
    pub(crate) fn remove_tally(&mut self, index: usize) -> Tally {
        let entry = self.tallies.get_bucket_entry(index).ok();
        let (tally, _) = entry.expect("the tallies have not changed").remove();
        if self.tallies.is_empty() {
            self.sync.flushes.dirty_shards.fetch_sub(1, Ordering::Relaxed);
        }
        tally
    }

    /// Removes the tallies that `has_expired` picks, and returns their number.
    pub(crate) fn expire_tallies(&mut self, mut has_expired: impl FnMut(&Tally) -> bool) -> usize {
        let before = self.tallies.len();
        self.tallies.retain(|tally| !has_expired(tally));
        if before > 0 && self.tallies.is_empty() {
            self.sync.flushes.dirty_shards.fetch_sub(1, Ordering::Relaxed);
        }
        before - self.tallies.len()
    }

    /// Releases the memory of the tallies that have ended. Returns whether the others have moved.
    pub(crate) fn shrink_tallies(&mut self) -> bool {
        let bytes = self.tallies.allocation_size();
        self.tallies.shrink_to(2 * self.tallies.len(), |it| it.hash);
        self.tallies.allocation_size() != bytes
    }
}
