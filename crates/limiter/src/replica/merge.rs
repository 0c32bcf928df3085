//! Merges a peer's state of some parts. `bucket/merge.rs` has the rule for one bucket, and
//! `store/remembered/merge.rs` for what it remembers of a former quota.

use std::collections::BTreeMap;
use std::ops::Range;

use super::chunks::{counts, has_bucket, of_bucket, sort_buckets};
use super::handle::Replica;
use super::history::push_row;
use crate::bucket::{MergeSide, PublishedUsage, ReplicatedBucket};
use crate::history::sum_rows;
use crate::model::{
    BucketId, ChunkScope, Delta, MergeBase, MergeChunk, RuleNumber, SaveScope, SavedBucket,
    SnapshotEntry, TailRow, VersionVector, When, part_of, segment_start,
};
use crate::reactions;
use crate::store::{Filling, RememberedSide, RememberedUsage};

/// A return that exceeds the usage by less than the refill of this time needs no causes.
const OVERTAKE_NS: u64 = 500_000_000;

impl Replica<'_> {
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
        chunk.rows.append(&mut chunk.remembered_rows);
        sum_rows(&mut chunk.rows);
        let remembered = &self.remembered_in(now_ns, &chunk);
        let (mut parts, since_ns) = (chunk.parts.clone(), self.horizon_ns(now_ns));
        while !parts.is_empty() {
            let (own, end) = self.history.with(|history| history.origins.run(&parts));
            let base = choose(MergeBase::of(&own, &chunk.vector, since_ns));
            if let Some(base) =
                base.filter(|it| !it.needs_snapshot() || chunk.scope == ChunkScope::All)
            {
                // In a comparison, the late rows are so new that both sums are exact. The larger
                // wins.
                let is_comparison =
                    chunk.scope == ChunkScope::AntiEntropy && base == MergeBase::Either;
                // A state with a gap must not replace usage that the other one has.
                let has_gap = match base {
                    MergeBase::Theirs => self.is_gap_in(now_ns, &chunk.vector),
                    MergeBase::Own => self.is_gap_in(now_ns, &own),
                    MergeBase::Either | MergeBase::Fork => false,
                };
                let base = if is_comparison || has_gap { MergeBase::Fork } else { base };
                let run = PartMerge {
                    parts: parts.start..end,
                    own: &own,
                    chunk: &chunk,
                    remembered,
                    base,
                };
                let new_rows = self.merge_buckets(now_ns, &run, &is_shared);
                self.history.with_rows(|history| {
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
        if chunk.scope == ChunkScope::AntiEntropy {
            crate::billing::handle_comparison(self.reactions, &self.plan, now_ns, &chunk.states);
        }
    }

    /// Returns what `chunk` remembers in the limits that this node has.
    fn remembered_in(
        &self,
        now_ns: u64,
        chunk: &MergeChunk,
    ) -> BTreeMap<BucketId, RememberedUsage> {
        let load = |saved: &SavedBucket| {
            let rule_number = self.plan.rule_by_id(saved.rule)?.rule_number;
            let usage = RememberedUsage::load((&saved.usage, 0), now_ns)?;
            Some((BucketId { rule_number, hash: saved.hash }, usage))
        };
        chunk.remembered.iter().flatten().filter_map(load).collect()
    }

    /// Merges the buckets of some parts, and returns the rows that this node has gained.
    fn merge_buckets(
        &self,
        now_ns: u64,
        run: &PartMerge<'_>,
        is_shared: impl Fn(RuleNumber) -> bool,
    ) -> Vec<TailRow> {
        let PartMerge { parts, own, chunk, remembered, base } = run;
        let listed =
            chunk.states.iter().map(|it| it.bucket).chain(chunk.rows.iter().map(|it| it.bucket));
        let listed = listed.chain(remembered.keys().copied());
        let mut ids: Vec<_> = listed.filter(|id| parts.contains(&part_of(id.hash))).collect();
        if *base == MergeBase::Theirs {
            // The buckets that the peer leaves out are full there.
            ids.extend(
                self.buckets_in(now_ns, parts).into_iter().filter(|id| is_shared(id.rule_number)),
            );
        }
        sort_buckets(&mut ids);
        // A quiet peer covers all parts with one small chunk. To read all own rows for that could
        // take so long that the other peers lose this node.
        let by_part = ids.chunk_by(|a, b| part_of(a.hash) == part_of(b.hash));
        let listed_parts = by_part.map(|ids| part_of(ids[0].hash));
        let own_rows = self.open_rows(listed_parts, |id| has_bucket(&ids, id), own, &chunk.vector);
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
                let copies = [shard.published_remembered(*id), remembered.get(id).copied()];
                let remembers = copies != [None; 2];
                let mut remembered_sides = None;
                let mut counting_late = None::<[Vec<TailRow>; 2]>;
                let is_counted = shard.read_replicated(*id, |bucket| {
                    own_rows.retain(|row| remembers || counts(bucket, row));
                    new_rows.extend(late_rows(their_rows, (&own_rows, own)));
                    let own_late: Vec<_> =
                        late_rows(&own_rows, (their_rows, &chunk.vector)).collect();
                    own_entries.clear();
                    bucket.read_published(&mut own_entries);
                    let own = MergeSide { entries: &own_entries, late: &own_late };
                    let theirs = MergeSide { entries, late: &new_rows[first..] };
                    let mut sides = [own, theirs];
                    if remembers {
                        let side = |at: usize| {
                            RememberedSide::new(copies[at], sides[at], bucket.parameters, now_ns)
                        };
                        remembered_sides = Some([0, 1].map(side));
                        let late =
                            &*counting_late.insert(sides.map(|it| counting(bucket, it.late)));
                        sides = [0, 1].map(|at| MergeSide { late: &late[at], ..sides[at] });
                    }
                    merged = self.merged_usage(now_ns, run, bucket, sides, remembers);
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
                let demand =
                    entries.first().filter(|it| it.others > 0 && chunk.scope == ChunkScope::All);
                if merged.is_some() || demand.is_some() {
                    let ticks = |entries: &[SnapshotEntry]| {
                        let each =
                            entries.iter().map(|it| it.missing.saturating_add(it.unreplicated));
                        each.fold(0, i64::saturating_add)
                    };
                    let rows =
                        counting_late.as_ref().map_or(&new_rows[first..], |[_, theirs]| theirs);
                    // Only a log needs memory for each unit, and its ticks are units.
                    let late = rows.iter().map(|it| it.units).fold(0, i64::saturating_add);
                    let units = ticks(entries).saturating_sub(ticks(&own_entries)).max(late).max(1);
                    shard.with_room(*id, units, |bucket| {
                        if let Some(merged) = merged {
                            write_merged(bucket, merged, rows);
                        }
                        demand.inspect(|entry| bucket.adopt_demand(entry));
                    });
                }
                if let Some([own, theirs]) = remembered_sides.filter(|_| chunk.remembered.is_some())
                {
                    shard.merge_remembered(*id, own, theirs, *base);
                } else {
                    for row in &new_rows[first..] {
                        reactions::handle_usage(shard, *id, row.units);
                    }
                }
            },
        );
        new_rows.extend(run.missed_rows(&own_rows));
        new_rows
    }

    /// Returns the usage of `bucket` after the merge, unless that is its own.
    fn merged_usage(
        &self,
        now_ns: u64,
        run: &PartMerge<'_>,
        bucket: &ReplicatedBucket<'_>,
        [own, theirs]: [MergeSide<'_>; 2],
        remembers: bool,
    ) -> Option<PublishedUsage> {
        // A journal has a short limit's bucket only if that remembers usage, so a side may lack usage
        // that its vector names.
        let is_stored = remembers || bucket.parameters.is_in(SaveScope::Lasting);
        let may_lack = !is_stored && !own.entries.is_empty();
        let is_doubtful = run.chunk.scope == ChunkScope::AntiEntropy
            && self.reactions.repairs.has_new_ticks(now_ns, bucket.id);
        let base = if is_doubtful {
            MergeBase::Own
        } else if may_lack && run.base == MergeBase::Theirs {
            MergeBase::Fork
        } else {
            run.base
        };
        // A starting node's returns come from members that knew more than it does, so they also
        // cancel usage that is new to this node.
        let is_joining = self.filling == Filling::Load && base == MergeBase::Theirs;
        let late = if is_joining { &[] } else { theirs.late };
        bucket.math().merge([own, MergeSide { late, ..theirs }], base)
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

/// Some parts of a chunk, for which this node has one vector.
struct PartMerge<'a> {
    parts: Range<u16>,
    own: &'a VersionVector,
    chunk: &'a MergeChunk,
    remembered: &'a BTreeMap<BucketId, RememberedUsage>,
    base: MergeBase,
}

impl PartMerge<'_> {
    /// Returns what `own_rows` lack of the open segments although this node has seen it, because it
    /// lacked the limit then. A comparison puts that usage into the buckets. The tail needs it too,
    /// or the segment's next sum would add it again.
    fn missed_rows(&self, own_rows: &[TailRow]) -> impl Iterator<Item = TailRow> {
        let is_comparison =
            self.chunk.scope == ChunkScope::AntiEntropy && self.base == MergeBase::Fork;
        let rows = if is_comparison { &self.chunk.rows[..] } else { &[] };
        let is_seen_sum = move |row: &&TailRow| {
            let seen = self.own.of(row.origin).seen;
            self.parts.contains(&part_of(row.bucket.hash))
                && (segment_start(seen)..seen).contains(&row.position)
                && !matches!(row.when, When::At { .. })
        };
        let copies = move |row: &TailRow| of_bucket(own_rows, row.bucket, |it| it.bucket);
        rows.iter().filter(is_seen_sum).filter_map(move |row| beyond_copy(row, copies(row)))
    }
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
/// that state has seen the start of a row's segment, its own copy of the row comes off. The copies
/// must be in the order of [`sum_rows`].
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
    rows.iter().filter(is_late).filter_map(|row| beyond_copy(row, copies))
}

/// Returns what `row` has beyond its copy among the `copies` of its bucket.
fn beyond_copy(row: &TailRow, copies: &[TailRow]) -> Option<TailRow> {
    let is_log = matches!(row.when, When::At { .. });
    let at = copies.binary_search_by_key(&row.sum_key(), TailRow::sum_key);
    let copy = at.ok().filter(|_| !is_log).map(|at| &copies[at]);
    let units = row.units.saturating_sub(copy.map_or(0, |it| it.units));
    (units.signum() * row.units.signum() > 0).then_some(TailRow { units, ..*row })
}

/// Returns the `rows` without those that count only for remembered usage. A level needs them all,
/// because its debt from the former quota can outlast them.
fn counting(bucket: &ReplicatedBucket<'_>, rows: &[TailRow]) -> Vec<TailRow> {
    let is_level = bucket.parameters.level().is_some();
    rows.iter().copied().filter(|row| is_level || counts(bucket, row)).collect()
}
