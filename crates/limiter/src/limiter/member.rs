//! The calls that concern the replication of a cluster member.

use super::Limiter;
use crate::bucket::SyncState;
use crate::history::HistoryGuard;
use crate::model::{BucketId, BucketState, Freshness, RoundTrip, ShareCounts};
use crate::plan::Plan;
use crate::repairs::RepairList;
use crate::replica::Replica;
use crate::store::OpenBucket;

/// # Cluster members
impl Limiter {
    /// Returns the handle through which the cluster state machine replicates buckets.
    ///
    /// # Panics
    /// Panics unless the limiter comes from [`Limiter::new_member`].
    #[doc(hidden)]
    pub fn replica(&self) -> Replica<'_> {
        Replica::new(&self.state, self.sync_state(), &self.regrouping)
    }

    /// Keeps other threads from publishing, receiving or merging usage, until the result is
    /// dropped. The sync thread holds this during each step. Any other holder thus finds that the
    /// published usage of the buckets matches the history. Checks continue. Calls may nest.
    #[doc(hidden)]
    pub fn lock_history(&self) -> HistoryGuard<'_> {
        self.state.history.lock()
    }

    /// Returns the values that checks and the sync thread exchange.
    ///
    /// # Panics
    /// Panics unless the limiter comes from [`Limiter::new_member`].
    #[doc(hidden)]
    pub fn sync_state(&self) -> &SyncState {
        self.state.sync.as_ref().expect("only a member's limiter replicates")
    }

    /// Returns the buckets that the cluster must compare with its peers.
    #[doc(hidden)]
    pub fn repairs(&self) -> &RepairList {
        &self.state.reactions.repairs
    }

    /// Returns whether a reload is under way. Its plan may be active without its key overrides.
    #[doc(hidden)]
    pub fn is_reloading(&self) -> bool {
        self.state.reloading.is_locked()
    }

    /// Returns whether some shards have yet to get the latest change of the group.
    #[doc(hidden)]
    pub fn is_regrouping(&self) -> bool {
        self.regrouping.lock().is_pending()
    }

    /// Returns the round trip by which a member's requests wait. They may wait if the peers or the
    /// leader can answer in time, and need as long as the slower of those.
    #[doc(hidden)]
    #[inline]
    pub fn round_trip(&self) -> RoundTrip {
        let (peers, leader) =
            (self.sync_state().conditions.round_trip(), self.uplink().round_trip());
        RoundTrip {
            least_ns: peers.least_ns.min(leader.least_ns),
            smoothed_ns: peers.smoothed_ns.max(leader.smoothed_ns),
        }
    }

    /// Returns whether an early flush was requested since the last call. Call this after a check,
    /// and wake the sync thread if it returns `true`.
    #[doc(hidden)]
    pub fn flush_wanted(&self) -> bool {
        self.state.sync.as_deref().is_some_and(|it| it.flushes.take_flush_wanted())
    }

    /// Returns the `freshness` and `stale_ms` that decisions report.
    #[doc(hidden)]
    pub fn freshness(&self) -> (Freshness, u32) {
        self.state.freshness()
    }

    /// Returns the share counters since startup. This visits every shard.
    #[doc(hidden)]
    pub fn share_counts(&self) -> ShareCounts {
        let mut counts = self.state.reactions.statistics.counts();
        if self.state.sync.is_some() {
            self.state.store.count_rows(&mut counts);
        }
        counts
    }

    /// Returns the deepest debt of any bucket since startup for each rule of `plan`, in rule order
    /// and in units rounded up. Debt comes from overshoot and debits. A standalone node returns
    /// zeros.
    #[doc(hidden)]
    pub fn deepest_debts(&self, plan: &Plan) -> Vec<u64> {
        self.state.reactions.statistics.deepest_debts(plan.rules().iter().map(|it| it.rule_number))
    }

    /// Returns the state of `bucket` at `now_ns`, or `None` if the rule does not exist or the node
    /// is standalone.
    #[doc(hidden)]
    pub fn bucket_state(&self, now_ns: u64, bucket: BucketId) -> Option<BucketState> {
        self.state.sync.as_ref()?;
        let plan = self.state.pin();
        plan.lock(now_ns, bucket.hash).with(bucket, |shard, open| {
            let mut copy = OpenBucket::new(open.id, plan.parameters_of(open.id));
            copy.record = open.record.clone();
            shard.state(&mut copy)
        })
    }
}
