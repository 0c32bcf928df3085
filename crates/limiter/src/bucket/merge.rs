//! Merges two states of one bucket.
//!
//! Each side has *late* rows, which the other has not seen. One side is the *base*: the result is
//! its usage plus the late rows of the other. That is exact for windows and logs. A level cannot
//! tell how much of a late row has refilled, so it takes the base that needs the smaller
//! correction.

use super::parameters::Parameters;
use super::spent::Spent;
use super::ticks::saturated;
use crate::algorithm::{Algorithm, Counter, Now};
use crate::model::{LOG_MAX, MergeBase, SaveScope, SnapshotEntry, TailRow, When};

/// A peer's usage is older by its transit. Up to this much of its refill is no difference.
const TRANSIT_NS: u64 = 200_000_000;
/// A peer dates the units of a log later. Those in this last fraction of the period are no
/// difference.
const EXPIRING_PART: u64 = 8;

/// Ticks, each with the time of its usage. They are negative for units that were returned.
pub(crate) type TimedTicks = Vec<(When, i128)>;

/// One node's state of a bucket.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MergeSide<'a> {
    /// Its published usage.
    pub(crate) entries: &'a [SnapshotEntry],
    /// The rows in its tail that the other node has not seen.
    pub(crate) late: &'a [TailRow],
}

/// The published usage of a bucket.
#[derive(Clone, Debug)]
pub(crate) struct PublishedUsage {
    pub(crate) total: Spent,
    /// The part of it that missing members may lack.
    pub(crate) apart: TimedTicks,
}

/// The arithmetic of one bucket at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UsageMath<'a> {
    pub(crate) parameters: &'a Parameters,
    pub(crate) now: Now,
    /// The bucket's own usage. A window that has begun here ends when this says.
    pub(crate) own: &'a Spent,
}

/// A side with its usage added up.
struct SummedSide<'a> {
    entries: &'a [SnapshotEntry],
    total: Spent,
    late: TimedTicks,
    /// Whether it is a level that has refilled some of its late usage.
    has_refilled: bool,
}

