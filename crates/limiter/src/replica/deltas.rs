//! Collects this node's deltas, applies those of peers, and handles acknowledgements.
//!
//! The crate `cluster` receives a batch in `usage/replication/mod.rs`, and acknowledges it in `acks.rs`.
//!
//! [`Replica::receive`] is the entry for a peer's deltas. Each takes the first of three ways that is
//! open to it. They have the same effect, and the first two only save work, so read the third.
//!
//! | way | serves | where |
//! |---|---|---|
//! | bare | usage without a claim or an earmark, in a bucket that has plenty left and stores nothing but its usage | `receive_bare` in `store/bare.rs` |
//! | in place | most other deltas of a token or leaky bucket that has its rule's quota, while no member is missing | [`ReplicatedBucket::receive`], inside the table |
//! | opened | any bucket | [`ReplicatedBucket::receive`], after the shard has made room |
//!
//! `bucket/replicated/sync.rs` has that function. Its last step is in `retest.rs` beside it, with an
//! example in numbers.

use std::sync::atomic::Ordering;

use super::debt::DebtBound;
use super::handle::Replica;
use super::named::receive_with_plan;
use crate::bucket::{Flush, ReplicatedBucket};
use crate::model::{BucketId, Delta, Sender, StorePart, UnsentReview};
use crate::remembered::RememberedUsage;
use crate::store::{LockedShard, Visit};

/// A sync round starts loading the shard that comes this much later.
const SHARDS_AHEAD: usize = 3;

