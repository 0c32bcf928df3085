//! Saves the usage of the buckets, and loads it in a later process or on another node.

use crate::bucket::Spent;
use crate::model::{BucketId, LoadCounts, LoadMode, SaveScope, SavedBucket, SavedUsage, StorePart};
use crate::state::PinnedPlan;
use crate::store::{LockedShard, OpenBucket, SavedPart};

/// The buckets that a load visits under one lock at most.
const LOAD_MAX: usize = 256;

/// Saves and loads buckets. See [`crate::Limiter::saver`].
///
/// A reload waits for this handle, so keep it only for one step. The calls that save append to
/// `out` from the part `from` on, until it has at least `max` buckets. They return where to resume,
/// or `None` at the end of the store.
#[derive(Debug)]
pub struct Saver<'l>(pub(crate) PinnedPlan<'l>);

impl Saver<'_> {
    /// Starts tracking changes for [`Self::save_changes`]. With `is_new`, every bucket counts as
    /// changed.
    pub fn track(&self, now_ns: u64, scope: SaveScope, is_new: bool) {
        self.0.lock_each(now_ns).for_each(|mut shard| shard.track(scope, is_new));
    }

    /// Stops tracking the changes of `scope`.
    pub fn untrack(&self, now_ns: u64, scope: SaveScope) {
        self.0.lock_each(now_ns).for_each(|mut shard| shard.untrack(scope));
    }

    /// Saves the buckets that have changed since their last such save, other than by refilling.
    pub fn save_changes(
        &self,
        now_ns: u64,
        scope: SaveScope,
        (from, max): (StorePart, usize),
        out: &mut Vec<SavedBucket>,
    ) -> Option<StorePart> {
        self.0.scan(now_ns, (from, max), out, |shard, out| shard.save_changes(scope, out))
    }

    /// Saves every lasting bucket that is not full.
    pub fn save_lasting(
        &self,
        now_ns: u64,
        (from, max): (StorePart, usize),
        out: &mut Vec<SavedBucket>,
    ) -> Option<StorePart> {
        self.0.scan(now_ns, (from, max), out, |shard, out| {
            shard.save_all(SaveScope::Lasting, SavedPart::Total, out);
        })
    }

    /// Saves every bucket that is not full, without the usage that replication will still deliver
    /// to missing members.
    pub fn save_common(
        &self,
        now_ns: u64,
        (from, max): (StorePart, usize),
        out: &mut Vec<SavedBucket>,
    ) -> Option<StorePart> {
        self.0.scan(now_ns, (from, max), out, |shard, out| {
            shard.save_all(SaveScope::All, SavedPart::Common, out);
        })
    }

    /// Loads buckets that were saved `age_ns` ago. A member does not replicate them.
    ///
    /// A window or log keeps its times only if `now_ns` is larger than their age.
    pub fn load(
        &self,
        now_ns: u64,
        age_ns: u64,
        buckets: &[SavedBucket],
        mode: LoadMode,
    ) -> LoadCounts {
        let (plan, mut counts) = (&self.0, LoadCounts::default());
        let is_same_shard = |a: &SavedBucket, b: &SavedBucket| {
            plan.store.shard_of(a.hash) == plan.store.shard_of(b.hash)
        };
        for run in buckets.chunks(LOAD_MAX).flat_map(|chunk| chunk.chunk_by(is_same_shard)) {
            let mut shard = plan.lock(now_ns, run[0].hash);
            // The shard may have seen a later time than the caller.
            let age_ns = age_ns.saturating_add(shard.now.ns - now_ns);
            for saved in run {
                let Some(rule) = plan.rule_by_id(saved.rule) else {
                    counts.unknown += u64::from(saved.usage != SavedUsage::Nothing);
                    continue;
                };
                let id = BucketId { slot: rule.slot, hash: saved.hash };
                let terms = saved.terms.filter(|terms| rule.is_carried() && terms.make_a_bucket());
                let is_loaded = shard.with(id, |shard, bucket| {
                    let own = bucket.terms();
                    let is_newer = own.is_none() || mode == LoadMode::Replace;
                    if let Some(terms) = terms.filter(|terms| is_newer && own != Some(*terms)) {
                        shard.set_terms(bucket, terms);
                    }
                    let has_no_room = terms.is_some() && bucket.terms().is_none();
                    !has_no_room && load(shard, bucket, (&saved.usage, age_ns), mode)
                });
                counts.dropped += u64::from(!is_loaded);
            }
        }
        counts
    }
}

/// Returns `false` if the shard has no room for the usage.
fn load(
    shard: &mut LockedShard<'_>,
    bucket: &mut OpenBucket<'_>,
    saved: (&SavedUsage, u64),
    mode: LoadMode,
) -> bool {
    // Unreplicated usage drains by the level that the bucket had until now.
    shard.advance(bucket);
    let Some((parameters, usage)) = bucket.split() else { return true };
    let mut spent = Spent::load(saved, parameters, shard.group().map(|it| it.size), shard.now);
    if mode == LoadMode::Larger {
        spent = usage.spent.larger(spent, parameters, shard.now);
    }
    let growth = spent.footprint().beyond(usage.spent.footprint());
    let has_room = shard.book(bucket, growth);
    if has_room {
        bucket.record.usage.spent = spent;
    }
    has_room
}
