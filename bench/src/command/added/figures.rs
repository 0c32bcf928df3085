//! Computes the figures of a stage, including the latency that the check adds.

use bench::clock;
use bench::error::BenchError;
use bench::histogram::TimeHistogram;
use bench::local::{ClusterExcerpt, LocalNode};
use serde::Serialize;

use super::gateway::GatewayKind;
use super::stage::Stage;
use super::{GATEWAY_NODE, GatewayBench};
use crate::procfs::{self, MachineTime};
use crate::report::median;
use crate::traffic::LoadTally;

const NS_PER_US: f64 = 1e3;
/// The quantiles reported for bursts.
const P50: f64 = 0.5;
const P99: f64 = 0.99;

/// CPU time used up to a moment, or between two.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CpuTimes {
    at_ns: u64,
    node_ns: u64,
    peers_ns: u64,
    front_ns: u64,
    bench_ns: u64,
    pub(super) machine: MachineTime,
}

impl CpuTimes {
    /// Reads the current CPU times.
    ///
    /// # Errors
    /// Fails if a process has exited.
    pub(super) fn now(bench: &GatewayBench<'_>) -> Result<Self, BenchError> {
        let mut usage = Self {
            at_ns: clock::now_ns(),
            front_ns: bench.front.cpu_ns()?,
            bench_ns: clock::process_cpu_ns(),
            machine: MachineTime::now()?,
            ..Self::default()
        };
        for (index, node) in bench.fleet.nodes().iter().enumerate() {
            let of = if index == GATEWAY_NODE { &mut usage.node_ns } else { &mut usage.peers_ns };
            *of += procfs::cpu_ns(node.pid())?;
        }
        Ok(usage)
    }

    /// Returns the CPU time used since `before`.
    pub(super) fn since(self, before: Self) -> Self {
        Self {
            at_ns: self.at_ns.saturating_sub(before.at_ns),
            node_ns: self.node_ns.saturating_sub(before.node_ns),
            peers_ns: self.peers_ns.saturating_sub(before.peers_ns),
            front_ns: self.front_ns.saturating_sub(before.front_ns),
            bench_ns: self.bench_ns.saturating_sub(before.bench_ns),
            machine: self.machine.since(before.machine),
        }
    }

    fn plus(self, other: Self) -> Self {
        Self {
            at_ns: self.at_ns.saturating_add(other.at_ns),
            node_ns: self.node_ns.saturating_add(other.node_ns),
            peers_ns: self.peers_ns.saturating_add(other.peers_ns),
            front_ns: self.front_ns.saturating_add(other.front_ns),
            bench_ns: self.bench_ns.saturating_add(other.bench_ns),
            machine: self.machine.plus(other.machine),
        }
    }
}

/// The results and the CPU time of one phase.
#[derive(Clone, Debug)]
pub(super) struct GatewayPhase {
    pub(super) tally: LoadTally,
    pub(super) used: CpuTimes,
}

/// Two consecutive phases, without and with the check.
#[derive(Clone, Debug)]
pub(super) struct Pair {
    pub(super) without: GatewayPhase,
    pub(super) with: GatewayPhase,
}

/// The results of one stage.
#[derive(Clone, Debug, Serialize)]
pub(super) struct StageFigures {
    pub(super) stage: Stage,
    /// Each pair, in the order in which they were measured.
    pub(super) pairs: Vec<[Quantiles; 2]>,
    /// All phases without the check.
    pub(super) without: GatewayFigures,
    /// All phases with the check.
    pub(super) with: GatewayFigures,
    /// The latency that the check adds.
    pub(super) added: AddedTime,
    /// The node's counters.
    #[serde(flatten)]
    pub(super) counts: GatewayNodeCounters,
    /// The results of the bursts, if the stage has any.
    pub(super) bursts: Option<Bursts>,
}

