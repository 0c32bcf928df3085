//! Keeps the *retired* buckets of a shard: those whose rule the plan lacks.
//!
//! A reload that removes a rule retires its buckets, and so does a load that finds buckets of an
//! unknown rule. They stay in their saved form, which needs no parameters, and are saved again like
//! live ones. They return to the table when a plan has their rule, and else end with their usage.
//!
//! They are in no table and in no account, so no check, list or limit notices them. They borrow the
//! memory that the shard does not use, and the lightest go as soon as it grows into that.

mod bucket;

use std::cmp::Reverse;

use compact::CompactSort;
use parking_lot::MutexGuard;

use self::bucket::RetiredBucket;
use super::Store;
use super::locked::LockedShard;
use super::saving::{SavedPart, save_record};
use super::shard::Shard;
use crate::algorithm::Now;
use crate::model::{BucketId, RuleNumber, SavedBucket, SavedUsage, When};
use crate::plan::{ActivePlan, Plan};
use crate::remembered::{REMEMBERED, RememberedUsage};

/// An emptied bucket stays this long, so that the journal can replace its former usage.
const EMPTIED_NS: u64 = 60_000_000_000;
/// The list grows by this fraction of its length, and frees as much when it must give way.
const STEP_PART: usize = 8;

/// How many buckets are retired. See [`crate::Limiter::retired`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetiredCounts {
    /// The buckets that wait for their limit.
    pub buckets: u64,
    /// Those that have given way since the start, although they had usage.
    pub dropped: u64,
}

/// The retired buckets of one shard. Lock the shard first.
#[derive(Debug, Default)]
pub(super) struct RetiredBuckets {
    /// Sorted by hash.
    buckets: Vec<RetiredBucket>,
    /// Their memory after the last [`Self::fit`].
    pub(super) bytes: usize,
    dropped: u64,
}

impl RetiredBuckets {
    fn position(&self, hash: u64) -> Result<usize, usize> {
        self.buckets.binary_search_by_key(&hash, |it| it.hash)
    }

    fn find(&mut self, hash: u64) -> Option<&mut RetiredBucket> {
        self.position(hash).ok().map(|at| &mut self.buckets[at])
    }

    fn put(&mut self, saved: &SavedBucket, age_ns: u64, now_ns: u64) {
        match self.position(saved.hash) {
            // Remembered usage directly follows the record of its bucket.
            Ok(at) if self.buckets[at].rule == saved.rule ^ REMEMBERED => {
                let remembered = RememberedUsage::load((&saved.usage, age_ns), now_ns);
                self.buckets[at].remember(remembered, now_ns);
            }
            Ok(at) => self.buckets[at] = RetiredBucket::new(saved, age_ns, now_ns),
            Err(at) => {
                if self.buckets.len() == self.buckets.capacity() {
                    self.buckets.reserve_exact(self.buckets.len() / STEP_PART + 1);
                }
                self.buckets.insert(at, RetiredBucket::new(saved, age_ns, now_ns));
            }
        }
    }

    /// Drops the lightest buckets, if they exceed one of the bounds.
    fn fit(&mut self, len_max: usize, bytes_max: usize, now_ns: u64) {
        if self.buckets.len() > len_max || self.count_bytes() > bytes_max {
            self.buckets.compact_sort_by_cached_key(|it| Reverse(it.weight(now_ns)));
            let mut free = bytes_max - bytes_max / STEP_PART;
            let fitting = self.buckets.iter().take(len_max).take_while(|it| {
                let rest = free.checked_sub(size_of::<RetiredBucket>() + it.heap_bytes());
                rest.inspect(|rest| free = *rest).is_some()
            });
            let len = fitting.count();
            let dropped = self.buckets.drain(len..).filter(|it| it.weight(now_ns) > 0);
            self.dropped += dropped.count() as u64;
            self.buckets.compact_sort_by_key(|it| it.hash);
            self.buckets.shrink_to_fit();
        }
        self.bytes = self.count_bytes();
    }

    fn count_bytes(&self) -> usize {
        let heap_bytes: usize = self.buckets.iter().map(RetiredBucket::heap_bytes).sum();
        self.buckets.capacity() * size_of::<RetiredBucket>() + heap_bytes
    }

    fn shrink(&mut self) {
        self.buckets.shrink_to(self.buckets.len() + self.buckets.len() / STEP_PART);
    }
}

