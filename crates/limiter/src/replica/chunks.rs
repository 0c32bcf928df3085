//! Reads the state of some parts, for a peer to [merge](super::merge).

use std::ops::Range;

use super::handle::Replica;
use super::resets::is_kept_by_reset;
use super::sampling::save_debts;
use crate::bucket::ReplicatedBucket;
use crate::history::sum_rows;
use crate::model::{
    BucketId, ChunkScope, MergeChunk, SavedBucket, TailRow, VersionVector, part_of, segment_start,
};
use crate::plan::Rule;
use crate::reactions::{COVERAGE_HASH, save_coverage};
use crate::remembered::PresentUsage;
use crate::store::LockedShard;

/// Turns the identity of a limit into that under which a chunk describes the usage of a bucket itself.
pub(super) const PRESENT: u64 = u64::from_le_bytes(*b"presents");
/// In such a description, this hash stands for the buckets that have none.
pub(super) const ANY_BUCKET: u64 = 0;
/// To look up this many buckets, or to sort as many rows, is about as much work as to send one entry.
const LOOKUPS_PER_ENTRY: usize = 4;
/// The same for buckets and rows that a search only passes.
const SKIPS_PER_ENTRY: usize = 32;

impl Replica<'_> {
    /// Reads the first of `parts`, until that is the work of `max` entries. `theirs` is what the
    /// receiver is known to have. If the tail cannot bring that up to date, the scope becomes
    /// [`ChunkScope::All`].
    pub fn read_chunk(
        &self,
        now_ns: u64,
        step: (Range<u16>, usize),
        theirs: &VersionVector,
        scope: ChunkScope,
    ) -> MergeChunk {
        self.read_selected(now_ns, step, theirs, (scope, &|_| true)).0
    }

    /// Like [`Self::read_chunk`]. A bucket whose batches the receiver has is listed only if it is
    /// `wanted`, except in a snapshot. It also returns the work, in entries.
    pub fn read_selected(
        &self,
        now_ns: u64,
        (parts, max): (Range<u16>, usize),
        theirs: &VersionVector,
        (scope, wanted): (ChunkScope, &dyn Fn(BucketId) -> bool),
    ) -> (MergeChunk, usize) {
        self.record_drops(now_ns);
        let (vector, end) = self.history.with(|history| history.origins.run(&parts));
        let is_enough = theirs.can_catch_up(&vector, self.horizon_ns(now_ns));
        let scope = if is_enough { scope } else { ChunkScope::All };
        let parts = parts.start..parts.start;
        let mut chunk = MergeChunk::new(parts, vector, scope);
        chunk.differing_rules = self.sync.differing_rules.lock().clone();
        let mut search_work = 0;
        while chunk.parts.end < end && chunk.entries() < max && search_work < max {
            let room = max - chunk.entries();
            let step = chunk.parts.end..self.plan.store.parts_end(chunk.parts.end, room).min(end);
            chunk.parts.end = step.end;
            search_work += self.read_parts(now_ns, (&step, wanted), theirs, &mut chunk);
        }
        for entry in &mut chunk.states {
            entry.missing = self.to_rule_ticks(now_ns, entry.bucket, entry.missing);
            entry.unreplicated = self.to_rule_ticks(now_ns, entry.bucket, entry.unreplicated);
        }
        if scope == ChunkScope::All {
            self.read_lifetimes(now_ns, &mut chunk);
        }
        if scope != ChunkScope::AntiEntropy && chunk.parts.start == 0 {
            save_debts(&self.plan, &self.sync.sampler, &mut chunk.presents);
        }
        if chunk.parts.contains(&part_of(COVERAGE_HASH)) {
            let id = |rule: &Rule| BucketId { rule_number: rule.rule_number, hash: COVERAGE_HASH };
            let is_sent = |rule: &Rule| !rule.is_per_node() && wanted(id(rule));
            save_coverage(&self.plan, is_sent, &mut chunk.remembered);
        }
        let work = chunk.entries().max(search_work);
        (chunk, work)
    }

    /// Appends the buckets and rows of `parts` to `chunk`, and returns the work of finding them.
    ///
    /// It first gathers the buckets that the scope may list, and then [reads](Self::read_bucket) each.
    fn read_parts(
        &self,
        now_ns: u64,
        (parts, wanted): (&Range<u16>, &dyn Fn(BucketId) -> bool),
        theirs: &VersionVector,
        chunk: &mut MergeChunk,
    ) -> usize {
        let rows = self.open_rows(parts.clone(), |_| true, &chunk.vector, theirs);
        // A bucket that is full again has no record, so only its rows show that it has news.
        // No vector says which resets the receiver has.
        let needed = rows.iter().filter(|row| needs_row(chunk.scope, theirs, row));
        let needed = needed
            .filter(|row| !row.is_reset() || chunk.scope == ChunkScope::All || wanted(row.bucket));
        let mut ids: Vec<_> = needed.map(|row| row.bucket).collect();
        let mut skipped = self.history.with_rows(|history| history.rows_len(parts));
        match chunk.scope {
            ChunkScope::CatchUp => {}
            ChunkScope::AntiEntropy => {
                // The receiver would misread a bucket whose ticks an override has just changed.
                let is_compared =
                    |id| wanted(id) && !self.reactions.repairs.has_new_ticks(now_ns, id);
                let mut stored = self.buckets_in(now_ns, parts);
                ids.extend(stored.extract_if(.., |id| is_compared(*id)));
                skipped += stored.len();
            }
            ChunkScope::All => ids.extend(self.buckets_in(now_ns, parts)),
        }
        sort_buckets(&mut ids);

        self.visit(
            now_ns,
            &ids,
            |id| *id,
            |shard, id| {
                let rows = of_bucket(&rows, *id, |row| row.bucket);
                self.read_bucket(shard, *id, rows, theirs, chunk);
            },
        );
        (ids.len() + rows.len()) / LOOKUPS_PER_ENTRY + skipped / SKIPS_PER_ENTRY
    }

    /// Appends the bucket `id` to `chunk`: what it remembers, its published usage and its `rows`. A
    /// comparison leaves it out if the receiver has all those rows, and no difference would last.
    fn read_bucket(
        &self,
        shard: &mut LockedShard<'_>,
        id: BucketId,
        rows: &[TailRow],
        theirs: &VersionVector,
        chunk: &mut MergeChunk,
    ) {
        // A difference in remembered usage lasts, however soon the bucket itself refills.
        let remembers = shard.remembers(id);
        if !remembers && is_negligible(shard, id, rows) {
            return;
        }
        let is_needed = remembers || needs_bucket(chunk.scope, theirs, rows);
        if !is_needed && shard.is_soon_full(id) {
            return;
        }
        if remembers || chunk.differing_rules.contains(&id.rule_number) {
            self.read_remembered(shard, id, chunk);
        }
        let read = shard.read_replicated(id, |bucket| {
            if is_needed || has_lasting_usage(bucket) {
                bucket.read_published(&mut chunk.states);
                add_rows(bucket, rows, remembers, chunk);
            }
        });
        // A full bucket of the per-request limit has no parameters, but its reset must travel.
        let has_parameters = read.is_some();
        if is_needed && !has_parameters {
            chunk.rows.extend(rows);
        }
    }

    /// Appends what the bucket `id` remembers. If a peer may have another quota, it appends the bucket's
    /// own usage in that form too, because an entry does not say for how long it counts.
    fn read_remembered(&self, shard: &mut LockedShard<'_>, id: BucketId, chunk: &mut MergeChunk) {
        let Some(rule) = self.plan.rule(id.rule_number) else { return };
        let now_ns = shard.now.ns;
        chunk.remembered.extend(shard.published_remembered(id).save(rule.id, id.hash, now_ns));
        if chunk.differing_rules.contains(&id.rule_number) {
            let usage = shard.present_usage(id);
            chunk.presents.extend(usage.map(|usage| present(rule.id, id.hash, usage, now_ns)));
        }
    }

    /// Appends the shortest lifetime in each differing rule, for the buckets that a snapshot leaves out.
    fn read_lifetimes(&self, now_ns: u64, chunk: &mut MergeChunk) {
        for rule in chunk.differing_rules.iter().filter_map(|number| self.plan.rule(*number)) {
            let shortest = rule.all_parameters().min_by_key(|it| it.lifetime_ns());
            let usage = shortest.and_then(|it| PresentUsage::of(None, it));
            chunk.presents.extend(usage.map(|usage| present(rule.id, ANY_BUCKET, usage, now_ns)));
        }
    }

    /// Returns the replicated buckets of `parts` that have a record or remembered usage. Some may repeat.
    pub(super) fn buckets_in(&self, now_ns: u64, parts: &Range<u16>) -> Vec<BucketId> {
        let ids = self.plan.store.shards_of(parts).flat_map(|index| {
            let shard = self.plan.lock_at(now_ns, index);
            shard.buckets().into_iter().chain(shard.remembering_buckets())
        });
        ids.filter(|id| parts.contains(&part_of(id.hash)) && !self.plan.is_per_node(id.rule_number))
            .collect()
    }

    /// Returns the summed rows of the wanted buckets in `parts`, from the segments that `own` or
    /// `theirs` has yet to finish.
    pub(super) fn open_rows(
        &self,
        parts: impl Iterator<Item = u16>,
        is_wanted: impl Fn(BucketId) -> bool,
        own: &VersionVector,
        theirs: &VersionVector,
    ) -> Vec<TailRow> {
        let open_from = |origin| segment_start(own.of(origin).seen.min(theirs.of(origin).seen));
        let mut rows = self.history.with_rows(|history| {
            let rows = parts.flat_map(|part| history.rows_from(part, open_from));
            rows.filter(|row| is_wanted(row.bucket)).collect()
        });
        sum_rows(&mut rows);
        rows
    }
}