impl StageFigures {
    /// Summarises `pairs`. Without pairs, all figures are zero.
    pub(super) fn new(stage: Stage, pairs: &[Pair]) -> Self {
        let sum = |phases: &mut dyn Iterator<Item = &GatewayPhase>| {
            let mut all = GatewayPhase { tally: LoadTally::new(), used: CpuTimes::default() };
            for phase in phases {
                all.tally.add(&phase.tally);
                all.used = all.used.plus(phase.used);
            }
            all
        };
        let without = sum(&mut pairs.iter().map(|pair| &pair.without));
        let with = sum(&mut pairs.iter().map(|pair| &pair.with));
        let added = |quantile| LatencyDifference::new(pairs, &without.tally, &with.tally, quantile);
        Self {
            stage,
            pairs: pairs
                .iter()
                .map(|pair| [&pair.without, &pair.with].map(|phase| Quantiles::of(&phase.tally)))
                .collect(),
            added: AddedTime { p50: added(0.5), p99: added(0.99), p999: added(0.999) },
            without: GatewayFigures::new(&without),
            with: GatewayFigures::new(&with),
            counts: GatewayNodeCounters::default(),
            bursts: None,
        }
    }
}

/// Counters of the gateway's node, or the difference between two readings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct GatewayNodeCounters {
    /// Deferred checks, including those of bursts.
    #[serde(rename = "held")]
    pub(super) deferred: u64,
    /// Reachable members at the latest reading, including the node itself.
    pub(super) reached: usize,
    /// Partitions that the node detected.
    pub(super) splits: u64,
    /// Connections accepted at the gateway's listener. Over HTTP, a few come from the bench.
    pub(super) accepted: u64,
}

impl GatewayNodeCounters {
    /// Reads the current counters, with the connections of the gateway's listener.
    ///
    /// # Errors
    /// Fails if `node` does not answer.
    pub(super) fn of(node: &LocalNode, front: GatewayKind) -> Result<Self, BenchError> {
        let cluster = node.cluster()?;
        let accepted = node.accepted(front.listener_label())?;
        let ClusterExcerpt { deferred_total: deferred, reached, splits, .. } = cluster;
        Ok(Self { deferred, reached, splits, accepted })
    }

    /// Returns the increase since `before`.
    pub(super) fn since(self, before: Self) -> Self {
        Self {
            deferred: self.deferred.saturating_sub(before.deferred),
            reached: self.reached,
            splits: self.splits.saturating_sub(before.splits),
            accepted: self.accepted.saturating_sub(before.accepted),
        }
    }
}

/// All phases of a stage with the check, or all without.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct GatewayFigures {
    /// Requests that passed.
    pub(super) passed: u64,
    /// Requests that were answered with 429.
    pub(super) denied: u64,
    /// Requests with any other response, and checked requests that passed because the recipe's
    /// timeout expired.
    pub(super) errors: u64,
    /// Requests that were due and not sent by the end of a phase.
    pub(super) unsent: u64,
    /// Latency, counted from the time when a request was due.
    #[serde(flatten)]
    pub(super) times: Quantiles,
    /// The p99 of the send delay, which is included in the latency.
    pub(super) late_p99_us: f64,
    /// Idle time of the whole machine.
    pub(super) idle_percent: f64,
    /// CPU time of the gateway's node, in percent of one CPU.
    pub(super) node_cpu_percent: f64,
    /// CPU time of the other nodes together.
    pub(super) peers_cpu_percent: f64,
    /// CPU time of the gateway.
    pub(super) front_cpu_percent: f64,
    /// CPU time of this program.
    pub(super) bench_cpu_percent: f64,
}

impl GatewayFigures {
    fn new(all: &GatewayPhase) -> Self {
        let GatewayPhase { tally, used } = all;
        let percent = |ns: u64| ns as f64 * 100.0 / used.at_ns.max(1) as f64;
        Self {
            passed: tally.allowed,
            denied: tally.denied,
            errors: tally.failed + tally.lost,
            unsent: tally.unsent,
            times: Quantiles::of(tally),
            late_p99_us: us(&tally.lateness, 0.99),
            idle_percent: used.machine.idle_permille() as f64 / 10.0,
            node_cpu_percent: percent(used.node_ns),
            peers_cpu_percent: percent(used.peers_ns),
            front_cpu_percent: percent(used.front_ns),
            bench_cpu_percent: percent(used.bench_ns),
        }
    }
}

/// Latency quantiles, counted from the time when a request was due.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub(super) struct Quantiles {
    pub(super) p50_us: f64,
    pub(super) p99_us: f64,
    pub(super) p999_us: f64,
    pub(super) max_us: f64,
}

