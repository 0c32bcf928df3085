//! The report of `rlbench added`, as text and JSON.

use bench::clock::NS_PER_MS;
use serde::Serialize;

use super::bursts::{AT_ONCE, EVERY_NS};
use super::figures::{GatewayFigures, LatencyDifference, StageFigures};
use super::options::AddedOptions;
use super::rate::{IDLE_PERMILLE_MIN, RateTrial, TARGET_RATE};
use crate::procfs::Machine;
use crate::report::{Page, Report, Table};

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

    fn is_idle_enough(&self) -> bool {
        self.stages.iter().all(|stage| stage.with.idle_percent >= IDLE_PERCENT_MIN)
    }

    fn added(&self) -> Table<&StageFigures> {
        Table::of(&self.stages)
            .label(&format!("{} at {} requests/s", self.front, self.rate), |it| it.stage.as_str())
            .column("added p50 µs", |it| it.added.p50.median_us)
            .column("added p99 µs", |it| it.added.p99.median_us)
            .column("pooled", |it| it.added.p99.in_all_us)
            .column("added p99.9 µs", |it| it.added.p999.median_us)
            .column("errors", |it| it.with.errors)
            .column("unsent", |it| it.with.unsent)
            .column("admitted in bursts", |it| {
                it.bursts.as_ref().map(|it| format!("{} of {}", it.passed, it.asked))
            })
            .column("machine idle %", |it| it.with.idle_percent)
    }

    fn sides(&self) -> Table<(&'static str, &'static str, &GatewayFigures)> {
        let sides = self.stages.iter().flat_map(|it| {
            [(it.stage.as_str(), "without", &it.without), (it.stage.as_str(), "with", &it.with)]
        });
        Table::of(sides).label("stage", |it| it.0).label("check", |it| it.1)
    }

    fn details(&self, page: Page) -> Page {
        let answers = self
            .sides()
            .column("p50 µs", |it| it.2.times.p50_us)
            .column("p99 µs", |it| it.2.times.p99_us)
            .column("p99.9 µs", |it| it.2.times.p999_us)
            .column("max µs", |it| it.2.times.max_us)
            .column("passed", |it| it.2.passed)
            .column("429", |it| it.2.denied)
            .column("errors", |it| it.2.errors)
            .column("unsent", |it| it.2.unsent)
            .column("late p99 µs", |it| it.2.late_p99_us);
        let cpu = self
            .sides()
            .column("idle %", |it| it.2.idle_percent)
            .column("node CPU %", |it| it.2.node_cpu_percent)
            .column("gateway CPU %", |it| it.2.front_cpu_percent)
            .column("peers CPU %", |it| it.2.peers_cpu_percent)
            .column("bench CPU %", |it| it.2.bench_cpu_percent);
        let counts = Table::of(&self.stages)
            .label("node in stage", |it| it.stage.as_str())
            .column("reachable", |it| it.counts.reached)
            .column("partitions", |it| it.counts.splits)
            .column("deferred", |it| it.counts.deferred)
            .column("connections accepted", |it| it.counts.accepted);
        let bursts = self.stages.iter().filter_map(|it| Some((it.stage, it.bursts.as_ref()?)));
        let bursts = Table::of(bursts)
            .label("bursts", |it| it.0.as_str())
            .column("requests", |it| it.1.asked)
            .column("passed", |it| it.1.passed)
            .column("429", |it| it.1.denied)
            .column("errors", |it| it.1.errors)
            .column("deferred", |it| it.1.deferred)
            .column("p50 µs", |it| it.1.p50_us)
            .column("p99 µs", |it| it.1.p99_us)
            .column("deferred p50 µs", |it| it.1.deferred_p50_us)
            .column("deferred p99 µs", |it| it.1.deferred_p99_us);
        page.detail(answers).detail(cpu).detail(counts).detail(bursts)
    }

    fn method(&self) -> String {
        let Self { rlnode, front, machine, pairs, connections, keys, listener, .. } = self;
        let trials = self.trials.iter().map(|RateTrial { rate, idle_permille }| {
            let idle_percent = *idle_permille as f64 / 10.0;
            format!("\nrate search: {rate} requests/s leave {idle_percent:.1} % idle")
        });
        format!(
            "rlnode {rlnode} behind {front} on {machine}\n{connections} connections for {keys} \
             keys; {pairs} pairs of {} s phases, without and with the check; listener {listener}{}",
            self.phase_seconds,
            trials.collect::<String>()
        )
    }
}

