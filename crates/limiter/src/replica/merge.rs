//! Sends the state of some parts to a peer, and merges the peer's. `bucket/merge.rs` has the rule
//! for one bucket.

use std::ops::Range;

use super::handle::Replica;
use super::history::push_row;
use crate::bucket::{MergeSide, PublishedUsage, ReplicatedBucket};
use crate::history::sum_rows;
use crate::model::{
    BucketId, ChunkScope, Delta, MergeBase, MergeChunk, RuleNumber, SaveScope, SnapshotEntry,
    TailRow, VersionVector, When, part_of, segment_start,
};
use crate::reactions;
use crate::store::Filling;

/// A return that exceeds the usage by less than the refill of this time needs no causes.
const OVERTAKE_NS: u64 = 500_000_000;
/// A chunk ends after it has searched this many times more buckets than it may list.
const SEARCH_FACTOR: usize = 16;

impl Replica<'_> {
    /// Reads the first of `parts`, until the chunk has about `max` entries. `theirs` is what the
    /// receiver is known to have. If the tail cannot bring that up to date, the scope becomes
    /// [`ChunkScope::All`].
    pub fn read_chunk(
        &self,
        now_ns: u64,
        step: (Range<u16>, usize),
        theirs: &VersionVector,
        scope: ChunkScope,
    ) -> MergeChunk {
        self.read_selected(now_ns, step, theirs, (scope, &|_| true))
    }

    /// Like [`Self::read_chunk`]. [`ChunkScope::Lasting`] adds only the buckets that are `wanted`.
    pub fn read_selected(
        &self,
        now_ns: u64,
        (parts, max): (Range<u16>, usize),
        theirs: &VersionVector,
        (scope, wanted): (ChunkScope, &dyn Fn(BucketId) -> bool),
    ) -> MergeChunk {
        self.extend_gap(now_ns, 0);
        let (vector, end) = self.history.with(|history| history.origins.run(&parts));
        let is_enough = theirs.can_catch_up(&vector, self.horizon_ns(now_ns));
        let scope = if is_enough { scope } else { ChunkScope::All };
        let parts = parts.start..parts.start;
        let mut chunk = MergeChunk { parts, vector, scope, states: Vec::new(), rows: Vec::new() };
        let mut searched = 0;
        while chunk.parts.end < end
            && chunk.states.len() + chunk.rows.len() < max
            && searched / SEARCH_FACTOR < max
        {
            let room = max - chunk.states.len() - chunk.rows.len();
            let step = chunk.parts.end..self.plan.store.parts_end(chunk.parts.end, room).min(end);
            chunk.parts.end = step.end;
            searched += self.read_parts(now_ns, (&step, wanted), theirs, &mut chunk);
        }
        for entry in &mut chunk.states {
            entry.missing = self.to_rule_ticks(now_ns, entry.bucket, entry.missing);
            entry.unreplicated = self.to_rule_ticks(now_ns, entry.bucket, entry.unreplicated);
        }
        chunk
    }

    /// Appends the buckets and rows of `parts` to `chunk`, and returns how many it has searched.
    fn read_parts(
        &self,
        now_ns: u64,
        (parts, wanted): (&Range<u16>, &dyn Fn(BucketId) -> bool),
        theirs: &VersionVector,
        chunk: &mut MergeChunk,
    ) -> usize {
        let rows = self.open_rows(parts, &chunk.vector, theirs);
        let is_unseen = |row: &&TailRow| row.position >= theirs.of(row.origin).seen;
        let listed = rows.iter().filter(|row| chunk.scope == ChunkScope::All || is_unseen(row));
        let mut ids: Vec<_> = listed.map(|row| row.bucket).collect();
        if chunk.scope != ChunkScope::Lacking {
            let all = self.plan.buckets_in(now_ns, parts).into_iter();
            let is_compared = |id| wanted(id) && !self.reactions.repairs.has_new_ticks(now_ns, id);
            ids.extend(all.filter(|id| chunk.scope == ChunkScope::All || is_compared(*id)));
        }
        sort_buckets(&mut ids);
        self.visit(
            now_ns,
            &ids,
            |id| *id,
            |shard, id| {
                let rows = of_bucket(&rows, *id, |row| row.bucket);
                let is_listed =
                    chunk.scope == ChunkScope::All || rows.iter().any(|row| is_unseen(&row));
                let listed = shard.read_replicated(*id, |bucket| {
                    if is_listed || has_lasting_usage(bucket) {
                        bucket.read_published(&mut chunk.states);
                        chunk.rows.extend(rows.iter().filter(|row| counts(bucket, row)));
                    }
                });
                // A full bucket of the per-request limit has no parameters, but its reset must
                // travel.
                chunk.rows.extend(rows.iter().filter(|_| listed.is_none() && is_listed));
            },
        );
        ids.len() + rows.len()
    }

    /// Returns the summed rows of `parts` from the segments that `own` or `theirs` has yet to
    /// finish.
    fn open_rows(
        &self,
        parts: &Range<u16>,
        own: &VersionVector,
        theirs: &VersionVector,
    ) -> Vec<TailRow> {
        let is_open = |row: &TailRow| {
            row.position >= segment_start(own.of(row.origin).seen.min(theirs.of(row.origin).seen))
        };
        let mut rows = self.history.with(|history| {
            parts.clone().flat_map(|part| history.rows(part)).filter(is_open).collect()
        });
        sum_rows(&mut rows);
        rows
    }

    /// Merges a peer's `chunk`, whose buckets and ticks are translated to this node's. `is_shared`
    /// tells which limits the peer has.
    ///
    /// `choose` gets the base that the vectors suggest. It returns the base to use, or `None` to
    /// leave those parts alone.
    pub fn merge(
        &self,
        now_ns: u64,
        mut chunk: MergeChunk,
        is_shared: impl Fn(RuleNumber) -> bool,
        mut choose: impl FnMut(MergeBase) -> Option<MergeBase>,
    ) {
        for entry in &mut chunk.states {
            entry.missing = self.to_bucket_ticks(now_ns, entry.bucket, entry.missing);
            entry.unreplicated = self.to_bucket_ticks(now_ns, entry.bucket, entry.unreplicated);
        }
        chunk.states.sort_by_key(|entry| entry.bucket.hash);
        sum_rows(&mut chunk.rows);
        let (mut parts, since_ns) = (chunk.parts.clone(), self.horizon_ns(now_ns));
        while !parts.is_empty() {
            let (own, end) = self.history.with(|history| history.origins.run(&parts));
            let base = choose(MergeBase::of(&own, &chunk.vector, since_ns));
            if let Some(base) =
                base.filter(|it| !it.needs_snapshot() || chunk.scope == ChunkScope::All)
            {
                // In a comparison, the late rows are so new that both sums are exact. The larger
                // wins.
                let is_comparison = chunk.scope == ChunkScope::Lasting && base == MergeBase::Either;
                // A state with a gap must not replace usage that the other one has.
                let has_gap = match base {
                    MergeBase::Theirs => self.is_gap_in(now_ns, &chunk.vector),
                    MergeBase::Own => self.is_gap_in(now_ns, &own),
                    MergeBase::Either | MergeBase::Fork => false,
                };
                let base = if is_comparison || has_gap { MergeBase::Fork } else { base };
                let run = PartMerge { parts: parts.start..end, own: &own, chunk: &chunk, base };
                let new_rows = self.merge_buckets(now_ns, &run, &is_shared);
                self.history.with(|history| {
                    history.join(&run.parts, &chunk.vector, since_ns);
                    debug_assert!(
                        history.origins.covers(run.parts.start, &own),
                        "a merge never lowers a version"
                    );
                    for row in new_rows
                        .iter()
                        .filter(|it| chunk.vector.of(it.origin).active_ns >= since_ns)
                    {
                        if let Some(index) = history.origins.index(row.origin) {
                            push_row(&self.plan, history, now_ns, (index, row));
                        }
                    }
                });
            }
            parts.start = end;
        }
    }

    /// Merges the buckets of some parts, and returns the rows that this node has gained.
    fn merge_buckets(
        &self,
        now_ns: u64,
        run: &PartMerge<'_>,
        is_shared: impl Fn(RuleNumber) -> bool,
    ) -> Vec<TailRow> {
        let PartMerge { parts, own, chunk, base } = run;
        let own_rows = self.open_rows(parts, own, &chunk.vector);
        let listed =
            chunk.states.iter().map(|it| it.bucket).chain(chunk.rows.iter().map(|it| it.bucket));
        let mut ids: Vec<_> = listed.filter(|id| parts.contains(&part_of(id.hash))).collect();
        if *base == MergeBase::Theirs {
            // The buckets that the peer leaves out are full there.
            ids.extend(
                self.plan
                    .buckets_in(now_ns, parts)
                    .into_iter()
                    .filter(|id| is_shared(id.rule_number)),
            );
        }
        sort_buckets(&mut ids);
        let (mut new_rows, mut own_entries) = (Vec::new(), Vec::new());
        self.visit(
            now_ns,
            &ids,
            |id| *id,
            |shard, id| {
                let entries = of_bucket(&chunk.states, *id, |it| it.bucket);
                let their_rows = of_bucket(&chunk.rows, *id, |it| it.bucket);
                let mut own_rows = of_bucket(&own_rows, *id, |it| it.bucket).to_vec();
                let (first, mut merged) = (new_rows.len(), None);
                let is_counted = shard.read_replicated(*id, |bucket| {
                    own_rows.retain(|row| counts(bucket, row));
                    new_rows.extend(late_rows(their_rows, (&own_rows, own)));
                    let own_late: Vec<_> =
                        late_rows(&own_rows, (their_rows, &chunk.vector)).collect();
                    own_entries.clear();
                    bucket.read_published(&mut own_entries);
                    let own = MergeSide { entries: &own_entries, late: &own_late };
                    // A journal has no short limits, so a side may lack usage that its vector
                    // names.
                    let may_lack =
                        !bucket.parameters.is_in(SaveScope::Lasting) && !own_entries.is_empty();
                    let is_doubtful = chunk.scope == ChunkScope::Lasting
                        && self.reactions.repairs.has_new_ticks(now_ns, *id);
                    let base = if is_doubtful {
                        MergeBase::Own
                    } else if may_lack && *base == MergeBase::Theirs {
                        MergeBase::Fork
                    } else {
                        *base
                    };
                    // A starting node's returns come from members that knew more than it does, so
                    // they also cancel usage that is new to this node.
                    let is_joining = self.filling == Filling::Load && base == MergeBase::Theirs;
                    let late = if is_joining { &[] } else { &new_rows[first..] };
                    let theirs = MergeSide { entries, late };
                    merged = bucket.math().merge([own, theirs], base);
                    // Full nodes would otherwise trade the keys of a flood for each other's.
                    let evicts =
                        self.plan.rule(id.rule_number).is_some_and(|it| it.may_evict(id.hash));
                    if self.filling == Filling::Rationed && evicts && own_entries.is_empty() {
                        merged.take_if(|it| bucket.declines_light(it));
                    }
                });
                if is_counted.is_none() {
                    new_rows.extend(late_rows(their_rows, (&own_rows, own)));
                }
                for row in &new_rows[first..] {
                    reactions::handle_usage(shard, *id, row.units);
                }
                let demand =
                    entries.first().filter(|it| it.others > 0 && chunk.scope == ChunkScope::All);
                if merged.is_some() || demand.is_some() {
                    let ticks = |entries: &[SnapshotEntry]| {
                        let each =
                            entries.iter().map(|it| it.missing.saturating_add(it.unreplicated));
                        each.fold(0, i64::saturating_add)
                    };
                    // Only a log needs memory for each unit, and its ticks are units.
                    let late =
                        new_rows[first..].iter().map(|it| it.units).fold(0, i64::saturating_add);
                    let units = ticks(entries).saturating_sub(ticks(&own_entries)).max(late).max(1);
                    shard.with_room(*id, units, |bucket| {
                        if let Some(merged) = merged {
                            write_merged(bucket, merged, &new_rows[first..]);
                        }
                        demand.inspect(|entry| bucket.adopt_demand(entry));
                    });
                }
            },
        );
        new_rows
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
        let is_unseen =
            |row: &TailRow| row.origin != origin && row.position >= theirs.of(row.origin).seen;
        let rows: Vec<_> = self.history.with(|it| it.rows_of(id).filter(is_unseen).collect());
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

/// Some parts of a chunk, for which this node has one vector.
struct PartMerge<'a> {
    parts: Range<u16>,
    own: &'a VersionVector,
    chunk: &'a MergeChunk,
    base: MergeBase,
}

