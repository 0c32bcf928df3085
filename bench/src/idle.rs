//! `rlbench idle`: measures how quickly a node starts, and what it uses without any load.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use serde::Serialize;

use crate::cli::{RUNS_MAX, parse_nonzero_duration};
use crate::clock::{self, NS_PER_MS, NS_PER_S};
use crate::convert::to_ns;
use crate::error::BenchError;
use crate::procfs::{self, Machine, ProcessActivity};
use crate::report::{GoalResult, ReportTable, decimals, median, write_goals};
use crate::server::NodePair;

/// The pause after a start, in which the members finish their handshakes and snapshots.
const PAUSE_NS: u64 = 300 * NS_PER_MS;
const BYTES_PER_MIB: f64 = 1024.0 * 1024.0;

/// Options of `rlbench idle`.
#[derive(Clone, Debug, Args)]
pub(crate) struct IdleOptions {
    /// How long to watch the idle nodes: up to 3600s
    #[arg(long, default_value = "10s", value_name = "TIME", value_parser = parse_nonzero_duration)]
    duration: Duration,
    /// Starts of each node; the report gives their median: 1 to 99
    #[arg(long, default_value_t = 11, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=RUNS_MAX))]
    starts: u64,
    /// Path of rlnode [default: next to this program]
    #[arg(long, value_name = "PATH")]
    rlnode: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

/// The report of `rlbench idle`.
#[derive(Debug, Serialize)]
pub(crate) struct IdleReport {
    machine: Machine,
    alone: IdleFigures,
    member: IdleFigures,
    goals: Vec<GoalResult>,
}

#[derive(Clone, Copy, Debug, Serialize)]
struct IdleFigures {
    first_answer_ms: f64,
    resident_mib: f64,
    /// In percent of one CPU.
    cpu_percent: f64,
    wakeups_per_s: f64,
}

/// Runs the benchmark.
///
/// # Errors
/// Fails if a node does not start or does not answer, or if an idle member loses a peer.
pub(crate) fn run(options: &IdleOptions) -> Result<IdleReport, BenchError> {
    let mut pair = NodePair::start(options.rlnode.as_deref(), None)?;
    clock::wait_until(clock::now_ns() + PAUSE_NS);

    let activity = || pair.measure(|node| ProcessActivity::of(node.pid()));
    let (started_ns, before) = (clock::now_ns(), activity()?);
    clock::wait_until(started_ns + to_ns(options.duration));
    let (elapsed_ns, after) = ((clock::now_ns() - started_ns) as f64, activity()?);
    let resident_bytes = pair.measure(|node| procfs::rss_bytes(node.pid()))?;
    pair.verify()?;

    let mut starts_ns = Vec::new();
    for _ in 0..options.starts {
        clock::wait_until(clock::now_ns() + PAUSE_NS);
        starts_ns.push(pair.time_starts()?);
    }

    let [alone, member] = std::array::from_fn(|node| {
        let used = after[node].since(&before[node]);
        let start_ns = median(starts_ns.iter().map(|both| both[node] as f64));
        IdleFigures {
            first_answer_ms: start_ns.expect("there is at least one start") / NS_PER_MS as f64,
            resident_mib: resident_bytes[node] as f64 / BYTES_PER_MIB,
            cpu_percent: 100.0 * used.cpu_ns as f64 / elapsed_ns,
            wakeups_per_s: used.wakeups as f64 * NS_PER_S as f64 / elapsed_ns,
        }
    });
    let goals = vec![
        GoalResult::at_most("alone: start to first answer, ms", alone.first_answer_ms, 4.0),
        GoalResult::at_most("alone: resident memory when empty, MiB", alone.resident_mib, 8.0),
        GoalResult::at_most("alone: idle CPU, %", alone.cpu_percent, 0.1),
        GoalResult::at_most("member: idle CPU, %", member.cpu_percent, 0.4),
    ];
    Ok(IdleReport { machine: Machine::this(), alone, member, goals })
}

impl IdleReport {
    /// Whether the run met every goal.
    pub(crate) fn holds(&self) -> bool {
        self.goals.iter().all(|goal| goal.is_met)
    }
}

impl fmt::Display for IdleReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let headings = ["node", "first answer ms", "resident MiB", "CPU %", "wake-ups/s"];
        let mut table = ReportTable::new(1, &headings);
        for (name, node) in [("alone", self.alone), ("member", self.member)] {
            let IdleFigures { first_answer_ms, resident_mib, cpu_percent, wakeups_per_s } = node;
            let mut row = vec![name.to_owned()];
            row.extend([first_answer_ms, resident_mib, cpu_percent, wakeups_per_s].map(decimals));
            table.row(row);
        }
        writeln!(f, "nodes without load on {}\n\n{table}", self.machine)?;
        write_goals(f, &self.goals)
    }
}
