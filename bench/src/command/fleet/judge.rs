//! Judges a run by the answers that its clients got, next to an exact token bucket. It does no I/O.
//!
//! `bench::exact` is the judge, as in `rlnode bench`. This module adds up its findings for all keys.

use std::collections::BTreeMap;

use bench::exact::{Demand, ExactQuota};
use bench::histogram::TimeHistogram;
use bench::units::{ms, percent};
use lab::worst_window::DecisionInterval;
use limiter::Rate;
use serde::Serialize;
use sim::exact::Exact;

use super::traffic::{KeyPattern, TrafficSchedule};
use crate::traffic::SendFigures;
use crate::traffic::playback::FrameRecord;

/// The figures of one run, as its clients saw it.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct ClientFigures {
    /// How well the generator kept to the schedule.
    pub(super) sending: SendFigures,
    /// Checks that were admitted or denied.
    pub(super) decided: u64,
    /// Checks that were decided while members were missing.
    pub(super) apart: u64,
    /// The checks that `rlnode bench` calls honest. That depends only on the times of sending.
    pub(super) honest_as_sent: DeniedChecks,
    /// The checks of keys that an exact limiter never denies, wherever between sending and receipt
    /// it decides. Slow answers can remove a key from here.
    pub(super) honest: DeniedChecks,
    /// The same for each pattern.
    pub(super) honest_by_pattern: BTreeMap<KeyPattern, DeniedChecks>,
    /// The checks of keys that an exact limiter never denies at the send times, but that are not
    /// honest at every possible time of decision.
    pub(super) borderline: DeniedChecks,
    /// Units above burst + rate × time in the worst window of the worst key, or 0. A decision
    /// counts only in windows that certainly contain it.
    pub(super) overshoot_units: f64,
    /// The same, timing each decision by the receipt of its reply.
    pub(super) overshoot_units_by_receipt: f64,
    /// The admitted units, in percent of those that an exact limiter admits at the send times.
    pub(super) utilisation_percent: f64,
    /// The median time from sending a check to its reply.
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
}

/// Decided checks, and the denials among them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct DeniedChecks {
    pub(super) checks: u64,
    pub(super) denied: u64,
}

/// A check that was sent.
#[derive(Clone, Copy, Debug)]
struct SentCheck {
    cost: u64,
    sent_ns: u64,
    /// The time of receipt and whether the check was admitted, if a decision arrived.
    decision: Option<(u64, bool)>,
}

impl ClientFigures {
    /// Evaluates one record per frame, under a bucket whose burst is the count of `rate`.
    pub(super) fn of(rate: Rate, schedule: &TrafficSchedule, seen: &[FrameRecord]) -> Self {
        let mut figures = Self {
            sending: SendFigures::of(&schedule.frames, seen),
            apart: seen.iter().map(|seen| seen.answered.apart).sum(),
            ..Self::default()
        };
        let (mut admitted_units, mut exact_units) = (0, 0);
        let mut latency = TimeHistogram::new();
        for (key, checks) in by_key(schedule, seen) {
            let (mut denials, mut admitted) = (DeniedChecks::default(), Vec::new());
            let (mut exact, mut is_within) = (Exact::bucket(rate.count, rate), true);
            for &SentCheck { cost, sent_ns, decision } in &checks {
                let Some((received_ns, is_admitted)) = decision else { continue };
                latency.record(received_ns - sent_ns);
                denials.add(DeniedChecks { checks: 1, denied: u64::from(!is_admitted) });
                if is_admitted {
                    admitted_units += cost;
                    admitted.push(DecisionInterval {
                        from_ns: sent_ns,
                        to_ns: received_ns,
                        units: cost,
                    });
                }
                match exact.try_spend(sent_ns, cost) {
                    true => exact_units += cost,
                    false => is_within = false,
                }
            }
            figures.honest_as_sent.add(honest_as_sent(rate, &checks));
            figures.decided += denials.checks;
            if is_honest(rate, &checks) {
                figures.honest.add(denials);
                figures.honest_by_pattern.entry(schedule.pattern(key)).or_default().add(denials);
            } else if is_within {
                figures.borderline.add(denials);
            }
            figures.note_overshoot(rate, admitted);
        }
        Self {
            utilisation_percent: percent(admitted_units, exact_units),
            p50_ms: ms(latency.at(0.5)),
            p99_ms: ms(latency.at(0.99)),
            ..figures
        }
    }