/// Replaces the usage of `bucket` by that of a merge, which has added the `late` rows.
fn write_merged(bucket: &mut ReplicatedBucket<'_>, merged: PublishedUsage, late: &[TailRow]) {
    let (parameters, before) = (bucket.parameters, bucket.level());
    bucket.write_published(merged);
    let explained: i128 = late.iter().map(|row| parameters.signed_ticks(row.units)).sum();
    let unexplained = parameters.units((before - bucket.level() - explained).max(0));
    if let Some(earmarks) = bucket.earmarks() {
        earmarks.presume_spent(u64::try_from(unexplained).unwrap_or(u64::MAX));
    }
}

/// Returns what the `rows` of one bucket add to a state with the rows `copies` and `vector`. If
/// that state has seen the start of a row's segment, its own copy of the row comes off.
///
/// Each node removes expired batches at its own times, so the copy can be the larger sum although it
/// ends earlier. The row then adds nothing: the difference would turn usage into a refund, or a
/// refund into usage.
fn late_rows<'r>(
    rows: &'r [TailRow],
    (copies, vector): (&'r [TailRow], &'r VersionVector),
) -> impl Iterator<Item = TailRow> + 'r {
    let is_late = |row: &&TailRow| {
        let version = vector.of(row.origin);
        row.position >= version.seen.max(version.dropped)
    };
    rows.iter().filter(is_late).filter_map(|row| {
        let is_log = matches!(row.when, When::At { .. });
        let copy =
            if is_log { None } else { copies.iter().find(|it| it.sum_key() == row.sum_key()) };
        let units = row.units.saturating_sub(copy.map_or(0, |it| it.units));
        (units.signum() * row.units.signum() > 0).then_some(TailRow { units, ..*row })
    })
}

/// Whether the usage in `row` can still count on some node.
fn counts(bucket: &ReplicatedBucket<'_>, row: &TailRow) -> bool {
    bucket.now.ns.saturating_sub(row.at_ns) < bucket.parameters.lifetime_ns()
        && bucket.still_counts(row.when)
}

/// Whether a difference from this bucket would last. A window may count more than its level shows.
fn has_lasting_usage(bucket: &ReplicatedBucket<'_>) -> bool {
    let parameters = bucket.parameters;
    let is_level = parameters.level().is_some();
    parameters.would_last(parameters.full() - if is_level { bucket.level() } else { 0 })
}

/// Sorts buckets by shard, and removes duplicates.
fn sort_buckets(ids: &mut Vec<BucketId>) {
    ids.sort_unstable_by_key(|id| id.hash.rotate_left(32));
    ids.dedup_by_key(|id| id.hash);
}

/// Returns the `items` of the bucket `id`. They must be sorted by hash.
fn of_bucket<T>(items: &[T], id: BucketId, bucket: impl Fn(&T) -> BucketId) -> &[T] {
    let from = &items[items.partition_point(|it| bucket(it).hash < id.hash)..];
    &from[..from.iter().take_while(|it| bucket(it).hash == id.hash).count()]
}
