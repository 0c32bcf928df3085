//! One queue of repairs for each peer, with one pace and one window.
//!
//! | a queue has | because |
//! |---|---|
//! | an *urgent* merge | the peer lacks batches: it joins, or returns from a partition |
//! | a comparison of all buckets | the peer has asked for one after a change of the membership |
//! | a comparison of some rules | the peer [fetches](super::fetch) them |
//! | *listed* buckets | [they may differ](limiter::internals::RepairList) without a missing batch |
//!
//! A queue advances in *steps*, whose work counts in entries. An urgent merge goes first, and as fast
//! as the peer takes it. A comparison and listed buckets take turns, with a pause after each step.

use compact::SortedSet;
use limiter::internals::{
    BucketId, BucketSet, ChunkScope, Members, MergeChunk, PARTS, SnapshotEntry,
};
use wire::peer::MergeStep;

use crate::config::MS;
use crate::context::NodeContext;
use crate::link::limits::LimitTables;
use crate::link::membership::{Membership, PerLink};
use crate::link::vectors::{VectorExchange, send_step};

/// A step ends after this many states and rows. That is about 50 kB, and a millisecond of work.
const STEP_ENTRIES: usize = 2_048;
/// The same for a comparison by a node with a gap, which makes 5,000 buckets a second. Full tables keep
/// different keys of a flood, so its peer must evict for most of them while deferred checks wait.
/// A node that samples takes such steps too, since it has no CPU to spare.
const SMALL_STEP_ENTRIES: usize = 256;
/// All queues rest this long after [`STEP_ENTRIES`], which leaves time for batches.
const REST_NS: u64 = MS;
/// The pause after a step that is not urgent, which makes 40,000 buckets a second.
const PAUSE_NS: u64 = 50 * MS;
/// No step begins while the peer has this many chunks to merge. Batches wait behind them.
const OPEN_CHUNKS_MAX: usize = 16;
/// The same for a reachable peer, whose acknowledgements free this node's shares.
const OPEN_CHUNKS_REACHABLE_MAX: usize = 2;
/// The search for a part skips the entries of a whole shard, which has at most this many.
const SHARD_ENTRIES_MAX: u64 = 12_288;
/// To skip this many entries is as much work as to send one.
const SKIPS_PER_ENTRY: usize = 100;

#[derive(Debug, Default)]
pub(crate) struct RepairQueues {
    queues: PerLink<RepairQueue>,
    /// When the next step of any queue may begin.
    due_ns: u64,
    /// When any urgent merge last advanced.
    progress_ns: u64,
    /// When the cut returns were last aged.
    aged_ns: u64,
    /// The work of finding the listed buckets of one part.
    search_work: usize,
}

#[derive(Debug, Default)]
struct RepairQueue {
    /// The scope and the next part of the peer's request, until all its parts are sent.
    request: Option<(ChunkScope, u16)>,
    /// The only rules that it asks for, if it is a fetch.
    fetched: Option<SortedSet<u16>>,
    listed: BucketSet,
    /// The listed buckets with a reset or a cut return, or that a peer would forget. They do not wait for the
    /// peer to have the same limit.
    cut: BucketSet,
    /// Whether a step may find any of `listed` or `cut` ready.
    has_ready: bool,
    is_turn_of_listed: bool,
    /// Whether the last step was one of an urgent merge.
    is_urgent: bool,
    open_chunks: usize,
    due_ns: u64,
}

impl RepairQueues {
    /// A new link compares all usage, but the peer may forget that too in the rules that differ.
    pub(crate) fn add_link(&mut self, limits: &LimitTables, peer: u8) {
        let mut listed = BucketSet::default();
        limits.rule_map(peer).differing_rules().into_iter().for_each(|it| listed.add_rule(it));
        self.queues.insert(peer, RepairQueue { listed, ..RepairQueue::default() });
    }

    pub(crate) fn remove_links(&mut self, peers: Members) {
        self.queues.remove(peers);
    }

    /// Queues a request of `peer`, in place of any other.
    pub(crate) fn handle_request(&mut self, cx: &mut NodeContext, peer: u8, scope: ChunkScope) {
        self.queues[peer].request = Some((scope, 0));
        self.queues[peer].fetched = None;
        self.queues[peer].due_ns = cx.now_ns;
        cx.counts.snapshots_served += u64::from(scope == ChunkScope::All);
    }