impl Quantiles {
    fn of(tally: &LoadTally) -> Self {
        let at = |quantile| us(&tally.latency, quantile);
        Self { p50_us: at(0.5), p99_us: at(0.99), p999_us: at(0.999), max_us: at(1.0) }
    }
}

/// Returns a quantile in microseconds.
fn us(times: &TimeHistogram, quantile: f64) -> f64 {
    times.at(quantile) as f64 / NS_PER_US
}

/// The added latency: each quantile with the check minus the same quantile without it.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct AddedTime {
    pub(super) p50: LatencyDifference,
    pub(super) p99: LatencyDifference,
    pub(super) p999: LatencyDifference,
}

/// The difference in one quantile, per pair and pooled.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(super) struct LatencyDifference {
    /// The median difference within a pair.
    pub(super) median_us: f64,
    /// The smallest difference within a pair.
    pub(super) least_us: f64,
    /// The largest difference within a pair.
    pub(super) most_us: f64,
    /// The difference between all phases with the check and all phases without it.
    pub(super) in_all_us: f64,
}

impl LatencyDifference {
    fn new(pairs: &[Pair], without: &LoadTally, with: &LoadTally, quantile: f64) -> Self {
        let difference = |with: &LoadTally, without: &LoadTally| {
            us(&with.latency, quantile) - us(&without.latency, quantile)
        };
        let of_pairs =
            || pairs.iter().map(|pair| difference(&pair.with.tally, &pair.without.tally));
        Self {
            median_us: median(of_pairs()).unwrap_or(0.0),
            least_us: of_pairs().reduce(f64::min).unwrap_or(0.0),
            most_us: of_pairs().reduce(f64::max).unwrap_or(0.0),
            in_all_us: difference(with, without),
        }
    }
}

/// The results of a stage's bursts.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Bursts {
    /// Requests that were answered.
    pub(super) asked: u64,
    /// Requests that passed.
    pub(super) passed: u64,
    /// Requests that were answered with 429.
    pub(super) denied: u64,
    /// Requests that got any other response, or passed without a decision from rlnode.
    pub(super) errors: u64,
    /// Checks that the node deferred.
    #[serde(rename = "held")]
    pub(super) deferred: u64,
    /// Median latency, counted from the time when the burst was due.
    pub(super) p50_us: f64,
    pub(super) p99_us: f64,
    /// Median latency of the deferred checks, if any, assuming that they were the slowest.
    #[serde(rename = "held_p50_us")]
    pub(super) deferred_p50_us: Option<f64>,
    /// Their p99, under the same assumption.
    #[serde(rename = "held_p99_us")]
    pub(super) deferred_p99_us: Option<f64>,
}

impl Bursts {
    /// Summarises `tally`, in which the node deferred `deferred` checks.
    pub(super) fn new(tally: &LoadTally, deferred: u64) -> Self {
        let at = |quantile| us(&tally.latency, quantile);
        let of_deferred = |part| slowest(part, deferred, tally.answered).map(at);
        Self {
            asked: tally.answered,
            passed: tally.allowed,
            denied: tally.denied,
            errors: tally.failed + tally.lost,
            deferred,
            p50_us: at(P50),
            p99_us: at(P99),
            deferred_p50_us: of_deferred(P50),
            deferred_p99_us: of_deferred(P99),
        }
    }
}

