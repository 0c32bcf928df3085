//! The table of algorithms: the overshoot and utilisation of each, for the same workloads and
//! parameters.
#![expect(clippy::float_arithmetic, reason = "floats only summarise finished runs")]

use super::faults::{first, partition, resync_and_burst};
use super::steady::{default_limit, flow};
use super::{RowRunner, keep_max, keep_min};
use crate::attack::Family;
use crate::attack::finds::AttackFinds;
use crate::clock::{MS, SECOND};
use crate::outage::{OutageKind, outage};
use crate::scenario::{LimitSpec, Mode, Scenario, ScriptAction, SimAlgorithm, halves};
use crate::workload::{NodeSpread, PoissonLoad, WorkloadBuilder};

const HOUR: u64 = 3_600 * SECOND;

/// How far every second node's wall clock is ahead in the columns with skew.
const SKEW_MS: i64 = 250;

#[derive(Clone, Copy)]
struct AlgorithmColumn {
    algorithm: SimAlgorithm,
    skew_ms: i64,
}

struct WorkloadRow {
    name: &'static str,
    figures: &'static str,
    make: fn(&mut RowRunner, usize, AlgorithmColumn) -> Result<String, String>,
}

impl AlgorithmColumn {
    fn all() -> impl Iterator<Item = Self> {
        SimAlgorithm::ALL.into_iter().flat_map(|algorithm| {
            let skews: &[i64] = if algorithm.has_windows() { &[0, SKEW_MS] } else { &[0] };
            skews.iter().map(move |skew_ms| Self { algorithm, skew_ms: *skew_ms })
        })
    }

    fn name(self) -> String {
        match self.skew_ms {
            0 => self.algorithm.as_str().to_owned(),
            ms => format!("{}, {ms} ms apart", self.algorithm.as_str()),
        }
    }

    /// Applies this column's algorithm and skew to `scenario`.
    fn of(self, scenario: Scenario) -> Scenario {
        let mut scenario = scenario.by(self.algorithm);
        for node in (1..scenario.nodes).step_by(2) {
            scenario.skew(node, self.skew_ms);
        }
        scenario
    }
}

const ROWS: &[WorkloadRow] = &[
    WorkloadRow {
        name: "0.95x: evenly, skewed, on one node",
        figures: OVERSHOOT_AND_UTILISATION,
        make: within,
    },
    WorkloadRow {
        name: "1.5x: the same, and rotating",
        figures: OVERSHOOT_AND_UTILISATION,
        make: above,
    },
    WorkloadRow { name: "20x", figures: OVERSHOOT_AND_UTILISATION, make: flood },
    WorkloadRow {
        name: "B on every node within 5 ms",
        figures: OVERSHOOT_AND_UTILISATION,
        make: burst,
    },
    WorkloadRow {
        name: "B on every node in the 20 ms before a window edge, and in the 20 ms after it",
        figures: OVERSHOOT_AND_UTILISATION,
        make: at_edge,
    },
    WorkloadRow {
        name: "20 per s: 1.5x; 20x",
        figures: "utilisation; overshoot in units",
        make: small,
    },
    WorkloadRow { name: "8 calls in 1 ms of 20 per 20 s", figures: "utilisation", make: pages },
    WorkloadRow {
        name: "5 per 15 min: two guesses on every node every minute",
        figures: "units over; utilisation",
        make: guesses,
    },
    WorkloadRow {
        name: "half/half partition of 30 s at 1.5x",
        figures: OVERSHOOT_AND_UTILISATION,
        make: half_partition,
    },
    WorkloadRow {
        name: "20 partitions of 2 s at 1.5x",
        figures: OVERSHOOT_AND_UTILISATION,
        make: twenty_partitions,
    },
    WorkloadRow {
        name: "1.5 B on all nodes after a resync",
        figures: OVERSHOOT_AND_UTILISATION,
        make: after_resync,
    },
    WorkloadRow {
        name: "earned share, partition, two bursts",
        figures: OVERSHOOT_AND_UTILISATION,
        make: earned_share,
    },
    WorkloadRow {
        name: "crash at 1.5x, back after 10 s",
        figures: OVERSHOOT_AND_UTILISATION,
        make: crash,
    },
    WorkloadRow {
        name: "rolling restart at 1.5x",
        figures: OVERSHOOT_AND_UTILISATION,
        make: rolling_restart,
    },
    WorkloadRow { name: "10 %; 30 % loss at 1.5x", figures: OVERSHOOT_AND_UTILISATION, make: loss },
    WorkloadRow {
        name: "100 per hour, 40 used, one node silent 2 s by pause, partition, crash, then \
               the rest",
        figures: "units over; utilisation; level error",
        make: outages,
    },
    WorkloadRow {
        name: "attacks on the token bucket, undisturbed; disturbed",
        figures: "overshoot in % for B >= 100; in units for smaller B",
        make: finds,
    },
    WorkloadRow {
        name: "queue output at 1.5x, at 20x, and after a burst on every node",
        figures: "units above the rate plus one call; overtakes; longest delay in ms",
        make: queue,
    },
];

