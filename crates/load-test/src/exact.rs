//! Compares the answers for one bucket with an exact limiter. It does no I/O.
//!
//! `rlnode bench` judges with it. A client knows only that a decision fell
//! between sending and receipt, so an overshoot counts only if it holds for all such times. Whether
//! a caller is honest depends only on what it sent and when. The models share no arithmetic with
//! the limiter.

use lab::worst_window::{DecisionInterval, RateBound, WindowSearch};
use limiter::internals::unknown_variant;
use limiter::{
    Limit, Limiter, Plan, Quota, Rate, Request, StoreConfig, Unmatched, WhenFull, Window,
};
use sim::exact::Exact;

use crate::clock::{NS_PER_MS, NS_PER_S};

/// Even an exact limiter gets a check a little after its sending. A caller must leave room for that.
const TRANSIT_NS: u64 = NS_PER_MS;
/// The same for a slot, which also stays taken while the answer and the commit travel.
pub(crate) const SLOT_TRANSIT_NS: u64 = 10 * NS_PER_MS;
/// A key that is about to exceed its limit is no longer honest. Its last units cannot be everywhere.
const HONEST_MARGIN_NS: u64 = NS_PER_S;
/// Longer than any calendar window.
const CALENDAR_PERIOD_NS: u64 = 400 * 86_400 * NS_PER_S;

/// A check as its caller sent it. It says nothing about the answer.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    /// The time of sending.
    pub sent_ns: u64,
    /// Its cost, or the slots that it asks for.
    pub units: u64,
    /// How long the caller means to keep its slot, if the quota has slots.
    pub hold_ns: Option<u64>,
}

/// The window in which a bucket has come closest to its limit, or has exceeded it most.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct WorstWindow {
    /// The units that certainly passed in it.
    pub(crate) passed: f64,
    /// How far that is above the limit. It is negative if the bucket stayed below.
    pub(crate) overshoot: f64,
}

impl WorstWindow {
    fn of_bucket(rate: Rate, burst: u64, passed: &[DecisionInterval]) -> Self {
        let bound = RateBound::new(rate, burst);
        let Some(window) = WindowSearch::of_intervals(&bound, passed) else {
            return Self { passed: 0.0, overshoot: -(burst as f64) };
        };
        let overshoot = bound.overshoot(&window) as f64 / bound.ticks(1) as f64;
        Self { passed: window.units as f64, overshoot }
    }

    /// That of the times at which a queue has told its calls to leave. An exact queue lets one call
    /// leave at once, and the others at its `rate`.
    pub(crate) fn of_turns(rate: Rate, turns: &[DecisionInterval]) -> Self {
        let one_call = turns.iter().map(|it| it.units).fold(1, u64::max);
        Self::of_bucket(rate, one_call, turns)
    }

    /// The units that an exact limiter admits in that window.
    pub(crate) fn exact(self) -> f64 {
        self.passed - self.overshoot.ceil()
    }
}

/// A quota that counts, in a run whose times count from its start.
#[derive(Clone, Copy, Debug)]
pub struct ExactQuota<'q> {
    quota: &'q Quota,
    /// A window's length, and the time since some window began at the start of the run.
    window: Option<(u64, u64)>,
}

impl<'q> ExactQuota<'q> {
    /// Describes `quota` in a run that starts at the Unix time `unix_ns` and is shorter than a day.
    pub fn new(quota: &'q Quota, unix_ns: u64) -> Self {
        let window = match quota {
            Quota::FixedWindow { window: Window::Period(period_ns), .. }
            | Quota::SlidingWindow { period_ns, .. } => Some((*period_ns, unix_ns)),
            // The run meets at most one edge, so any long period with that edge will do.
            Quota::FixedWindow { .. } => {
                Some((CALENDAR_PERIOD_NS, CALENDAR_PERIOD_NS - window_left_ns(quota, unix_ns)))
            }
            _ => None,
        };
        Self { quota, window }
    }

    /// Whether the decisions depend on the wall clock.
    pub fn has_windows(&self) -> bool {
        self.window.is_some()
    }

