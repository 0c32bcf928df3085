//! The share of a node that is *apart* from some members: it does not reach them, or its sync thread
//! has stalled.
//!
//! It normally has the group's partition quota. Two cases widen that:
//!
//! | while | a key has |
//! |---|---|
//! | every member is linked, or was so when the node stalled | the whole level, if it is quiet and has `when_late` |
//! | the new process of a restart has reached no peer yet | the quota of the old process's group |
//!
//! The usage still counts as in a partition, and only the group's part of the refill repays it. Nothing
//! thus needs undoing if the peers never answer, and a key gains the wider quota only once.

use super::Share;
use crate::algorithm::Now;
use crate::bucket::group::GroupView;
use crate::bucket::hot::HotState;
use crate::bucket::parameters::Parameters;
use crate::bucket::peers::ShardPeers;
use crate::bucket::sampling::LevelSampling;
use crate::bucket::unreplicated::Deduction;
use crate::model::WhenLate;

/// What a share depends on in a bucket. Amounts are in ticks.
#[derive(Clone, Copy)]
pub(in crate::bucket) struct ApartBucket<'a> {
    pub(in crate::bucket) parameters: &'a Parameters,
    pub(in crate::bucket) hash: u64,
    pub(in crate::bucket) common_level: i128,
    pub(in crate::bucket) unreplicated: i128,
    /// The part of the unreplicated usage that this group pays for. Lost members pay for the rest.
    pub(in crate::bucket) deduction: Deduction,
    pub(in crate::bucket) hot: Option<&'a HotState>,
}

impl ApartBucket<'_> {
    pub(in crate::bucket) fn share(self, peers: &ShardPeers, now: Now) -> Share {
        let (conditions, sampling) =
            (&peers.sync.conditions, peers.sync.sampler.of(self.parameters));
        let inherited = conditions.inherited_missing(now.ns).filter(|_| !peers.group.is_whole());
        // The sync thread of a restart's new process may not have begun to run.
        let mut share = if inherited.is_some() || conditions.is_alive(now.ns) {
            self.share_in(&peers.group, peers, now)
        } else {
            self.share_alone(peers, now)
        };
        let passes_late =
            self.parameters.leeway.when_late == WhenLate::Allow && !share.has_recent_denial;
        let is_linked = conditions.are_all_linked(now.ns);
        if passes_late && (is_linked || conditions.has_only_stalled(now.ns)) {
            self.take_whole_level(&mut share, sampling);
            // After a stall, the links may be alive only by the frames that had queued up.
            share.lifts_isolation = is_linked && !conditions.may_be_isolated();
            return share;
        }
        // The first peers to return could grant an earmark that the others know nothing of.
        if let Some(missing) = inherited.filter(|_| share.reach == 1) {
            share.available = share.available.max(self.left_without(missing, share.size, sampling));
        }
        share
    }

    /// Lets the node spend all that it believes is left. Its peers spend the same units meanwhile, which
    /// is the price of `when_late`: a burst for each node.
    fn take_whole_level(self, share: &mut Share, sampling: LevelSampling) {
        share.available = share.available.max(self.left_without(0, share.size, sampling));
        share.allowance = (share.available + share.unseen).min(self.parameters.full());
    }

    /// What is left to a group that lacks only `missing` of `size` members. That group includes the lost
    /// ones, so it pays for all unreplicated usage.
    fn left_without(self, missing: usize, size: usize, sampling: LevelSampling) -> i128 {
        let reach = size.saturating_sub(missing);
        // A refund that missing members lack fills the level, and no more.
        let level = (self.common_level - self.unreplicated.min(0)).min(self.parameters.full());
        let level = sampling.with_debt(self.parameters, level);
        (level * reach as i128).div_euclid(size as i128) - self.unreplicated.max(0)
    }

    /// While the sync thread is stalled, the node decides as if a partition had isolated it.
    fn share_alone(self, peers: &ShardPeers, now: Now) -> Share {
        // A node that listens after a stall publishes again, but its batches may reach nobody.
        let mut unseen = self.parameters.signed_ticks(self.hot.map_or(0, HotState::unseen));
        if !peers.group.is_whole() {
            // In a partition, the deduction has that usage already, unless it found no room or
            // the group's refill has repaid it.
            unseen = (unseen - self.deduction.ticks.max(0)).max(0);
        }
        let alone = Self {
            common_level: self.common_level + unseen,
            deduction: Deduction { ticks: self.deduction.ticks + unseen, ..self.deduction },
            ..self
        };
        alone.share_in(&GroupView::new(peers.group.view.alone()), peers, now)
    }

    #[inline(never)]
    fn share_in(self, group: &GroupView, peers: &ShardPeers, now: Now) -> Share {
        let Self { parameters, hash, common_level, deduction, hot, .. } = self;
        Share::new(parameters, hash, (common_level, deduction), hot, group, &peers.sync, now)
    }
}

impl Share {
    /// Whether the key passes as beside late peers, even under `when_isolated = "deny"`.
    pub(crate) fn lifts_isolation(&self) -> bool {
        self.lifts_isolation
    }
}
