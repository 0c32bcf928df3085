//! Records batches in the history, and keeps its tail small.

use std::sync::Arc;

use compact::SortedSet;

use super::chunks::of_bucket;
use super::handle::Replica;
use super::resets::is_kept_by_reset;
use crate::history::{History, RecentBatch};
use crate::model::{
    BatchPlace, BucketId, Delta, ORIGINS_MAX, OriginVersion, PARTS, PackedUsage, PartSet,
    ResetOrigin, RuleNumber, TailRow, VersionVector, part_of,
};
use crate::state::PinnedPlan;

/// An origin counts for at least a day, because a key may have a longer limit than any rule.
const HORIZON_NS_MIN: u64 = 86_400_000_000_000;
/// Each call of [`Replica::tidy_history`] looks for expired rows in this many parts.
const SWEEP_PARTS: u16 = PARTS / 64;

impl Replica<'_> {
    /// Returns what all parts contain.
    pub fn vector(&self) -> VersionVector {
        self.history.with(|history| history.origins.vector())
    }

    /// Returns what all parts contain of `origin`.
    pub fn version(&self, origin: u64) -> OriginVersion {
        self.history.with(|history| history.origins.version(origin))
    }

    /// Records a batch in the parts where it is the next one of its origin, and returns them. The
    /// buckets of those parts must get its `deltas`, and no others may.
    pub fn record(&self, now_ns: u64, place: &BatchPlace, deltas: &[Delta]) -> PartSet {
        self.record_packed(now_ns, place, PackedUsage::new(deltas))
    }

    /// Like [`Self::record`], for a caller that keeps the `usage` too.
    pub fn record_packed(
        &self,
        now_ns: u64,
        place: &BatchPlace,
        usage: Arc<PackedUsage>,
    ) -> PartSet {
        let position = place.positions.start;
        let (parts, partial) = self.history.with(|history| {
            // Without room for the origin, its usage still counts. Only a merge may repeat it.
            let Some(origin) = history.origins.index(place.origin) else {
                return (PartSet::ALL, None);
            };
            let parts = history.origins.advance(now_ns, origin, place);
            let batch = RecentBatch { origin, position, at_ns: now_ns, usage };
            if parts != PartSet::ALL {
                return (parts, Some(batch));
            }
            history.push_batch(batch);
            sort_due_batches(&self.plan, history, now_ns);
            (parts, None)
        });
        if let Some(batch) = partial.filter(|_| parts != PartSet::EMPTY) {
            self.history.with_rows(|history| {
                for row in history.rows_in(&batch).filter(|row| parts.has(row.bucket)) {
                    push_row(&self.plan, history, now_ns, (batch.origin, &row));
                }
            });
        }
        parts
    }

    /// Drops the segments of each origin that end before the position that `before` returns.
    pub fn drop_tail(&self, before: impl Fn(u64, OriginVersion) -> u64) {
        self.history.with(|history| history.drop_before(before));
    }

    /// Removes the rows of the rules that a reload has removed. `before` has the rule number and
    /// the identity of each earlier rule.
    pub(crate) fn drop_removed_rows(&self, before: &[(RuleNumber, u64)]) {
        let is_removed = |(rule_number, id): &&(RuleNumber, u64)| {
            self.plan.rule(*rule_number).is_none_or(|it| it.id != *id)
        };
        let removed: SortedSet<_> =
            before.iter().filter(is_removed).map(|(rule_number, _)| *rule_number).collect();
        for part in (0..PARTS).filter(|_| !removed.is_empty()) {
            self.history.with_rows(|history| {
                history.expire(part, |id, _, _| !removed.contains(&id.rule_number));
            });
        }
    }

    /// Makes the history claim nothing of `origin`, which must have no rows.
    pub fn disown(&self, origin: u64) {
        self.history.with_rows(|history| history.origins.clear(origin));
    }

    /// Removes some expired rows and origins. If the tail exceeds its memory, this drops all of it
    /// and returns `true`. Call this about twice a second.
    pub fn tidy_history(&self, now_ns: u64) -> bool {
        self.record_drops(now_ns);
        // An origin stays for a while after it has ceased to count, so that no peer misses it.
        let since_ns = self.active_since_ns(now_ns, 2);
        self.history.with(|history| {
            sort_due_batches(&self.plan, history, now_ns);
            for part in history.next_sweep(SWEEP_PARTS) {
                expire(&self.plan, history, now_ns, part);
            }
            history.forget_origins(since_ns);
            history.enforce_bound()
        })
    }

    /// Returns the longest time for which any limit counts usage.
    pub fn lifetime_ns(&self) -> u64 {
        self.plan.lifetime_ns
    }

    /// Returns the time before which an origin's usage has expired. If there are very many origins,
    /// only the most recent ones count.
    pub fn horizon_ns(&self, now_ns: u64) -> u64 {
        self.active_since_ns(now_ns, 1)
    }

    fn active_since_ns(&self, now_ns: u64, horizons: u8) -> u64 {
        let horizon_ns = self.plan.lifetime_ns.max(HORIZON_NS_MIN).saturating_mul(horizons.into());
        let count = ORIGINS_MAX / 4 * usize::from(horizons);
        let by_count_ns = self.history.with(|history| history.origins.active_since_ns(count));
        now_ns.saturating_sub(horizon_ns).max(by_count_ns)
    }

    /// Returns the memory of the tail.
    pub fn tail_bytes(&self) -> usize {
        self.history.with(|history| history.bytes())
    }

    /// Replaces the bound of that memory.
    pub fn bound_tail(&self, bytes_max: usize) {
        self.history.with(|history| history.set_bytes_max(bytes_max));
    }
}