    /// The units that were certainly admitted above the limit, in the worst window. The result is
    /// negative if the bucket stayed below it. The interval of a slot is the time for which it was
    /// certainly taken.
    pub fn overshoot(&self, admitted: &[DecisionInterval]) -> f64 {
        self.worst_window(admitted).overshoot
    }

    /// The window of [`Self::overshoot`].
    pub(crate) fn worst_window(&self, admitted: &[DecisionInterval]) -> WorstWindow {
        let capacity = capacity(self.quota) as f64;
        let overshoot = match *self.quota {
            Quota::TokenBucket { rate, burst } | Quota::LeakyBucket { rate, burst, .. } => {
                return WorstWindow::of_bucket(rate, burst, admitted);
            }
            // A unit expires exactly one period after its admission.
            Quota::SlidingLog { period_ns, .. } => {
                most_within(admitted, period_ns - 1) as f64 - capacity
            }
            Quota::Concurrency { .. } => {
                let edges = |it: &DecisionInterval| {
                    [(it.from_ns.into(), false, 1), (it.to_ns.into(), true, 1)]
                };
                highest(admitted.iter().flat_map(edges).collect()) as f64 - capacity
            }
            _ => self.window_overshoot(admitted),
        };
        WorstWindow { passed: capacity + overshoot.ceil(), overshoot }
    }

    /// A unit counts only if it was sent and answered in the same window. It is charged at its
    /// receipt, when the previous window weighs least.
    fn window_overshoot(&self, admitted: &[DecisionInterval]) -> f64 {
        let (period_ns, offset_ns) = self.window.expect("the quota has windows");
        let number = |at_ns: u64| (offset_ns + at_ns) / period_ns;
        let mut certain: Vec<_> =
            admitted.iter().filter(|it| number(it.from_ns) == number(it.to_ns)).collect();
        certain.sort_unstable_by_key(|it| it.to_ns);
        let mut exact = self.model().expect("a window has a model");
        certain.iter().for_each(|it| exact.charge(it.to_ns, it.units));
        -exact.least() as f64 / exact.per_unit() as f64
    }

    /// The checks that were sent before the returned time are *honest*: an exact limiter admits
    /// them, and all others until a second later. `demands` are in the order of sending, and their
    /// times may be off by `error_ns`.
    pub fn honest_until_ns(&self, demands: impl Iterator<Item = Demand>, error_ns: u64) -> u64 {
        let asked = demands.map(|Demand { sent_ns, units, hold_ns }| DecisionInterval {
            from_ns: sent_ns.saturating_sub(error_ns),
            to_ns: sent_ns + hold_ns.map_or(TRANSIT_NS, |ns| ns + SLOT_TRANSIT_NS) + error_ns,
            units,
        });
        let denied_ns = self.first_possible_denial_ns(&asked.collect::<Vec<_>>());
        denied_ns.map_or(u64::MAX, |ns| ns.saturating_sub(HONEST_MARGIN_NS))
    }

    /// The time of the first of `asked` that an exact limiter might deny, if there is one. The
    /// checks are in the order of sending. One without an answer ends at `u64::MAX`, and the
    /// interval of a slot is the time for which it may have been taken.
    ///
    /// The worst timing for a check decides it as early as possible, and all others that were sent
    /// by then as late as possible. So the bucket pays for a check at its receipt, and must always
    /// cover the checks that are under way.
    fn first_possible_denial_ns(&self, asked: &[DecisionInterval]) -> Option<u64> {
        let mut ends = asked.to_vec();
        ends.sort_unstable_by_key(|it| it.to_ns);
        let mut ends = ends.into_iter().peekable();
        let (mut model, mut under_way) = (self.model(), 0_u128);
        let denied = asked.iter().find(|check| {
            while let Some(ended) = ends.next_if(|it| it.to_ns < check.from_ns) {
                model.iter_mut().for_each(|exact| exact.charge(ended.to_ns, ended.units));
                under_way -= u128::from(ended.units);
            }
            under_way += u128::from(check.units);
            let left = model.as_mut().map_or(capacity(self.quota).into(), |exact| {
                exact.level_at(check.from_ns).div_euclid(exact.per_unit().into())
            });
            left < under_way.cast_signed()
        });
        denied.map(|check| check.from_ns)
    }

