//! Merges a peer's state into this node's, so that all usage counts once. That repairs a partition,
//! a join, a restart and a missed batch alike. A merge changes only this node. The peer merges too.
//!
//! Totals cannot simply be added, because both nodes have the usage from before they parted. Each
//! node therefore keeps a history:
//!
//! - Its *vector* says which batches of each process, or *origin*, its buckets contain.
//! - Its *tail* has the batches that some member may lack, as *rows*. A row has the units that one
//!   origin has spent in one bucket. It is *late* if the other node has not seen it.
//! - A node can be the *base* if the other one still has rows for all batches that it lacks. Its
//!   usage plus those late rows is then the whole usage. [`MergeBase`] says which nodes can.
//!
//! The peer sends its state in *chunks*, each for some *parts*, which are ranges of hashes. A chunk
//! has the vector, and the published usage and the rows of the buckets that its [`ChunkScope`] lists.
//! One that lists all buckets is a *snapshot*. One that is sent although no batch may be missing is
//! a *comparison* ([`ChunkScope::AntiEntropy`]). Usage that is in no batch yet takes no part in a
//! merge: it stays on top of the result, and travels in a later delta.
//!
//! Read in this order:
//!
//! | where | what it does |
//! |---|---|
//! | `repair/merge/mod.rs` in the crate `cluster` | decides when to merge, and with whom |
//! | [`Replica::merge`] | chooses the base for some parts, visits their buckets, and records the gained batches |
//! | [`merge_bucket`](super::merge_bucket) | takes one bucket through the steps of a merge |
//! | `bucket/merge.rs` | computes the merged usage, and has an example with numbers |
//! | `remembered/mod.rs` | does the same for what a bucket remembers of other quotas |
//! | [`resets`](super::resets) | finds the resets that one side lacks, which count as late rows |
//! | [`chunks`](super::chunks) | reads a chunk, on the peer |

use compact::SortedMap;

use super::chunks::{ANY_BUCKET, PRESENT, has_bucket, of_bucket, sort_buckets};
use super::handle::Replica;
use super::history::push_row;
use super::merge_bucket::PartMerge;
use super::sides::beyond_copy;
use super::their_bucket::TheirQuotas;
use crate::bucket::ReplicatedBucket;
use crate::history::sum_rows;
use crate::model::{
    BucketId, ChunkScope, Delta, MergeBase, MergeChunk, RuleNumber, TailRow, VersionVector, When,
    part_of, segment_start,
};
use crate::reactions::load_limit_record;
use crate::remembered::{PresentUsage, RememberedUsage};
use crate::store::LockedShard;

/// A return that exceeds the usage by less than the refill of this time needs no causes.
const OVERTAKE_NS: u64 = 500_000_000;