    /// The checks of all honest bursts.
    pub(super) fn bursts(&self) -> DeniedChecks {
        let mut sum = DeniedChecks::default();
        let patterns = KeyPattern::BURSTS.iter().filter_map(|it| self.honest_by_pattern.get(it));
        patterns.for_each(|&denials| sum.add(denials));
        sum
    }

    /// Keeps the overshoot of one key's admitted units, if it is the worst so far.
    fn note_overshoot(&mut self, rate: Rate, mut units: Vec<DecisionInterval>) {
        let overshoot = |units: &[_]| ExactQuota::new(&rate.into(), 0).overshoot(units);
        self.overshoot_units = self.overshoot_units.max(overshoot(&units));
        units.iter_mut().for_each(|unit| unit.from_ns = unit.to_ns);
        self.overshoot_units_by_receipt = self.overshoot_units_by_receipt.max(overshoot(&units));
    }
}

impl DeniedChecks {
    /// The denials in percent of the checks, or 0 if there are no checks.
    pub(super) fn percent(self) -> f64 {
        percent(self.denied, self.checks.max(1))
    }

    fn add(&mut self, other: Self) {
        self.checks += other.checks;
        self.denied += other.denied;
    }
}

/// Groups the sent checks by key, in the order of sending.
fn by_key(schedule: &TrafficSchedule, seen: &[FrameRecord]) -> BTreeMap<u64, Vec<SentCheck>> {
    let mut by_key = BTreeMap::<u64, Vec<SentCheck>>::new();
    for (frame, seen) in schedule.frames.iter().zip(seen) {
        let Some(sent_ns) = seen.sent_ns else { continue };
        let received_ns = seen.received_ns.filter(|_| seen.answered.failed == 0);
        let decision = received_ns.map(|received_ns| (received_ns, seen.answered.allowed > 0));
        by_key.entry(frame.key).or_default().push(SentCheck {
            cost: frame.cost,
            sent_ns,
            decision,
        });
    }
    by_key
}

/// The decided `checks` of one key that were honest when it sent them.
fn honest_as_sent(rate: Rate, checks: &[SentCheck]) -> DeniedChecks {
    let demands =
        checks.iter().map(|it| Demand { sent_ns: it.sent_ns, units: it.cost, hold_ns: None });
    let until_ns = ExactQuota::new(&rate.into(), 0).honest_until_ns(demands, 0);
    let decisions = checks.iter().filter(|it| it.sent_ns < until_ns).filter_map(|it| it.decision);
    let denials = decisions.clone().filter(|(_, is_admitted)| !is_admitted);
    DeniedChecks { checks: decisions.count() as u64, denied: denials.count() as u64 }
}

/// Whether an exact bucket admits all `checks`, whenever it decides each between sending and receipt.
fn is_honest(rate: Rate, checks: &[SentCheck]) -> bool {
    let interval = |check: &SentCheck| DecisionInterval {
        from_ns: check.sent_ns,
        to_ns: check.decision.map_or(u64::MAX, |(received_ns, _)| received_ns),
        units: check.cost,
    };
    let asked: Vec<_> = checks.iter().map(interval).collect();
    ExactQuota::new(&rate.into(), 0).first_possible_denial_ns(&asked).is_none()
}

#[cfg(test)]
mod tests {
    use bench::clock::{NS_PER_MS, NS_PER_S};
    use rng::Rng;

    use super::*;
    use crate::traffic::codec::ReplyCounts;
    use crate::traffic::playback::ScheduledFrame;

    /// A burst of 2, and one unit every 500 ms.
    const RATE: Rate = Rate { count: 2, period_ns: NS_PER_S };

    /// A check's key, cost, times of sending and receipt in ms, and decision, if any.
    type Check = (u64, u64, u64, u64, Option<bool>);

    fn judge_in(mut schedule: TrafficSchedule, checks: &[Check]) -> ClientFigures {
        let mut seen = Vec::new();
        for &(key, cost, sent_ms, received_ms, decision) in checks {
            let frame = ScheduledFrame::single(sent_ms * NS_PER_MS, 0, key);
            schedule.frames.push(ScheduledFrame { cost, ..frame });
            let [allowed, denied] = [true, false].map(|it| u64::from(decision == Some(it)));
            seen.push(FrameRecord {
                sent_ns: Some(frame.at_ns),
                received_ns: decision.map(|_| received_ms * NS_PER_MS),
                answered: ReplyCounts { allowed, denied, ..ReplyCounts::default() },
            });
        }
        ClientFigures::of(RATE, &schedule, &seen)
    }