    /// Whether a bucket has `units` at `at_ns`, which is after all that it has `admitted`.
    pub(crate) fn has_units_at(
        &self,
        admitted: &[DecisionInterval],
        at_ns: u64,
        units: u64,
    ) -> bool {
        let Some(mut exact) = self.model() else { return true };
        let mut admitted = admitted.to_vec();
        admitted.sort_unstable_by_key(|it| it.to_ns);
        admitted.iter().for_each(|it| exact.charge(it.to_ns, it.units));
        exact.level_at(at_ns).div_euclid(exact.per_unit().into()) >= i128::from(units)
    }

    /// `None` for slots, which keep nothing after their end.
    pub(crate) fn model(&self) -> Option<Exact> {
        Some(match (self.quota, self.window) {
            (Quota::TokenBucket { rate, burst } | Quota::LeakyBucket { rate, burst, .. }, _) => {
                Exact::bucket(*burst, *rate)
            }
            (Quota::FixedWindow { limit, .. }, Some((period_ns, offset_ns))) => {
                Exact::fixed_window(*limit, period_ns, offset_ns)
            }
            (Quota::SlidingWindow { limit, .. }, Some((period_ns, offset_ns))) => {
                Exact::sliding_window(*limit, period_ns, offset_ns)
            }
            (Quota::SlidingLog { limit, period_ns }, _) => Exact::sliding_log(*limit, *period_ns),
            _ => return None,
        })
    }
}

/// The units or slots of an unused bucket, or 0 if `quota` counts nothing.
#[deny(clippy::wildcard_enum_match_arm)]
pub fn capacity(quota: &Quota) -> u64 {
    match *quota {
        Quota::TokenBucket { burst, .. } | Quota::LeakyBucket { burst, .. } => burst,
        Quota::FixedWindow { limit, .. }
        | Quota::SlidingWindow { limit, .. }
        | Quota::SlidingLog { limit, .. }
        | Quota::Concurrency { limit, .. } => limit,
        Quota::Deny | Quota::Unlimited | Quota::Carried => 0,
        _ => unknown_variant(),
    }
}

/// The rate at which `quota` regains its units in the long run, unless a calendar or the callers
/// decide that.
pub(crate) fn refill_rate(quota: &Quota) -> Option<Rate> {
    match *quota {
        Quota::TokenBucket { rate, .. } | Quota::LeakyBucket { rate, .. } => Some(rate),
        Quota::FixedWindow { limit, window: Window::Period(period_ns) }
        | Quota::SlidingWindow { limit, period_ns }
        | Quota::SlidingLog { limit, period_ns } => Some(Rate { count: limit, period_ns }),
        _ => None,
    }
}

/// A standalone limiter for `plan` with room for any run. Its time 0 is the Unix time `unix_ns`.
pub(crate) fn standalone(plan: Plan, unix_ns: u64) -> Limiter {
    let (memory_bytes, when_full) = (4 << 30, WhenFull::Deny);
    let store = StoreConfig::new(memory_bytes, [0; 16]).with_when_full(when_full);
    let limiter = Limiter::new(plan, store);
    limiter.set_wall(0, unix_ns);
    limiter
}

/// The time from `unix_ns` to the end of its calendar window. Only the limiter knows time zones.
fn window_left_ns(quota: &Quota, unix_ns: u64) -> u64 {
    let plan = Plan::compile(vec![Limit::new("calendar", quota.clone())], Unmatched::Deny);
    let limiter = standalone(plan.expect("the quota has compiled before"), unix_ns);
    let decision = limiter.decide(0, &Request::check(b"", b"key")).expect("a valid request");
    decision.verdict.reset_after.to_ns()
}

