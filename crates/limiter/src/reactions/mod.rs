//! Passes what buckets report to the features that react to it, under the lock of their shard.
//!
//! | a bucket reports that it has | who reacts |
//! |---|---|
//! | admitted or denied a check | [lockouts](crate::lockout); the rule check calls them itself, since they change the verdict |
//! | spent or returned units | lockouts, and the store's remembered usage |
//! | dropped usage | [`gaps`] |
//! | come to differ from its peers | [repairs](crate::repairs) |
//! | changed its footprint | the store's accounts, when the store closes the bucket |

mod gaps;
mod statistics;

use self::gaps::Gaps;
use self::statistics::ShareStatistics;
use crate::algorithm::Now;
use crate::bucket::{BucketEvent, BucketObserver, Parameters};
use crate::lockout::Lockouts;
use crate::model::{BucketId, Delta, Op, Sender};
use crate::plan::Plan;
use crate::repairs::RepairList;
use crate::store::{LockedShard, OpenBucket};

/// The state of those features that is not in the shards.
#[derive(Debug, Default)]
pub(crate) struct Reactions {
    pub(crate) lockouts: Lockouts,
    pub(crate) gaps: Gaps,
    pub(crate) repairs: RepairList,
    pub(crate) statistics: ShareStatistics,
}

impl BucketObserver for Reactions {
    fn handle(&self, id: BucketId, parameters: &Parameters, now: Now, event: BucketEvent) {
        match event {
            BucketEvent::Returned => self.lockouts.forget_denials(id.hash),
            BucketEvent::ReturnCut => self.repairs.add_cut_return(id),
            BucketEvent::Raised => self.repairs.add(id),
            BucketEvent::Dropped => self.gaps.note_drop(id.rule_number, parameters, now),
            BucketEvent::InDebt { ticks } => {
                self.statistics.note_debt(id.rule_number, ticks, parameters);
            }
            BucketEvent::Counted(event) => self.statistics.count(event),
        }
    }
}

impl Reactions {
    /// Follows the commit of `op` in `bucket`. Returns the units that this has freed beside the
    /// bucket, which the peers must free too.
    #[inline(always)]
    pub(crate) fn handle_commit(
        shard: &mut LockedShard<'_>,
        bucket: &OpenBucket<'_>,
        op: Op,
        cost: u64,
    ) -> u64 {
        shard.commit_remembered(bucket, op, cost)
    }

    /// Precedes each of a peer's deltas.
    #[inline(always)]
    pub(crate) fn handle_delta(&self, shard: &mut LockedShard<'_>, delta: &Delta, sender: Sender) {
        if shard.plan.has_lockouts() && delta.spent > 0 {
            self.lockouts.handle_peer_usage(shard, delta.bucket);
        }
        if sender.adds_usage {
            shard.add_remembered(delta.bucket, delta.spent);
        }
    }

    /// Follows a peer's whole batch, which may end a block by itself. `lock` finds a bucket's shard.
    pub(crate) fn handle_batch<'s>(
        &self,
        plan: &Plan,
        deltas: &[Delta],
        lock: impl Fn(u64) -> LockedShard<'s>,
    ) {
        if plan.has_lockouts() {
            for delta in deltas.iter().filter(|it| it.spent < 0) {
                self.lockouts.handle_peer_return(&mut lock(delta.bucket.hash), delta.bucket);
            }
        }
    }
}