impl Store {
    /// Retires the buckets of the `shard` at `index` whose rule of the `previous` plan is removed. The
    /// caller must empty them.
    pub(super) fn retire(
        &self,
        (shard, index): (&Shard, usize),
        previous: &Plan,
        plan: &ActivePlan,
        now: Now,
    ) {
        let mut retired = self.retired[index].lock();
        for id in shard.ids_with_usage().filter(|id| plan.is_removed(id.rule_number)) {
            let rule = previous.rule(id.rule_number).expect("the previous plan had a removed rule");
            let record = shard.table.find(id.hash).map(|(_, record)| record).unwrap_or_default();
            let saved = save_record(shard, (rule, id.hash), record, SavedPart::Total, now);
            let remembered = shard.remembered(id);
            if saved.usage != SavedUsage::Nothing || remembered.is_some() {
                let mut bucket = RetiredBucket::new(&saved, 0, now.ns);
                bucket.remember(remembered.into_iter().flat_map(|it| it.iter()), now.ns);
                retired.buckets.push(bucket);
            }
        }
        retired.buckets.compact_sort_by_key(|it| it.hash);
        retired.shrink();
    }

    /// Leaves the retired buckets only the memory that the `shard` at `index` does not use.
    pub(super) fn fit_retired(&self, (shard, index): (&Shard, usize), plan: &ActivePlan) {
        let bytes_max = self.bounds.shard_bytes(self.shards()).saturating_sub(shard.bytes());
        self.retired[index].lock().fit(plan.space.entries as usize, bytes_max, shard.now_ns);
    }

    pub(crate) fn retired_counts(&self) -> RetiredCounts {
        let mut counts = RetiredCounts::default();
        for retired in &self.retired {
            let retired = retired.lock();
            counts.buckets += retired.buckets.len() as u64;
            counts.dropped += retired.dropped;
        }
        counts
    }
}

/// # Retired buckets
///
/// A change that may need memory sets [`Shard::has_moved`], so that they are fitted at the unlock.
impl<'s> LockedShard<'s> {
    fn retired(&self) -> MutexGuard<'s, RetiredBuckets> {
        self.store.retired[self.index].lock()
    }

    pub(crate) fn is_retired(&self, hash: u64) -> bool {
        self.retired().position(hash).is_ok()
    }

    /// Retires a bucket that was `saved` some `age_ns` ago, in place of any earlier record of it.
    pub(crate) fn load_retired(&mut self, saved: &SavedBucket, age_ns: u64) {
        self.retired().put(saved, age_ns, self.now.ns);
        self.shard.has_moved = true;
        self.mark_retired(saved.hash, saved.usage == SavedUsage::Nothing);
    }

    /// Removes the buckets whose rule `has_returned`, and returns their records.
    pub(crate) fn take_retired(&mut self, has_returned: impl Fn(u64) -> bool) -> Vec<SavedBucket> {
        let mut retired = self.retired();
        let mut records = Vec::new();
        for bucket in retired.buckets.extract_if(.., |it| has_returned(it.rule)) {
            bucket.save(self.now.ns, &mut records);
        }
        retired.shrink();
        self.shard.has_moved |= !records.is_empty();
        records
    }

    /// Counts `units` more in the bucket `hash`, if that is retired. Negative units come off.
    pub(crate) fn add_retired(&mut self, hash: u64, units: i64, when: When) {
        let mut retired = self.retired();
        let Some(bucket) = retired.find(hash) else { return };
        let heap_bytes = bucket.heap_bytes();
        bucket.add(units, when, self.now);
        self.shard.has_moved |= bucket.heap_bytes() > heap_bytes;
        self.mark_retired(hash, units < 0);
    }

    /// Lowers each bucket to the units that `units_max` returns for its rule and hash, if any.
    pub(crate) fn cap_retired(&mut self, units_max: impl Fn(u64, u64) -> Option<u64>) {
        for bucket in &mut self.retired().buckets {
            if units_max(bucket.rule, bucket.hash).is_some_and(|it| bucket.cap(it, self.now.ns)) {
                self.mark_retired(bucket.hash, true);
            }
        }
    }

    fn mark_retired(&mut self, hash: u64, may_be_empty: bool) {
        if let Some(changes) = &mut self.shard.changes {
            // The saver finds a retired bucket by its hash alone.
            changes.mark(
                BucketId { rule_number: RuleNumber::MAX, hash },
                |_| true,
                || may_be_empty,
            );
        }
    }

    /// Appends the bucket `hash`, even if it is empty. Returns whether it is retired.
    pub(super) fn save_retired(&self, hash: u64, out: &mut Vec<SavedBucket>) -> bool {
        self.retired().find(hash).map(|bucket| bucket.save(self.now.ns, out)).is_some()
    }

    /// Appends every bucket that has usage.
    pub(super) fn save_all_retired(&self, out: &mut Vec<SavedBucket>) {
        for bucket in self.retired().buckets.iter().filter(|it| it.life_ns(self.now.ns) > 0) {
            bucket.save(self.now.ns, out);
        }
    }

    /// Drops the buckets whose usage has ended.
    pub(super) fn expire_retired(&mut self) {
        let now_ns = self.now.ns;
        let mut retired = self.retired();
        retired.buckets.retain(|it| it.life_ns(now_ns) > 0 || now_ns - it.at_ns < EMPTIED_NS);
        retired.shrink();
        self.shard.has_moved = true;
    }
}
