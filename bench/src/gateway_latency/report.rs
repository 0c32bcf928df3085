//! The report of `rlbench added`, as text and JSON.

use std::fmt;

use serde::Serialize;

use super::bursts::{AT_ONCE, EVERY_NS};
use super::figures::{
    Bursts, GatewayFigures, GatewayNodeCounters, LatencyDifference, Quantiles, StageFigures,
};
use super::rate::{IDLE_PERMILLE_MIN, RateTrial, TARGET_RATE};
use crate::cli::AddedOptions;
use crate::clock::NS_PER_MS;
use crate::error::BenchError;
use crate::procfs::Machine;
use crate::report::{self, ReportTable, decimals};

/// The target: the check adds less than this to p99.
const ADDED_P99_MAX_US: f64 = 5_000.0;
const IDLE_PERCENT_MIN: f64 = IDLE_PERMILLE_MIN as f64 / 10.0;

/// The results of all stages.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct AddedReport {
    machine: Machine,
    rlnode: String,
    /// Name and version of the gateway.
    front: String,
    /// The listener that the gateway uses.
    #[serde(rename = "door")]
    listener: &'static str,
    /// Requests per second.
    rate: u64,
    /// The trials of the rate search. Empty if the rate was given.
    #[serde(rename = "looks")]
    trials: Vec<RateTrial>,
    pairs: u64,
    phase_seconds: f64,
    connections: u64,
    keys: u64,
    stages: Vec<StageFigures>,
}

impl AddedReport {
    /// Creates an empty report for these versions of rlnode and the gateway.
    pub(super) fn new(options: &AddedOptions, rlnode: &str, front: &str) -> Self {
        Self {
            machine: Machine::this(),
            rlnode: rlnode.to_owned(),
            front: front.to_owned(),
            listener: options.front.listener(options),
            rate: 0,
            trials: Vec::new(),
            pairs: options.pairs,
            phase_seconds: options.phase.as_secs_f64(),
            connections: options.connections,
            keys: options.keys,
            stages: Vec::new(),
        }
    }

    /// Records the rate and the trials that found it.
    pub(super) fn set_rate(&mut self, rate: u64, trials: Vec<RateTrial>) {
        (self.rate, self.trials) = (rate, trials);
    }

    /// Adds the figures of a stage.
    pub(super) fn push(&mut self, stage: StageFigures) {
        self.stages.push(stage);
    }

    /// Whether every stage meets the target, both by the median of its pairs and pooled.
    pub(crate) fn holds(&self) -> bool {
        let is_below = |spread: &LatencyDifference| {
            spread.median_us < ADDED_P99_MAX_US && spread.in_all_us < ADDED_P99_MAX_US
        };
        !self.stages.is_empty() && self.stages.iter().all(|stage| is_below(&stage.added.p99))
    }

    fn is_idle_enough(&self) -> bool {
        self.stages.iter().all(|stage| stage.with.idle_percent >= IDLE_PERCENT_MIN)
    }

    /// Renders the report as JSON.
    pub(crate) fn to_json(&self) -> Result<String, BenchError> {
        report::to_json(self)
    }

    fn sides(&self) -> ReportTable {
        let headings = [
            "stage",
            "check",
            "p50 us",
            "p99 us",
            "p99.9 us",
            "max us",
            "passed",
            "429",
            "errors",
            "unsent",
            "late p99 us",
        ];
        let mut table = ReportTable::new(2, &headings);
        self.each_side(|stage, check, side| {
            let Quantiles { p50_us, p99_us, p999_us, max_us } = side.times;
            let times = [p50_us, p99_us, p999_us, max_us].map(decimals);
            let counts = [side.passed, side.denied, side.errors, side.unsent];
            let counts = counts.map(|count| count.to_string());
            let names = [stage, check].map(str::to_owned);
            let late = decimals(side.late_p99_us);
            table.row(names.into_iter().chain(times).chain(counts).chain([late]).collect());
        });
        table
    }

    fn cpu(&self) -> ReportTable {
        let headings = [
            "stage",
            "check",
            "idle %",
            "node CPU %",
            "gateway CPU %",
            "peers CPU %",
            "bench CPU %",
        ];
        let mut table = ReportTable::new(2, &headings);
        self.each_side(|stage, check, side| {
            let percents = [
                side.idle_percent,
                side.node_cpu_percent,
                side.front_cpu_percent,
                side.peers_cpu_percent,
                side.bench_cpu_percent,
            ];
            let names = [stage, check].map(str::to_owned);
            table.row(names.into_iter().chain(percents.map(decimals)).collect());
        });
        table
    }

