//! The corrections of a [merge](super) whose sides count in different windows. That happens during the
//! rollout of another period, and when a customer gets a first row or a new billing day.

use super::{SummedSide, TimedTicks, UsageMath, usage_in};
use crate::algorithm::{Count, WindowCount, WindowCounter};
use crate::bucket::spent::Spent;
use crate::model::{SnapshotEntry, When};

impl UsageMath<'_> {
    /// Whether `side` has ended a billing period on its former day, while `other` has lengthened it.
    pub(super) fn has_ended_period_of(self, side: &SummedSide<'_>, other: &SummedSide<'_>) -> bool {
        let Some(window) = self.parameters.window() else { return false };
        let mut running = self.running_usage(other).into_iter();
        let Some(continued_ms) =
            running.find_map(|(when, _)| window.overdue_start_ms(when, self.now))
        else {
            return false;
        };
        side.entries.iter().any(|entry| {
            // A side without new usage only notes that its previous period had some.
            if let When::Window { start_ms, length_ms } = entry.when
                && entry.when.has_ended(self.now.unix_ns)
            {
                return start_ms.saturating_add(length_ms) > continued_ms;
            }
            // A period that began before the former day is that of a key which was reset.
            window.has_begun_after(entry.when, continued_ms)
        })
    }

    /// The usage of `side` in the windows that are running.
    pub(super) fn running_usage(self, side: &SummedSide<'_>) -> TimedTicks {
        let mut usage = usage_in(side.entries);
        usage.retain(|&(when, ticks)| ticks > 0 && self.is_running(when));
        usage
    }

    /// Cuts the `late` usage of former billing periods to what its side still counts in `total`, whose
    /// `entries` name its present period.
    ///
    /// A row names its period as that was then, and so may seem to run although the period has ended. The
    /// key may have got its first row since, or a change of its day may have been undone.
    pub(super) fn cut_former_periods(
        self,
        late: &mut TimedTicks,
        total: &Spent,
        entries: &[SnapshotEntry],
    ) {
        if self.parameters.window().and_then(WindowCounter::billing_day).is_none() {
            return;
        }
        let may_have_ended = |&mut (when, ticks): &mut (When, i128)| {
            let When::Window { start_ms, .. } = when else { return false };
            let is_present = entries.iter().any(|entry| entry.when == when);
            // A key without a row may have had one in between, within the same calendar month.
            ticks > 0
                && self.is_running(when)
                && (!is_present || WindowCounter::is_unlisted_period(start_ms))
        };
        let former: TimedTicks = late.extract_if(.., may_have_ended).collect();
        if former.is_empty() {
            return;
        }
        let (spent, returned): (TimedTicks, TimedTicks) = late.iter().partition(|it| it.1 > 0);
        let other_ticks = i128::from(self.missing(&self.plus(Spent::Nothing, &spent)))
            + returned.iter().map(|(_, ticks)| ticks).sum::<i128>();
        let mut left = i128::from(self.missing(total)) - other_ticks;
        for (when, ticks) in former {
            late.push((when, left.clamp(0, ticks)));
            left -= ticks;
        }
        late.sort_unstable_by_key(|(when, _)| *when);
    }

    /// A peer with much shorter windows may have this node's whole usage in each of them, from
    /// earlier merges. Only its fullest one counts then.
    pub(super) fn without_repeats(self, mut usage: TimedTicks) -> TimedTicks {
        let period_ms = self.parameters.counter().map_or(0, |it| it.period().to_ns() / 1_000_000);
        let is_short =
            |when| matches!(when, When::Window { length_ms, .. } if length_ms <= period_ms / 2);
        // A fixed window that has ended no longer counts at the peer, so a reset there leaves its units.
        if self.parameters.is_fixed() {
            usage.retain(|&(when, _)| !is_short(when) || !when.has_ended(self.now.unix_ns));
        }
        let fullest = usage.iter().filter(|it| is_short(it.0)).max_by_key(|it| it.1).map(|it| it.0);
        usage.retain(|it| !is_short(it.0) || Some(it.0) == fullest);
        usage
    }

    /// Takes the units off the previous window that the peer's total has brought into the current one.
    ///
    /// A peer with much longer windows has the usage of this node's previous window in its running one,
    /// which `total` counts as current. A longer window would later add the two up.
    pub(super) fn remove_repeated_previous(
        self,
        total: &mut Spent,
        own: &SummedSide<'_>,
        theirs: &SummedSide<'_>,
    ) {
        let Some(window) = self.parameters.window() else { return };
        let is_much_longer = |entry: &SnapshotEntry| {
            let When::Window { length_ms, .. } = entry.when else { return false };
            window.length_ms() <= length_ms / 2 && self.is_running(entry.when)
        };
        if !window.is_sliding() || !theirs.entries.iter().any(is_much_longer) {
            return;
        }
        let Some(Count::Window(count)) = total.count_mut() else { return };
        // What this node had in the current window, and what is new to it, repeats nothing.
        let known = self.plus(own.total.clone(), &theirs.late);
        let repeated =
            count.current.saturating_sub(window_count(&known).map_or(0, |it| it.current));
        // The peer's total cannot contain the usage that it has not seen.
        let late = window_count(&self.late_usage(own)).map_or(0, |it| it.previous);
        count.previous -= repeated.min(count.previous.saturating_sub(late));
    }

    /// Whether `when` is a window that has begun and not ended.
    fn is_running(self, when: When) -> bool {
        let When::Window { start_ms, length_ms } = when else { return false };
        (start_ms..start_ms.saturating_add(length_ms)).contains(&(self.now.unix_ns / 1_000_000))
    }
}

fn window_count(usage: &Spent) -> Option<WindowCount> {
    let Count::Window(count) = usage.count()? else { return None };
    Some(*count)
}