fn present(rule: u64, hash: u64, usage: PresentUsage, now_ns: u64) -> SavedBucket {
    SavedBucket { rule: rule ^ PRESENT, hash, terms: None, usage: usage.save(now_ns) }
}

/// Appends the `rows` of `bucket` that can still count, in it or in what some member remembers.
fn add_rows(
    bucket: &ReplicatedBucket<'_>,
    rows: &[TailRow],
    remembers: bool,
    chunk: &mut MergeChunk,
) {
    // The receiver also needs the rows that it has seen, to tell what its own add to them.
    for row in rows {
        if row.is_reset() || counts(bucket, row) {
            chunk.rows.push(*row);
        } else if remembers || is_kept_by_reset(rows, bucket.parameters.lifetime_ns(), row.at_ns) {
            chunk.remembered_rows.push(*row);
        }
    }
}

/// Whether the bucket `id` has only one sample. Such buckets are nearly all of a sampled flood, and most stand
/// for keys that never return.
fn is_negligible(shard: &mut LockedShard<'_>, id: BucketId, rows: &[TailRow]) -> bool {
    shard.is_single_sample(id) && rows.iter().all(|row| row.units >= 0)
}

/// Whether a chunk of `scope` must list a bucket with these `rows`, for a receiver with the vector `theirs`.
fn needs_bucket(scope: ChunkScope, theirs: &VersionVector, rows: &[TailRow]) -> bool {
    scope == ChunkScope::All || rows.iter().any(|row| needs_row(scope, theirs, row))
}

