//! Copies the buckets to a node that joins.

use std::ops::RangeInclusive;

use hashbrown::HashSet;

use super::handle::Replica;
use crate::algorithm::{Algorithm, Count, Counter};
use crate::bucket::{ReplicatedBucket, Spent, saturated};
use crate::model::{BucketId, LoadMode, Standing, StorePart, Sum, When};

impl Replica<'_> {
    /// Appends the state of each non-idle bucket, starting at `from`, until `out` has at least
    /// `max` entries. Returns where to resume, or `None` at the end. Each part of the store is read
    /// atomically.
    pub fn snapshot(
        &self,
        now_ns: u64,
        from: StorePart,
        max: usize,
        out: &mut Vec<Standing>,
    ) -> Option<StorePart> {
        self.plan.scan(now_ns, (from, max), out, |shard, out| {
            let mut ids = shard.buckets();
            ids.sort_unstable();
            for id in ids {
                shard.with_replicated(id, |bucket| write_entries(bucket, out));
            }
        })
    }

    /// Returns the first and last bucket hash, rotated by 32 bits, of the parts `from..to`. If `to`
    /// is `None`, the range extends to the end of the store.
    pub fn snapshot_range(&self, from: StorePart, to: Option<StorePart>) -> (u64, u64) {
        self.plan.store.range(from.0, to.map_or(self.plan.store.shards(), |part| part.0))
    }

    /// Returns an empty entry for each local bucket that the `entries` of a chunk leave out,
    /// because it is full at their sender. The chunk covers the rotated hashes in `range`, and the
    /// slots that `is_shared` accepts.
    pub fn omitted(
        &self,
        now_ns: u64,
        entries: &[Standing],
        range: &RangeInclusive<u64>,
        is_shared: impl Fn(u16) -> bool,
    ) -> Vec<Standing> {
        let listed: HashSet<BucketId> = entries.iter().map(|entry| entry.bucket).collect();
        let is_omitted = |id: &BucketId| {
            range.contains(&id.hash.rotate_left(32)) && is_shared(id.slot) && !listed.contains(id)
        };
        let shard_of = |rotated: &u64| self.plan.store.shard_of(rotated.rotate_right(32));
        let shards = shard_of(range.start())..=shard_of(range.end());
        let buckets = shards.flat_map(|index| self.plan.lock_at(now_ns, index).buckets());
        let when = When::Untimed;
        let empty = |bucket| Standing { bucket, missing: 0, charge: 0, others: 0, shift: 0, when };
        buckets.filter(is_omitted).map(empty).collect()
    }

    /// Loads snapshot entries, replacing the buckets' levels, unreplicated usage and demand. This
    /// node's unpublished usage still counts, and with [`LoadMode::Larger`] so does a lower level.
    ///
    /// All entries of one window or log bucket must be adjacent and passed in one call.
    pub fn restore(&self, now_ns: u64, entries: &[Standing], mode: LoadMode) {
        for same in entries.chunk_by(|a, b| a.bucket == b.bucket) {
            let (id, ticks) = (
                same[0].bucket,
                same.iter().flat_map(|it| [it.missing, it.charge]).fold(0, i64::saturating_add),
            );
            self.plan.lock(now_ns, id.hash).with_room(id, ticks, |bucket| {
                bucket.allow_debt(ticks.into());
                let own = (mode == LoadMode::Larger).then(|| bucket.usage.spent.clone());
                restore(bucket, same);
                if let Some(own) = own {
                    bucket.usage.spent =
                        bucket.usage.spent.larger(own, bucket.parameters, bucket.now);
                }
            });
        }
    }

    /// Appends each bucket's published but unreplicated usage. A node keeps this when it loads a
    /// snapshot, because the snapshot may lack it.
    pub fn collect_unreplicated(&self, now_ns: u64, out: &mut Vec<Sum>) {
        let mut entries = Vec::new();
        for mut shard in self.plan.lock_each(now_ns) {
            for id in shard.unreplicated_buckets() {
                shard.with_replicated(id, |bucket| write_entries(bucket, &mut entries));
            }
            let unreplicated = entries.drain(..).filter(|it| it.charge != 0);
            out.extend(unreplicated.map(|it| Sum {
                bucket: it.bucket,
                ticks: it.charge,
                when: it.when,
            }));
        }
    }
}