    /// Like [`Self::handle_request`], for a comparison of only `rules`.
    pub(crate) fn handle_fetch(&mut self, cx: &mut NodeContext, peer: u8, rules: SortedSet<u16>) {
        self.handle_request(cx, peer, ChunkScope::AntiEntropy);
        self.queues[peer].fetched = Some(rules);
    }

    /// Queues what the limiter has listed. Call this once per report.
    pub(crate) fn collect(&mut self, cx: &NodeContext, members: &Membership) {
        // A whole cluster delivers each batch within the time for its acknowledgement.
        let since_ns = self.aged_ns.max(members.changed_ns());
        if members.is_whole() && cx.elapsed_ns(since_ns) >= cx.timeouts().acknowledge_ns() {
            self.aged_ns = cx.now_ns;
            let cut = cx.limiter.repairs().age_cut_returns();
            self.queues.iter_mut().for_each(|(_, queue)| queue.cut.extend(&cut));
        }
        let new = cx.limiter.repairs().take_due(cx.now_ns);
        for (peer, RepairQueue { listed, cut, has_ready, .. }) in self.queues.iter_mut() {
            listed.extend(&new);
            // A starting peer has yet to decide what becomes of its stored usage.
            *has_ready =
                !(listed.is_empty() && cut.is_empty()) && members.reachable().contains(peer);
        }
        if self.queues.iter().any(|(_, queue)| queue.has_ready) {
            let skips = cx.limiter.usage().entries.min(SHARD_ENTRIES_MAX) as usize;
            self.search_work = 1 + skips / SKIPS_PER_ENTRY;
        }
    }

    /// Queues `buckets` that have been reset, or that a peer would forget.
    pub(crate) fn add_unsent(&mut self, buckets: &[BucketId]) {
        for (_, queue) in self.queues.iter_mut() {
            buckets.iter().for_each(|id| queue.cut.add(*id));
        }
    }

    pub(crate) fn handle_taken(&mut self, now_ns: u64, peer: u8) {
        let queue = &mut self.queues[peer];
        if queue.is_urgent && queue.open_chunks > 0 {
            self.progress_ns = now_ns;
        }
        queue.open_chunks = queue.open_chunks.saturating_sub(1);
    }

    /// Returns the peers that have yet to merge some of this node's chunks.
    pub(crate) fn busy(&self) -> Members {
        self.queues.select(|queue| queue.request.is_some() || queue.open_chunks > 0)
    }

    pub(crate) fn progress_ns(&self) -> u64 {
        self.progress_ns
    }

    /// Runs the steps that are due, longest waiting first.
    pub(crate) fn poll(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        limits: &LimitTables,
        vectors: &VectorExchange,
    ) {
        let mut total_work = 0;
        while let Some((_, peer)) = self.next(members).filter(|(due_ns, _)| *due_ns <= cx.now_ns) {
            let queue = &mut self.queues[peer];
            queue.is_urgent =
                queue.request.is_some_and(|(scope, _)| scope != ChunkScope::AntiEntropy);
            let is_small = !queue.is_urgent && has_little_time(cx);
            let budget = if is_small { SMALL_STEP_ENTRIES } else { STEP_ENTRIES };
            let mut step = Step { members, vectors, peer, budget, work: 0, chunks: 0 };
            let yields = queue.has_ready && queue.is_turn_of_listed && !queue.is_urgent;
            if let Some((scope, first)) = queue.request.filter(|_| !yields) {
                let next = step.send_requested(cx, scope, queue.fetched.as_ref(), first);
                queue.request = next.map(|next| (scope, next));
                queue.is_turn_of_listed = true;
            } else {
                // A node asks one peer at a time, but all may send it listed buckets at once.
                step.budget /= members.reachable().len();
                queue.has_ready = step.send_listed(cx, limits, queue, self.search_work);
                queue.is_turn_of_listed = false;
            }
            queue.open_chunks += step.chunks;
            queue.due_ns = cx.now_ns + if queue.is_urgent { 0 } else { step.pause_ns() };
            total_work += step.work;
            if total_work >= STEP_ENTRIES {
                self.due_ns = cx.now_ns + REST_NS;
            }
        }
    }

    pub(crate) fn due_ns(&self, members: &Membership) -> Option<u64> {
        self.next(members).map(|(due_ns, _)| due_ns)
    }