/// Whether a chunk of `scope` must list the bucket of `row`, for a receiver with the vector `theirs`.
fn needs_row(scope: ChunkScope, theirs: &VersionVector, row: &TailRow) -> bool {
    scope == ChunkScope::All || row.position >= theirs.of(row.origin).seen
}

/// Whether the usage in `row` can still count on some node.
pub(super) fn counts(bucket: &ReplicatedBucket<'_>, row: &TailRow) -> bool {
    let (parameters, age_ns) = (bucket.parameters, bucket.now.ns.saturating_sub(row.at_ns));
    // A wrong clock can name a period that seems long gone. Its units have counted in the running one.
    let is_in_calendar = || {
        let calendar = parameters.window().filter(|_| parameters.has_calendar());
        row.units > 0
            && calendar.is_some_and(|it| age_ns < it.rate().period_ns)
            && !parameters.is_other_counter(row.when, bucket.now)
    };
    age_ns < parameters.lifetime_ns() && (bucket.still_counts(row.when) || is_in_calendar())
}

/// Whether a difference from this bucket would last. A window may count more than its level shows.
fn has_lasting_usage(bucket: &ReplicatedBucket<'_>) -> bool {
    let parameters = bucket.parameters;
    let is_level = parameters.level().is_some();
    parameters.would_last(parameters.full() - if is_level { bucket.level() } else { 0 })
}

/// Sorts buckets by shard, and removes duplicates.
pub(super) fn sort_buckets(ids: &mut Vec<BucketId>) {
    ids.sort_unstable_by_key(shard_order);
    ids.dedup_by_key(|id| id.hash);
}

/// Whether `id` is among the buckets that [`sort_buckets`] has `sorted`.
pub(super) fn has_bucket(sorted: &[BucketId], id: BucketId) -> bool {
    sorted.binary_search_by_key(&shard_order(&id), shard_order).is_ok()
}

fn shard_order(id: &BucketId) -> u64 {
    id.hash.rotate_left(32)
}

/// Returns the `items` of the bucket `id`. They must be sorted by hash.
pub(super) fn of_bucket<T>(items: &[T], id: BucketId, bucket: impl Fn(&T) -> BucketId) -> &[T] {
    let from = &items[items.partition_point(|it| bucket(it).hash < id.hash)..];
    &from[..from.iter().take_while(|it| bucket(it).hash == id.hash).count()]
}
