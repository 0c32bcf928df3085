//! Connects the components. The node decides who handles an input and in which order, and has no
//! protocol state of its own.
//!
//! This file has the timers, the operator's calls and the status. `frames.rs` routes incoming
//! frames, `merging.rs` runs joins and merges, and `transitions.rs` passes membership changes to
//! every component that they affect.

mod frames;
mod merging;
mod transitions;

use std::sync::Arc;

use compact::CompactSort;
use limiter::internals::{BlockedKey, BucketId, Conditions, Members, SampledLimits};
use limiter::{Limiter, Operated, Operation, OperationError};
use wire::peer::write_forget;

use crate::commands::CommandFeed;
use crate::config::{MS, NodeSettings, Restored};
use crate::context::{NodeContext, SpareDeltas};
use crate::event::ClusterEvent;
use crate::ledger::LedgerExchange;
use crate::lifecycle::{Lifecycle, end_inherited_view_if_rejoined, observe_links};
use crate::link::clock::SkewMonitor;
use crate::link::handshake::Handshakes;
use crate::link::limits::LimitTables;
use crate::link::membership::{ForgetError, Membership, Peer, forget};
use crate::link::stamps::Stamps;
use crate::output::{Effect, Outbox};
use crate::partition::detect::FailureDetector;
use crate::partition::resync::Resyncs;
use crate::partition::stall::StallWatch;
use crate::repair::formation::{Formation, StartingGroup};
use crate::repair::join::Joining;
use crate::repair::merge::{Merges, RepairQueues};
use crate::repair::retention::TailRetention;
use crate::repair::stored::StoredUsage;
use crate::status::{Counts, PeerState, PeerStatus, Status};
use crate::usage::advice::AdvisoryFlushes;
use crate::usage::flush::{FlushSchedule, collect_urgent};
use crate::usage::replication::Replication;
use crate::usage::sampling::Sampling;

/// The longest time from one step of a regrouping to the next.
const REGROUP_EVERY_NS: u64 = MS;

/// A node without its deferred checks.
#[derive(Debug)]
pub(crate) struct ClusterNode {
    pub(crate) cx: NodeContext,
    pub(crate) members: Membership,
    limits: LimitTables,
    commands: CommandFeed,
    pub(crate) clocks: SkewMonitor,
    pub(crate) stamps: Stamps,
    handshakes: Handshakes,
    pub(crate) replication: Replication,
    flushes: FlushSchedule,
    advice: AdvisoryFlushes,
    sampling: Sampling,
    retention: TailRetention,
    merges: Merges,
    repairs: RepairQueues,
    stored: StoredUsage,
    ledgers: LedgerExchange,
    resyncs: Resyncs,
    stalls: StallWatch,
    pub(crate) formation: Formation,
    pub(crate) joining: Joining,
    pub(crate) lifecycle: Lifecycle,
}

impl ClusterNode {
    pub(crate) fn new(
        config: NodeSettings,
        limiter: Arc<Limiter>,
        incarnation: u64,
        now_ns: u64,
    ) -> Self {
        let mut cx = NodeContext {
            config,
            incarnation,
            limiter,
            now_ns,
            begins_round: false,
            is_listening: false,
            has_slots: false,
            differing_peers: Members::EMPTY,
            conditions: Conditions::default(),
            outbox: Outbox::default(),
            counts: Counts::default(),
            spare_deltas: SpareDeltas::default(),
        };
        Self {
            members: Membership::new(&cx.config.node, cx.config.expect, now_ns),
            limits: LimitTables::new(&cx.limiter),
            commands: CommandFeed::default(),
            clocks: SkewMonitor::default(),
            stamps: Stamps::default(),
            handshakes: Handshakes::default(),
            replication: Replication::default(),
            flushes: FlushSchedule::new(&mut cx),
            advice: AdvisoryFlushes::default(),
            sampling: Sampling::new(now_ns),
            retention: TailRetention::new(&cx),
            merges: Merges::default(),
            repairs: RepairQueues::default(),
            stored: StoredUsage::default(),
            ledgers: LedgerExchange::new(),
            resyncs: Resyncs::default(),
            stalls: StallWatch::new(&mut cx),
            formation: Formation::default(),
            joining: Joining::new(now_ns),
            lifecycle: Lifecycle::new(&mut cx),
            cx,
        }
    }

    /// Begins the startup again with usage from an earlier process. No peer is connected yet.
    pub(crate) fn restore(&mut self, restored: Restored) {
        if restored.is_unshared {
            // The earlier process may have been cut off after it passed on its view.
            self.cx.limiter.sync_state().conditions.end_inherited_view();
        }
        self.stored.restore(&self.cx, restored);
        self.joining.restore(self.cx.now_ns, restored.age_ns.is_some());
    }

