//! Runs joins and merges: which peers this node merges from, and what follows from their frames.

use std::ops::Range;

use limiter::internals::{ChunkScope, MergeChunk};
use wire::peer::{MergeFrame, MergeStep, OriginVersions};

use super::ClusterNode;
use crate::event::ClusterEvent;
use crate::link::hello::is_name;
use crate::link::limits::{ReloadedRules, RuleMap};
use crate::link::vectors::send_step;
use crate::output::LinkRefusal;

impl ClusterNode {
    pub(super) fn poll_merges(&mut self) {
        let Self { cx, members, replication, merges, .. } = self;
        let is_synced = self.joining.is_synced();
        self.retention.end_first_retention(cx, members, &self.joining);
        if self.retention.poll(cx, members, replication)
            && is_synced
            && !self.lifecycle.is_leaving()
        {
            let is_stable = replication.is_stable(cx, members);
            self.limits.note_lacking_peers(cx, members);
            merges.fetches.review(members, &self.limits);
            merges.review(cx, members, &mut replication.vectors, is_stable);
            self.repairs.collect(cx, members);
        }
        if is_synced {
            // A starting peer first merges this node's usage, and then has the sum to offer.
            merges.poll(cx, members, &mut replication.vectors, self.resyncs.synced());
            merges.fetch_next(cx, members, &self.limits, &mut replication.vectors);
        } else {
            self.poll_join();
        }
    }

    pub(super) fn handle_reload(&mut self, rules: &ReloadedRules) {
        self.merges.fetches.add_changed(&self.limits, &rules.changed);
        if !rules.gained.is_empty() {
            self.merges.fetches.add_gained(&self.limits, &rules.gained);
            self.handle_gain();
        }
    }

    /// Handles that `peer` has replaced the limits which `former` translated.
    pub(super) fn handle_peer_reload(&mut self, peer: u8, former: &RuleMap) {
        self.merges.fetches.handle_peer_reload(&self.limits, peer, &former.equal());
        if !former.unshared.is_subset(&self.limits.rule_map(peer).unshared) {
            self.handle_gain();
        }
    }

    /// Handles that this node or a peer has gained a rule.
    fn handle_gain(&mut self) {
        // A merge subtracts two nodes' sums of one segment, and one of them now lacks its start.
        self.replication.close_segment(&self.cx);
        // No comparison has slots.
        self.ledgers.restore_all(self.cx.now_ns);
    }

    /// Asks a synced peer for a snapshot, or forms a cluster when that is due.
    fn poll_join(&mut self) {
        let Self { cx, members, replication, merges, .. } = self;
        let synced = self.resyncs.synced();
        let server = self.joining.choose_server(cx, (members, &replication.vectors), synced);
        if let Some(server) = server.filter(|_| merges.busy().is_empty()) {
            self.stored.version(cx, members);
            let base = self.stored.snapshot_base();
            merges.request(cx, members, &mut replication.vectors, server, ChunkScope::All, base);
        }
        if !synced.is_empty() || self.formation_ns().is_none_or(|due_ns| self.cx.now_ns < due_ns) {
            return;
        }
        let Self { cx, members, replication, merges, .. } = self;
        self.stored.version(cx, members);
        merges.poll(cx, members, &mut replication.vectors, members.linked());
        if merges.behind().is_empty() {
            // Stored usage does not say which rules its process had.
            if !cx.limiter.replica().vector().0.is_empty() {
                merges.fetches.add_gained(&self.limits, &self.limits.replicated());
            }
            self.joining.form(cx, members);
            self.begin_resyncs();
        }
    }

    /// Returns when a starting node forms a cluster, unless it finds a synced peer first.
    pub(super) fn formation_ns(&self) -> Option<u64> {
        self.startup().map(|(formation, group)| formation.due_ns(group))
    }

    /// Returns when any transfer of usage last advanced, or 0.
    pub(super) fn merged_ns(&self) -> u64 {
        self.merges.progress_ns().max(self.repairs.progress_ns())
    }

    /// Handles one step of the merges with `peer`, which run in both directions.
    ///
    /// - `Report` and `Links` say what the peer has, and whom it is linked with.
    /// - `Request`, `Fetch` and `Taken` drive the chunks that this node sends.
    /// - The others bring the peer's chunks. The states of a chunk come first, in frames of their own
    ///   (`TimedSnapshot`). They wait in the download with its `Rows` and `Remembered`, until `Chunk`
    ///   completes it. `End` follows the last chunk of a request.
    pub(super) fn handle_merge(
        &mut self,
        peer: u8,
        frame: MergeFrame<'_>,
    ) -> Result<(), LinkRefusal> {
        let Self { cx, members, limits, replication, .. } = self;
        let download = self.merges.download(cx.now_ns, peer);
        let vectors = &mut replication.vectors;
        match frame.step(cx.now_ns) {
            MergeStep::Report { changes, retain_until_ns } => {
                vectors.handle_report(cx, members, peer, (changes, retain_until_ns))?;
            }
            MergeStep::Links(links) => vectors.handle_links(peer, links),
            MergeStep::Request(scope) => self.repairs.handle_request(cx, peer, scope),
            MergeStep::Fetch(theirs) => {
                let rules = theirs.iter().filter_map(|it| limits.rule_map(peer).rule_number(*it));
                self.repairs.handle_fetch(cx, peer, rules.collect());
            }
            MergeStep::Taken => self.repairs.handle_taken(cx.now_ns, peer),
            MergeStep::Rows(rows) => download.add_rows(cx, limits.rule_map(peer), &rows)?,
            MergeStep::Remembered(buckets) => download.remembered.add(0, buckets.into_iter())?,
            MergeStep::Chunk { parts, changes, scope, is_requested } => {
                self.handle_chunk(peer, parts, changes, scope, is_requested)?;
            }
            MergeStep::End { size, members: names } => {
                self.handle_end(peer, size.into(), &names)?;
            }
        }
        Ok(())
    }