    fn each_side(&self, mut of: impl FnMut(&str, &str, &GatewayFigures)) {
        for stage in &self.stages {
            of(stage.stage.as_str(), "without", &stage.without);
            of(stage.stage.as_str(), "with", &stage.with);
        }
    }

    fn added(&self) -> ReportTable {
        let headings = ["added by the check", "", "median us", "min us", "max us", "pooled us"];
        let mut table = ReportTable::new(2, &headings);
        for stage in &self.stages {
            let added = &stage.added;
            for (what, spread) in [("p50", added.p50), ("p99", added.p99), ("p99.9", added.p999)] {
                let LatencyDifference { median_us, least_us, most_us, in_all_us } = spread;
                let names = [stage.stage.as_str(), what].map(str::to_owned);
                let figures = [median_us, least_us, most_us, in_all_us].map(decimals);
                table.row(names.into_iter().chain(figures).collect());
            }
        }
        table
    }

    fn bursts(&self) -> ReportTable {
        let headings = [
            "bursts",
            "requests",
            "passed",
            "429",
            "errors",
            "deferred",
            "p50 us",
            "p99 us",
            "deferred p50 us",
            "deferred p99 us",
        ];
        let mut table = ReportTable::new(1, &headings);
        for stage in &self.stages {
            let Some(bursts) = &stage.bursts else { continue };
            let Bursts { asked, passed, denied, errors, deferred, .. } = *bursts;
            let counts = [asked, passed, denied, errors, deferred].map(|count| count.to_string());
            let of_deferred = |us: Option<f64>| us.map_or_else(|| "-".to_owned(), decimals);
            let times = [
                decimals(bursts.p50_us),
                decimals(bursts.p99_us),
                of_deferred(bursts.deferred_p50_us),
                of_deferred(bursts.deferred_p99_us),
            ];
            let name = stage.stage.as_str().to_owned();
            table.row(std::iter::once(name).chain(counts).chain(times).collect());
        }
        table
    }

    fn counts(&self) -> ReportTable {
        let headings =
            ["node in stage", "reachable", "partitions", "deferred", "connections accepted"];
        let mut table = ReportTable::new(1, &headings);
        for stage in &self.stages {
            let GatewayNodeCounters { deferred, reached, splits, accepted } = stage.counts;
            let counts =
                [reached as u64, splits, deferred, accepted].map(|count| count.to_string());
            let name = stage.stage.as_str().to_owned();
            table.row(std::iter::once(name).chain(counts).collect());
        }
        table
    }

    fn method(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { rate, pairs, connections, keys, listener, .. } = self;
        writeln!(f, "rlnode {} behind {} on {}", self.rlnode, self.front, self.machine)?;
        writeln!(
            f,
            "{rate} requests/s over {connections} connections for {keys} keys; {pairs} pairs of \
             {} s phases, without and with the check; listener {listener}",
            self.phase_seconds
        )?;
        for RateTrial { rate, idle_permille } in &self.trials {
            let idle_percent = *idle_permille as f64 / 10.0;
            writeln!(f, "rate search: {rate} requests/s leave {idle_percent:.1} % idle")?;
        }
        Ok(())
    }
}