    /// Returns when the next step may begin, and for which peer.
    fn next(&self, members: &Membership) -> Option<(u64, u8)> {
        let waiting = self.queues.iter().filter(|(_, it)| it.request.is_some() || it.has_ready);
        let ready = waiting.filter_map(|(peer, queue)| {
            let is_reachable = members.reachable().contains(peer);
            let open_max = if is_reachable { OPEN_CHUNKS_REACHABLE_MAX } else { OPEN_CHUNKS_MAX };
            (queue.open_chunks < open_max).then_some((queue.due_ns, peer))
        });
        ready.min().map(|(due_ns, peer)| (due_ns.max(self.due_ns), peer))
    }
}

/// One step of the queue for `peer`. It ends with the part in which its work reaches its budget.
struct Step<'n> {
    members: &'n Membership,
    vectors: &'n VectorExchange,
    peer: u8,
    budget: usize,
    work: usize,
    chunks: usize,
}

impl Step<'_> {
    /// Sends the parts from `first` on. Returns the next part, if any is left.
    fn send_requested(
        &mut self,
        cx: &mut NodeContext,
        scope: ChunkScope,
        rules: Option<&SortedSet<u16>>,
        first: u16,
    ) -> Option<u16> {
        let theirs = &self.vectors.of(self.peer).vector;
        let extent = (first..PARTS, self.budget);
        let is_wanted = |id: BucketId| rules.is_none_or(|it| it.contains(&id.rule_number));
        let (chunk, work) =
            cx.limiter.replica().read_selected(cx.now_ns, extent, theirs, (scope, &is_wanted));
        self.work = work;
        self.send(cx, &chunk);
        if chunk.parts.end == PARTS {
            let size = u8::try_from(self.members.size()).expect("a cluster is small");
            let end = MergeStep::End { size, members: self.members.names() };
            send_step(cx, self.members.link(self.peer).id, &end);
        }
        Some(chunk.parts.end).filter(|next| *next < PARTS)
    }

    /// Sends some of the listed buckets, and returns whether more may be ready. A changed quota waits
    /// until the peer has the same limit, because the peer could otherwise forget the usage again.
    fn send_listed(
        &mut self,
        cx: &mut NodeContext,
        limits: &LimitTables,
        queue: &mut RepairQueue,
        search_work: usize,
    ) -> bool {
        // Until the peer has this node's latest limits, nobody knows whether it agrees with them.
        if limits.plan_number() != cx.limiter.plan_number() {
            return false;
        }
        let mut waiting = limits.rule_map(self.peer).differing_rules();
        waiting.extend(&limits.rule_map(self.peer).unshared);
        let theirs = &self.vectors.of(self.peer).vector;
        let mut send_part = |part: u16, is_listed: &dyn Fn(BucketId) -> bool| {
            let extent = (part..part + 1, usize::MAX);
            let selection = (ChunkScope::AntiEntropy, is_listed);
            let (chunk, _) =
                cx.limiter.replica().read_selected(cx.now_ns, extent, theirs, selection);
            self.work += search_work + chunk.entries();
            let remembers = !chunk.remembered.is_empty();
            let has_reset = chunk.rows.iter().any(|row| row.is_reset() && is_listed(row.bucket));
            if remembers || has_reset || chunk.states.iter().any(|state| is_listed(state.bucket)) {
                self.send(cx, &chunk);
            }
            self.work < self.budget
        };
        // Each drain takes at least one part, so neither set starves the other.
        queue.cut.drain_while(&SortedSet::new(), &mut send_part);
        queue.listed.drain_while(&waiting, send_part);
        self.work >= self.budget
    }

    /// Every chunk goes as a requested one, because a peer confirms only those.
    fn send(&mut self, cx: &mut NodeContext, chunk: &MergeChunk) {
        self.vectors.send_chunk(cx, self.members.link(self.peer), chunk, true);
        cx.counts.buckets_given += count_buckets(&chunk.states);
        self.chunks += 1;
    }

    /// A single part of a large store can be several steps' worth of work.
    fn pause_ns(&self) -> u64 {
        if self.work + self.chunks == 0 {
            return 0;
        }
        PAUSE_NS * self.work.max(self.budget) as u64 / self.budget as u64
    }
}

/// Whether a step that is not urgent has only [`SMALL_STEP_ENTRIES`].
fn has_little_time(cx: &NodeContext) -> bool {
    cx.limiter.replica().has_gap(cx.now_ns) || cx.limiter.sync_state().sampler.is_sampling()
}

/// Counts the buckets in `entries`, where those of one bucket are adjacent.
pub(super) fn count_buckets(entries: &[SnapshotEntry]) -> u64 {
    entries.chunk_by(|a, b| a.bucket == b.bucket).count() as u64
}