const OVERSHOOT_AND_UTILISATION: &str = "overshoot in % of B; utilisation in %";

/// Prints every row for each of `sizes`, and returns the number of violations.
///
/// # Errors
/// Fails if the limiter rejects the parameters.
pub(super) fn print(
    sizes: &[usize],
    modes: &[Mode],
    emit: &mut impl FnMut(&str),
) -> Result<usize, String> {
    let names: Vec<String> = AlgorithmColumn::all().map(AlgorithmColumn::name).collect();
    emit(&format!("| workload | figures | N | mode | {} |", names.join(" | ")));
    emit(&format!("|---|---|---|---|{}", "---|".repeat(names.len())));
    let mut total = 0;
    for row in ROWS {
        for (nodes, mode) in sizes.iter().flat_map(|it| modes.iter().map(|mode| (*it, *mode))) {
            let (mut cells, mut violations) = (Vec::new(), Vec::new());
            for column in AlgorithmColumn::all() {
                let mut runner = RowRunner::new(mode);
                cells.push((row.make)(&mut runner, nodes, column)?);
                let found = runner.violations.into_iter();
                violations
                    .extend(found.map(|what| format!("{}: {}: {what}", row.name, column.name())));
            }
            let (mode, cells) = (mode.as_str(), cells.join(" | "));
            emit(&format!("| {} | {} | {nodes} | {mode} | {cells} |", row.name, row.figures));
            violations.iter().for_each(|what| emit(&format!("BROKEN: {mode}: {what}")));
            total += violations.len();
        }
    }
    Ok(total)
}

/// The worst figures of several runs.
struct WorstFigures {
    overshoot_percent: f64,
    overshoot_units: f64,
    utilisation_percent: f64,
}

impl std::fmt::Display for WorstFigures {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:.1}; {:.1}", self.overshoot_percent, self.utilisation_percent)
    }
}

fn worst(
    runner: &mut RowRunner,
    column: AlgorithmColumn,
    scenarios: impl IntoIterator<Item = Scenario>,
) -> Result<WorstFigures, String> {
    let mut worst = WorstFigures {
        overshoot_percent: 0.0,
        overshoot_units: 0.0,
        utilisation_percent: f64::INFINITY,
    };
    for scenario in scenarios {
        let report = runner.simulate(&column.of(scenario))?;
        keep_max(&mut worst.overshoot_percent, report.overshoot_percent);
        keep_max(&mut worst.overshoot_units, report.overshoot_units);
        keep_min(&mut worst.utilisation_percent, report.utilisation_percent);
    }
    Ok(worst)
}

fn flows(nodes: usize, spreads: &[NodeSpread], per_s: f64, for_s: u64) -> Vec<Scenario> {
    spreads.iter().map(|spread| flow(nodes, default_limit(), 1, (spread, per_s, for_s))).collect()
}

