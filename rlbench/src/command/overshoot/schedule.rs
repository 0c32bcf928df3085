//! Draws the schedule of a run from a seed, so that every contender gets the same requests. It does
//! no I/O and reads no clock.

use std::collections::BTreeSet;

use load_test::clock::{NS_PER_MS, NS_PER_S};
use load_test::convert::to_usize;
use load_test::keys::draw_below;
use rng::Rng;
use serde::Serialize;
use sim::exact::Exact;
use sim::{LimitSpec, SimAlgorithm};

use super::workload::Workload;
use crate::traffic::playback::ScheduledFrame;

/// The most checks per frame. Bursts use full frames.
const FRAME_CHECKS_MAX: u64 = 64;
/// Above this rate, checks share frames. A frame takes about 15 µs of CPU at both ends, and the
/// nodes share the machine with the generator.
const FRAMES_PER_S_MAX: u64 = 4000;
/// How long a client stays with a node before it moves on.
const STAY_NS: u64 = NS_PER_S / 4;
/// An initial quiet time, so that the first request finds the nodes idle.
const LEAD_NS: u64 = NS_PER_S / 4;
/// The longest lead of a burst before a window's edge. Ten nodes decide a burst in half this time.
const EDGE_NS: u64 = 40 * NS_PER_MS;
/// The shortest interval between bursts, in which the nodes replicate their usage.
const BURST_EVERY_NS: u64 = NS_PER_S;

/// The parameters of a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct LimitParameters {
    /// The rate in units per second; at least 1.
    pub(crate) per_s: u64,
    /// The capacity in units; at least 1.
    pub(crate) burst: u64,
}

/// The inputs of a schedule.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WorkloadSpec {
    /// The pattern of the requests.
    pub(crate) workload: Workload,
    /// Nodes; at least 1.
    pub(crate) members: usize,
    /// The limit's algorithm.
    pub(crate) algorithm: SimAlgorithm,
    /// The limit. A window admits the burst and lasts burst / rate.
    pub(crate) limit: LimitParameters,
    /// The load in thousandths of the rate.
    pub(crate) load_permille: u64,
    /// The length of a run; at least 1.
    pub(crate) seconds: u64,
}

/// Draws a schedule, sorted by due time.
pub(crate) fn draw(spec: &WorkloadSpec, seed: u64) -> Vec<ScheduledFrame> {
    let mut builder = ScheduleBuilder { spec, rng: Rng::new(seed), frames: Vec::new(), bursts: 0 };
    let (end_ns, load) = (spec.seconds * NS_PER_S, spec.load());
    match spec.workload {
        Workload::Steady => builder.shared(0, end_ns, load, |_| 1),
        Workload::Rotating => builder.rotating(0, end_ns, load),
        Workload::Burst => builder.bursts(end_ns),
        Workload::WindowEdge => builder.edges(end_ns),
        Workload::Mixed => builder.mixed(end_ns),
    }
    let mut frames = builder.frames;
    frames.sort_by_key(|frame| frame.at_ns);
    frames
}

/// Keys of a schedule.
pub(crate) fn keys(frames: &[ScheduledFrame]) -> BTreeSet<u64> {
    frames.iter().map(|frame| frame.key).collect()
}

/// The k-th node has the weight `SKEW / k`. Every k from 1 to 16 divides it.
const SKEW: u64 = 720_720;

impl WorkloadSpec {
    /// The length of a window or period: burst / rate.
    pub(crate) fn period_ns(&self) -> u64 {
        let LimitParameters { per_s, burst } = self.limit;
        let ns = u128::from(burst) * u128::from(NS_PER_S) / u128::from(per_s.max(1));
        u64::try_from(ns).expect("the options bound the burst").max(1)
    }

    /// The quota of the limit.
    pub(super) fn quota(&self) -> limiter::Quota {
        let LimitParameters { per_s, burst } = self.limit;
        LimitSpec::balanced(burst, per_s, NS_PER_S).by(self.algorithm).quota()
    }

    /// An exact limiter for one key, for a run that begins at the Unix time `unix_ns`.
    pub(super) fn exact(&self, unix_ns: u64) -> Exact {
        let LimitParameters { per_s, burst } = self.limit;
        LimitSpec::balanced(burst, per_s, NS_PER_S).by(self.algorithm).exact(unix_ns)
    }

    /// The delay from the Unix time `unix_ns` to the start of a run. A workload that targets window
    /// edges starts on an edge.
    pub(super) fn begins_after_ns(&self, unix_ns: u64) -> u64 {
        match self.workload {
            Workload::WindowEdge => self.period_ns() - unix_ns % self.period_ns(),
            _ => 0,
        }
    }

    /// Checks per second over all nodes; at least 1.
    fn load(&self) -> u64 {
        scaled(self.limit.per_s, self.load_permille)
    }
}

fn scaled(rate: u64, permille: u64) -> u64 {
    (rate.saturating_mul(permille) / 1000).max(1)
}