    pub(crate) fn set_wall_clock(&mut self, now_ns: u64, unix_ns: u64) {
        self.clocks.set_wall_clock(now_ns, unix_ns);
        self.flushes.set_wall_clock(now_ns, unix_ns);
    }

    pub(crate) fn report_work(&mut self, busy_ns: u64, has_late_checks: bool) {
        self.sampling.handle_work(&self.cx, &self.members, busy_ns, has_late_checks);
    }

    /// Sets the time, which must precede every input. Returns `false` if the node has left.
    pub(crate) fn advance(&mut self, now_ns: u64) -> bool {
        self.cx.now_ns = now_ns;
        if self.lifecycle.has_left() {
            return false;
        }
        self.stalls.advance(&mut self.cx, &self.members);
        if let Some(rules) = self.limits.refresh(&mut self.cx, &self.members) {
            self.handle_reload(&rules);
        }
        true
    }

    /// Runs the due work of every component, and returns the next deadline.
    pub(crate) fn poll(&mut self) -> u64 {
        self.cx.begins_round = self.flushes.is_round_due(self.cx.now_ns);
        self.poll_regrouping();
        self.poll_membership();
        self.poll_replication();
        let Self { cx, members, replication, .. } = self;
        self.repairs.poll(cx, members, &self.limits, &replication.vectors);
        self.stamps.poll(cx, members);
        self.clocks.poll(cx, members, |peer| replication.sender().round_trip(peer).smoothed_ns);
        if self.lifecycle.is_leaving() {
            self.poll_leaving();
        }
        let Self { cx, members, replication, .. } = self;
        observe_links(cx, members, replication, &self.joining);
        end_inherited_view_if_rejoined(cx, members);
        cx.publish_conditions();
        replication.send_acks(cx, members);
        if self.lifecycle.has_left() { u64::MAX } else { self.due_ns() }
    }

    fn poll_membership(&mut self) {
        self.handshakes.expire(&mut self.cx);
        if let Some((peers, cause)) = self.detector().failed() {
            self.lose(peers, cause);
        }
        self.stalls.update(&mut self.cx, &self.members);
        self.poll_merges();
        self.stored.poll(&self.members);
        if self.may_forget() {
            self.remove_members(forget::overdue(&self.cx, &self.members), false);
        }
        self.promote_resynced();
        self.count_serving();
    }

    /// Only a node that knows its group can tell whether that is the majority.
    fn may_forget(&self) -> bool {
        self.joining.is_synced() && !self.cx.is_listening
    }

    /// Takes the latest change of the group to some more shards.
    fn poll_regrouping(&mut self) {
        let Self { cx, members, .. } = self;
        if cx.limiter.is_regrouping() {
            cx.limiter.replica().regroup(cx.now_ns);
            members.prolong_change(cx.now_ns);
        }
    }

    fn poll_replication(&mut self) {
        self.commands.send_changes(&mut self.cx, &self.members);
        if self.flushes.advance(&mut self.cx) {
            self.replication.received.expire(self.cx.now_ns, self.cx.timeouts());
            self.sampling.begin_round(&mut self.cx, &self.members);
        }
        self.lose_slow_peers();
        let Self { cx, members, replication, .. } = self;
        let is_stable = replication.is_stable(cx, members) && !self.lifecycle.is_leaving();
        self.ledgers.renew_lease(cx, members);
        if self.joining.is_synced() {
            self.ledgers.poll(cx, members, &replication.vectors, is_stable);
        }
        replication.sender.poll(cx, members);
        self.advice.poll(cx, members, replication, self.sampling.limits() != SampledLimits::NONE);
        self.flushes.poll(cx, members, replication);
    }

    fn poll_leaving(&mut self) {
        let Self { cx, members, replication, .. } = self;
        if replication.sender().log().is_empty() {
            // A bucket holds back new usage while it has a batch in flight.
            self.flushes.flush_all(cx, members, replication);
        }
        if self.lifecycle.may_leave(cx, replication.sender().log().is_empty()) {
            // The journal and a successor get only published usage with a history.
            let mut deltas = Vec::new();
            cx.limiter.replica().collect_all(cx.now_ns, &mut deltas);
            replication.publish(cx, members, deltas);
            replication.close_segment(cx);
            replication.vectors.report_vector(cx, members);
            self.lifecycle.finish_leaving(cx, members);
        }
    }

