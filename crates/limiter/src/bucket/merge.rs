//! The arithmetic of a merge: it turns two states of one bucket into one usage.
//! `replica/merge.rs` is the entry, and defines the terms.
//!
//! Each side has a *total*, which is all its published usage, and *late* rows, which are the part
//! of that total that the other side has not seen. [`UsageMath::merge`] takes the total of one side,
//! the *base*, and adds the late rows of the other. It then raises that sum to the *floors*: usage
//! that the result must have in any case.
//!
//! Take a bucket of 100 that hardly refills, with 20 used. During a partition, `a` spends 10 more,
//! and `b` spends 5. Their totals are then 30 and 25.
//!
//! | situation | late on `a`, `b` | [`MergeBase`] | used afterwards |
//! |---|---|---|---|
//! | Both have kept their rows. | 10, 5 | `Either`, so `a`, which needs less added | 30 + 5 = 35 |
//! | Only `b` has kept them. | 0, 5 | `Own` on `a`, `Theirs` on `b` | 30 + 5 = 35 |
//! | Both have dropped them. | 0, 0 | `Fork` | the larger of 30 and 25, so 5 are lost |
//! | Both have dropped them, and then spent 2 and 3 more. | 2, 3 | `Fork` | the larger of 32 + 3 and 28 + 2 |
//! | Both have kept them, but `b` has reset the key instead of spending. | 10, -20 | `Either` | 0 + 10 = 10 |
//!
//! The caller also passes `Fork` where a side may lack usage although it has missed no batch, as in a
//! comparison. Both sums are then computed, and the larger one stays.
//!
//! The sum is exact for windows and logs, whose rows say when their usage ends. A token or leaky
//! bucket, here called a *level*, cannot tell how much of a late row has refilled, so its sum is an
//! estimate. Either sum counts the ticks that are *missing* from a full bucket.

use compact::CompactSort;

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

/// What this node and the peer each bring to a merge.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sides<T> {
    pub(crate) own: T,
    pub(crate) theirs: T,
}

/// One node's state of a bucket.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MergeSide<'a> {
    /// Its published usage.
    pub(crate) entries: &'a [SnapshotEntry],
    /// The rows in its tail that the other node has not seen.
    pub(crate) late: &'a [TailRow],
    /// What it remembers of another quota, as far as this node's quota takes that. Its total is at
    /// least this.
    pub(crate) recalled: &'a Spent,
}

/// The published usage of a bucket.
#[derive(Clone, Debug)]
pub(crate) struct PublishedUsage {
    pub(crate) total: Spent,
    /// The part of it that unreachable members may lack.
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
    /// All its published usage, including the late one.
    total: Spent,
    /// Its late rows, added up by time. A level has one sum, in which returns offset usage, and
    /// which is at most its total.
    late: TimedTicks,
    /// If it has a late reset, the late rows that followed it. That reset must not offset them.
    after_reset: Option<TimedTicks>,
    /// Whether it is a level that has refilled some of its late usage.
    has_refilled: bool,
}

impl SummedSide<'_> {
    /// The ticks by which its late rows would move the other side's total, in either direction.
    fn late_size(&self) -> i128 {
        self.late.iter().map(|(_, ticks)| ticks.abs()).sum()
    }
}

