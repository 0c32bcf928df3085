//! Computes the figures of a run from its records and from the central limiter's decisions. It does
//! no I/O.

use load_test::clock::NS_PER_MS;
use load_test::convert::to_usize;
use load_test::histogram::TimeHistogram;
use load_test::units::{ms, percent};
use serde::Serialize;

use super::excess::OvershootFigures;
use super::schedule::{WorkloadSpec, keys};
use crate::traffic::SendFigures;
use crate::traffic::playback::{FrameRecord, ScheduledFrame};

/// A slower reply counts as a wait. An immediate reply takes a few tenths of this.
const WAITED_NS: u64 = NS_PER_MS;

/// The figures of one run, as the client saw it.
#[derive(Clone, Debug, Serialize)]
pub(super) struct RunFigures {
    /// How well the generator kept to the schedule.
    pub(super) sending: SendFigures,
    /// The overshoot.
    pub(super) excess: OvershootFigures,
    /// The utilisation.
    pub(super) usage: UtilisationFigures,
    /// The latency of replies.
    pub(super) waits: Waits,
    /// The timing of each burst.
    pub(super) bursts: Vec<BurstTiming>,
    /// The counts of each node.
    pub(super) nodes: Vec<NodeChecks>,
    /// Checks that were decided while members were missing.
    pub(super) apart: u64,
}

/// Compares the admitted checks with an exact central limiter, which gets the answered requests at
/// their send times.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct UtilisationFigures {
    /// Checks admitted.
    pub(super) allowed: u64,
    /// Checks denied.
    pub(super) denied: u64,
    /// Checks that the central limiter admits.
    pub(super) central_allowed: u64,
    /// The utilisation: `allowed` in percent of `central_allowed`.
    pub(super) percent: f64,
    /// How many more checks the central limiter admits.
    pub(super) false_denials: u64,
    /// Checks denied because a node's share was used up.
    pub(super) share_denied: u64,
}

/// Latency from sending a frame to its reply. One reply answers all checks of a frame.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Waits {
    /// The median of the frames with an admitted check.
    pub(super) p50_ms: f64,
    /// Their p99.
    pub(super) p99_ms: f64,
    /// Their maximum.
    pub(super) max_ms: f64,
    /// Frames that took more than 1 ms, whatever their decisions.
    pub(super) waited: u64,
    /// The median of those frames.
    pub(super) waited_p50_ms: f64,
    /// Their p99.
    pub(super) waited_p99_ms: f64,
}

/// How long a burst took to send and to decide.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct BurstTiming {
    /// Checks in the burst.
    pub(super) checks: u64,
    /// Checks admitted.
    pub(super) allowed: u64,
    /// From sending its first frame to sending its last.
    pub(super) sent_ms: f64,
    /// From sending its first frame to the last reply. All decisions fell within this time.
    pub(super) decided_ms: f64,
}

/// The checks of one node.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct NodeChecks {
    /// Scheduled.
    pub(super) asked: u64,
    /// Admitted.
    pub(super) allowed: u64,
    /// Denied.
    pub(super) denied: u64,
    /// Admitted by the central limiter.
    pub(super) central_allowed: u64,
}

impl RunFigures {
    /// Evaluates a run that began at the Unix time `unix_ns`, given one record per frame.
    pub(super) fn of(
        spec: &WorkloadSpec,
        unix_ns: u64,
        frames: &[ScheduledFrame],
        seen: &[FrameRecord],
    ) -> Self {
        let central = central(spec, unix_ns, frames, seen);
        let nodes = nodes(spec, frames, seen, &central);
        Self {
            sending: SendFigures::of(frames, seen),
            excess: OvershootFigures::of(spec, unix_ns, frames, seen),
            usage: usage(seen, &nodes),
            waits: waits(seen),
            bursts: spreads(frames, seen),
            nodes,
            apart: seen.iter().map(|seen| seen.answered.apart).sum(),
        }
    }
}

