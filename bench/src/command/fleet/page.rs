//! The tables of `rlbench fleet`.

use clap::ValueEnum;

use super::judge::DeniedChecks;
use super::report::{FleetBenchReport, FleetBenchRun, ProgramRuns, latency_ratio};
use super::traffic::KeyPattern;
use crate::report::{GoalResult, Page, Report, Table};

const BYTES_PER_KB: f64 = 1000.0;

impl Report for FleetBenchReport {
    fn page(&self) -> Page {
        let Self { checks_per_s, seconds, machine, .. } = self;
        let page = Page::new(format!(
            "{checks_per_s} checks/s per loaded node, for {seconds} s, on {machine}\n\
             A denial is needless if an exact limiter admits every check of its key, at any time \
             between sending\nand receipt. It is borderline if that holds only for some of those \
             times. Costs are per node.\n\
             \"As sent\" has the checks that `rlnode bench` calls honest, by their sending alone."
        ));
        self.programs.iter().fold(page, add_program)
    }

    /// Whether every run of the program under test counts, and it met every goal.
    fn holds(&self) -> bool {
        let ProgramRuns { runs, goals, .. } = &self.programs[0];
        runs.iter().all(|run| run.counts) && goals.iter().all(|goal| goal.is_met)
    }
}

fn add_program(page: Page, program: &ProgramRuns) -> Page {
    let ProgramRuns { name, runs, goals, .. } = program;
    let main = labelled(runs)
        .column("needless denials, %", |it| it.needless_percent)
        .column("in bursts, %", |it| it.needless_percent_of_bursts)
        .column("overshoot, units", |it| it.clients.overshoot_units)
        .column("utilisation, %", |it| it.clients.utilisation_percent)
        .column("p50, ms", |it| it.clients.p50_ms)
        .column("p99, ms", |it| it.clients.p99_ms)
        .column("deferred, %", |it| it.nodes.deferred_percent)
        .column("batches/s", |it| it.nodes.batches_per_s)
        .column("hot buckets", |it| it.nodes.hot_buckets)
        .column("CPU, %", |it| it.nodes.cpu_percent)
        .label("does not count", |it| (!it.counts).then(|| it.remarks.join("; ")));
    let pattern = |pattern| {
        move |it: &&FleetBenchRun| it.clients.honest_by_pattern.get(&pattern).copied().map(fraction)
    };
    let details = labelled(runs)
        .label("wait", |it| {
            it.max_wait_us.map_or_else(|| "node".into(), |us| format!("{}ms", us / 1000))
        })
        .column("needless/checks", |it| fraction(it.clients.honest))
        .column("borderline", |it| fraction(it.clients.borderline))
        .column("as sent", |it| fraction(it.clients.honest_as_sent))
        .column("at once", pattern(KeyPattern::AtOnce))
        .column("logins", pattern(KeyPattern::Logins))
        .column("large cost", pattern(KeyPattern::LargeCost))
        .column("kB/s", |it| it.nodes.bytes_per_s / BYTES_PER_KB)
        .column("datagrams/s", |it| it.nodes.datagrams_per_s)
        .column("machine idle %", |it| it.nodes.idle_percent);
    page.notes([format!("== {name}, version {}", runs[0].version)])
        .table(main)
        .table(Table::of(latency_ratio(runs)).column("p99 at 10/s / p99 at 100/s", |it| *it))
        .detail(details)
        .detail(GoalResult::table(goals))
}

/// The columns that name a run.
fn labelled(runs: &[FleetBenchRun]) -> Table<&FleetBenchRun> {
    Table::of(runs)
        .column("N", |it| it.members)
        .column("round trip, ms", |it| it.round_trip_ms.to_string())
        .label("workload", |it| it.workload.to_possible_value().map(|it| it.get_name().to_owned()))
        .label("limit", |it| it.limit.clone())
}

fn fraction(DeniedChecks { checks, denied }: DeniedChecks) -> String {
    format!("{denied}/{checks}")
}
