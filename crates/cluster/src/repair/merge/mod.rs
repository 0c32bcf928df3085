//! The one repair: a node that lacks batches of any origin merges the state of a peer that has
//! them.
//!
//! That covers joining, the end of a partition, stored usage, a handover, and the last batches of a
//! crashed node. `limiter` merges the buckets. This module decides when, and with which peer.
//!
//! A node sends a peer one of these requests. The first two are *urgent*, because the node lacks batches.
//!
//! | request | scope | when | where |
//! |---|---|---|---|
//! | a *catch-up* | `CatchUp` | A link is new, or the node has stayed behind the peer's reports. The peer's tail has the batches that the node lacks. | [`urgent`] |
//! | a *snapshot* | `All` | The same, but the tail no longer has them. A starting node also [joins](super::join) by one. | [`urgent`] |
//! | a *comparison* | `AntiEntropy` | The membership has changed and is stable again, and every member is reachable. The node asks each peer in turn, which evens out what a merge can only estimate, such as refill. | [`Merges::review`] |
//! | a *fetch* | `AntiEntropy` | The node has gained a rule, and compares its buckets at once. | [`fetch`] |
//!
//! The peer answers from its [`queue`], with *chunks* that each cover some parts of the hash space, and
//! then with an *end*. `node/merging.rs` receives those frames, and [`download`] merges each chunk.
//!
//! A peer also sends chunks unasked: the buckets that it has listed for repair, and the usage that one of
//! its returns cancels.

mod download;
mod fetch;
mod queue;
mod urgent;

use limiter::internals::{ChunkScope, Members, MergeBase, VersionVector};

pub(crate) use self::download::{MergeDownload, MergeRequest};
use self::fetch::Fetches;
pub(crate) use self::queue::RepairQueues;
use crate::context::NodeContext;
use crate::link::limits::LimitTables;
use crate::link::membership::{Membership, PerLink};
use crate::link::vectors::VectorExchange;

/// A merge of fewer buckets is small. Even 63 of them at once take well under a second of CPU time.
const LARGE_BUCKETS_MIN: u64 = 1_024;

/// The merges that this node asks for.
#[derive(Debug, Default)]
pub(crate) struct Merges {
    links: PerLink<MergeLink>,
    pub(crate) fetches: Fetches,
    /// The peers that may have usage which this node has lacked since their link began.
    behind: Members,
    /// The peers whose reports this node has stayed behind for a failure timeout. See [`Self::review`].
    wanted: Members,
    to_compare: Members,
    /// The change of the membership that caused the comparison.
    compared_ns: u64,
    /// When any merge other than a comparison last advanced.
    progress_ns: u64,
    /// Whether the last merge was small, and no link has begun since. The others then run together.
    expects_small: bool,
}

#[derive(Debug, Default)]
struct MergeLink {
    download: MergeDownload,
    /// Whether an urgent merge has ended since the link began, or since [`Merges::recheck`].
    has_merged: bool,
    /// What the peer had at some time, and this node still lacks.
    lag: Option<(u64, VersionVector)>,
}

impl Merges {
    pub(crate) fn add_link(&mut self, limits: &LimitTables, peer: u8) {
        self.fetches.add_link(limits, peer);
        self.links.insert(peer, MergeLink::default());
        self.behind = self.behind.with(peer);
        self.expects_small = false;
    }

    pub(crate) fn remove_links(&mut self, peers: Members) {
        self.links.remove(peers);
        self.fetches.remove_links(peers);
        for set in [&mut self.behind, &mut self.wanted, &mut self.to_compare] {
            *set = set.minus(peers);
        }
    }

    /// Returns the linked peers whose usage this node may lack.
    pub(crate) fn behind(&self) -> Members {
        self.behind
    }

    /// Looks at the reports of `peer` again, which has loaded usage since its link began.
    pub(crate) fn recheck(&mut self, peer: u8) {
        if self.links.members().contains(peer) {
            (self.behind, self.links[peer].has_merged) = (self.behind.with(peer), false);
        }
    }

    /// Returns the peers from which a merge other than a comparison is arriving.
    pub(crate) fn busy(&self) -> Members {
        self.links.select(|link| link.download.urgent().is_some())
    }