/// A schedule being drawn.
struct ScheduleBuilder<'b> {
    spec: &'b WorkloadSpec,
    rng: Rng,
    frames: Vec<ScheduledFrame>,
    bursts: u64,
}

impl ScheduleBuilder<'_> {
    fn members(&self) -> u64 {
        self.spec.members as u64
    }

    fn any_node(&mut self) -> usize {
        let members = self.members();
        let node = draw_below(&mut self.rng, members);
        to_usize(node)
    }

    /// Adds a steady stream for one key at one node. Each frame falls at a random time within its
    /// slot.
    fn stream(&mut self, node: usize, (from_ns, to_ns): (u64, u64), checks_per_s: u64) {
        let checks = self.checks_in_frame(checks_per_s);
        let due_ns = |number: u64| {
            let passed = u128::from(number) * u128::from(checks) * u128::from(NS_PER_S);
            u64::try_from(passed / u128::from(checks_per_s.max(1))).expect("a run lasts minutes")
        };
        let (mut number, mut at_ns) = (0, from_ns);
        while at_ns < to_ns {
            number += 1;
            let next_ns = from_ns.saturating_add(due_ns(number));
            let drawn_ns = at_ns + draw_below(&mut self.rng, next_ns - at_ns);
            if drawn_ns < to_ns {
                self.frames
                    .push(ScheduledFrame { checks, ..ScheduledFrame::single(drawn_ns, node, 0) });
            }
            at_ns = next_ns;
        }
    }

    /// The batch size that keeps the total frame rate within [`FRAMES_PER_S_MAX`].
    fn checks_in_frame(&self, checks_per_s: u64) -> u64 {
        let all = checks_per_s.max(self.spec.load());
        all.div_ceil(FRAMES_PER_S_MAX).clamp(1, FRAME_CHECKS_MAX)
    }

    /// Adds a stream for each node, dividing the load by `weight`.
    fn shared(
        &mut self,
        from_ns: u64,
        to_ns: u64,
        checks_per_s: u64,
        weight: impl Fn(usize) -> u64,
    ) {
        let sum: u64 = (0..self.spec.members).map(&weight).sum();
        for node in 0..self.spec.members {
            let part = u128::from(checks_per_s) * u128::from(weight(node)) / u128::from(sum.max(1));
            // Every node gets at least one check per second.
            let part = u64::try_from(part).expect("a part is at most the whole load").max(1);
            self.stream(node, (from_ns, to_ns), part);
        }
    }

    fn rotating(&mut self, from_ns: u64, to_ns: u64, checks_per_s: u64) {
        let (mut node, mut at_ns) = (self.any_node(), from_ns);
        while at_ns < to_ns {
            let until_ns = (at_ns + STAY_NS).min(to_ns);
            self.stream(node, (at_ns, until_ns), checks_per_s);
            at_ns = until_ns;
            node = (node + 1) % self.spec.members;
        }
    }

    /// Adds `units` checks on every node at once, interleaving the nodes' frames.
    fn burst(&mut self, at_ns: u64, units: u64) {
        self.bursts += 1;
        let first = self.any_node();
        let mut left = units;
        while left > 0 {
            let checks = left.min(FRAME_CHECKS_MAX);
            left -= checks;
            for step in 0..self.spec.members {
                let node = (first + step) % self.spec.members;
                self.frames.push(ScheduledFrame {
                    at_ns,
                    node,
                    key: 0,
                    checks,
                    burst: Some(self.bursts),
                });
            }
        }
    }

    /// Adds a whole burst on every node whenever the bucket has refilled.
    fn bursts(&mut self, end_ns: u64) {
        let burst = self.spec.limit.burst;
        // Wait two periods, because the bucket must first repay any debt.
        let every_ns = self.spec.period_ns().saturating_mul(2).max(BURST_EVERY_NS);
        let mut at_ns = LEAD_NS;
        while at_ns < end_ns {
            // Randomise the phase relative to the sync rounds.
            let drawn_ns = at_ns + draw_below(&mut self.rng, every_ns / 4);
            self.burst(drawn_ns, burst);
            at_ns = at_ns.saturating_add(every_ns);
        }
    }

    /// Adds a whole burst on every node before and after a window's edge. Repeats this once those
    /// bursts no longer count.
    fn edges(&mut self, end_ns: u64) {
        let (burst, period_ns) = (self.spec.limit.burst, self.spec.period_ns());
        let every = BURST_EVERY_NS.div_ceil(period_ns).max(3);
        let mut edge_ns = period_ns.saturating_mul(EDGE_NS.div_ceil(period_ns));
        while edge_ns < end_ns {
            let before_ns = EDGE_NS - draw_below(&mut self.rng, EDGE_NS / 2);
            self.burst(edge_ns - before_ns, burst);
            let after_ns = 1 + draw_below(&mut self.rng, EDGE_NS / 2);
            self.burst(edge_ns + after_ns, burst);
            edge_ns = edge_ns.saturating_add(every.saturating_mul(period_ns));
        }
    }

    /// Adds three phases within the limit, in which every denial is an error, and two above it.
    fn mixed(&mut self, end_ns: u64) {
        let at = |tenth: u64| end_ns / 10 * tenth;
        let within = scaled(self.spec.limit.per_s, 900);
        self.shared(0, at(2), within, |_| 1);
        self.shared(at(2), at(4), within, |node| SKEW / (node as u64 + 1));
        self.stream(self.spec.members - 1, (at(4), at(6)), within);
        self.burst(at(7), self.spec.limit.burst);
        self.shared(at(8), end_ns, self.spec.load(), |_| 1);
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    fn spec(workload: Workload, members: usize) -> WorkloadSpec {
        let defaults = workload.defaults();
        WorkloadSpec {
            workload,
            members,
            algorithm: SimAlgorithm::TokenBucket,
            limit: LimitParameters { per_s: defaults.rate, burst: defaults.burst },
            load_permille: defaults.load_permille,
            seconds: defaults.seconds,
        }
    }

    fn checks<'a>(frames: impl IntoIterator<Item = &'a ScheduledFrame>) -> u64 {
        frames.into_iter().map(|frame| frame.checks).sum()
    }

    #[test]
    fn a_schedule_follows_from_its_seed() {
        for &workload in Workload::value_variants() {
            let spec = spec(workload, 3);
            let frames = draw(&spec, 7);
            assert_eq!(frames, draw(&spec, 7), "{workload:?}");
            assert_ne!(frames, draw(&spec, 8), "{workload:?}");
        }
    }

    #[test]
    fn frames_are_sorted_and_within_bounds() {
        for &workload in Workload::value_variants() {
            for members in [1, 2, 10] {
                let spec = spec(workload, members);
                let frames = draw(&spec, 3);
                assert!(!frames.is_empty());
                assert!(frames.is_sorted_by_key(|frame| frame.at_ns));
                for frame in &frames {
                    assert!(frame.node < members && (1..=FRAME_CHECKS_MAX).contains(&frame.checks));
                    // Their random offset can move bursts slightly past the end.
                    assert!(frame.at_ns < (spec.seconds + 1) * NS_PER_S, "{workload:?}");
                }
            }
        }
    }

    #[test]
    fn load_is_that_of_the_command_line() {
        for (workload, permille) in
            [(Workload::Steady, 950), (Workload::Steady, 20_000), (Workload::Rotating, 1500)]
        {
            let spec = WorkloadSpec { load_permille: permille, ..spec(workload, 3) };
            let asked = checks(&draw(&spec, 1));
            let expected = spec.limit.per_s * permille / 1000 * spec.seconds;
            assert!(asked.abs_diff(expected) * 50 <= expected, "{workload:?}: {asked}");
        }
    }

    #[test]
    fn a_rotating_client_visits_every_node_in_turn() {
        let frames = draw(&spec(Workload::Rotating, 3), 1);
        let mut nodes = BTreeSet::new();
        for stay in frames.chunk_by(|a, b| a.at_ns / STAY_NS == b.at_ns / STAY_NS) {
            assert!(stay.iter().all(|frame| frame.node == stay[0].node));
            nodes.insert(stay[0].node);
        }
        assert_eq!(nodes.len(), 3);
    }

    #[test]
    fn a_burst_is_the_whole_bucket_on_every_node_at_one_moment() {
        let spec = spec(Workload::Burst, 10);
        let frames = draw(&spec, 1);
        let first: Vec<_> = frames.iter().filter(|frame| frame.burst == Some(1)).collect();
        for node in 0..10 {
            let of_node = first.iter().copied().filter(|frame| frame.node == node);
            assert_eq!(checks(of_node), 1000);
        }
        assert!(first.iter().all(|frame| frame.at_ns == first[0].at_ns));
        assert!(frames.iter().any(|frame| frame.burst == Some(2)));
    }

    #[test]
    fn bursts_lie_on_both_sides_of_an_edge() {
        let spec = spec(Workload::WindowEdge, 2);
        let frames = draw(&spec, 1);
        assert_eq!(spec.period_ns(), NS_PER_S);
        for (number, edge_ns) in [(1, NS_PER_S), (3, 4 * NS_PER_S), (5, 7 * NS_PER_S)] {
            let at =
                |number| frames.iter().find(|frame| frame.burst == Some(number)).unwrap().at_ns;
            assert!((edge_ns - EDGE_NS..edge_ns).contains(&at(number)));
            assert!((edge_ns + 1..edge_ns + EDGE_NS).contains(&at(number + 1)));
        }
        assert_eq!(checks(&frames), 6 * 2 * 1000);
        assert_eq!(spec.begins_after_ns(5 * NS_PER_S - 7), 7);
    }

    #[test]
    fn the_mixed_phases_match_their_labels() {
        let mut phases = vec![[0; 3]; Workload::Mixed.phases().len()];
        for frame in draw(&spec(Workload::Mixed, 3), 1) {
            phases[to_usize(frame.at_ns / (3 * NS_PER_S))][frame.node] += frame.checks;
        }
        assert_eq!(phases, [[180; 3], [294, 147, 96], [0, 0, 540], [100; 3], [600; 3]]);
    }
}
