//! Computes the overshoot in the worst window of any length, and of some fixed lengths. Each key
//! has its own bucket, so a window covers one key.

use std::collections::BTreeMap;

use lab::worst_window::{DecisionInterval, RateBound, WindowSearch};
use load_test::clock::NS_PER_S;
use load_test::convert::to_usize;
use load_test::exact::{ExactQuota, most_within};
use serde::Serialize;

use super::schedule::{LimitParameters, WorkloadSpec};
use crate::traffic::playback::{FrameRecord, ScheduledFrame};

/// Window lengths that are reported separately, in seconds.
const FIXED_S: [u64; 3] = [1, 10, 60];

/// The overshoot of a run.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct OvershootFigures {
    /// The worst window, counting only decisions that certainly fell inside it. `None` means that
    /// no check was admitted.
    pub(super) certain: Option<WindowOvershoot>,
    /// The worst window, timing each decision by the receipt of its reply.
    pub(super) by_receipt: Option<WindowOvershoot>,
    /// The worst window of each fixed length, counted like `certain`.
    pub(super) fixed: Vec<FixedLengthOvershoot>,
}

/// The window with the largest overshoot.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct WindowOvershoot {
    /// Its length.
    pub(super) window_s: f64,
    /// Units admitted in the window.
    pub(super) passed: u64,
    /// Units above burst + rate × length. Negative if the window stayed below the limit.
    pub(super) units: f64,
    /// The same in percent of the burst.
    pub(super) percent_of_burst: f64,
}

/// The worst window of a fixed length.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct FixedLengthOvershoot {
    /// Its length.
    pub(super) seconds: u64,
    /// Units admitted in the window.
    pub(super) passed: u64,
    /// Burst + rate x length.
    pub(super) may_pass: u64,
    /// The overshoot in percent of `may_pass`. Negative if the window stayed below the limit.
    pub(super) percent: f64,
}

impl OvershootFigures {
    /// Computes the overshoot of the worst key, for a run that began at the Unix time `unix_ns`.
    pub(super) fn of(
        spec: &WorkloadSpec,
        unix_ns: u64,
        frames: &[ScheduledFrame],
        seen: &[FrameRecord],
    ) -> Self {
        let limit = spec.limit;
        let over = |units: &[DecisionInterval]| match spec.algorithm.is_bucket() {
            true => over(limit, units),
            false => in_period(spec, unix_ns, units),
        };
        // Only buckets bound every window by burst + rate × length.
        let is_of_length = |length: &u64| spec.algorithm.is_bucket() && *length <= spec.seconds;
        let mut excess = Self::default();
        for units in by_key(frames, seen).values() {
            let received: Vec<_> = units
                .iter()
                .map(|unit| DecisionInterval { from_ns: unit.to_ns, ..*unit })
                .collect();
            excess.certain = worse(excess.certain, over(units));
            excess.by_receipt = worse(excess.by_receipt, over(&received));
            for seconds in FIXED_S.into_iter().filter(is_of_length) {
                let fixed = fixed(limit, units, seconds);
                match excess.fixed.iter_mut().find(|other| other.seconds == seconds) {
                    Some(other) if other.passed >= fixed.passed => {}
                    Some(other) => *other = fixed,
                    None => excess.fixed.push(fixed),
                }
            }
        }
        excess
    }
}

/// Groups the admitted units by key.
fn by_key(frames: &[ScheduledFrame], seen: &[FrameRecord]) -> BTreeMap<u64, Vec<DecisionInterval>> {
    let mut by_key: BTreeMap<u64, Vec<DecisionInterval>> = BTreeMap::new();
    for (frame, seen) in frames.iter().zip(seen) {
        if let (Some(from_ns), Some(to_ns)) = (seen.sent_ns, seen.received_ns) {
            let count = to_usize(seen.answered.allowed);
            let units = std::iter::repeat_n(DecisionInterval { from_ns, to_ns, units: 1 }, count);
            by_key.entry(frame.key).or_default().extend(units);
        }
    }
    by_key
}