impl UsageMath<'_> {
    /// Returns the merged usage, or `None` if that is this node's own.
    pub(crate) fn merge(
        self,
        [own, theirs]: [MergeSide<'_>; 2],
        base: MergeBase,
    ) -> Option<PublishedUsage> {
        let [own, theirs] = [own, theirs].map(|side| self.sum(side));
        let correction =
            |side: &SummedSide<'_>| side.late.iter().map(|it| it.1.abs()).sum::<i128>();
        let is_own = match base {
            MergeBase::Either if self.began_anew(&own, &theirs) => false,
            MergeBase::Either if self.began_anew(&theirs, &own) => true,
            MergeBase::Either => correction(&theirs) <= correction(&own),
            MergeBase::Own | MergeBase::Fork => true,
            MergeBase::Theirs => false,
        };
        let (first, second) = if is_own { (&own, &theirs) } else { (&theirs, &own) };
        let mut total = self.plus(first.total.clone(), &second.late);
        let mut has_changed = !is_own || !theirs.late.is_empty();

        // A side has no way to return the units that it has not seen.
        let unseen = [&own, &theirs].map(|side| self.parts(&self.unseen(side))).concat();
        let mut floors = vec![self.plus(Spent::Nothing, &unseen)];
        let is_billed = self.parameters.window().is_some_and(|it| it.row_day().is_some());
        match base {
            MergeBase::Fork => floors.push(self.plus(second.total.clone(), &first.late)),
            // A side with the former billing day may have ended a period that the other continues.
            MergeBase::Either if is_billed => {
                floors.push(self.plus(second.total.clone(), &first.late));
            }
            // One side may have lost usage, such as to a full table. Only returns may lower the
            // other.
            MergeBase::Either => {
                let returns: TimedTicks =
                    first.late.iter().copied().filter(|it| it.1 < 0).collect();
                floors.push(self.plus(second.total.clone(), &returns));
            }
            MergeBase::Own | MergeBase::Theirs => {}
        }
        for floor in floors {
            if self.exceeds(&floor, &total) {
                (total, has_changed) = (total.larger(floor, self.parameters, self.now), true);
            }
        }
        let unreplicated = first.entries.iter().map(|it| (it.when, it.unreplicated.max(0).into()));
        let apart = unreplicated.chain(second.late.iter().copied()).filter(|it| it.1 != 0);
        has_changed.then(|| PublishedUsage { total, apart: apart.collect() })
    }

    fn sum<'e>(self, MergeSide { entries, late }: MergeSide<'e>) -> SummedSide<'e> {
        let usage = entries
            .iter()
            .map(|it| (it.when, i128::from(it.missing) + i128::from(it.unreplicated)));
        let total = self.plus(Spent::Nothing, &self.without_repeats(usage.collect()));
        let refilled = self.refilled_returns(late);
        let mut late: TimedTicks =
            late.iter().map(|row| (row.when, self.parameters.signed_ticks(row.units))).collect();
        late.sort_unstable_by_key(|(when, _)| *when);
        late.dedup_by(|next, sum| {
            let is_same = next.0 == sum.0 || self.parameters.level().is_some();
            sum.1 = sum.1.saturating_add(if is_same { next.1 } else { 0 });
            is_same
        });
        let mut has_refilled = false;
        if let (Some(_), [(_, ticks)]) = (self.parameters.level(), &mut late[..]) {
            let missing = i128::from(self.missing(&total));
            has_refilled = *ticks > missing + self.level_tolerance();
            // The rest of the late usage has refilled at its holder.
            *ticks = (*ticks + refilled).clamp(i64::MIN.into(), missing);
        }
        late.retain(|(_, ticks)| *ticks != 0);
        late.iter_mut().for_each(|(_, ticks)| *ticks = saturated(*ticks).into());
        SummedSide { entries, total, late, has_refilled }
    }

    /// A peer with much shorter windows may have this node's whole usage in each of them, from
    /// earlier merges. Only its fullest one counts then.
    fn without_repeats(self, mut usage: TimedTicks) -> TimedTicks {
        let period_ms = self.parameters.counter().map_or(0, |it| it.period().to_ns() / 1_000_000);
        let is_short =
            |when| matches!(when, When::Window { length_ms, .. } if length_ms <= period_ms / 2);
        let fullest = usage.iter().filter(|it| is_short(it.0)).max_by_key(|it| it.1).map(|it| it.0);
        usage.retain(|it| !is_short(it.0) || Some(it.0) == fullest);
        usage
    }

    /// The whole units, in ticks, that `late` rows have returned to a level, and that the other
    /// side has refilled since. They must not cancel newer usage too.
    fn refilled_returns(self, late: &[TailRow]) -> i128 {
        let parameters = self.parameters;
        let refilled = |row: &TailRow| {
            let refill = parameters.units(parameters.flow(self.now.ns.saturating_sub(row.at_ns)));
            parameters.signed_ticks(saturated(refill.min(-i128::from(row.units))))
        };
        late.iter().filter(|row| row.units < 0).map(refilled).max().unwrap_or(0)
    }

    /// Whether `side` has only late usage, although `other` still counts some that both have seen.
    /// It has then gained the limit or dropped the bucket while they were apart, and is no base.
    fn began_anew(self, side: &SummedSide<'_>, other: &SummedSide<'_>) -> bool {
        let has_common = |it: &SummedSide<'_>| self.exceeds(&it.total, &self.unseen(it));
        // The rows of a short limit expire during a partition, so their usage would look common.
        self.parameters.is_in(SaveScope::Lasting)
            && !side.late.is_empty()
            && side.late.iter().all(|(_, ticks)| *ticks > 0)
            // Nobody knows how much has refilled, so the rest of such a level may be common.
            && !side.has_refilled
            && !has_common(side)
            && has_common(other)
    }

    /// The usage of `side` that the other side has not seen.
    fn unseen(self, side: &SummedSide<'_>) -> Spent {
        let late = self.plus(Spent::Nothing, &side.late);
        if self.missing(&late) > self.missing(&side.total) { side.total.clone() } else { late }
    }

    /// Adds `usage` to `total`. Returns come last, so that they find what they cancel.
    pub(crate) fn plus(self, mut total: Spent, usage: &[(When, i128)]) -> Spent {
        let counter = match &self.parameters.algorithm {
            Algorithm::Count(counter) => counter,
            Algorithm::Level(level) => {
                let ticks = usage.iter().map(|(_, ticks)| ticks).sum::<i128>();
                match saturated(i128::from(self.missing(&total)) + ticks).max(0) {
                    0 => total = Spent::Nothing,
                    missing => total.set_missing(level, self.now.ns, missing.unsigned_abs()),
                }
                return total;
            }
        };
        let (spent, returned) =
            (usage.iter().filter(|it| it.1 > 0), usage.iter().filter(|it| it.1 < 0));
        for &(when, ticks) in spent.chain(returned) {
            if total.count().is_none() {
                total = Spent::Count(counter.emptied(self.own.count(), self.now));
            }
            // A peer may claim any number, and a log needs memory for each unit.
            let most =
                if let Counter::Log(_) = counter { 4 * LOG_MAX } else { i64::MAX.unsigned_abs() };
            let units = self.parameters.within(ticks, most, saturated(self.missing(&total).into()));
            let count = total.count_or_fresh(counter, self.now);
            if !counter.has_just_expired(count, when, self.now) {
                counter.add(count, when, units, self.now);
            }
        }
        total
    }

    /// Returns `total` by time.
    pub(crate) fn parts(self, total: &Spent) -> TimedTicks {
        match self.parameters.counter().zip(total.count()) {
            Some((counter, count)) => {
                let parts = counter.parts(count, self.now).into_iter();
                parts.map(|(when, units)| (when, self.parameters.ticks(units))).collect()
            }
            None => vec![(When::Untimed, self.missing(total).into())],
        }
    }

    /// Whether `floor` has usage that `total` lacks, beyond what the time in transit explains.
    fn exceeds(self, floor: &Spent, total: &Spent) -> bool {
        let parameters = self.parameters;
        match parameters.counter() {
            None => {
                let tolerance = self.level_tolerance();
                i128::from(self.missing(floor)) > i128::from(self.missing(total)) + tolerance
            }
            Some(Counter::Log(log)) => {
                let ns = self.now.ns.saturating_add(log.period_ns() / EXPIRING_PART);
                floor.missing(parameters, Now { ns, ..self.now }) > self.missing(total)
            }
            Some(Counter::Window(_)) => {
                let own = self.parts(total);
                let units_in = |when| own.iter().find(|it| it.0 == when).map_or(0, |it| it.1);
                self.parts(floor).into_iter().any(|(when, ticks)| ticks > units_in(when))
            }
        }
    }

    /// The ticks by which two equal levels can differ.
    fn level_tolerance(self) -> i128 {
        self.parameters.ticks(1) / 2 + self.parameters.flow(TRANSIT_NS)
    }

    fn missing(self, total: &Spent) -> u64 {
        total.missing(self.parameters, self.now)
    }
}
