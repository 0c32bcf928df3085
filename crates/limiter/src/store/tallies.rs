//! What a sync round and a change of the group do to the [tallies](Tally) of a shard.

use std::sync::Arc;

use super::locked::LockedShard;
use super::shard::Shard;
use super::sweep;
use crate::bucket::{Parameters, Tally};
use crate::model::{BucketId, Delta};

impl LockedShard<'_> {
    /// Prepares for another group, in which only the tallies stay that a partition holds back.
    pub(crate) fn expand_unheld_tallies(&mut self) {
        let parameters_of = |id| self.plan.parameters_of(id).expect("a tally's rule counts");
        self.shard.expand_tallies(|tally| !tally.is_held(parameters_of(tally.id())));
    }

    pub(crate) fn expand_all_tallies(&mut self) {
        self.shard.expand_tallies(|_| true);
    }

    /// Appends the deltas of the tallies to `levels` and `windows`, for a sync round. A tally that
    /// cannot tell its delta is expanded, which lists its bucket as dirty.
    pub(crate) fn publish_tallies(
        &mut self,
        is_calm: bool,
        levels: &mut Vec<Delta>,
        windows: &mut Vec<Delta>,
    ) {
        if !self.peers().group.is_whole() {
            // The tallies that are not held end at the shard's turn to regroup.
            self.expire_tallies();
            return;
        }
        let Shard { peers, changes, .. } = &mut *self.shard;
        let peers = peers.as_mut().expect("only a member replicates");
        let mut outdated = Vec::new();
        for tally in peers.due_tallies() {
            if tally.is_outdated(self.now) {
                outdated.push(tally.id());
                continue;
            }
            let parameters = self.plan.parameters_of(tally.id()).expect("a tally's rule counts");
            // The journal has only the usage that is published.
            if let Some(changes) = changes {
                changes.mark_used(tally.id(), parameters, true);
            }
            let out = if parameters.level().is_some() { &mut *levels } else { &mut *windows };
            out.push(tally.publish(parameters, self.now.ns, is_calm));
        }
        outdated.into_iter().for_each(|id| self.shard.update(id, |_, _| {}));
    }

    /// Records that a sync round has [shrunk](crate::bucket::ReplicatedBucket::shrink_to_tally) the hot
    /// state of `id` to a tally. The accounts have only seen that hot state end.
    #[inline(always)]
    pub(crate) fn count_tally(&mut self, id: BucketId) {
        self.shard.count_rows(id, 1);
    }

    /// Handles the acknowledgement of a delta of `id`. Returns `false` unless a tally has that open.
    #[inline(always)]
    pub(crate) fn acknowledge_tally(&mut self, id: BucketId) -> bool {
        let peers = self.peers();
        let open = peers.find_tally(id.hash).filter(|(_, it)| it.id() == id && it.in_flight > 0);
        let Some((index, tally)) = open else { return false };
        if tally.unpublished > 0 {
            peers.tally_at(index).in_flight = 0;
            return true;
        }
        peers.remove_tally(index);
        self.shard.count_rows(id, -1);
        true
    }

    /// Removes the tallies that [have expired](Tally::has_expired), and returns their
    /// number.
    pub(crate) fn expire_tallies(&mut self) -> usize {
        // In a large cluster, the wait for all members' refill could take all hot buckets. It
        // therefore ends when half of them are taken. In a partition, only that wait keeps a key to 1/N
        // of the rate.
        let is_whole = self.peers().group.is_whole();
        let awaited = if is_whole && self.has_rows_per_free(1) { 0 } else { self.members() - 1 };
        let now_ns = self.now.ns;
        self.forget_tallies(|tally, parameters| {
            (is_whole || tally.is_held(parameters))
                && tally.has_expired(parameters, now_ns, awaited)
        })
    }

    /// Forgets the held tallies that have a single sample, as a partition ends. They are nearly all of a flood,
    /// and to publish those of a few seconds at once would overload all members.
    pub(crate) fn forget_single_samples(&mut self) {
        let sync = Arc::clone(&self.peers().sync);
        self.forget_tallies(|tally, parameters| {
            let ticks = parameters.ticks(tally.unpublished.into());
            tally.is_held(parameters)
                && sync.sampler.of(parameters).is_single_sample(parameters, ticks)
        });
    }

    /// Removes the tallies that `is_needless` picks, so that the peers never learn of their usage. Returns
    /// their number.
    #[inline]
    fn forget_tallies(&mut self, is_needless: impl Fn(&Tally, &Parameters) -> bool) -> usize {
        let Shard { peers, own, accounts, .. } = &mut *self.shard;
        // Usage that is remembered for a former quota outlasts the refill of the present one.
        let is_remembered =
            |id: BucketId| own.as_ref().is_some_and(|own| own.remembered.contains_key(&id.hash));
        peers.as_mut().expect("only a member replicates").expire_tallies(|tally| {
            let parameters = self.plan.parameters_of(tally.id()).expect("a tally's rule counts");
            let has_expired = is_needless(tally, parameters) && !is_remembered(tally.id());
            if has_expired && let Some(accounts) = accounts {
                accounts.record_hot_rows(tally.id(), -1);
            }
            has_expired
        })
    }

    /// Frees the idle hot states of a crowded shard, for which the sweep would come too late.
    pub(crate) fn cool_if_crowded(&mut self) {
        if self.is_crowded() {
            sweep::cool(&mut self.shard, self.now.ns);
        }
    }

    /// Whether three quarters of the hot buckets are taken. New keys get none from seven eighths on.
    pub(crate) fn is_crowded(&self) -> bool {
        self.has_rows_per_free(3)
    }

    /// Whether more than `rows` hot buckets are taken for each free one.
    fn has_rows_per_free(&self, rows: usize) -> bool {
        let Some(peers) = &self.shard.peers else { return false };
        self.shard.hot_rows() > rows * peers.free_rows(self.shard.used, self.plan.space)
    }
}
