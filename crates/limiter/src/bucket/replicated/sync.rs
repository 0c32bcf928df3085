//! What replication does to a bucket: it publishes deltas, and handles acknowledgements and the
//! deltas of peers.

use super::level::ReplicatedBucket;
use crate::bucket::events::{BucketEvent, SyncEvent};
use crate::bucket::hot::{HotFlags, HotState};
use crate::bucket::parameters::SLACK;
use crate::bucket::share::has_plenty;
use crate::bucket::tally::Tally;
use crate::model::{Delta, Sender, When};

/// A bucket publishes nothing more while this many of its deltas are unacknowledged.
const OPEN_DELTAS_MAX: u16 = 32_768;

/// The occasion on which a bucket publishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flush {
    /// A sync round. If the group is calm, which means unchanged for a while, deltas include
    /// levels.
    Round { is_calm: bool },
    /// The bucket requested it.
    Early,
    /// An acknowledgement must follow it, so it does not wait for open deltas.
    Forced,
}

impl ReplicatedBucket<'_> {
    /// Appends the new local usage, demand and earmark to `out`, if there is any. Usage that has expired
    /// meanwhile is left out, unless the bucket `remembers` it.
    #[inline]
    pub(crate) fn publish(&mut self, flush: Flush, remembers: bool, out: &mut Vec<Delta>) {
        let now_ns = self.now.ns;
        if let (Flush::Round { .. }, Some(earmarks)) = (flush, self.earmarks()) {
            earmarks.yield_kept(now_ns);
            self.usage.hot.iter_mut().for_each(HotState::drop_blank_earmarks);
        }
        if !self.dequeue(flush) {
            return;
        }
        let (scale, current) = (self.parameters.scale, self.when());
        let has_level =
            flush == Flush::Round { is_calm: true } && self.parameters.level().is_some();
        let level = has_level.then(|| i64::try_from(self.level()).ok()).flatten();
        let expired = self
            .unpublished_times()
            .iter()
            .take_while(|(when, _)| !remembers && !self.still_counts(*when))
            .count();

        let mut demand = self.claim();
        let hot = self.usage.hot.as_mut().expect("only a hot bucket is dequeued");
        let total = hot.unpublished;
        let open_before = hot.open_deltas;
        let older = hot.publish_older(expired);
        if hot.unpublished == 0 && demand == 0 && !hot.needs_publishing() && older.is_empty() {
            hot.clear_attempts();
            return self.cool();
        }
        let when = hot.unpublished_times().last().map_or(current, |(when, _)| *when);
        let (spent, open_deltas) = (hot.publish(demand), hot.open_deltas);
        debug_assert_eq!(
            usize::from(open_deltas - open_before),
            older.len() + 1,
            "each delta awaits exactly one acknowledgement"
        );
        // `Some(0)` from a node without an earmark is an objection to those of its peers.
        let earmarked = hot.earmarks_mut().and_then(|it| it.publish(total, open_deltas));
        if flush == Flush::Forced {
            hot.take_postponed_flush();
        }

        let last =
            Delta { bucket: self.id, spent, demand: 0, shift: scale.shift, earmarked, level, when };
        for (when, spent) in older {
            // Each delta claims its own usage first, so that only a denial looks like one.
            let own = scale.demand(spent.max(0).unsigned_abs()).min(demand);
            demand -= own;
            out.push(Delta { spent, demand: own, earmarked: None, level: None, when, ..last });
        }
        out.push(Delta { demand, ..last });
    }

    /// Replaces the hot state of a bucket that has just published by a tally, if that loses nothing
    /// and the bucket has plenty. A busy bucket would otherwise stay hot once it was opened. Returns
    /// whether it has a tally now.
    #[inline]
    pub(crate) fn shrink_to_tally(&mut self) -> bool {
        let group = &self.peers.group;
        if let Some(in_flight) = self.usage.hot.as_ref().and_then(HotState::only_in_flight)
            && group.is_undisturbed()
            && has_plenty(self.parameters, self.missing(), in_flight, group.size)
        {
            let mut tally = Tally::new(self.id);
            tally.in_flight = in_flight;
            self.peers.insert_tally(tally);
            self.usage.hot = None;
            return true;
        }
        false
    }

    /// The demand that the next delta reports. A key that is far from its limit claims nothing, so
    /// that its bucket stays cold on the peers.
    #[inline]
    fn claim(&self) -> u32 {
        let (scale, Some(hot)) = (self.parameters.scale, &self.usage.hot) else { return 0 };
        let units = hot.claimable();
        let is_plenty =
            || units <= SLACK || self.share_in_group().is_plenty(self.parameters, units);
        let is_by_level = || self.share_in_group().is_by_level();
        let is_needless = if hot.has_recent_denial() { is_by_level() } else { is_plenty() };
        if is_needless {
            return 0;
        }
        let claimed = hot.own_demand.saturating_add(hot.demand_in_flight);
        scale.demand(units).min(scale.fair(self.peers.group.reach).saturating_sub(claimed))
    }

    /// Takes the bucket off the queue of `flush`, and returns whether it may publish now. It
    /// normally has one open delta at a time.
    #[inline]
    fn dequeue(&mut self, flush: Flush) -> bool {
        let Some(hot) = &mut self.usage.hot else { return false };
        if matches!(flush, Flush::Round { .. }) {
            hot.flags.replace(HotFlags::IN_ROUND, false);
        }
        let was_early = hot.flags.replace(HotFlags::IN_EARLY, false);
        // A sync round may have served the request for an early flush. To visit such a bucket again
        // costs a denied check a tenth more instructions.
        let is_wanted = flush != Flush::Early || was_early;
        let is_urgent = flush == Flush::Forced || hot.needs_publishing();
        let must_wait = hot.open_deltas >= if is_urgent { OPEN_DELTAS_MAX } else { 1 };
        if must_wait && was_early {
            hot.postpone_flush();
        }
        // An earmark keeps the bucket dirty, so that a sync round announces its expiry.
        if (is_wanted && must_wait) || hot.earmarked() > 0 {
            self.mark_dirty();
        }
        is_wanted && !must_wait
    }

    /// Handles the acknowledgement of a local `delta` by every awaited peer. Its usage no longer
    /// occupies the share, and its demand enlarges the share.
    #[inline]
    pub(crate) fn acknowledge(&mut self, delta: &Delta) {
        let Some(hot) = &mut self.usage.hot else { return };
        hot.acknowledge(delta.spent, delta.demand);
        if hot.open_deltas == 0 && hot.take_postponed_flush() {
            self.flush_early();
        }
        self.flush_earmarked();
        self.cool();
    }

    /// Drops the hot state of a bucket without demand, as soon as all peers have its usage.
    #[inline]
    fn cool(&mut self) {
        self.usage.hot.take_if(|hot| hot.is_blank());
    }

    /// Applies a peer's `delta`. Returns whether this node must publish before it acknowledges.
    /// Otherwise both nodes could use the same share.
    ///
    /// 1. It charges the peer's usage to the level.
    /// 2. It adds the peer's claim to the demand, by which the shares are divided.
    /// 3. It records the peer's earmark.
    /// 4. It [retests](super::retest) the usage that its peers may lack against the share that is left.
    pub(crate) fn receive(&mut self, delta: &Delta, sender: Sender) -> bool {
        // If a merge brings the usage instead, the claim and the earmark still count.
        if sender.adds_usage {
            self.receive_usage(delta, sender);
        }
        let shrinks_share = self.receive_claim(delta);
        // A bucket that is not hot has no unpublished usage, and no earmark.
        let Some(hot) = &self.usage.hot else { return false };
        let has_earmarks = delta.earmarked.is_some() || hot.earmarks().is_some();
        if has_earmarks && self.receive_earmark(sender.index, delta) {
            // The peer must learn of this node's earmark, whatever the retest would say.
            return true;
        }
        self.fails_retest(delta, shrinks_share)
    }

    /// Applies the units that a peer has spent or returned, and then compares the levels. Those units
    /// are admitted already, so they count even if they take the bucket into debt.
    #[inline(always)]
    fn receive_usage(&mut self, delta: &Delta, sender: Sender) {
        let parameters = self.parameters;
        match parameters.signed_ticks(delta.spent) {
            ticks @ ..0 => self.return_remote(-ticks, delta.when),
            ticks => self.charge_remote(ticks, delta.when),
        }
        let sampling = self.sampling();
        if let level @ ..0 = sampling.with_debt(parameters, self.common_level()) {
            self.report(BucketEvent::InDebt { ticks: level.unsigned_abs() });
        }
        // Soon after a change of the group, levels differ for other reasons than their clocks. So they
        // do while samples are on their way.
        if let Some(their_level) = delta.level
            && sender.is_calm
            && parameters.level().is_some()
            && sampling.debt == 0
        {
            self.correct_level(sender.index, their_level.into());
        }
    }

    /// Adds the claim in `delta` to the peers' demand, and notes a denial that it shows. Returns
    /// whether the claims have shrunk the share by so much that unpublished usage needs a retest.
    #[inline(always)]
    fn receive_claim(&mut self, delta: &Delta) -> bool {
        let parameters = self.parameters;
        let reach = self.peers.group.reach;
        // No node can claim more than one that has the whole limit to itself.
        let claim =
            parameters.scale.convert(delta.demand, delta.shift).min(parameters.scale.fair(1));
        // Only a hot bucket can store a claim or an earmark.
        let needs_hot_state = claim > 0 || delta.earmarked.is_some_and(|units| units > 0);
        if needs_hot_state && self.heat().is_none() {
            self.count(SyncEvent::RowsFull);
        }
        // A delta has no flag for a denial. But a node claims the cost of the checks that it has
        // denied too, and without those it never claims more than it has spent: see
        // `HotState::claimable`. So a claim above the usage shows that the peer has denied a check.
        let has_peer_denied = claim > parameters.scale.demand(delta.spent.max(0).unsigned_abs());
        // That counts like a denial here: as a sign of overload, and against the overdraft.
        let remembers_denial =
            has_peer_denied && self.share_in_group().remembers_denial(parameters);
        let Some(hot) = &mut self.usage.hot else { return false };
        if remembers_denial {
            hot.record_denial();
        }
        // Demand outlasts a lost peer, so only as much counts as the reachable ones can claim.
        let peers = u32::try_from(reach - 1).expect("there are at most 64 members").max(1);
        hot.receive_demand(claim, parameters.scale.fair(reach).saturating_mul(peers))
    }

    /// Applies a peer's return. Notes the bucket if so much of it is cut off that this would last.
    fn return_remote(&mut self, ticks: i128, when: When) {
        let before = self.level();
        self.charge_remote(-ticks, when);
        if self.parameters.would_last(ticks - (self.level() - before)) {
            self.report(BucketEvent::ReturnCut);
        }
    }
}