    /// Assembles the chunk of `parts` from the frames that preceded it, merges it, and confirms it.
    fn handle_chunk(
        &mut self,
        peer: u8,
        parts: Range<u16>,
        changes: OriginVersions,
        scope: ChunkScope,
        is_requested: bool,
    ) -> Result<(), LinkRefusal> {
        let Self { cx, members, limits, replication, .. } = self;
        let link = members.link(peer);
        let download = self.merges.download(cx.now_ns, peer);
        let states = download.states.take(parts.start.into())?;
        let foreign = limits.rule_map(peer).usage_only_there(&states);
        let states = limits.to_local_entries(cx, peer, states.into_iter());
        // The frame has only the versions in which these parts differ from the peer's reports.
        let mut vector = replication.vectors.of(peer).vector.clone();
        vector.0.extend(changes);
        let remembered = download.remembered.take(0)?;

        let chunk =
            MergeChunk { states, remembered, ..MergeChunk::new(parts.clone(), vector, scope) };
        if download.merge(cx, limits.rule_map(peer), chunk, is_requested) {
            let units_of = |rule, hash| foreign.units_of(rule, hash);
            cx.limiter.replica().cap_retired(cx.now_ns, &parts, units_of);
        }
        // The peer's queue pauses while too many of its chunks are open, so this node also confirms
        // one that it has skipped. An unrequested chunk does not come from that queue.
        if is_requested {
            send_step(cx, link.id, &MergeStep::Taken);
        }
        Ok(())
    }

    /// Ends the open request to `peer`, whose cluster has `size` members with these `names`. It starts
    /// the next fetch or comparison. A starting node then joins, unless it wants another snapshot.
    fn handle_end(&mut self, peer: u8, size: usize, names: &[String]) -> Result<(), LinkRefusal> {
        if !names.iter().all(|name| is_name(name)) {
            return Err(LinkRefusal::malformed("a member has an invalid name"));
        }
        let Self { cx, members, limits, replication, merges, .. } = self;
        // A request that replaces another can get two ends, and the first has closed it.
        let Some(request) = merges.finish(cx, members, peer) else { return Ok(()) };
        merges.fetch_next(cx, members, limits, &mut replication.vectors);
        merges.compare_next(cx, members, &mut replication.vectors);
        // Only an urgent merge can complete a join, or teach this node the peer's members.
        if request.scope == ChunkScope::AntiEntropy {
            return Ok(());
        }

        let is_snapshot = request.scope == ChunkScope::All;
        let synced = self.resyncs.synced();
        let would_join = !self.joining.is_synced() && is_snapshot && synced.contains(peer);
        if would_join && request.has_gap {
            // Another peer may have the usage for which this one had no room. The node then stays
            // unsynced, and `poll_join` asks for the next snapshot.
            let tries_another = self.joining.handle_gap(members, peer, synced);
            if tries_another {
                return Ok(());
            }
            if cx.limiter.replica().has_lost_usage(cx.now_ns) {
                cx.outbox.event(ClusterEvent::JoinedWithGap);
            }
        }
        self.finish_merge(peer, is_snapshot, size, names);
        Ok(())
    }

    /// Handles the end of a merge with `peer`, whose cluster has `size` members with these `names`.
    fn finish_merge(&mut self, peer: u8, is_snapshot: bool, size: usize, names: &[String]) {
        let joins =
            !self.joining.is_synced() && is_snapshot && self.resyncs.synced().contains(peer);
        // A cluster that has forgotten this node has probably gained and lost others since.
        let greeting = &self.members.link(peer).greeting;
        let was_forgotten =
            self.members.was_reachable(peer) && !greeting.members.contains(&self.cx.config.node);
        if joins || (was_forgotten && self.members.is_isolated()) {
            self.adopt_members(size, names);
        }
        if joins {
            // During a rollout, other peers may have what this one's file lacks.
            let rules = &self.limits.replicated() - &self.limits.rule_map(peer).equal();
            self.merges.fetches.add_gained(&self.limits, &rules);
            self.stored.handle_join(&self.members);
            self.joining.finish(&self.cx, &self.members, peer);
            self.begin_resyncs();
        }
    }
}
