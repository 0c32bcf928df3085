//! Saves a window or log, and loads it on another clock.

use compact::CompactSort;

use super::count::{Count, Counter};
use super::log::{Log, SlidingLog};
use super::now::Now;
use super::window::{WindowCount, WindowCounter, WindowPart};
use crate::model::{LOG_MAX, SavedUsage, When};

const MS: u64 = 1_000_000;

impl Counter {
    /// Describes `count` as of `now`.
    pub(crate) fn save(&self, count: &Count, now: Now) -> SavedUsage {
        self.save_in(MS, count, now)
    }

    /// Like [`Self::save`], with the ages of a log in units of `unit_ns`.
    pub(crate) fn save_in(&self, unit_ns: u64, count: &Count, now: Now) -> SavedUsage {
        match (self, count) {
            _ if self.is_idle(count, now.ns) => SavedUsage::Nothing,
            (Self::Window(window), Count::Window(count)) => {
                let count = window.count_at(Some(*count), now);
                let (start_ms, length_ms) = window.window(&count, now);
                let units = [count.previous, count.current, count.next];
                let left_ns = count.ends_ns.saturating_sub(now.ns);
                SavedUsage::Window { start_ms, length_ms, left_ns, units }
            }
            (Self::Log(algorithm), Count::Log(log)) => {
                let groups = algorithm.groups(log, now.ns, unit_ns);
                let mut ages: Vec<_> = groups
                    .map(|(ns, units)| (now.ns.saturating_sub(ns) / unit_ns, units))
                    .collect();
                ages.reverse();
                SavedUsage::Log(ages)
            }
            _ => SavedUsage::Nothing,
        }
    }

    /// The count that was saved `age_ns` ago, unless all of it has expired, or it is another counter.
    pub(crate) fn load(&self, saved: &SavedUsage, age_ns: u64, now: Now) -> Option<Count> {
        self.load_in(MS, (saved, age_ns), now)
    }

    /// Like [`Self::load`], for the result of [`Self::save_in`].
    pub(crate) fn load_in(
        &self,
        unit_ns: u64,
        (saved, age_ns): (&SavedUsage, u64),
        now: Now,
    ) -> Option<Count> {
        let count = match (self, saved) {
            (Self::Window(window), &SavedUsage::Window { start_ms, length_ms, left_ns, units }) => {
                let [previous, current, next] = units;
                // A clock step can extend a window by half of its length.
                let left_ns = left_ns.min(length_ms.saturating_mul(2 * MS));
                let ends_ns = now.ns.saturating_add(left_ns).checked_sub(age_ns)?;
                let count = WindowCount { start_ms, ends_ns, previous, current, next };
                Count::Window(load_window(window, count, length_ms, now)?)
            }
            (Self::Log(algorithm), SavedUsage::Log(ages)) => {
                Count::Log(load_log(algorithm, (ages, unit_ns), age_ns, now.ns))
            }
            _ => return None,
        };
        (!self.is_idle(&count, now.ns)).then_some(count)
    }

    /// Lets a loaded window end with the one that a new key would get, if the two nearly agree.
    /// They then share their bounds in the table. Each save dates its windows a little differently.
    pub(crate) fn align(&self, count: &mut Count, now: Now) {
        const NEARLY_NS: u64 = 10 * MS;
        if let (Count::Window(count), Count::Window(new)) = (count, self.fresh(now))
            && count.start_ms == new.start_ms
            && count.ends_ns.abs_diff(new.ends_ns) < NEARLY_NS
        {
            count.ends_ns = new.ends_ns;
        }
    }

    /// The smallest count that contains both, given that they may describe the same usage.
    pub(crate) fn larger(&self, own: &Count, other: Count, now: Now) -> Count {
        match (self, own, other) {
            (Self::Window(window), Count::Window(own), Count::Window(other)) => {
                Count::Window(larger_window(window, *own, other, now))
            }
            (Self::Log(_), Count::Log(own), Count::Log(other)) => Count::Log(own.larger(other)),
            (_, _, other) => other,
        }
    }
}

fn load_window(
    window: &WindowCounter,
    count: WindowCount,
    length_ms: u64,
    now: Now,
) -> Option<WindowCount> {
    if window.is_sliding() && window.length_ms() != length_ms {
        // As in a reload, what still counts moves into the current window.
        let units = count.current.saturating_add(count.next).saturating_add(count.previous);
        let current = if now.ns < count.ends_ns { window.units_from(length_ms, units) } else { 0 };
        return Some(WindowCount { current, ..window.count_at(None, now) });
    }
    let is_own = window.when(&count, WindowPart::Current)
        == When::Window { start_ms: count.start_ms, length_ms };
    let count = if is_own { count } else { window.count_of_period(count, length_ms, now.ns)? };
    Some(window.count_at(Some(count), now))
}

fn load_log(
    algorithm: &SlidingLog,
    (ages, unit_ns): (&[(u64, u64)], u64),
    age_ns: u64,
    now_ns: u64,
) -> Log {
    // The input may claim any number. This is the largest log with its deepest debt.
    let mut room = 2 * LOG_MAX;
    let mut groups = Vec::with_capacity(ages.len());
    for &(age, units) in ages {
        let (age_ns, units) = (age.saturating_mul(unit_ns).saturating_add(age_ns), units.min(room));
        if age_ns < algorithm.period_ns() {
            groups.push((now_ns.saturating_sub(age_ns), units));
            room -= units;
        }
    }
    groups.compact_sort();
    let mut log = Log::default();
    groups.into_iter().for_each(|(at_ns, units)| algorithm.add(&mut log, at_ns, now_ns, units));
    log
}

fn larger_window(
    window: &WindowCounter,
    own: WindowCount,
    other: WindowCount,
    now: Now,
) -> WindowCount {
    let [mut own, other] = [own, other].map(|count| window.count_at(Some(count), now));
    for (part, units) in other.parts() {
        let When::Window { start_ms, length_ms } = window.when(&other, part) else { continue };
        let part = window.part_of(&own, start_ms, length_ms);
        let own_units = own.units_mut(part);
        *own_units = units.max(*own_units);
    }
    own
}