fn within(runner: &mut RowRunner, nodes: usize, column: AlgorithmColumn) -> Result<String, String> {
    let spreads = [NodeSpread::all(nodes), NodeSpread::Zipf(nodes), NodeSpread::one(0)];
    Ok(worst(runner, column, flows(nodes, &spreads, 950.0, 20))?.to_string())
}

fn above(runner: &mut RowRunner, nodes: usize, column: AlgorithmColumn) -> Result<String, String> {
    let spreads = [
        NodeSpread::all(nodes),
        NodeSpread::Zipf(nodes),
        NodeSpread::one(0),
        NodeSpread::Rotating(nodes),
    ];
    Ok(worst(runner, column, flows(nodes, &spreads, 1500.0, 30))?.to_string())
}

fn flood(runner: &mut RowRunner, nodes: usize, column: AlgorithmColumn) -> Result<String, String> {
    Ok(worst(runner, column, flows(nodes, &[NodeSpread::all(nodes)], 20_000.0, 12))?.to_string())
}

/// Ten scenarios that request the whole burst from every node, within `within_ns` of each `at_ns`.
fn bursts(nodes: usize, at_ns: &[u64], within_ns: u64) -> Vec<Scenario> {
    let scenario = |seed| {
        let mut scenario = Scenario::new(nodes, default_limit(), seed);
        let mut workload = WorkloadBuilder::new(seed * 31);
        for at_ns in at_ns {
            (0..nodes).for_each(|node| workload.burst(node, 0, 1000, *at_ns, within_ns));
        }
        scenario.arrivals = workload.done();
        scenario.quiet_ns = 2 * SECOND;
        scenario
    };
    (1..=10).map(scenario).collect()
}

fn burst(runner: &mut RowRunner, nodes: usize, column: AlgorithmColumn) -> Result<String, String> {
    Ok(worst(runner, column, bursts(nodes, &[3 * SECOND + SECOND / 2], 5 * MS))?.to_string())
}

fn at_edge(
    runner: &mut RowRunner,
    nodes: usize,
    column: AlgorithmColumn,
) -> Result<String, String> {
    let around_ns = [3 * SECOND - 20 * MS, 3 * SECOND];
    Ok(worst(runner, column, bursts(nodes, &around_ns, 20 * MS))?.to_string())
}

fn small(runner: &mut RowRunner, nodes: usize, column: AlgorithmColumn) -> Result<String, String> {
    let spec = LimitSpec::balanced(20, 20, SECOND);
    let mut at = |times: f64, for_s| {
        let scenario = flow(nodes, spec, 3, (&NodeSpread::all(nodes), 20.0 * times, for_s));
        worst(runner, column, [scenario])
    };
    let (above, flood) = (at(1.5, 200)?, at(20.0, 40)?);
    Ok(format!(
        "{:.1}; {:.1} / {:.1}; {:.1}",
        above.utilisation_percent,
        above.overshoot_units,
        flood.utilisation_percent,
        flood.overshoot_units
    ))
}

fn pages(runner: &mut RowRunner, nodes: usize, column: AlgorithmColumn) -> Result<String, String> {
    let mut scenario = Scenario::new(nodes, LimitSpec::balanced(20, 1, SECOND), 1);
    scenario.arrivals =
        WorkloadBuilder::new(9).page_loads(nodes, 8, 30 * SECOND, 50 * 30 * SECOND).done();
    scenario.inspect_every_ns = SECOND;
    Ok(format!("{:.1}", worst(runner, column, [scenario])?.utilisation_percent))
}

fn guesses(
    runner: &mut RowRunner,
    nodes: usize,
    column: AlgorithmColumn,
) -> Result<String, String> {
    let scenario = |seed| {
        let mut scenario = Scenario::new(nodes, LimitSpec::balanced(5, 5, HOUR / 4), seed);
        let mut workload = WorkloadBuilder::new(seed * 13 + 10);
        for minute in 0..60 {
            for node in 0..nodes {
                workload.burst(node, 0, 2, SECOND + minute * 60 * SECOND, MS);
            }
        }
        scenario.arrivals = workload.done();
        scenario.inspect_every_ns = SECOND;
        scenario
    };
    let worst = worst(runner, column, (1..=5).map(scenario))?;
    Ok(format!("{:.1}; {:.1}", worst.overshoot_units, worst.utilisation_percent))
}