    fn judge(checks: &[Check]) -> ClientFigures {
        judge_in(TrafficSchedule::default(), checks)
    }

    #[test]
    fn only_denials_of_keys_within_their_limit_are_needless() {
        let (yes, no) = (Some(true), Some(false));
        let within = [(0, 1, 0, 1, yes), (0, 1, 2, 3, no)];
        let above = [(1, 1, 4, 5, yes), (1, 1, 6, 7, no), (1, 1, 8, 9, no)];
        let figures = judge(&[&within[..], &above].concat());
        assert_eq!(figures.honest, DeniedChecks { checks: 2, denied: 1 });
        assert_eq!((figures.borderline.checks, figures.decided), (0, 5));
        assert!((figures.utilisation_percent - 50.0).abs() < 1e-9);
    }

    #[test]
    fn a_denial_that_timing_can_explain_is_borderline() {
        let after = |received_ms| {
            judge(&[(0, 2, 0, received_ms, Some(true)), (0, 1, 510, 511, Some(false))])
        };
        let one_of_two = DeniedChecks { checks: 2, denied: 1 };
        assert_eq!((after(10).honest, after(10).borderline.checks), (one_of_two, 0));
        assert_eq!((after(11).honest.checks, after(11).borderline), (0, one_of_two));
        assert_eq!([10, 11, 900].map(|ms| after(ms).honest_as_sent), [one_of_two; 3]);
    }

    #[test]
    fn a_slow_denial_within_the_burst_is_needless() {
        let mut schedule = TrafficSchedule::default();
        let key = schedule.new_key(KeyPattern::LargeCost);
        let figures =
            judge_in(schedule, &[(key, 2, 0, 900, Some(false)), (0, 1, 1, 2, Some(true))]);
        assert_eq!(figures.honest, DeniedChecks { checks: 2, denied: 1 });
        assert_eq!(figures.bursts(), DeniedChecks { checks: 1, denied: 1 });
        assert!((figures.p99_ms - 900.0).abs() < 1.0);
    }

    #[test]
    fn an_unanswered_check_may_have_taken_its_units_at_any_time() {
        let figures = judge(&[(0, 2, 0, 0, None), (0, 1, 5000, 5001, Some(false))]);
        assert_eq!((figures.honest.checks, figures.borderline.denied), (0, 1));
        assert_eq!(figures.sending.undecided(), 1);
    }

    #[test]
    fn the_overshoot_is_that_of_the_worst_key() {
        let yes = Some(true);
        let figures = judge(&[
            (0, 2, 0, 250, yes),
            (1, 2, 0, 0, yes),
            (1, 1, 0, 0, yes),
            (0, 2, 1, 250, yes),
        ]);
        // Key 0 took four units within 250 ms, in which half a unit refills.
        assert!((figures.overshoot_units - 1.5).abs() < 1e-9, "{figures:?}");
        assert!((figures.overshoot_units_by_receipt - 2.0).abs() < 1e-9);
        assert!(judge(&[(0, 2, 0, 1, yes), (1, 2, 0, 1, yes)]).overshoot_units.abs() < 1e-9);
    }

    #[test]
    fn honesty_matches_a_search_of_all_timings() {
        const CHECKS: u32 = 4;
        let rate = Rate { count: 3, period_ns: 6 };
        let mut verdicts = [0; 2];
        for seed in 0..300 {
            let mut rng = Rng::new(seed);
            let mut sent_ns = 0;
            let checks = [(); CHECKS as usize].map(|()| {
                sent_ns += rng.below(7);
                let decision = Some((sent_ns + rng.below(4), true));
                SentCheck { cost: 1 + rng.below(2), sent_ns, decision }
            });
            let admits_all = |timing: u64| {
                let decide = |(place, check): (u32, &SentCheck)| {
                    let at_ns = check.sent_ns + timing / 4_u64.pow(place) % 4;
                    (at_ns.min(check.decision.unwrap().0), check.cost)
                };
                let mut decisions: Vec<_> = (0..).zip(&checks).map(decide).collect();
                decisions.sort_unstable();
                let mut exact = Exact::bucket(rate.count, rate);
                decisions.into_iter().all(|(at_ns, cost)| exact.try_spend(at_ns, cost))
            };
            let expected = (0..4_u64.pow(CHECKS)).all(admits_all);
            assert_eq!(is_honest(rate, &checks), expected, "seed {seed}");
            verdicts[usize::from(expected)] += 1;
        }
        assert!(verdicts.iter().all(|&count| count > 30), "{verdicts:?}");
    }
}