/// Returns how many checks of each frame the central limiter admits, for a run that began at the
/// Unix time `unix_ns`. It skips unanswered frames.
pub(super) fn central(
    spec: &WorkloadSpec,
    unix_ns: u64,
    frames: &[ScheduledFrame],
    seen: &[FrameRecord],
) -> Vec<u64> {
    let count = keys(frames).last().map_or(0, |last| last + 1);
    let count = to_usize(count);
    let mut buckets = vec![spec.exact(unix_ns); count];
    let mut order: Vec<usize> = (0..frames.len()).filter(|&at| is_answered(&seen[at])).collect();
    order.sort_by_key(|&at| seen[at].sent_ns);
    let mut passed = vec![0; frames.len()];
    for at in order {
        let sent_ns = seen[at].sent_ns.expect("an answered frame was sent");
        let exact = &mut buckets[to_usize(frames[at].key)];
        let checks = 0..decided(&seen[at]);
        passed[at] = checks.take_while(|_| exact.try_spend(sent_ns, 1)).count() as u64;
    }
    passed
}

fn is_answered(seen: &FrameRecord) -> bool {
    seen.sent_ns.is_some() && seen.received_ns.is_some()
}

fn decided(seen: &FrameRecord) -> u64 {
    seen.answered.allowed + seen.answered.denied
}

fn nodes(
    spec: &WorkloadSpec,
    frames: &[ScheduledFrame],
    seen: &[FrameRecord],
    central: &[u64],
) -> Vec<NodeChecks> {
    let mut nodes = vec![NodeChecks::default(); spec.members];
    for ((frame, seen), passed) in frames.iter().zip(seen).zip(central) {
        let node = &mut nodes[frame.node];
        node.asked += frame.checks;
        node.allowed += seen.answered.allowed;
        node.denied += seen.answered.denied;
        node.central_allowed += passed;
    }
    nodes
}

fn usage(seen: &[FrameRecord], nodes: &[NodeChecks]) -> UtilisationFigures {
    let allowed = nodes.iter().map(|node| node.allowed).sum();
    let central_allowed = nodes.iter().map(|node| node.central_allowed).sum();
    UtilisationFigures {
        allowed,
        denied: nodes.iter().map(|node| node.denied).sum(),
        central_allowed,
        percent: percent(allowed, central_allowed),
        false_denials: central_allowed.saturating_sub(allowed),
        share_denied: seen.iter().map(|seen| seen.answered.share).sum(),
    }
}

fn waits(seen: &[FrameRecord]) -> Waits {
    let (mut allowed, mut waited) = (TimeHistogram::new(), TimeHistogram::new());
    let mut count = 0;
    for seen in seen {
        let (Some(sent_ns), Some(received_ns)) = (seen.sent_ns, seen.received_ns) else { continue };
        let took_ns = received_ns.saturating_sub(sent_ns);
        if seen.answered.allowed > 0 {
            allowed.record(took_ns);
        }
        if took_ns > WAITED_NS {
            waited.record(took_ns);
            count += 1;
        }
    }
    Waits {
        p50_ms: ms(allowed.at(0.5)),
        p99_ms: ms(allowed.at(0.99)),
        max_ms: ms(allowed.at(1.0)),
        waited: count,
        waited_p50_ms: ms(waited.at(0.5)),
        waited_p99_ms: ms(waited.at(0.99)),
    }
}

fn spreads(frames: &[ScheduledFrame], seen: &[FrameRecord]) -> Vec<BurstTiming> {
    let numbers: std::collections::BTreeSet<_> =
        frames.iter().filter_map(|frame| frame.burst).collect();
    let spread = |number| {
        let of_burst =
            || frames.iter().zip(seen).filter(move |(frame, _)| frame.burst == Some(number));
        let first_ns = of_burst().filter_map(|(_, seen)| seen.sent_ns).min()?;
        let last_ns = of_burst().filter_map(|(_, seen)| seen.sent_ns).max()?;
        let end_ns = of_burst().filter_map(|(_, seen)| seen.received_ns).max()?;
        Some(BurstTiming {
            checks: of_burst().map(|(frame, _)| frame.checks).sum(),
            allowed: of_burst().map(|(_, seen)| seen.answered.allowed).sum(),
            sent_ms: ms(last_ns - first_ns),
            decided_ms: ms(end_ns.saturating_sub(first_ns)),
        })
    };
    numbers.into_iter().filter_map(spread).collect()
}

#[cfg(test)]
mod tests {
    use sim::SimAlgorithm;

    use super::super::schedule::LimitParameters;
    use super::super::workload::Workload;
    use super::*;
    use crate::traffic::codec::ReplyCounts;