/// The most units that lie wholly in one window of this length. The interval from a to b lies in
/// every window that starts between b - length and a.
pub fn most_within(units: &[DecisionInterval], length_ns: u64) -> u64 {
    let mut edges = Vec::with_capacity(2 * units.len());
    for unit in units.iter().filter(|unit| unit.to_ns - unit.from_ns <= length_ns) {
        let (from_ns, to_ns) = (i128::from(unit.from_ns), i128::from(unit.to_ns));
        // Windows include both ends, so at equal times a start sorts before an end.
        edges.push((to_ns - i128::from(length_ns), false, unit.units));
        edges.push((from_ns, true, unit.units));
    }
    highest(edges)
}

/// The highest sum of the units that have begun and not ended. An edge is its time, whether it is
/// an end, and its units.
fn highest(mut edges: Vec<(i128, bool, u64)>) -> u64 {
    edges.sort_unstable();
    let (mut inside, mut most) = (0_i128, 0);
    for (_, is_end, units) in edges {
        inside += if is_end { -i128::from(units) } else { units.into() };
        most = most.max(inside);
    }
    most.try_into().unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use limiter::{Calendar, CalendarSpan};

    use super::*;

    /// Ten seconds before a midnight of UTC.
    const UNIX_NS: u64 = (20_000 * 86_400 - 10) * NS_PER_S;

    /// Returns the overshoot, and the first possible denial in ms. A check is from, to and units.
    fn judged(quota: &Quota, checks: &[(u64, u64, u64)]) -> (f64, Option<u64>) {
        let interval = |&(from, to, units): &(u64, u64, u64)| DecisionInterval {
            from_ns: from * NS_PER_MS,
            to_ns: to * NS_PER_MS,
            units,
        };
        let checks: Vec<_> = checks.iter().map(interval).collect();
        let exact = ExactQuota::new(quota, UNIX_NS);
        (exact.overshoot(&checks), exact.first_possible_denial_ns(&checks).map(|ns| ns / NS_PER_MS))
    }

    #[test]
    fn a_slow_reply_neither_proves_an_overshoot_nor_rules_out_a_denial() {
        let quota = Rate::per_second(10).into();
        assert_eq!(judged(&quota, &[(0, 0, 10), (500, 500, 5)]), (0.0, None));
        assert_eq!(judged(&quota, &[(0, 0, 10), (300, 300, 5)]), (2.0, Some(300)));
        assert_eq!(judged(&quota, &[(0, 0, 10), (300, 500, 5)]), (0.0, Some(300)));
    }

    #[test]
    fn a_calendar_window_ends_at_its_midnight() {
        let window = |zone| Window::Calendar(Calendar::new(CalendarSpan::Day, zone).unwrap());
        let checks = [(9_000, 9_001, 10), (11_000, 11_001, 10)];
        let of_zone =
            |zone| judged(&Quota::FixedWindow { limit: 10, window: window(zone) }, &checks);
        assert_eq!(of_zone("UTC"), (0.0, None));
        assert_eq!(of_zone("Asia/Tokyo"), (10.0, Some(11_000)));
    }

    #[test]
    fn logs_and_sliding_windows_remember_the_last_period() {
        let (limit, period_ns, checks) = (10, NS_PER_S, [(900, 900, 10), (1_500, 1_500, 8)]);
        assert_eq!(judged(&Quota::SlidingLog { limit, period_ns }, &checks), (8.0, Some(1_500)));
        assert_eq!(judged(&Quota::SlidingWindow { limit, period_ns }, &checks), (3.0, Some(1_500)));
    }

    #[test]
    fn slots_count_while_they_overlap() {
        let quota = Quota::Concurrency { limit: 2, lease_ns: NS_PER_S };
        assert_eq!(judged(&quota, &[(0, 5, 1), (1, 9, 1), (6, 9, 1)]), (0.0, None));
        assert_eq!(judged(&quota, &[(0, 7, 1), (1, 9, 1), (6, 9, 1)]), (1.0, Some(6)));
    }
}