/// Appends the entries of one bucket. They omit unpublished usage, which follows in a batch.
fn write_entries(bucket: &ReplicatedBucket<'_>, out: &mut Vec<Standing>) {
    let (parameters, first) = (bucket.parameters, out.len());
    let empty = Standing {
        bucket: bucket.id,
        missing: 0,
        charge: 0,
        others: 0,
        shift: parameters.scale.shift,
        when: bucket.when(),
    };
    if let Some(counter) = parameters.counter() {
        let [common, unreplicated] = published_counts(bucket, counter).map(|count| {
            let parts = count.into_iter().flat_map(|count| counter.parts(&count, bucket.now));
            parts.map(|(when, units)| (when, saturated(parameters.ticks(units))))
        });
        out.extend(common.map(|(when, missing)| Standing { missing, when, ..empty }));
        out.extend(unreplicated.map(|(when, charge)| Standing { charge, when, ..empty }));
    } else {
        let charge =
            saturated(i128::from(bucket.unreplicated_ticks()) - bucket.unpublished_ticks());
        let entry = Standing { missing: saturated(bucket.missing().into()), charge, ..empty };
        out.extend(Some(entry).filter(|entry| *entry != empty));
    }
    let hot = bucket.usage.hot.as_ref();
    let demand = hot.map_or(0, |it| {
        it.own_demand.saturating_add(it.demand_in_flight).saturating_add(it.peer_demand)
    });
    match out.get_mut(first) {
        Some(entry) => entry.others = demand,
        None if demand > 0 => out.push(Standing { others: demand, ..empty }),
        None => {}
    }
}

/// The common and the unreplicated count, without the unpublished usage. That usage may be in
/// either, so it comes off the unreplicated count first. Their sum is then right.
fn published_counts(bucket: &ReplicatedBucket<'_>, counter: &Counter) -> [Option<Count>; 2] {
    let (mut common, mut unreplicated) =
        (bucket.usage.spent.count().cloned(), bucket.unreplicated_count().cloned());
    let (mut times, now) = (bucket.unpublished_times().to_vec(), bucket.now);
    // Undo refunds first, because a count that they emptied has no usage to take off.
    times.sort_by_key(|(_, units)| *units >= 0);
    for (when, units) in times.into_iter().filter(|(when, _)| bucket.still_counts(*when)) {
        let left =
            -units - unreplicated.as_mut().map_or(0, |it| counter.add(it, when, -units, now));
        if left != 0 {
            counter.add(common.get_or_insert_with(|| counter.fresh(now)), when, left, now);
        }
    }
    [common, unreplicated]
}

fn restore(bucket: &mut ReplicatedBucket<'_>, entries: &[Standing]) {
    let (parameters, first) = (bucket.parameters, entries[0]);
    match &parameters.algorithm {
        Algorithm::Count(counter) => restore_count(bucket, counter, entries),
        Algorithm::Level(level) => {
            bucket.set_missing(level, first.missing.into());
            let change = i128::from(first.charge) + bucket.unpublished_ticks()
                - i128::from(bucket.unreplicated_ticks());
            if change != 0 {
                bucket.add_unreplicated(change, When::Untimed);
            }
        }
    }
    let demand = parameters.scale.convert(first.others, first.shift);
    if demand > 0
        && let Some(hot) = bucket.heat()
    {
        hot.peer_demand = demand;
    }
}

fn restore_count(bucket: &mut ReplicatedBucket<'_>, counter: &Counter, entries: &[Standing]) {
    let (now, unpublished) = (bucket.now, bucket.unpublished_times().to_vec());
    bucket.usage.spent = Spent::Nothing;
    for entry in entries {
        bucket.lower(entry.missing.max(0).into(), entry.when);
    }
    if let Some(unreplicated) = &mut bucket.usage.unreplicated {
        unreplicated.change_count(counter, now, |count| *count = counter.fresh(now));
    }
    for entry in entries {
        keep_apart(bucket, entry.charge.into(), entry.when);
    }
    for (when, units) in unpublished {
        let ticks = bucket.parameters.signed_ticks(units);
        if units > 0 {
            keep_apart(bucket, ticks, when);
        } else {
            bucket.charge(ticks, when);
        }
    }
}

/// Adds unreplicated usage. Without room for that, it lowers the common level.
fn keep_apart(bucket: &mut ReplicatedBucket<'_>, ticks: i128, when: When) {
    if !bucket.add_unreplicated(ticks, when) {
        bucket.lower(ticks, when);
    }
}