impl Report for AddedReport {
    fn page(&self) -> Page {
        let legend = format!(
            "added: the median of the differences within pairs. pooled: over all phases.\n\
             errors: unexpected responses, and requests that passed because the check timed out.\n\
             bursts: {AT_ONCE} requests at once for a new key, every {} ms.\n\
             deferred: checks that waited for peers; the slowest responses estimate their latency.",
            EVERY_NS / NS_PER_MS
        );
        let slow = (self.rate < TARGET_RATE)
            .then(|| format!("the rate is below the {TARGET_RATE} requests/s of the target"));
        let busy = (!self.is_idle_enough()).then(|| {
            format!(
                "less than {IDLE_PERCENT_MIN:.0} % of the machine was idle, so the figures \
                 include waits for a CPU"
            )
        });
        let (ms, holds) = (ADDED_P99_MAX_US / 1e3, if self.holds() { "yes" } else { "NO" });
        let verdict = format!(
            "the check adds less than {ms} ms to p99, also while a node is paused: {holds}"
        );
        let notes = [Some(legend), slow, busy, Some(verdict)];
        self.details(Page::new(self.method()).table(self.added()))
            .notes(notes.into_iter().flatten())
    }

    /// Whether every stage meets the target, both by the median of its pairs and pooled.
    fn holds(&self) -> bool {
        let is_below = |spread: &LatencyDifference| {
            spread.median_us < ADDED_P99_MAX_US && spread.in_all_us < ADDED_P99_MAX_US
        };
        !self.stages.is_empty() && self.stages.iter().all(|stage| is_below(&stage.added.p99))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::gateway::GatewayKind;
    use super::super::rate::RequestRate;
    use super::super::stage::Stage;
    use super::*;
    use crate::command::added::figures::{Bursts, GatewayNodeCounters};
    use crate::server::LoadListener;
    use crate::traffic::LoadTally;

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
            cpu: false,
            pin: None,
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
        let text = good.page().to_text();
        assert!(text.ends_with("while a node is paused: yes"), "{text}");
        assert!(text.contains("10000 requests/s leave 41.2 % idle"), "{text}");
        assert!(!text.contains("less than 30 %") && !text.contains("of the target"), "{text}");
        let bad = added(vec![stage(Stage::Whole, 300.0), stage(Stage::OnePaused, 5_000.0)]);
        assert!(!bad.holds() && bad.page().to_text().ends_with(": NO"));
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
        let text = added.page().to_text();
        assert!(text.contains("less than 30 % of the machine"), "{text}");
        assert!(text.contains("below the 10000 requests/s of the target"), "{text}");
    }

    #[test]
    fn reports_bursts_only_if_a_stage_had_them() {
        let tally = LoadTally { answered: 80, allowed: 78, denied: 2, ..LoadTally::new() };
        let bursts = Some(Bursts::new(&tally, 30));
        let counts = GatewayNodeCounters { deferred: 30, reached: 3, splits: 0, accepted: 41 };
        let figures = StageFigures { bursts, counts, ..stage(Stage::Bursts, 300.0) };
        let text = added(vec![stage(Stage::Whole, 1.0), figures]).page().to_text();
        let rows: Vec<Vec<_>> =
            text.lines().map(|line| line.split_whitespace().collect()).collect();
        let expected = ["three", "nodes,", "bursts", "80", "78", "2", "0", "30"];
        assert!(rows.iter().any(|row| row.starts_with(&expected)), "{text}");
        let expected = ["three", "nodes,", "bursts", "3", "0", "30", "41"];
        assert!(rows.iter().any(|row| *row == expected), "{text}");
        let quiet = added(vec![stage(Stage::Whole, 1.0)]).page().to_text();
        assert!(!quiet.contains("deferred p99"), "{quiet}");
    }

    #[test]
    fn json_names_stages_and_figures() {
        let value = serde_json::to_value(added(vec![stage(Stage::OnePaused, 300.0)])).unwrap();
        assert_eq!(value["stages"][0]["stage"], "one-paused");
        assert_eq!(value["stages"][0]["added"]["p99"]["median_us"], 300.0);
        assert_eq!(value["looks"][0]["idle_permille"], 412);
        assert_eq!(value["door"], "http");
    }
}