impl UsageMath<'_> {
    /// Returns the merged usage, or `None` if this node's own stays as it is.
    ///
    /// 1. It chooses one side as the base, as far as `base` leaves a choice.
    /// 2. It adds the late rows of the other side to the total of that one.
    /// 3. It raises the sum to each floor that [exceeds](Self::exceeds) it.
    pub(crate) fn merge(
        self,
        sides: Sides<MergeSide<'_>>,
        base: MergeBase,
    ) -> Option<PublishedUsage> {
        let own = self.sum(sides.own);
        let theirs = self.sum(sides.theirs);
        let is_own_base = self.is_own_base(base, &own, &theirs);
        let (base_side, other_side) = if is_own_base { (&own, &theirs) } else { (&theirs, &own) };

        let mut total = self.plus(base_side.total.clone(), &other_side.late);
        let mut has_changed = !is_own_base || !theirs.late.is_empty();

        let floors = [
            Some(self.floor_of_late_usage(&own, &theirs)),
            self.floor_of_other_side(base, base_side, other_side),
        ];
        for floor in floors.into_iter().flatten() {
            if self.exceeds(&floor, &total) {
                total = total.larger(floor, self.parameters, self.now);
                has_changed = true;
            }
        }
        if !has_changed {
            return None;
        }

        // Members that are still unreachable may lack what the base had kept apart from them, and what
        // the base itself has lacked until now.
        let unreplicated =
            base_side.entries.iter().map(|entry| (entry.when, entry.unreplicated.max(0).into()));
        let apart = unreplicated.chain(other_side.late.iter().copied());
        Some(PublishedUsage { total, apart: apart.filter(|(_, ticks)| *ticks != 0).collect() })
    }

    /// Whether the sum starts from this node's total, and not from the peer's.
    fn is_own_base(self, base: MergeBase, own: &SummedSide<'_>, theirs: &SummedSide<'_>) -> bool {
        match base {
            MergeBase::Own => true,
            MergeBase::Theirs => false,
            // A fork computes both sums. The peer's comes in as a floor.
            MergeBase::Fork => true,
            // A side that began anew lacks common usage, which no late row would bring back.
            MergeBase::Either if self.began_anew(own, theirs) => false,
            MergeBase::Either if self.began_anew(theirs, own) => true,
            // Only the added rows are an estimate, so the base is the side that needs less added.
            MergeBase::Either => theirs.late_size() <= own.late_size(),
        }
    }

    /// The late usage of both sides together. A side cannot have returned units that it has not
    /// seen, so its late returns must not cancel those.
    fn floor_of_late_usage(self, own: &SummedSide<'_>, theirs: &SummedSide<'_>) -> Spent {
        let mut late = self.parts(&self.late_usage(own));
        late.extend(self.parts(&self.late_usage(theirs)));
        self.plus(Spent::Nothing, &late)
    }

    /// The usage for which the side that is not the base vouches, if any.
    fn floor_of_other_side(
        self,
        base: MergeBase,
        base_side: &SummedSide<'_>,
        other_side: &SummedSide<'_>,
    ) -> Option<Spent> {
        let other_total_plus = |late: &TimedTicks| Some(self.plus(other_side.total.clone(), late));
        match base {
            // The other side cannot be brought up to date. It may have missed a return, so its total
            // proves nothing.
            MergeBase::Own | MergeBase::Theirs => None,
            // Either sum may lack usage, so the larger one stays.
            MergeBase::Fork => other_total_plus(&base_side.late),
            // The base may have lost usage, such as to a full table. Only its returns may take the
            // result below the other side's total.
            MergeBase::Either => {
                let returns: TimedTicks =
                    base_side.late.iter().copied().filter(|(_, ticks)| *ticks < 0).collect();
                other_total_plus(&returns)
            }
        }
    }

    /// Adds up the entries of a side, and its late rows.
    fn sum<'e>(self, MergeSide { entries, late, recalled }: MergeSide<'e>) -> SummedSide<'e> {
        let total = self.plus(Spent::Nothing, &usage_in(entries));
        let total = total.larger(recalled.clone(), self.parameters, self.now);
        let refilled = self.refilled_returns(late);
        let timed = |row: &TailRow| (row.when, self.parameters.signed_ticks(row.units));
        let reset_ns = late.iter().filter(|row| row.is_reset()).map(|row| row.at_ns).max();
        let after_reset = reset_ns.map(|ns| {
            late.iter().filter(|row| !row.is_reset() && row.at_ns > ns).map(timed).collect()
        });
        let mut late: TimedTicks = late.iter().map(timed).collect();
        late.compact_sort_by_key(|(when, _)| *when);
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
        SummedSide { entries, total, late, after_reset, has_refilled }
    }

    /// The whole units, in ticks, that `late` rows have returned to a level, and that the other
    /// side has refilled since. They must not cancel newer usage too.
    ///
    /// The times since those rows overlap, so a sum could count one refill twice. The largest counts.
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
        let has_common = |it: &SummedSide<'_>| self.exceeds(&it.total, &self.late_usage(it));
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
    fn late_usage(self, side: &SummedSide<'_>) -> Spent {
        let late = self.plus(Spent::Nothing, side.after_reset.as_ref().unwrap_or(&side.late));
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

fn usage_in(entries: &[SnapshotEntry]) -> TimedTicks {
    let ticks = |entry: &SnapshotEntry| i128::from(entry.missing) + i128::from(entry.unreplicated);
    entries.iter().map(|entry| (entry.when, ticks(entry))).collect()
}