impl Replica<'_> {
    /// Collects the deltas of a sync round, starting at `from`, until `out` has at least `max`
    /// entries. Returns where to resume, or `None` when the round is complete.
    ///
    /// `is_calm` means that the reachable set has been stable for long enough to compare levels.
    pub fn collect_due(
        &self,
        now_ns: u64,
        is_calm: bool,
        (from, max): (StorePart, usize),
        out: &mut Vec<Delta>,
    ) -> Option<StorePart> {
        let is_idle = self.sync.flushes.dirty_shards.load(Ordering::Relaxed) == 0;
        let mut shards = from.0..if is_idle { 0 } else { self.plan.store.shards() };
        let mut dirty = Vec::new();
        // Deltas of one kind stay together. Packing and encoding them is then much faster.
        let mut windows = Vec::new();
        while !shards.is_empty() {
            if out.len() >= max {
                return Some(StorePart(shards.start));
            }
            dirty.clear();
            while out.len() + windows.len() + dirty.len() < max
                && let Some(index) = shards.next()
            {
                self.plan.store.prefetch_round(index + SHARDS_AHEAD);
                let mut shard = self.plan.lock_at(now_ns, index);
                shard.cool_if_crowded();
                shard.publish_tallies(is_calm, out, &mut windows);
                shard.peers().take_dirty(&mut dirty);
            }
            out.append(&mut windows);
            self.collect(now_ns, &dirty, Flush::Round { is_calm }, out);
        }
        self.collect_early(now_ns, max, out);
        None
    }

    /// Drops the unsent usage that has refilled in one slice of the store. That begins at `from`,
    /// and the store has at most `slices` of them. Call this while a sync round is behind.
    pub fn review_unsent(&self, now_ns: u64, from: StorePart, slices: usize) -> UnsentReview {
        let shards = self.plan.store.shards();
        let end = shards.min(from.0 + shards.div_ceil(slices));
        let mut review = UnsentReview { next: StorePart(end % shards), ..UnsentReview::default() };
        for index in from.0..end {
            let mut shard = self.plan.lock_at(now_ns, index);
            review.expired += shard.expire_tallies() as u64;
            review.is_crowded |= shard.is_crowded();
        }
        review
    }

    /// Collects the deltas of up to `max` buckets that requested an early flush.
    pub fn collect_early(&self, now_ns: u64, max: usize, out: &mut Vec<Delta>) {
        self.collect(now_ns, &self.sync.flushes.take_early(max), Flush::Early, out);
    }

    /// Collects the deltas of `buckets`, which must be published before an acknowledgement.
    pub fn collect_forced(&self, now_ns: u64, buckets: &[BucketId], out: &mut Vec<Delta>) {
        self.collect(now_ns, buckets, Flush::Forced, out);
    }

    /// Collects all usage that no delta has yet, even of buckets with open deltas.
    pub fn collect_all(&self, now_ns: u64, out: &mut Vec<Delta>) {
        let shards = self.plan.lock_each(now_ns);
        let mut hot = Vec::new();
        for mut shard in shards {
            shard.expand_all_tallies();
            hot.extend(shard.hot_buckets(|_| true));
        }
        self.collect(now_ns, &hot, Flush::Forced, out);
    }

    fn collect(&self, now_ns: u64, buckets: &[BucketId], flush: Flush, out: &mut Vec<Delta>) {
        out.reserve(buckets.len());
        let makes_tallies = self.has_short_path && matches!(flush, Flush::Round { .. });
        let each = |shard: &mut LockedShard<'_>, id: &BucketId| {
            let id = &shard.current(*id);
            let remembers = shard.counts_beside(*id);
            let mut publish = |bucket: &mut ReplicatedBucket<'_>| {
                bucket.publish(flush, remembers, out);
                makes_tallies && bucket.shrink_to_tally()
            };
            let has_tally = self
                .in_place(shard, *id, &mut publish)
                .or_else(|| shard.with_replicated(*id, publish));
            if has_tally == Some(true) {
                shard.count_tally(*id);
            }
        };
        self.visit(now_ns, buckets, |id| *id, each);
    }

    /// Records that every awaited peer has acknowledged the local batch with `deltas`. Call this
    /// once per batch, in order. Then retry the deferred checks of those buckets.
    pub fn acknowledged(&self, now_ns: u64, deltas: &[Delta]) {
        let each = |shard: &mut LockedShard<'_>, delta: &Delta| {
            let acknowledge = |bucket: &mut ReplicatedBucket<'_>| bucket.acknowledge(delta);
            if !shard.acknowledge_tally(delta.bucket)
                && self.in_place(shard, delta.bucket, acknowledge).is_none()
            {
                shard.with_replicated(delta.bucket, acknowledge);
            }
        };
        self.count_plan_deltas(deltas);
        self.visit_for(Visit::Tallies, now_ns, deltas, |delta| delta.bucket, each);
    }

    /// Applies usage from a peer.
    ///
    /// Appends to `publish` the buckets whose local usage must be sent before this batch is
    /// acknowledged. Otherwise both nodes could use the same share.
    pub fn receive(
        &self,
        now_ns: u64,
        deltas: &[Delta],
        sender: Sender,
        publish: &mut Vec<BucketId>,
    ) {
        let has_larger_peer = self.sync.larger.has_any_peer();
        let each = |shard: &mut LockedShard<'_>, delta: &Delta| {
            // A bucket with plenty still covers its own usage, so it never has to publish first.
            let is_plain = self.has_short_path && !shard.counts_beside(delta.bucket);
            if is_plain && sender.adds_usage && shard.receive_bare(delta).is_some() {
                return;
            }
            let bound =
                if has_larger_peer { DebtBound::of(shard, delta.bucket, false) } else { None };
            if self.plan.has_named_plans() {
                receive_with_plan(shard, delta, |shard, it| self.apply(shard, it, sender, publish));
            } else {
                self.apply(shard, delta, sender, publish);
            }
            if let Some(bound) = bound {
                bound.apply(shard);
            }
        };
        if sender.adds_usage {
            self.remember_former_quotas(now_ns, deltas);
        }
        self.count_plan_deltas(deltas);
        self.reactions.begin_batch(&self.plan, now_ns, deltas);
        self.visit(now_ns, deltas, |delta| delta.bucket, each);
        self.reactions.end_batch(&self.plan, deltas, |hash| self.plan.lock(now_ns, hash));
    }

    /// Applies a `delta` in place, or to the opened bucket.
    #[inline(always)]
    fn apply(
        &self,
        shard: &mut LockedShard<'_>,
        delta: &Delta,
        sender: Sender,
        publish: &mut Vec<BucketId>,
    ) {
        if sender.adds_usage {
            shard.receive_remembered(delta.bucket, delta.when, delta.spent);
        }
        let receive = |bucket: &mut ReplicatedBucket<'_>| bucket.receive(delta, sender);
        let must_publish = self
            .in_place(shard, delta.bucket, receive)
            .or_else(|| shard.with_room(delta.bucket, delta.spent, receive));
        if must_publish == Some(true) {
            publish.push(delta.bucket);
        }
    }

    /// During a rollout, `deltas` may still come from the quota that this node had before its
    /// reload. A key that was unused then has nothing remembered to which they could add.
    fn remember_former_quotas(&self, now_ns: u64, deltas: &[Delta]) {
        let mut rollouts = self.reactions.rollouts.lock();
        rollouts.retain(|_, until_ns| now_ns < *until_ns);
        if rollouts.is_empty() {
            return;
        }
        let rules = rollouts.clone();
        drop(rollouts);
        let now = self.plan.store.now(now_ns);
        for delta in deltas.iter().filter(|it| rules.contains_key(&it.bucket.rule_number)) {
            let Some(former) = self.plan.previous_parameters(delta.bucket) else { continue };
            let Some(usage) = RememberedUsage::awaiting(delta.spent, former, now) else {
                continue;
            };
            if self.plan.parameters_of(delta.bucket).is_some_and(|it| usage.outlasts(it)) {
                self.plan.lock(now_ns, delta.bucket.hash).begin_remembered(delta.bucket, usage);
            }
        }
    }

    /// See [`LockedShard::with_replicated_level`], which serves nearly all deltas of hot buckets.
    #[inline(always)]
    fn in_place<R>(
        &self,
        shard: &mut LockedShard<'_>,
        id: BucketId,
        act: impl FnOnce(&mut ReplicatedBucket<'_>) -> R,
    ) -> Option<R> {
        shard.with_replicated_level(id, self.plan.parameters_of(id)?, act)
    }
}