fn over(limit: LimitParameters, units: &[DecisionInterval]) -> Option<WindowOvershoot> {
    let bound = RateBound::per_second(limit.per_s, limit.burst);
    let window = WindowSearch::of_intervals(&bound, units)?;
    let units = bound.overshoot(&window) as f64 / bound.ticks(1) as f64;
    Some(WindowOvershoot {
        window_s: window.length_ns() as f64 / NS_PER_S as f64,
        passed: u64::try_from(window.units).expect("intervals have no refunds"),
        units,
        percent_of_burst: units * 100.0 / limit.burst as f64,
    })
}

/// A lower bound of the overshoot of a window or log. Admitted units are rounded down.
fn in_period(
    spec: &WorkloadSpec,
    unix_ns: u64,
    units: &[DecisionInterval],
) -> Option<WindowOvershoot> {
    let (burst, quota) = (spec.limit.burst as f64, spec.quota());
    let above = ExactQuota::new(&quota, unix_ns).overshoot(units);
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a count of units")]
    let passed = (burst + above) as u64;
    (above > -burst).then(|| WindowOvershoot {
        window_s: spec.period_ns() as f64 / NS_PER_S as f64,
        passed,
        units: above,
        percent_of_burst: above * 100.0 / burst,
    })
}

fn worse(one: Option<WindowOvershoot>, other: Option<WindowOvershoot>) -> Option<WindowOvershoot> {
    match (one, other) {
        (Some(one), Some(other)) if one.units >= other.units => Some(one),
        (one, other) => other.or(one),
    }
}

/// The worst window of this length, counting only decisions that certainly fell inside it.
fn fixed(limit: LimitParameters, units: &[DecisionInterval], seconds: u64) -> FixedLengthOvershoot {
    let passed = most_within(units, seconds * NS_PER_S);
    let may_pass = limit.burst.saturating_add(limit.per_s.saturating_mul(seconds));
    let percent = (passed as f64 - may_pass as f64) * 100.0 / may_pass as f64;
    FixedLengthOvershoot { seconds, passed, may_pass, percent }
}

#[cfg(test)]
mod tests {
    use load_test::clock::NS_PER_MS;
    use rng::Rng;
    use sim::SimAlgorithm;

    use super::super::workload::Workload;
    use super::*;
    use crate::traffic::codec::ReplyCounts;

    fn spec(per_s: u64, burst: u64) -> WorkloadSpec {
        let limit = LimitParameters { per_s, burst };
        let (workload, algorithm) = (Workload::Steady, SimAlgorithm::TokenBucket);
        WorkloadSpec { workload, members: 1, algorithm, limit, load_permille: 1000, seconds: 1 }
    }

    fn frame(key: u64) -> ScheduledFrame {
        ScheduledFrame { at_ns: 0, node: 0, key, checks: 9, burst: None }
    }

    fn seen(from_ms: u64, to_ms: u64, allowed: u64) -> FrameRecord {
        FrameRecord {
            sent_ns: Some(from_ms * NS_PER_MS),
            received_ns: Some(to_ms * NS_PER_MS),
            answered: ReplyCounts { allowed, denied: 9 - allowed, ..ReplyCounts::default() },
        }
    }

    #[test]
    fn units_count_only_in_windows_that_certainly_contain_them() {
        let spec = spec(100, 5);
        let frames = [frame(0), frame(0), frame(0)];
        // 5 units at once, and 3 more within 20 ms, in which 2 refill. The last frame has no reply.
        let unanswered = FrameRecord { received_ns: None, ..seen(0, 0, 9) };
        let excess =
            OvershootFigures::of(&spec, 0, &frames, &[seen(0, 1, 5), seen(8, 20, 3), unanswered]);
        let certain = excess.certain.unwrap();
        assert_eq!((certain.passed, certain.window_s), (8, 0.020));
        assert!(
            (certain.units - 1.0).abs() < 1e-9 && (certain.percent_of_burst - 20.0).abs() < 1e-6
        );
        // By receipt it was 19 ms.
        assert!((excess.by_receipt.unwrap().units - 1.1).abs() < 1e-9);
        assert_eq!(excess.fixed.len(), 1);
        assert_eq!((excess.fixed[0].passed, excess.fixed[0].may_pass), (8, 105));
    }

