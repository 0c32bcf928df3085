//! Handles the earmarks of lost peers.
//!
//! Such a peer may have spent the units without publishing them, so they stay earmarked until it
//! reports its usage. If it never can, they are released: its check may as well have been denied.

use super::handle::Replica;
use crate::bucket::ReplicatedBucket;
use crate::model::Members;

impl Replica<'_> {
    /// Extends the earmarks of the lost `peers` for as long as usage admitted now would count.
    pub fn strand_earmarks(&self, now_ns: u64, peers: Members) {
        self.for_each_earmarked(now_ns, peers, |bucket| {
            let (parameters, when, now) = (bucket.parameters, bucket.when(), bucket.now);
            let counts_for_ns = |units| match parameters.counter() {
                None => parameters.refill_ns(units),
                Some(counter) if parameters.is_fixed() => {
                    let mut count = counter.fresh(now);
                    counter.add(&mut count, when, 1, now);
                    counter.until(Some(&count), now, 0).to_ns()
                }
                Some(_) => parameters.refill_ns(parameters.capacity()),
            };
            if let Some(earmarks) = bucket.earmarks() {
                earmarks.strand(peers, |units| now_ns.saturating_add(counts_for_ns(units)));
            }
        });
    }

    /// Releases the extended earmarks of `peers`, which have reported their usage or never will.
    pub fn free_stranded(&self, now_ns: u64, peers: Members) {
        self.for_each_earmarked(now_ns, peers, |bucket| {
            if let Some(earmarks) = bucket.earmarks() {
                earmarks.free_stranded(peers);
            }
        });
    }

    /// Calls `act` at least for each bucket in which one of `peers` has an earmark.
    fn for_each_earmarked(
        &self,
        now_ns: u64,
        peers: Members,
        act: impl Fn(&mut ReplicatedBucket<'_>),
    ) {
        for mut shard in self.plan.lock_each(now_ns) {
            if shard.peers().earmarking.intersection(peers).is_empty() {
                continue;
            }
            let mut earmarking = Members::EMPTY;
            for id in shard.earmarked_buckets() {
                shard.with_replicated(id, |bucket| {
                    act(bucket);
                    if let Some(earmarks) = bucket.earmarks() {
                        earmarking = earmarking.union(earmarks.peers());
                    }
                });
            }
            shard.peers().earmarking = earmarking;
        }
    }
}