/// Moves the rows of the batches that have stayed into their parts.
fn sort_due_batches(plan: &PinnedPlan<'_>, history: &mut History, now_ns: u64) {
    while let Some(batch) = history.pop_due_batch(now_ns) {
        for row in history.rows_in(&batch) {
            push_row(plan, history, now_ns, (batch.origin, &row));
        }
    }
}

/// Appends a row of the origin at `index`, and compacts its part if that is due.
#[inline]
pub(crate) fn push_row(
    plan: &PinnedPlan<'_>,
    history: &mut History,
    now_ns: u64,
    (index, row): (u16, &TailRow),
) {
    if history.push(index, row) {
        let part = part_of(row.bucket.hash);
        expire(plan, history, now_ns, part);
        history.compact(part);
    }
}

/// Removes the rows of `part` whose usage no longer counts on any node.
#[inline(never)]
fn expire(plan: &PinnedPlan<'_>, history: &mut History, now_ns: u64, part: u16) {
    let has_own = plan.has_own_quotas(part);
    let lifetime_ns = |id: BucketId| match has_own {
        true => match plan.lock(0, id.hash) {
            // The rows change remembered usage for as long as that lasts.
            shard if shard.remembers(id) => Some(u64::MAX),
            shard => shard.parameters_of(id).map(|it| it.lifetime_ns()),
        },
        false => plan.parameters_of(id).map(|it| it.lifetime_ns()),
    };
    // A bucket of the per-request limit loses its parameters when it is full.
    let fallback_ns = |id: BucketId| plan.rule(id.rule_number).map_or(0, |_| HORIZON_NS_MIN / 24);
    let resets = history.resets_in(part);
    history.expire(part, |id, origin, at_ns| {
        let lasts_ns = match ResetOrigin::from_origin(origin) {
            Some(reset) => reset.lifetime_ns(),
            None => lifetime_ns(id).unwrap_or_else(|| fallback_ns(id)),
        };
        now_ns.saturating_sub(at_ns) < lasts_ns
            || is_kept_by_reset(of_bucket(&resets, id, |row| row.bucket), lasts_ns, at_ns)
    });
}