    #[test]
    fn keys_are_not_added_up() {
        let all = [seen(0, 1, 5), seen(0, 1, 6)];
        let excess = OvershootFigures::of(&spec(1, 5), 0, &[frame(0), frame(1)], &all);
        assert_eq!(excess.certain.unwrap().passed, 6);
        assert!((excess.certain.unwrap().units - 0.999).abs() < 1e-9);
        assert_eq!(excess.fixed[0].passed, 6);
    }

    #[test]
    fn there_is_no_worst_window_without_admissions() {
        for algorithm in SimAlgorithm::ALL {
            let spec = WorkloadSpec { algorithm, ..spec(1, 1) };
            let excess = OvershootFigures::of(&spec, 0, &[frame(0)], &[seen(0, 1, 0)]);
            assert!(excess.certain.is_none() && excess.by_receipt.is_none());
        }
    }

    /// The overshoot in units, certain and by receipt, under a limit of 5 per 50 ms.
    fn of_five(algorithm: SimAlgorithm, unix_ms: u64, seen: &[FrameRecord]) -> (f64, f64) {
        let spec = WorkloadSpec { algorithm, ..spec(100, 5) };
        let frames = vec![frame(0); seen.len()];
        let excess = OvershootFigures::of(&spec, unix_ms * NS_PER_MS, &frames, seen);
        assert!(excess.fixed.is_empty(), "fixed lengths apply only to buckets");
        (excess.certain.unwrap().units, excess.by_receipt.unwrap().units)
    }

    #[test]
    fn a_fixed_window_counts_only_certain_decisions() {
        // By receipt all eight are in the window from 50 ms on; three may have been in the one
        // before.
        let seen = [seen(45, 51, 3), seen(52, 53, 5), seen(110, 111, 4)];
        assert_eq!(of_five(SimAlgorithm::FixedWindow, 0, &seen), (0.0, 3.0));
        // The run begins 10 ms into a window: now all eight are in one.
        assert_eq!(of_five(SimAlgorithm::FixedWindow, 10, &seen), (3.0, 3.0));
    }

    #[test]
    fn a_sliding_window_weighs_the_previous_window() {
        let seen = [seen(10, 11, 5), seen(60, 75, 4)];
        // 5 x 25 / 50, rounded down, + 4 - 5.
        assert_eq!(of_five(SimAlgorithm::SlidingWindow, 0, &seen), (1.0, 1.0));
    }

    #[test]
    fn a_log_counts_units_less_than_a_period_apart() {
        let apart = |ms: u64| [seen(10, 10, 5), seen(10 + ms, 10 + ms, 1)];
        assert_eq!(of_five(SimAlgorithm::SlidingLog, 0, &apart(49)), (1.0, 1.0));
        assert_eq!(of_five(SimAlgorithm::SlidingLog, 0, &apart(50)), (0.0, 0.0));
        // The second reply came too late to prove that both decisions fell in one period.
        let late = [seen(10, 10, 5), seen(50, 60, 1)];
        assert_eq!(of_five(SimAlgorithm::SlidingLog, 0, &late).0, 0.0);
    }

    #[test]
    fn most_within_matches_a_brute_force_search() {
        for seed in 0..200 {
            let mut rng = Rng::new(seed);
            let units: Vec<_> = (0..1 + rng.below(40))
                .map(|_| {
                    let from_ns = rng.below(100);
                    DecisionInterval { from_ns, to_ns: from_ns + rng.below(30), units: 1 }
                })
                .collect();
            let length_ns = 1 + rng.below(60);
            let count = |begin: i128| {
                let end = begin + i128::from(length_ns);
                let is_in = |unit: &&DecisionInterval| {
                    i128::from(unit.from_ns) >= begin && i128::from(unit.to_ns) <= end
                };
                units.iter().filter(is_in).count() as u64
            };
            let expected = (-60..200).map(count).max().unwrap();
            assert_eq!(most_within(&units, length_ns), expected, "{seed}");
        }
    }
}