fn half_partition(
    runner: &mut RowRunner,
    nodes: usize,
    column: AlgorithmColumn,
) -> Result<String, String> {
    let mut scenario = flow(nodes, default_limit(), 1, (&NodeSpread::all(nodes), 1500.0, 60));
    scenario.links.partitions = vec![partition(20 * SECOND, 50 * SECOND, halves(nodes))];
    Ok(worst(runner, column, [scenario])?.to_string())
}

fn twenty_partitions(
    runner: &mut RowRunner,
    nodes: usize,
    column: AlgorithmColumn,
) -> Result<String, String> {
    let mut scenario = flow(nodes, default_limit(), 1, (&NodeSpread::all(nodes), 1500.0, 90));
    for turn in 0..20 {
        let from_ns = (5 + 4 * turn) * SECOND;
        scenario.links.partitions.push(partition(from_ns, from_ns + 2 * SECOND, first(nodes)));
    }
    Ok(worst(runner, column, [scenario])?.to_string())
}

fn after_resync(
    runner: &mut RowRunner,
    nodes: usize,
    column: AlgorithmColumn,
) -> Result<String, String> {
    Ok(worst(runner, column, resync_and_burst(nodes, 5))?.to_string())
}

fn earned_share(
    runner: &mut RowRunner,
    nodes: usize,
    column: AlgorithmColumn,
) -> Result<String, String> {
    let scenario = |seed| {
        // The ten-second window begins before the partition and ends long after it.
        let mut scenario = Scenario::new(nodes, LimitSpec::balanced(1000, 100, SECOND), seed);
        scenario.links.partitions = vec![partition(4 * SECOND, 6 * SECOND, first(nodes))];
        let mut workload = WorkloadBuilder::new(41 + seed);
        workload.poisson(&NodeSpread::one(0), PoissonLoad::of(95.0), SECOND, 4 * SECOND);
        workload.burst(0, 0, 1500, 4_010 * MS, 300 * MS);
        for node in 1..nodes {
            workload.burst(node, 0, 1500, 4_700 * MS, 100 * MS);
        }
        scenario.arrivals = workload.done();
        scenario
    };
    Ok(worst(runner, column, (0..5).map(scenario))?.to_string())
}

fn crash(runner: &mut RowRunner, nodes: usize, column: AlgorithmColumn) -> Result<String, String> {
    let mut scenario = flow(nodes, default_limit(), 12, (&NodeSpread::all(nodes), 1500.0, 40));
    scenario.script =
        vec![(20 * SECOND, ScriptAction::Crash(1)), (30 * SECOND, ScriptAction::Boot(1, 0))];
    Ok(worst(runner, column, [scenario])?.to_string())
}

fn rolling_restart(
    runner: &mut RowRunner,
    nodes: usize,
    column: AlgorithmColumn,
) -> Result<String, String> {
    let load = (&NodeSpread::all(nodes), 1500.0, 10 + 4 * nodes as u64);
    let mut scenario = flow(nodes, default_limit(), 8, load);
    for node in 0..nodes {
        let at_ns = (5 + 4 * node as u64) * SECOND;
        scenario.script.push((at_ns, ScriptAction::Leave(node)));
        scenario.script.push((at_ns + 2 * SECOND, ScriptAction::Boot(node, 0)));
    }
    Ok(worst(runner, column, [scenario])?.to_string())
}

fn loss(runner: &mut RowRunner, nodes: usize, column: AlgorithmColumn) -> Result<String, String> {
    let mut figures = Vec::new();
    for loss_ppm in [100_000, 300_000] {
        let mut scenario = flow(nodes, default_limit(), 8, (&NodeSpread::all(nodes), 1500.0, 30));
        scenario.links.loss_ppm = loss_ppm;
        figures.push(worst(runner, column, [scenario])?.to_string());
    }
    Ok(figures.join(" / "))
}