    fn due_ns(&self) -> u64 {
        let Self { cx, members, .. } = self;
        let deadlines = [
            self.handshakes.due_ns(),
            self.advice.due_ns(),
            self.detector().due_ns(),
            self.joining.due_ns(cx),
            // After that time the node waits for merges, whose frames cause a poll.
            self.formation_ns().filter(|due_ns| *due_ns > cx.now_ns),
            forget::due_ns(cx, members).filter(|_| self.may_forget()),
            self.resyncs.due_ns(cx, members),
            self.repairs.due_ns(members),
            self.ledgers.due_ns(cx.now_ns),
            self.clocks.due_ns(),
            self.lifecycle.due_ns(cx, members, &self.joining),
            self.replication.sender().due_ns(cx, members),
            cx.limiter.is_regrouping().then_some(cx.now_ns + REGROUP_EVERY_NS),
        ];
        let due_ns = deadlines.into_iter().flatten().fold(self.flushes.due_ns(), u64::min);
        // A deadline always lies ahead, so that a virtual clock advances.
        due_ns.max(cx.now_ns + 1)
    }

    fn detector(&self) -> FailureDetector<'_> {
        FailureDetector {
            now_ns: self.cx.now_ns,
            timeouts: self.cx.timeouts(),
            members: &self.members,
            sender: self.replication.sender(),
            resyncs: &self.resyncs,
            synced_ns: self.joining.synced_ns(),
            resumed_ns: self.stalls.resumed_ns(),
            is_listening: self.cx.is_listening,
            merged_ns: self.merged_ns().max(self.stalls.resumed_ns()),
            merging: self.merges.busy().union(self.repairs.busy()),
        }
    }

    /// Returns the next effect. Acknowledgements come last, so that one covers several batches.
    pub(crate) fn poll_effect(&mut self) -> Option<Effect> {
        if self.cx.outbox.is_empty() {
            self.replication.send_acks(&mut self.cx, &self.members);
        }
        let effect = self.cx.outbox.pop()?;
        if let Effect::Send { frame, .. } = &effect {
            self.cx.counts.bytes_sent += frame.len() as u64;
        }
        Some(effect)
    }

    pub(crate) fn operate(
        &mut self,
        operation: &Operation<'_>,
    ) -> Result<Operated, OperationError> {
        let is_grant = matches!(operation, Operation::Reset { .. } | Operation::Grant { .. });
        if is_grant && !self.joining.is_synced() {
            return Err(OperationError::Starting);
        }
        let mut granted = Vec::new();
        let operate = || self.cx.limiter.operate_noting(self.cx.now_ns, operation, &mut granted);
        let operated = self.retention.recording(&self.cx, operate)?;
        // A grant that leaves no usage is a reset. No merge could tell it from usage that has expired.
        let is_reset = matches!(operation, Operation::Reset { .. });
        let is_emptied =
            |id: &BucketId| is_reset || self.cx.limiter.replica().is_unused(self.cx.now_ns, *id);
        let (emptied, others): (Vec<_>, Vec<_>) = granted.into_iter().partition(is_emptied);
        self.publish_resets(&emptied);
        self.publish_granted(&others);
        Ok(operated)
    }

    pub(crate) fn end_blocks(
        &mut self,
        keys: Vec<BlockedKey>,
    ) -> Result<Vec<BlockedKey>, OperationError> {
        if !self.joining.is_synced() {
            return Err(OperationError::Starting);
        }
        let mut granted = Vec::new();
        let end_blocks = || self.cx.limiter.end_blocks(self.cx.now_ns, keys, &mut granted);
        let waiting = self.retention.recording(&self.cx, end_blocks);
        self.publish_resets(&granted);
        Ok(waiting)
    }

    fn publish_resets(&mut self, buckets: &[BucketId]) {
        let Self { cx, members, replication, .. } = self;
        if buckets.is_empty() {
            return;
        }
        let unsent = replication.publish_resets(cx, members, buckets);
        self.repairs.add_unsent(&unsent);
    }

    fn publish_granted(&mut self, granted: &[BucketId]) {
        if !granted.is_empty() {
            self.lose_slow_peers();
            let deltas = collect_urgent(&self.cx, granted);
            self.replication.publish(&mut self.cx, &self.members, deltas);
        }
    }

    pub(crate) fn forget(&mut self, name: &str) -> Result<(), ForgetError> {
        self.remove_members(forget::by_name(&self.members, name)?, false);
        self.dismiss(name);
        Ok(())
    }

    pub(crate) fn dismiss(&mut self, name: &str) {
        self.cx.outbox.event(ClusterEvent::Dismissed { peer: name.to_owned() });
        let mut frame = Vec::new();
        // An operator may select an unseen member by any name, even one that no frame can carry.
        if write_forget(&mut frame, name).is_ok() {
            self.members.broadcast(&mut self.cx, &frame.into());
        }
    }

    pub(crate) fn leave(&mut self) {
        if !self.lifecycle.is_leaving() {
            self.lifecycle.begin_leaving(&self.cx);
            self.flushes.flush_all(&mut self.cx, &self.members, &mut self.replication);
            self.poll_leaving();
        }
    }

    /// Returns the facts that may block the startup, unless the node is synced.
    pub(crate) fn startup(&self) -> Option<(&Formation, StartingGroup)> {
        Some((&self.formation, self.joining.starting_group(&self.cx, &self.members)?))
    }

    pub(crate) fn status(&self, now_ns: u64, deferred: usize) -> Status {
        let Self { cx, members, replication, .. } = self;
        let mut peers: Vec<_> =
            members.peers().map(|(index, peer)| self.peer_status(now_ns, index, peer)).collect();
        peers.compact_sort_by(|a, b| (a.name.is_none(), &a.name).cmp(&(b.name.is_none(), &b.name)));
        Status {
            node: cx.config.node.clone(),
            cluster: cx.config.cluster.clone(),
            region: cx.config.region.clone(),
            incarnation: cx.incarnation,
            members: members.size(),
            reached: members.reached(),
            indirect: replication.vectors.missed_for_ns(cx).count(),
            isolated: members.is_isolated(),
            forget_isolated_after_ns: self.cx.config.forget_isolated_after_ns,
            readiness: self.lifecycle.readiness(),
            freshness: cx.conditions.freshness,
            stale_ms: cx.conditions.stale_ms,
            peers,
            deferred,
            behind_ms: self.flushes.behind_ns(cx) / MS,
            is_saturated: cx.conditions.is_saturated,
            sampling_weight: self.sampling.limits().weight,
            tolerates_debt: self.sampling.limits().tolerates_debt,
            log_batches: replication.sender.log().len() as u64,
            log_bytes: (replication.sender.log().bytes() + replication.received.bytes()) as u64,
            handshakes: self.handshakes.len(),
            tail_bytes: cx.limiter.replica().tail_bytes() as u64,
            has_gap: cx.limiter.replica().has_lost_usage(now_ns),
            fetching: self.limits.names(self.merges.fetches.pending()),
            retains_tail: now_ns < self.retention.retain_until_ns(),
            counts: cx.counts,
            shares: cx.limiter.share_counts(),
        }
    }

    fn peer_status(&self, now_ns: u64, index: u8, peer: &Peer) -> PeerStatus {
        let age_ms = |at_ns: u64| now_ns.saturating_sub(at_ns) / MS;
        let unlinked = PeerStatus {
            name: peer.name.clone(),
            state: if peer.name.is_some() { PeerState::Missing } else { PeerState::Unmet },
            incarnation: peer.cursor.incarnation,
            owed: self.replication.missed_by.contains(index),
            ..PeerStatus::default()
        };
        let Some(link) = &peer.link else {
            return PeerStatus { missing_ms: Some(age_ms(peer.missing_since_ns)), ..unlinked };
        };
        let sender = self.replication.sender();
        let (unacknowledged, oldest_ns) = sender.unacknowledged(index);
        let rtt_ns = sender.rtt_ns(index);
        let (skew, rule_map) = (self.clocks.skew(index), self.limits.rule_map(index));
        let is_reachable = self.members.reachable().contains(index);
        PeerStatus {
            region: link.greeting.region.clone(),
            state: if is_reachable { PeerState::Counted } else { PeerState::Linked },
            synced: self.resyncs.synced_ns(index).is_some(),
            heard_ms: Some(age_ms(link.heard_ns)),
            unacknowledged: unacknowledged as u64,
            lag_ms: oldest_ns.map_or(0, age_ms),
            rtt_us: rtt_ns.map(|rtt_ns| rtt_ns / 1_000),
            least_rtt_us: rtt_ns.map(|_| sender.round_trip(index).least_ns / 1_000),
            late_percent: sender.late_percent(now_ns, index),
            skew_ms: skew.ms(rtt_ns),
            linked_skew_ms: link.greeting.skew_ms,
            clock_off: skew.is_off(),
            differing_limits: rule_map.differing_limits.clone(),
            unknown_there: rule_map.unknown_there.clone(),
            unknown_here: rule_map.unknown_here as u64,
            flapping: link.probation_until_ns > now_ns,
            ..unlinked
        }
    }
}
