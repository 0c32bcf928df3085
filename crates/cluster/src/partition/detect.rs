//! Failure detection. A peer fails if it is silent, does not acknowledge, or does not resync.

use limiter::internals::Members;

use super::resync::Resyncs;
use crate::config::SECOND;
use crate::event::Cause;
use crate::link::membership::{Membership, PROBATION_NS, PeerLink};
use crate::timeouts::PeerTimeouts;
use crate::usage::replication::BatchSender;

/// A joining peer must load its snapshot within this time.
const JOIN_TIMEOUT_NS: u64 = 30 * SECOND;

/// Derives the peers' deadlines from the state of other components.
#[derive(Debug)]
pub(crate) struct FailureDetector<'n> {
    pub(crate) now_ns: u64,
    pub(crate) timeouts: PeerTimeouts,
    pub(crate) members: &'n Membership,
    pub(crate) sender: &'n BatchSender,
    pub(crate) resyncs: &'n Resyncs,
    /// Since when this node has the cluster's usage, if it has.
    pub(crate) synced_ns: Option<u64>,
    /// When the node's own [stall](super::stall) has ended. Every timeout begins anew then.
    pub(crate) resumed_ns: u64,
    pub(crate) is_listening: bool,
    /// When any merge last advanced. Resyncs wait for those.
    pub(crate) merged_ns: u64,
    /// The peers with which a merge is under way.
    pub(crate) merging: Members,
}

impl FailureDetector<'_> {
    /// Returns the failed peers, if any, and why the first of them failed.
    pub(crate) fn failed(&self) -> Option<(Members, Cause)> {
        let now_ns = self.now_ns;
        let mut overdue = self.members.links().filter_map(|(peer, link)| {
            let (deadline_ns, cause) = self.deadline(peer, link);
            (now_ns > deadline_ns).then_some((peer, cause))
        });
        let (first, cause) = overdue.next()?;
        // Suspects fail with it, which makes one partition instead of two.
        let suspects = silent_peers(self.members, now_ns, self.timeouts.suspect_ns());
        Some((overdue.map(|(peer, _)| peer).fold(suspects.with(first), Members::with), cause))
    }

    pub(crate) fn due_ns(&self) -> Option<u64> {
        self.members.links().map(|(peer, link)| self.deadline(peer, link).0 + 1).min()
    }

    /// Returns the time after which `peer` fails unless something arrives, and the cause.
    fn deadline(&self, peer: u8, link: &PeerLink) -> (u64, Cause) {
        let failure_ns = self.timeouts.failure_ns();
        let is_reachable = self.members.reachable().contains(peer);
        // On a slow link, everything waits behind the chunks. No share depends on such a peer yet.
        let is_merging = !is_reachable && self.merging.contains(peer);
        // A joining node would rather take its snapshot from another peer.
        let is_patient = is_merging && self.synced_ns.is_some();
        let silent_ns = if is_patient { self.timeouts.resync_ns() } else { failure_ns };
        let cause = if self.is_listening { Cause::Stalled } else { Cause::Silent };
        let silent = (link.heard_ns.max(self.resumed_ns) + silent_ns, cause);
        let (_, oldest_ns) = self.sender.unacknowledged(peer);
        let since_ns = match is_reachable {
            true => Some(link.reachable_ns.max(self.resumed_ns)),
            false => (!is_merging).then_some(link.since_ns.max(self.merged_ns)),
        };
        let waits_ns = oldest_ns.zip(since_ns).map(|(sent_ns, since_ns)| sent_ns.max(since_ns));
        let others = [
            waits_ns.map(|at_ns| (at_ns + self.timeouts.acknowledge_ns(), Cause::Unacknowledged)),
            self.resync_deadline_ns(peer, link).map(|at_ns| (at_ns, Cause::Uncounted)),
        ];
        others.into_iter().flatten().fold(silent, |a, b| std::cmp::min_by_key(a, b, |it| it.0))
    }

    fn resync_deadline_ns(&self, peer: u8, link: &PeerLink) -> Option<u64> {
        if self.members.reachable().contains(peer) {
            return None;
        }
        // The peer may have put this node on probation.
        let resync_ns = PROBATION_NS + self.timeouts.return_ns();
        let peer_synced_ns = self.resyncs.synced_ns(peer);
        let Some(synced_ns) = self.synced_ns else {
            // A joining node reaches no peer, and must not wait forever for a snapshot.
            return peer_synced_ns.map(|since_ns| since_ns.max(self.merged_ns) + resync_ns);
        };
        let deadline_ns = match peer_synced_ns {
            Some(since_ns) => since_ns.max(link.probation_until_ns).max(self.merged_ns) + resync_ns,
            None => link.since_ns.max(self.merged_ns) + JOIN_TIMEOUT_NS,
        };
        Some(deadline_ns.max(synced_ns.max(self.merged_ns) + resync_ns))
    }
}

/// Returns the linked peers that have been silent for more than `silent_ns`.
fn silent_peers(members: &Membership, now_ns: u64, silent_ns: u64) -> Members {
    let is_silent = |link: &PeerLink| now_ns.saturating_sub(link.heard_ns) > silent_ns;
    members.select(|peer| peer.link.as_ref().is_some_and(is_silent))
}
