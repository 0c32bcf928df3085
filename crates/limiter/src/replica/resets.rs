//! Keeps what resets have forgiven, so that each merge applies a reset exactly once.
//!
//! A reset is in no batch. It adds *reset rows* to the tail, whose origin is no process. They stay until
//! the usage that they cancel would have expired, whatever becomes of the quota. The *position* of such
//! a row is the sum of all units that its counter has had forgiven, so it only grows.
//!
//! A merge takes the rows beyond a side's own position for late returns. Say `a` and `b` both count
//! 60 units, and are then cut off from each other:
//!
//! | during the cut | positions | late for `b` | used afterwards |
//! |---|---|---|---|
//! | `a` resets, and `b` spends 5. | 60, 0 | -60 | 5 |
//! | Both reset, and `b` then spends 5. | 60, 60 | nothing | 5 |
//! | `a` spends 10 and `b` spends 4, and then both reset. | 70, 64 | 10, -6 and -4 | 0 |
//!
//! In the last case, each has forgiven units that the other has not seen, so both go on to 74.

use compact::SortedMap;

use super::handle::Replica;
use super::history::push_row;
use crate::bucket::{Parameters, ReplicatedBucket, Sides, saturated};
use crate::model::{BucketId, ResetOrigin, SnapshotEntry, TailRow, When};
use crate::remembered::Remembered;

/// A row travels with its age, so the times of its copies differ by their transit, and at most by this.
const COPY_NS: u64 = 1_000_000_000;

impl Replica<'_> {
    /// Turns the unpublished returns of `buckets`, which have just been reset, into reset rows. The
    /// peers get those only in a chunk, together with the usage that they cancel.
    pub fn record_resets(&self, now_ns: u64, buckets: &[BucketId]) {
        for &bucket in buckets {
            let Some((returns, lasts_ns)) = self.take_returns(now_ns, bucket) else { continue };
            self.reactions.resets.record(bucket.hash, now_ns);
            self.history.with_rows(|history| {
                let mut forgiven = Forgiven::of(history.rows_of(bucket), now_ns);
                // Peers still remember the quota of an earlier reset, although this node may not.
                let earlier = forgiven.0.values().filter_map(TailRow::reset);
                let reset = earlier.fold(ResetOrigin::lasting(lasts_ns), ResetOrigin::max);
                let origin = reset.to_origin();
                for (when, units) in returns {
                    let position = forgiven.position(when).saturating_add(units.unsigned_abs());
                    let row = TailRow { origin, position, bucket, units, when, at_ns: now_ns };
                    forgiven.add(row);
                    push_row(&self.plan, history, now_ns, (reset.index(), &row));
                }
            });
        }
    }

    /// Returns whether the bucket `id` counts no usage.
    pub fn is_unused(&self, now_ns: u64, id: BucketId) -> bool {
        let is_full = |it: &ReplicatedBucket<'_>| it.level() >= it.parameters.full();
        self.plan.lock(now_ns, id.hash).read_replicated(id, is_full) == Some(true)
    }

    /// Tells the features that depend on a bucket's past of the resets among the `gained` rows.
    pub(super) fn handle_gained_resets(&self, now_ns: u64, gained: &[TailRow]) {
        let buckets = gained.iter().filter(|row| row.is_reset()).map(|row| row.bucket);
        buckets.clone().for_each(|id| self.reactions.resets.record(id.hash, now_ns));
        let lock = |hash| self.plan.lock(now_ns, hash);
        self.reactions.lockouts.handle_peer_returns(&self.plan, buckets, lock);
    }

    /// Also returns for how long any member may count the usage that they cancel.
    fn take_returns(&self, now_ns: u64, id: BucketId) -> Option<(Vec<(When, i64)>, u64)> {
        let mut shard = self.plan.lock(now_ns, id.hash);
        let remembered_ns = shard.published_remembered(id).life_ns(now_ns);
        shard.with_replicated(id, |bucket| {
            let lasts_ns = bucket.parameters.lifetime_ns().max(remembered_ns);
            (bucket.take_returns(), lasts_ns)
        })
    }
}

/// Whether one of the `resets` of a bucket with `lifetime_ns` keeps its row of the time `at_ns`. A reset
/// leaves nothing to remember, but a peer with its longer quota needs the rows that led up to it.
pub(super) fn is_kept_by_reset<'r>(
    resets: impl IntoIterator<Item = &'r TailRow>,
    lifetime_ns: u64,
    at_ns: u64,
) -> bool {
    resets.into_iter().any(|it| at_ns <= it.at_ns && it.is_longer_reset(lifetime_ns))
}

/// All that one side counts: in its bucket, and beside it.
pub(super) type SideUsage<'a> = (&'a [SnapshotEntry], &'a Remembered);