/// Converts the quantile `part` of the `deferred` slowest responses into a quantile of `all`
/// responses. Returns `None` if no check was deferred.
fn slowest(part: f64, deferred: u64, all: u64) -> Option<f64> {
    let deferred = deferred.min(all);
    (deferred > 0).then(|| 1.0 - (1.0 - part) * deferred as f64 / all as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn close(left: f64, right: f64) -> bool {
        (left - right).abs() <= right.abs() / 500.0 + 1e-9
    }

    /// A phase of 100 responses: 98 take `us`, and two take `slow_us`.
    fn phase(us: u64, slow_us: u64) -> GatewayPhase {
        let mut tally = LoadTally { answered: 100, allowed: 100, ..LoadTally::new() };
        (0..100).for_each(|n| tally.latency.record(if n < 98 { us } else { slow_us } * 1000));
        let machine = MachineTime { idle: 80, total: 200 };
        let used =
            CpuTimes { at_ns: 1000, node_ns: 100, front_ns: 300, machine, ..CpuTimes::default() };
        GatewayPhase { tally, used }
    }

    fn pair(without: (u64, u64), with: (u64, u64)) -> Pair {
        Pair { without: phase(without.0, without.1), with: phase(with.0, with.1) }
    }

    #[test]
    fn added_latency_is_computed_per_pair() {
        // The machine was slow in both phases of the second pair.
        let pairs = [
            pair((100, 200), (150, 400)),
            pair((500, 9000), (560, 9100)),
            pair((100, 300), (150, 600)),
        ];
        let figures = StageFigures::new(Stage::Whole, &pairs);
        let p99 = figures.added.p99;
        assert!(close(p99.median_us, 200.0), "{p99:?}");
        assert!(close(p99.least_us, 100.0) || (p99.least_us - 100.0).abs() < 20.0, "{p99:?}");
        assert!(close(p99.most_us, 300.0), "{p99:?}");
        assert!(close(figures.added.p50.median_us, 50.0), "{:?}", figures.added.p50);
        // The pooled p99 is the fourth slowest of 300 responses, which belongs to the slow pair.
        assert!((p99.in_all_us - 100.0).abs() < 20.0, "{p99:?}");
    }

    #[test]
    fn added_latency_can_be_negative() {
        let figures = StageFigures::new(Stage::Whole, &[pair((200, 300), (100, 100))]);
        assert!(close(figures.added.p99.median_us, -200.0));
        assert!(close(figures.added.p99.in_all_us, -200.0));
    }

    #[test]
    fn a_side_is_the_sum_of_its_phases() {
        let pairs = [pair((1, 2), (3, 4)), pair((1, 2), (3, 4))];
        let figures = StageFigures::new(Stage::Denied, &pairs);
        assert_eq!((figures.with.passed, figures.without.passed), (200, 200));
        let side = figures.with;
        assert!(close(side.idle_percent, 40.0));
        assert!(close(side.node_cpu_percent, 10.0) && close(side.front_cpu_percent, 30.0));
        assert!(close(side.times.p50_us, 3.0) && close(side.times.p99_us, 4.0));
        assert_eq!(figures.pairs.len(), 2);
        assert!(close(figures.pairs[1][0].p50_us, 1.0) && close(figures.pairs[1][1].max_us, 4.0));
    }

    #[test]
    fn counters_are_differences_between_readings() {
        let before = GatewayNodeCounters { deferred: 5, reached: 3, splits: 1, accepted: 40 };
        let after = GatewayNodeCounters { deferred: 7, reached: 2, splits: 2, accepted: 44 };
        assert_eq!(
            after.since(before),
            GatewayNodeCounters { deferred: 2, reached: 2, splits: 1, accepted: 4 }
        );
    }

    #[test]
    fn figures_are_zero_without_pairs() {
        let figures = StageFigures::new(Stage::Whole, &[]);
        assert!(close(figures.added.p99.median_us, 0.0) && close(figures.with.idle_percent, 0.0));
    }

    #[test]
    fn deferred_checks_are_assumed_to_be_the_slowest() {
        assert_eq!(slowest(0.99, 0, 800), None);
        assert!(close(slowest(0.99, 300, 800).unwrap(), 1.0 - 0.01 * 300.0 / 800.0));
        assert!(close(slowest(0.5, 800, 800).unwrap(), 0.5));
        // The node may also defer checks of the steady load.
        assert!(close(slowest(0.5, 900, 800).unwrap(), 0.5));

        let mut tally = LoadTally { answered: 1000, allowed: 990, denied: 10, ..LoadTally::new() };
        (0..1000).for_each(|n| tally.latency.record(if n < 600 { 1_000_000 } else { 3_000_000 }));
        let bursts = Bursts::new(&tally, 400);
        assert!(close(bursts.p50_us, 1000.0) && close(bursts.deferred_p50_us.unwrap(), 3000.0));
        assert_eq!((bursts.asked, bursts.passed, bursts.denied), (1000, 990, 10));
        assert_eq!(Bursts::new(&tally, 0).deferred_p99_us, None);
    }
}
