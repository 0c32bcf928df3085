//! Gives peers the usage that they have forgotten, because a longer quota reached them later.
//!
//! A peer counts this node's deltas under its own quota, where a month's usage may be gone after a
//! second. Once it has the same limit, this node sends it those buckets, and the larger usage wins.
//! The same goes for the blocks of a lockout that the peer did not have yet.

use limiter::BucketId;
use limiter::replication::{ChunkScope, Members, QuotaChanges, RequotedBuckets};

use crate::context::NodeContext;
use crate::link::limits::LimitTables;
use crate::link::membership::{Membership, PerLink};
use crate::link::vectors::VectorExchange;

/// A step ends after about a millisecond, which it takes to skip this many entries of a table.
const STEP_WORK: usize = 500_000;
/// To send a bucket, or to open a part, costs as much as to skip this many.
const SEND_WORK: usize = 100;
/// The entries of a full shard. The search for a part skips a whole shard.
const SHARD_ENTRIES_MAX: u64 = 12_288;

/// The buckets that each peer has yet to get.
#[derive(Debug, Default)]
pub(crate) struct QuotaRepair(PerLink<QuotaChanges>);

impl QuotaRepair {
    /// A new link compares all usage, but the peer may forget that too in the rules that differ.
    pub(crate) fn add_link(&mut self, limits: &LimitTables, peer: u8) {
        let rules = limits.rule_map(peer).differing_rules().into_iter();
        self.0.insert(peer, rules.map(|it| (it, RequotedBuckets::ALL)).collect());
    }

    pub(crate) fn remove_links(&mut self, peers: Members) {
        self.0.remove(peers);
    }

    /// Sends the next buckets that are due. Call it with each report of the vector.
    pub(crate) fn step(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        limits: &LimitTables,
        vectors: &VectorExchange,
    ) {
        for (rule_number, new) in cx.limiter.repairs().take_quota_changes(cx.now_ns) {
            self.0
                .iter_mut()
                .for_each(|(_, owed)| owed.entry(rule_number).or_default().extend(&new));
        }
        for (peer, owed) in self.0.iter_mut() {
            let unknown = &limits.rule_map(peer).unknown_block_logs;
            owed.extend(unknown.iter().map(|it| (*it, RequotedBuckets::ALL)));
        }
        // Until the peers have this node's latest limits, nobody knows who agrees with them.
        if self.0.iter().all(|(_, it)| it.is_empty())
            || limits.plan_number() != cx.limiter.plan_number()
        {
            return;
        }
        let skipped = cx.limiter.usage().entries.min(SHARD_ENTRIES_MAX) as usize;
        let mut work = 0;
        for (peer, owed) in self.0.iter_mut() {
            let (mut differing, seen) =
                (limits.rule_map(peer).differing_rules(), vectors.least(Members::only(peer)));
            differing.extend(&limits.rule_map(peer).unknown_block_logs);
            owed.retain(|rule_number, buckets| {
                while work < STEP_WORK && !differing.contains(rule_number) {
                    let Some((part, is_listed)) = buckets.pop_part() else { return false };
                    let wanted = |id: BucketId| id.rule_number == *rule_number && is_listed(id);
                    let step = (part..part + 1, usize::MAX);
                    let chunk = cx.limiter.replica().read_selected(
                        cx.now_ns,
                        step,
                        &seen,
                        (ChunkScope::Lasting, &wanted),
                    );
                    if chunk.states.iter().any(|it| wanted(it.bucket)) {
                        vectors.send_chunk(cx, members.link(peer).id, &chunk, false);
                    }
                    work += skipped + SEND_WORK * (1 + chunk.states.len());
                }
                true
            });
        }
    }
}
