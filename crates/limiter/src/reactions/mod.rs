//! Passes what buckets report to the features that react to it.
//!
//! | a bucket reports that it has | who reacts |
//! |---|---|
//! | admitted or denied a check | [lockouts](crate::lockout); the rule check calls them itself, since they change the verdict |
//! | spent or returned units | lockouts |
//! | dropped or evicted usage | [`gaps`], which tells the [`coverage`] |
//! | come to differ from its peers | [repairs](crate::repairs) |
//! | changed its footprint | the store's accounts, when the store closes the bucket |

mod coverage;
mod gaps;
mod statistics;

use compact::SortedMap;
use parking_lot::Mutex;

use self::coverage::CoverageReview;
pub(crate) use self::coverage::{COVERAGE_HASH, load_limit_record, save_coverage};
use self::gaps::Gaps;
use self::statistics::ShareStatistics;
use crate::algorithm::Now;
use crate::bucket::{BucketEvent, BucketObserver, Parameters};
use crate::ledger::RecentEvents;
use crate::lockout::Lockouts;
use crate::model::{BucketId, Delta, RuleNumber};
use crate::plan::Plan;
use crate::repairs::RepairList;
use crate::store::LockedShard;

/// The state of those features that is not in the shards.
#[derive(Debug, Default)]
pub(crate) struct Reactions {
    pub(crate) lockouts: Lockouts,
    pub(crate) gaps: Gaps,
    coverage: CoverageReview,
    pub(crate) repairs: RepairList,
    /// When this node has reset a bucket, or learned of a reset.
    pub(crate) resets: RecentEvents,
    /// Until when a peer's usage in each rule may still come from another quota.
    pub(crate) rollouts: Mutex<SortedMap<RuleNumber, u64>>,
    pub(crate) statistics: ShareStatistics,
}

impl BucketObserver for Reactions {
    fn handle(&self, id: BucketId, parameters: &Parameters, now: Now, event: BucketEvent) {
        match event {
            BucketEvent::Returned => self.lockouts.forget_denials(id.hash),
            BucketEvent::ReturnCut => self.repairs.add_cut_return(id),
            BucketEvent::Raised => self.repairs.add(id),
            BucketEvent::Dropped => self.gaps.note_loss(id.rule_number, parameters, now),
            BucketEvent::Evicted => self.gaps.note_eviction(id.rule_number, parameters, now),
            BucketEvent::InDebt { ticks } => {
                self.statistics.note_debt(id.rule_number, ticks, parameters);
            }
            BucketEvent::Counted(event) => self.statistics.count(event),
        }
    }
}

impl Reactions {
    /// Precedes a peer's batch.
    pub(crate) fn begin_batch(&self, plan: &Plan, now_ns: u64, deltas: &[Delta]) {
        self.lockouts.handle_peer_usage(plan, now_ns, deltas);
    }

    /// Follows a peer's batch. `lock` finds the shard of a bucket's hash.
    pub(crate) fn end_batch<'s>(
        &self,
        plan: &Plan,
        deltas: &[Delta],
        lock: impl Fn(u64) -> LockedShard<'s>,
    ) {
        let returned = deltas.iter().filter(|it| it.spent < 0).map(|it| it.bucket);
        self.lockouts.handle_peer_returns(plan, returned, lock);
    }
}