/// Returns the resets among the `rows` of each side that the other side lacks.
///
/// `late` are the batches that it lacks. `usage` is all that each side counts, if that is known.
pub(super) fn late_resets(
    now_ns: u64,
    rows: Sides<&[TailRow]>,
    late: &Sides<Vec<TailRow>>,
    usage: Option<(&Parameters, Sides<SideUsage<'_>>)>,
) -> Sides<Vec<TailRow>> {
    let own = Forgiven::of(rows.own.iter().copied(), now_ns);
    let theirs = Forgiven::of(rows.theirs.iter().copied(), now_ns);
    let mut unions = Vec::new();
    for (&counter, own_last) in &own.0 {
        let Some(their_last) = theirs.0.get(&counter) else { continue };
        let Some((parameters, usage)) = usage else { break };
        // A reset travels with the usage that it cancels, so a side that has the other's lacks none of that.
        // Two resets can look like one, but then have late usage before them.
        let is_common = has_reset(rows.theirs, own_last) || has_reset(rows.own, their_last);
        let precedes =
            |late: &[TailRow], last: &TailRow| late.iter().any(|it| it.at_ns <= last.at_ns);
        if is_common && !precedes(&late.own, own_last) && !precedes(&late.theirs, their_last) {
            continue;
        }
        let own_unseen = forgiven_late(counter, &late.own, usage.own, parameters, now_ns);
        let their_unseen = forgiven_late(counter, &late.theirs, usage.theirs, parameters, now_ns);
        let with_own = continued(own_last, own_unseen, their_last);
        let with_theirs = continued(their_last, their_unseen, own_last);
        unions.extend(with_own.into_iter().chain(with_theirs).max_by_key(|row| row.position));
    }
    Sides {
        own: theirs.lacking(rows.own, now_ns).chain(unions.iter().copied()).collect(),
        theirs: own.lacking(rows.theirs, now_ns).chain(unions).collect(),
    }
}

/// Whether `rows` have a copy of `reset`.
fn has_reset(rows: &[TailRow], reset: &TailRow) -> bool {
    let is_copy = |row: &TailRow| {
        (row.position, counter_of(row.when)) == (reset.position, counter_of(reset.when))
            && row.at_ns.abs_diff(reset.at_ns) < COPY_NS
    };
    rows.iter().any(|row| row.is_reset() && is_copy(row))
}

/// The `late` units of a `counter` that their side has forgiven, since its usage lacks them.
fn forgiven_late(
    counter: When,
    late: &[TailRow],
    (entries, remembered): SideUsage<'_>,
    parameters: &Parameters,
    now_ns: u64,
) -> u64 {
    let late = late.iter().filter(|row| counter_of(row.when) == counter);
    let late_ticks: i128 =
        late.map(|row| parameters.signed_ticks(row.units)).fold(0, i128::saturating_add);
    let entries = entries.iter().filter(|entry| counter_of(entry.when) == counter);
    let used_ticks: i128 =
        entries.map(|it| i128::from(it.missing) + i128::from(it.unreplicated)).sum();
    let used_ticks = used_ticks.max(parameters.ticks(remembered.units_in(counter, now_ns)));
    saturated(parameters.units(late_ticks.saturating_sub(used_ticks).max(0))).unsigned_abs()
}

/// The row that the two `last` rows of a counter lack together. The side of `last` has forgiven
/// `unseen` units that the `other` side cannot have forgiven.
fn continued(last: &TailRow, unseen: u64, other: &TailRow) -> Option<TailRow> {
    let position = other.position.saturating_add(unseen.min(last.position));
    let units = position.saturating_sub(last.position.max(other.position));
    (units > 0).then(|| TailRow { position, units: -saturated(units.into()), ..*last })
}

/// The last reset row of each counter of one bucket.
struct Forgiven(SortedMap<When, TailRow>);

impl Forgiven {
    fn of(rows: impl Iterator<Item = TailRow>, now_ns: u64) -> Self {
        let mut forgiven = Self(SortedMap::new());
        rows.filter(|row| row.is_live_reset(now_ns)).for_each(|row| forgiven.add(row));
        forgiven
    }

    fn add(&mut self, row: TailRow) {
        if row.position > self.position(row.when) {
            self.0.insert(counter_of(row.when), row);
        }
    }

    fn position(&self, when: When) -> u64 {
        self.0.get(&counter_of(when)).map_or(0, |row| row.position)
    }

    /// Returns what the resets among `rows` have beyond these positions.
    fn lacking(&self, rows: &[TailRow], now_ns: u64) -> impl Iterator<Item = TailRow> {
        rows.iter().filter(move |row| row.is_live_reset(now_ns)).filter_map(|row| {
            let beyond = row.position.saturating_sub(self.position(row.when));
            let units = row.units.max(-saturated(beyond.into()));
            (units < 0).then_some(TailRow { units, ..*row })
        })
    }
}

/// Each window is a counter of its own. A level or a log is one.
fn counter_of(when: When) -> When {
    if let When::Window { .. } = when { when } else { When::Untimed }
}