    pub(crate) fn progress_ns(&self) -> u64 {
        self.progress_ns
    }

    /// Returns the download from `peer`, for one of its frames.
    pub(crate) fn download(&mut self, now_ns: u64, peer: u8) -> &mut MergeDownload {
        let download = &mut self.links[peer].download;
        if download.urgent().is_some() {
            self.progress_ns = now_ns;
        }
        download
    }

    /// Handles the end of the download from `peer`.
    pub(crate) fn finish(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        peer: u8,
    ) -> Option<MergeRequest> {
        let link = &mut self.links[peer];
        let finished = link.download.finish(cx, members, peer)?;
        if finished.scope != ChunkScope::AntiEntropy {
            link.has_merged = true;
            self.expects_small = finished.buckets < LARGE_BUCKETS_MIN;
        }
        self.fetches.finish(peer, !finished.has_skipped);
        Some(finished)
    }

    /// Finds the peers behind which this node has stayed, and starts the next comparison. Call this
    /// once per report.
    pub(crate) fn review(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        vectors: &mut VectorExchange,
        is_stable: bool,
    ) {
        let (own, since_ns) =
            (cx.limiter.replica().vector(), cx.limiter.replica().horizon_ns(cx.now_ns));
        for (peer, link) in self.links.iter_mut().filter(|(peer, _)| !self.behind.contains(*peer)) {
            link.lag.take_if(|(_, lag)| own.lacking(lag, since_ns).next().is_none());
            match &link.lag {
                Some((at_ns, _)) if cx.elapsed_ns(*at_ns) >= cx.timeouts().failure_ns() => {
                    (self.wanted, link.lag) = (self.wanted.with(peer), None);
                }
                Some(_) => {}
                None => {
                    let lag =
                        VersionVector(own.lacking(&vectors.of(peer).vector, since_ns).collect());
                    link.lag = (!lag.0.is_empty()).then_some((cx.now_ns, lag));
                }
            }
        }
        if is_stable && members.reaches_all() && self.compared_ns != members.changed_ns() {
            (self.compared_ns, self.to_compare) = (members.changed_ns(), vectors.merging());
        }
        self.compare_next(cx, members, vectors);
    }

    /// Starts the next fetch. It need not wait for missing members, or for another peer's comparison.
    pub(crate) fn fetch_next(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        limits: &LimitTables,
        vectors: &mut VectorExchange,
    ) {
        let due = self.fetches.due().intersection(members.reachable());
        let is_idle = |peer: &u8| self.links[*peer].download.scope().is_none();
        let Some(peer) = due.iter().find(is_idle) else { return };
        // Until a reload has applied the key overrides, this node would misread their ticks.
        if cx.limiter.is_reloading() {
            return;
        }
        let rules = self.fetches.begin(peer, limits.rule_map(peer));
        vectors.report_vector(cx, members);
        self.links[peer].download.fetch(cx, members.link(peer).id, rules);
    }

    /// Starts the next comparison, unless any merge is under way.
    pub(crate) fn compare_next(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        vectors: &mut VectorExchange,
    ) {
        let is_idle = self.links.select(|link| link.download.scope().is_some()).is_empty();
        if let Some(peer) =
            self.to_compare.iter().next().filter(|_| is_idle && members.reaches_all())
        {
            self.to_compare = self.to_compare.without(peer);
            self.request(cx, members, vectors, peer, ChunkScope::AntiEntropy, None);
        }
    }

    /// Asks `peer` for a merge. With `base`, that side wins whatever the vectors say.
    pub(crate) fn request(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        vectors: &mut VectorExchange,
        peer: u8,
        scope: ChunkScope,
        base: Option<MergeBase>,
    ) {
        let download = &mut self.links[peer].download;
        if download.scope() == Some(ChunkScope::AntiEntropy) {
            self.to_compare = self.to_compare.with(peer);
        }
        self.fetches.finish(peer, false);
        if scope != ChunkScope::AntiEntropy {
            (self.wanted, self.progress_ns) = (self.wanted.without(peer), cx.now_ns);
        }
        vectors.report_vector(cx, members);
        download.request(cx, members.link(peer).id, scope, base);
    }
}