impl Replica<'_> {
    /// Merges a peer's `chunk`, whose buckets and ticks are translated to this node's. `is_shared`
    /// tells which limits the peer has.
    ///
    /// `choose` gets the base that the vectors suggest. It returns the base to use, or `None` to
    /// leave those parts alone.
    ///
    /// Earlier chunks may have brought some parts further than others. So this takes each run of
    /// parts for which this node has one vector, and
    ///
    /// 1. chooses the base, or skips the run;
    /// 2. merges its buckets;
    /// 3. records the gained batches in the history, so that they never count again.
    pub fn merge(
        &self,
        now_ns: u64,
        mut chunk: MergeChunk,
        is_shared: impl Fn(RuleNumber) -> bool,
        mut choose: impl FnMut(MergeBase) -> Option<MergeBase>,
    ) {
        self.prepare_chunk(now_ns, &mut chunk);
        let sampler = Some(&self.sync.sampler);
        chunk.remembered.retain(|saved| !load_limit_record(&self.plan, sampler, saved, None));
        let their_remembered = self.remembered_in(now_ns, &chunk);
        let since_ns = self.horizon_ns(now_ns);
        let mut rest = chunk.parts.clone();
        while !rest.is_empty() {
            let (own_vector, end) = self.history.with(|history| history.origins.run(&rest));
            let parts = rest.start..end;
            rest.start = end;

            let suggested = MergeBase::of(&own_vector, &chunk.vector, since_ns);
            let Some(chosen) = choose(suggested) else { continue };
            // If rows cannot bring this node up to date, any bucket may differ, also an unlisted one.
            if chosen.needs_snapshot() && chunk.scope != ChunkScope::All {
                continue;
            }
            let base_gaps = match chosen {
                MergeBase::Own => self.gaps_in(now_ns, &own_vector),
                MergeBase::Theirs => self.gaps_in(now_ns, &chunk.vector),
                MergeBase::Either | MergeBase::Fork => Vec::new(),
            };
            let run = PartMerge {
                now_ns,
                parts,
                own_vector: &own_vector,
                plan: &self.plan,
                chunk: &chunk,
                their_remembered: &their_remembered,
                base: chosen,
                base_gaps: &base_gaps,
            };
            let gained = self.merge_buckets(&run, &is_shared);
            self.record_merge(&run, &gained, since_ns);
            self.handle_gained_resets(now_ns, &gained);
        }
    }

    /// Converts the usage in `chunk` to the ticks of each bucket, and sorts its lists for
    /// [`of_bucket`].
    fn prepare_chunk(&self, now_ns: u64, chunk: &mut MergeChunk) {
        for entry in &mut chunk.states {
            entry.missing = self.to_bucket_ticks(now_ns, entry.bucket, entry.missing);
            entry.unreplicated = self.to_bucket_ticks(now_ns, entry.bucket, entry.unreplicated);
        }
        chunk.states.sort_by_key(|entry| entry.bucket.hash);
        // This node's quota may differ, so it decides for itself which rows count in a bucket.
        chunk.rows.append(&mut chunk.remembered_rows);
        sum_rows(&mut chunk.rows);
    }

    /// Returns what `chunk` says of other quotas, in the limits that this node has.
    fn remembered_in(&self, now_ns: u64, chunk: &MergeChunk) -> SortedMap<BucketId, TheirQuotas> {
        let mut all = SortedMap::<_, TheirQuotas>::new();
        for saved in &chunk.remembered {
            let present = self.plan.rule_by_id(saved.rule ^ PRESENT);
            let Some(rule) = present.or_else(|| self.plan.rule_by_id(saved.rule)) else { continue };
            let Some(usage) = RememberedUsage::load((&saved.usage, 0), now_ns) else { continue };
            let id = BucketId { rule_number: rule.limit_number(), hash: saved.hash };
            let quotas = all.entry(id).or_default();
            if present.is_some() {
                quotas.present = PresentUsage::from_loaded(usage);
            } else {
                quotas.remembered.keep(usage.without_transit(self.plan.store.now(now_ns)), now_ns);
            }
        }
        all
    }

    /// Returns the base of `run`, unless that may lack usage of the bucket `id` which its vector names.
    /// The bucket is then merged like a fork: each side adds the late rows of the other, and the larger
    /// sum stays.
    pub(super) fn sound_base(&self, run: &PartMerge<'_>, id: BucketId) -> MergeBase {
        // In a comparison, the late rows are so new that both sums are exact. If they differ, the
        // smaller one lacks usage.
        let is_compared =
            run.base == MergeBase::Either && run.chunk.scope == ChunkScope::AntiEntropy;
        // What one side has dropped for want of room must not replace usage that the other one has.
        if is_compared || self.is_in_gap(run.base_gaps, id) { MergeBase::Fork } else { run.base }
    }

    /// Merges the buckets of `run`, and returns the rows that this node has gained.
    fn merge_buckets(
        &self,
        run: &PartMerge<'_>,
        is_shared: impl Fn(RuleNumber) -> bool,
    ) -> Vec<TailRow> {
        let ids = self.buckets_to_merge(run, is_shared);
        let own_rows = self.own_rows_of(run, &ids);
        let (mut gained, mut remembering) = (Vec::new(), Vec::new());
        let merge = |shard: &mut LockedShard<'_>, id: &BucketId| {
            let has_remembered = shard.remembers(*id);
            gained.extend(self.merge_bucket(shard, run, *id, &own_rows));
            if !has_remembered && shard.remembers(*id) {
                remembering.push(part_of(id.hash));
            }
        };
        self.visit(run.now_ns, &ids, |id| *id, merge);
        // The journal has left out the rows of a brief quota. Without them, a start would count them again.
        for part in remembering {
            self.history.with_rows(|history| history.mark_part_unsaved(part));
        }
        // A comparison may also have brought usage that no late row explains.
        if run.chunk.scope == ChunkScope::AntiEntropy {
            let is_forked = |row: &TailRow| self.sound_base(run, row.bucket) == MergeBase::Fork;
            gained.extend(missed_rows(run, &own_rows).filter(is_forked));
        }
        gained
    }

    /// Returns the buckets that `run` may change, sorted by shard. All others stay as they are.
    fn buckets_to_merge(
        &self,
        run: &PartMerge<'_>,
        is_shared: impl Fn(RuleNumber) -> bool,
    ) -> Vec<BucketId> {
        let with_usage = run.chunk.states.iter().map(|entry| entry.bucket);
        let with_rows = run.chunk.rows.iter().map(|row| row.bucket);
        let described = run.their_remembered.keys().copied().filter(|id| id.hash != ANY_BUCKET);
        let listed = with_usage.chain(with_rows).chain(described);
        let mut ids: Vec<_> = listed.filter(|id| run.parts.contains(&part_of(id.hash))).collect();
        if run.base == MergeBase::Theirs {
            // The buckets that a snapshot leaves out are full at the peer, perhaps after a reset, and
            // that replaces their usage here too. It says nothing of a limit that the peer lacks.
            let stored = self.buckets_in(run.now_ns, &run.parts);
            let is_replaced =
                |id: &BucketId| is_shared(id.rule_number) && !self.is_in_gap(run.base_gaps, *id);
            ids.extend(stored.into_iter().filter(is_replaced));
        }
        sort_buckets(&mut ids);
        ids
    }

    /// Returns this node's rows of the buckets `ids`, from the segments that either side has yet to
    /// finish.
    fn own_rows_of(&self, run: &PartMerge<'_>, ids: &[BucketId]) -> Vec<TailRow> {
        // A quiet peer covers all parts with one small chunk. To read all own rows for that could
        // take so long that the other peers lose this node.
        let by_part = ids.chunk_by(|a, b| part_of(a.hash) == part_of(b.hash));
        let parts = by_part.map(|ids| part_of(ids[0].hash));
        self.open_rows(parts, |id| has_bucket(ids, id), run.own_vector, &run.chunk.vector)
    }

    /// Records that the parts of `run` now contain the peer's batches. The tail keeps the `gained`
    /// rows for third members, unless their origin has been inactive since before `since_ns`.
    fn record_merge(&self, run: &PartMerge<'_>, gained: &[TailRow], since_ns: u64) {
        let their_vector = &run.chunk.vector;
        self.history.with_rows(|history| {
            history.join(&run.parts, their_vector, since_ns);
            debug_assert!(
                history.origins.covers(run.parts.start, run.own_vector),
                "a merge never lowers a version"
            );
            for row in gained {
                if (row.is_reset() || their_vector.of(row.origin).active_ns >= since_ns)
                    && let Some(index) = history.origins.index(row.origin)
                {
                    push_row(&self.plan, history, run.now_ns, (index, row));
                }
            }
        });
    }

    /// Returns whether a peer that has seen `theirs` may lack usage that the return in `delta`
    /// cancels. Its bucket would stop at full, or its log would lose older units instead, and the
    /// usage would count when it arrives.
    pub fn may_overtake(
        &self,
        now_ns: u64,
        (origin, delta): (u64, &Delta),
        theirs: &VersionVector,
    ) -> bool {
        let id = delta.bucket;
        let is_unseen = |row: &TailRow| {
            !row.is_reset() && row.origin != origin && row.position >= theirs.of(row.origin).seen
        };
        let rows: Vec<_> = self.history.with_rows(|it| it.rows_of(id).filter(is_unseen).collect());
        let unseen = rows.iter().map(|row| row.units).fold(0, i64::saturating_add);
        let Some(since) = rows.iter().filter(|row| row.units > 0).map(|row| row.when).min() else {
            return false;
        };
        let exceeds = |bucket: &ReplicatedBucket<'_>| {
            let parameters = bucket.parameters;
            let used = bucket.published_since(since);
            let refill = parameters.level().map_or(0, |_| parameters.flow(OVERTAKE_NS));
            parameters.signed_ticks(unseen) > used + refill
        };
        unseen > 0 && self.plan.lock(now_ns, id.hash).read_replicated(id, exceeds) == Some(true)
    }
}

/// Returns what `own_rows` lack of the open segments although this node has seen it, because it
/// lacked the limit then. A comparison puts that usage into the buckets. The tail needs it too, or
/// the segment's next sum would add it again.
fn missed_rows(run: &PartMerge<'_>, own_rows: &[TailRow]) -> impl Iterator<Item = TailRow> {
    let is_seen_sum = move |row: &&TailRow| {
        let seen = run.own_vector.of(row.origin).seen;
        run.parts.contains(&part_of(row.bucket.hash))
            && (segment_start(seen)..seen).contains(&row.position)
            && !matches!(row.when, When::At { .. })
    };
    let copies = move |row: &TailRow| of_bucket(own_rows, row.bucket, |copy| copy.bucket);
    run.chunk.rows.iter().filter(is_seen_sum).filter_map(move |row| beyond_copy(row, copies(row)))
}