fn outages(
    runner: &mut RowRunner,
    nodes: usize,
    column: AlgorithmColumn,
) -> Result<String, String> {
    let (mut over, mut used, mut error) = (0.0, f64::INFINITY, 0.0);
    for kind in OutageKind::ALL {
        let scenario = outage(nodes, kind, 1, LimitSpec::balanced(100, 100, HOUR), 1);
        let report = runner.simulate(&column.of(scenario))?;
        keep_max(&mut over, report.overshoot_units);
        keep_max(&mut error, report.level_error());
        keep_min(&mut used, report.utilisation_percent);
    }
    Ok(format!("{over:.1}; {used:.1}; {error:.2}"))
}

/// Runs the committed attacks on the token bucket against this column's algorithm.
fn finds(runner: &mut RowRunner, nodes: usize, column: AlgorithmColumn) -> Result<String, String> {
    if column.skew_ms != 0 {
        // The windows of attacks can be shorter than the skew.
        return Ok("–".into());
    }
    let finds = AttackFinds::committed()?;
    let mut figures = Vec::new();
    for family in Family::ALL {
        let (mut large, mut small) = (0.0, 0.0);
        let wanted = finds.finds.iter().filter(|find| {
            let target = find.target();
            (target.nodes, target.family) == (nodes, family)
        });
        for find in wanted {
            // An attack ends soon after its last move, but the table requires everything to settle.
            let scenario = Scenario { quiet_ns: 16 * SECOND, ..find.scenario() };
            let (record, _) = runner.record(&column.of(scenario))?;
            let overshoot = &record.overshoot[0];
            match overshoot.burst {
                100.. => keep_max(&mut large, overshoot.permille() as f64 / 10.0),
                _ => keep_max(&mut small, overshoot.units() as f64),
            }
        }
        figures.push(format!("{large:.1} %, {small:.0}"));
    }
    Ok(figures.join("; "))
}

fn queue(runner: &mut RowRunner, nodes: usize, column: AlgorithmColumn) -> Result<String, String> {
    if column.algorithm != SimAlgorithm::LeakyQueue {
        return Ok("–".into());
    }
    let mut figures = Vec::new();
    let spread = [NodeSpread::all(nodes)];
    for scenarios in [
        flows(nodes, &spread, 1500.0, 30),
        flows(nodes, &spread, 20_000.0, 12),
        bursts(nodes, &[3 * SECOND], 5 * MS),
    ] {
        let (mut units, mut overtakes, mut delay_ms) = (0.0, 0, 0.0);
        for scenario in scenarios {
            let report = runner.simulate(&column.of(scenario))?;
            keep_max(&mut units, report.departures_units);
            keep_max(&mut delay_ms, report.delay_max_ms);
            overtakes += report.overtakes;
        }
        figures.push(format!("{units:.1}, {overtakes}, {delay_ms:.0}"));
    }
    Ok(figures.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_algorithm_has_a_column_and_windows_one_more() {
        let names: Vec<String> = AlgorithmColumn::all().map(AlgorithmColumn::name).collect();
        assert_eq!(names.len(), SimAlgorithm::ALL.len() + 2);
        assert!(names.contains(&"sliding-window, 250 ms apart".to_owned()));
    }

    #[test]
    fn skew_applies_to_every_second_node() {
        let column = AlgorithmColumn { algorithm: SimAlgorithm::FixedWindow, skew_ms: SKEW_MS };
        let scenario = column.of(Scenario::new(4, default_limit(), 1));
        let ahead: Vec<i64> = scenario.walls.iter().map(|wall| wall.ahead_ms).collect();
        assert_eq!(ahead, [0, 250, 0, 250]);
        assert_eq!(scenario.truth[0].algorithm, SimAlgorithm::FixedWindow);
    }
}