    fn spec(workload: Workload) -> WorkloadSpec {
        let limit = LimitParameters { per_s: 10, burst: 5 };
        let algorithm = SimAlgorithm::TokenBucket;
        WorkloadSpec { workload, members: 2, algorithm, limit, load_permille: 1000, seconds: 1 }
    }

    fn frame(node: usize, at_ms: u64, checks: u64) -> ScheduledFrame {
        ScheduledFrame { at_ns: at_ms * NS_PER_MS, node, key: 0, checks, burst: None }
    }

    fn seen(sent_ms: u64, received_ms: u64, allowed: u64, denied: u64) -> FrameRecord {
        FrameRecord {
            sent_ns: Some(sent_ms * NS_PER_MS),
            received_ns: Some(received_ms * NS_PER_MS),
            answered: ReplyCounts { allowed, denied, ..ReplyCounts::default() },
        }
    }

    #[test]
    fn the_central_limiter_gets_answered_checks_at_their_send_times() {
        let frames = [frame(0, 0, 4), frame(1, 1, 9), frame(0, 2, 4), frame(1, 1500, 3)];
        let lost = FrameRecord { received_ns: None, ..seen(1, 1, 0, 0) };
        // The third was sent before the first.
        let all = [seen(3, 4, 4, 0), lost, seen(2, 3, 0, 4), seen(1500, 1501, 2, 1)];
        let spec = spec(Workload::Steady);
        assert_eq!(central(&spec, 0, &frames, &all), [1, 0, 4, 3]);
        let figures = RunFigures::of(&spec, 0, &frames, &all);
        let usage = figures.usage;
        assert_eq!((usage.allowed, usage.denied, usage.central_allowed), (6, 5, 8));
        assert_eq!(usage.false_denials, 2);
        assert!((usage.percent - 75.0).abs() < 1e-9);
        assert_eq!((figures.sending.asked, figures.sending.unanswered), (20, 9));
        assert_eq!((figures.nodes[1].asked, figures.nodes[1].allowed), (12, 2));
    }

    #[test]
    fn overshoot_causes_no_false_denials() {
        let figures =
            RunFigures::of(&spec(Workload::Steady), 0, &[frame(0, 0, 9)], &[seen(0, 1, 7, 2)]);
        assert_eq!(figures.usage.false_denials, 0);
        assert!((figures.usage.percent - 140.0).abs() < 1e-9);
    }

    #[test]
    fn reports_late_and_unsent_checks() {
        let frames = [frame(0, 0, 2), frame(0, 10, 3), frame(0, 20, 4)];
        let never = FrameRecord::default();
        let figures = RunFigures::of(
            &spec(Workload::Steady),
            0,
            &frames,
            &[seen(1, 2, 2, 0), seen(30, 31, 3, 0), never],
        );
        let sending = figures.sending;
        assert_eq!((sending.asked, sending.in_time, sending.unsent), (9, 2, 4));
        assert!((sending.late_max_ms - 20.0).abs() < 0.1);
    }

    #[test]
    fn reports_latency_of_admitted_and_of_slow_frames() {
        let frames = [frame(0, 0, 1), frame(0, 0, 1), frame(0, 0, 1)];
        let all = [seen(0, 1, 1, 0), seen(0, 4, 1, 0), seen(0, 6, 0, 1)];
        let waits = RunFigures::of(&spec(Workload::Steady), 0, &frames, &all).waits;
        assert_eq!(waits.waited, 2);
        assert!((waits.max_ms - 4.0).abs() < 0.1 && (waits.waited_p99_ms - 6.0).abs() < 0.1);
    }

    #[test]
    fn a_burst_is_spread_from_its_first_frame_to_its_last_answer() {
        let part = |at_ms| ScheduledFrame { burst: Some(1), ..frame(0, at_ms, 2) };
        let figures = RunFigures::of(
            &spec(Workload::Burst),
            0,
            &[part(0), part(0), frame(0, 0, 9)],
            &[seen(1, 2, 2, 0), seen(3, 7, 0, 2), seen(0, 90, 9, 0)],
        );
        let [spread] = figures.bursts.as_slice() else { panic!("{figures:?}") };
        assert_eq!((spread.checks, spread.allowed), (4, 2));
        assert!((spread.sent_ms - 2.0).abs() < 1e-9 && (spread.decided_ms - 6.0).abs() < 1e-9);
    }
}
