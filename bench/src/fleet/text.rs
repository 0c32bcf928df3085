//! Writes the report of `rlbench fleet` as text.

use std::fmt;

use clap::ValueEnum;

use super::judge::DeniedChecks;
use super::report::{FleetBenchReport, FleetBenchRun, ProgramRuns};
use super::traffic::KeyPattern;
use crate::report::{ReportTable, decimals, write_goals};

/// The columns that name a run.
const LABELS: [&str; 5] = ["N", "round trip", "wait", "workload", "limit"];
const ANSWERS: [&str; 8] = [
    "needless %",
    "needless/checks",
    "borderline",
    "overshoot units",
    "utilisation %",
    "unanswered",
    "p50 ms",
    "p99 ms",
];
const BURSTS: [&str; 4] = ["needless % of bursts", "at once", "logins", "large cost"];
const COSTS: [&str; 7] =
    ["deferred %", "batches/s", "kB/s", "datagrams/s", "hot buckets", "CPU %", "machine idle %"];
const BYTES_PER_KB: f64 = 1000.0;

impl fmt::Display for FleetBenchReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { checks_per_s, seconds, machine, .. } = self;
        writeln!(f, "{checks_per_s} checks/s per loaded node, for {seconds} s, on {machine}")?;
        writeln!(
            f,
            "A denial is needless if an exact limiter admits every check of its key, at any time \
             between sending\nand receipt. It is borderline if that holds only for some of those \
             times. Costs are per node."
        )?;
        self.programs.iter().try_for_each(|program| write_program(f, program))
    }
}

fn write_program(f: &mut fmt::Formatter<'_>, program: &ProgramRuns) -> fmt::Result {
    let ProgramRuns { name, runs, goals, .. } = program;
    writeln!(f, "\n== {name}, version {}\n", runs[0].version)?;
    write_table(f, &ANSWERS, runs, |run| Some(answers(run)))?;
    write_table(f, &BURSTS, runs, bursts)?;
    write_table(f, &COSTS, runs, |run| Some(costs(run)))?;
    for run in runs.iter().filter(|run| !run.counts) {
        writeln!(f, "* {} does not count: {}", labels(run).join(" "), run.remarks.join("; "))?;
    }
    if runs.iter().all(|run| run.counts) {
        writeln!(f, "every run counts")?;
    }
    writeln!(f)?;
    write_goals(f, goals)
}

/// Writes a row for each run that has `cells`, or nothing if none has.
fn write_table(
    f: &mut fmt::Formatter<'_>,
    headings: &[&str],
    runs: &[FleetBenchRun],
    cells: fn(&FleetBenchRun) -> Option<Vec<String>>,
) -> fmt::Result {
    let mut table = ReportTable::new(LABELS.len(), &[&LABELS, headings].concat());
    let mut has_rows = false;
    for run in runs {
        let Some(cells) = cells(run) else { continue };
        let mark = if run.counts { "" } else { "*" };
        table.row([labels(run), cells, vec![mark.to_owned()]].concat());
        has_rows = true;
    }
    if has_rows { writeln!(f, "{table}") } else { Ok(()) }
}

fn labels(run: &FleetBenchRun) -> Vec<String> {
    let workload = run.workload.to_possible_value().expect("no workload is skipped");
    vec![
        run.members.to_string(),
        format!("{}ms", run.round_trip_ms),
        run.max_wait_us.map_or_else(|| "node".to_owned(), |us| format!("{}ms", us / 1000)),
        workload.get_name().to_owned(),
        run.limit.clone(),
    ]
}

fn answers(run: &FleetBenchRun) -> Vec<String> {
    let clients = &run.clients;
    vec![
        decimals(run.needless_percent),
        fraction(clients.honest),
        fraction(clients.borderline),
        decimals(clients.overshoot_units),
        decimals(clients.utilisation_percent),
        clients.sending.undecided().to_string(),
        decimals(clients.p50_ms),
        decimals(clients.p99_ms),
    ]
}

fn bursts(run: &FleetBenchRun) -> Option<Vec<String>> {
    let of = |pattern| run.clients.honest_by_pattern.get(&pattern).copied().unwrap_or_default();
    let mut cells = vec![decimals(run.needless_percent_of_bursts?)];
    cells.extend(KeyPattern::BURSTS.map(of).map(fraction));
    Some(cells)
}

fn costs(run: &FleetBenchRun) -> Vec<String> {
    let nodes = &run.nodes;
    vec![
        decimals(nodes.deferred_percent),
        decimals(nodes.batches_per_s),
        decimals(nodes.bytes_per_s / BYTES_PER_KB),
        nodes.datagrams_per_s.map_or_else(|| "-".to_owned(), decimals),
        format!("{:.0}", nodes.hot_buckets),
        decimals(nodes.cpu_percent),
        format!("{:.0}", nodes.idle_percent),
    ]
}

fn fraction(DeniedChecks { checks, denied }: DeniedChecks) -> String {
    format!("{denied}/{checks}")
}