impl fmt::Display for AddedReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.method(f)?;
        let mut tables = vec![self.added(), self.sides(), self.cpu(), self.counts()];
        if self.stages.iter().any(|stage| stage.bursts.is_some()) {
            tables.push(self.bursts());
        }
        for table in tables {
            writeln!(f, "\n{}", table.to_string().trim_end())?;
        }
        writeln!(
            f,
            "\nmedian, min, max: of the differences within pairs. pooled: over all phases.\n\
             errors: unexpected responses, and requests that passed because the check timed out.\n\
             bursts: {AT_ONCE} requests at once for a new key, every {} ms.\n\
             deferred: checks that waited for peers; the slowest responses estimate their latency.",
            EVERY_NS / NS_PER_MS
        )?;
        if self.rate < TARGET_RATE {
            writeln!(f, "the rate is below the {TARGET_RATE} requests/s of the target")?;
        }
        if !self.is_idle_enough() {
            writeln!(
                f,
                "less than {IDLE_PERCENT_MIN:.0} % of the machine was idle, so the figures \
                 include waits for a CPU"
            )?;
        }
        let holds = if self.holds() { "yes" } else { "NO" };
        let ms = ADDED_P99_MAX_US / 1e3;
        write!(f, "the check adds less than {ms} ms to p99, also while a node is paused: {holds}")
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::stage::Stage;
    use super::super::{GatewayKind, RequestRate};
    use super::*;
    use crate::driver::LoadTally;
    use crate::server::LoadListener;

    fn stage(stage: Stage, p99_us: f64) -> StageFigures {
        let mut figures = StageFigures::new(stage, &[]);
        figures.added.p99 = LatencyDifference {
            median_us: p99_us,
            least_us: 1.0,
            most_us: 9_999.0,
            in_all_us: p99_us,
        };
        figures.with.idle_percent = 40.0;
        figures
    }

    fn added(stages: Vec<StageFigures>) -> AddedReport {
        let options = AddedOptions {
            rate: RequestRate::Auto,
            stage: Vec::new(),
            pairs: 2,
            phase: Duration::from_secs(1),
            connections: 32,
            keys: 10,
            listener: LoadListener::Http,
            front: GatewayKind::Nginx,
            nginx: None,
            envoy: None,
            rlnode: None,
            json: false,
        };
        let mut added = AddedReport::new(&options, "1.0.0", "nginx/1.22.1");
        added.set_rate(TARGET_RATE, vec![RateTrial { rate: TARGET_RATE, idle_permille: 412 }]);
        stages.into_iter().for_each(|stage| added.push(stage));
        added
    }

    #[test]
    fn every_stage_must_meet_the_target() {
        let good = added(vec![stage(Stage::Whole, 300.0), stage(Stage::OnePaused, 4_999.0)]);
        assert!(good.holds());
        let text = good.to_string();
        assert!(text.ends_with("while a node is paused: yes"), "{text}");
        assert!(text.contains("10000 requests/s leave 41.2 % idle"), "{text}");
        assert!(!text.contains("less than 30 %") && !text.contains("of the target"), "{text}");
        let bad = added(vec![stage(Stage::Whole, 300.0), stage(Stage::OnePaused, 5_000.0)]);
        assert!(!bad.holds() && bad.to_string().ends_with(": NO"));
        assert!(!added(Vec::new()).holds());
    }

    #[test]
    fn the_pooled_figure_must_meet_the_target_too() {
        let mut figures = stage(Stage::OnePaused, 300.0);
        figures.added.p99.in_all_us = 6_000.0;
        assert!(!added(vec![figures]).holds());
    }

    #[test]
    fn reports_a_lower_rate_and_a_busy_machine() {
        let mut busy = stage(Stage::Whole, 300.0);
        busy.with.idle_percent = 29.0;
        let mut added = added(vec![busy]);
        added.set_rate(9_000, Vec::new());
        let text = added.to_string();
        assert!(text.contains("less than 30 % of the machine"), "{text}");
        assert!(text.contains("below the 10000 requests/s of the target"), "{text}");
    }

    #[test]
    fn reports_bursts_only_if_a_stage_had_them() {
        let tally = LoadTally { answered: 80, allowed: 78, denied: 2, ..LoadTally::new() };
        let bursts = Some(Bursts::new(&tally, 30));
        let counts = GatewayNodeCounters { deferred: 30, reached: 3, splits: 0, accepted: 41 };
        let figures = StageFigures { bursts, counts, ..stage(Stage::Bursts, 300.0) };
        let text = added(vec![stage(Stage::Whole, 1.0), figures]).to_string();
        let rows: Vec<Vec<_>> =
            text.lines().map(|line| line.split_whitespace().collect()).collect();
        let expected = ["three", "nodes,", "bursts", "80", "78", "2", "0", "30"];
        assert!(rows.iter().any(|row| row.starts_with(&expected)), "{text}");
        let expected = ["three", "nodes,", "bursts", "3", "0", "30", "41"];
        assert!(rows.iter().any(|row| *row == expected), "{text}");
        let quiet = added(vec![stage(Stage::Whole, 1.0)]).to_string();
        assert!(!quiet.contains("deferred p99"), "{quiet}");
    }

    #[test]
    fn json_names_stages_and_figures() {
        let json = added(vec![stage(Stage::OnePaused, 300.0)]).to_json().unwrap();
        let value: serde_json::Value = serde_json::from_str(&json).unwrap();
        assert_eq!(value["stages"][0]["stage"], "one-paused");
        assert_eq!(value["stages"][0]["added"]["p99"]["median_us"], 300.0);
        assert_eq!(value["looks"][0]["idle_permille"], 412);
        assert_eq!(value["door"], "http");
    }
}
