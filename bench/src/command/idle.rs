//! `rlbench idle`: measures how quickly a node starts, and what it uses without any load.

use std::path::PathBuf;
use std::time::Duration;

use bench::clock::{self, NS_PER_MS, NS_PER_S};
use bench::convert::to_ns;
use bench::error::BenchError;
use bench::units::parse_nonzero_duration;
use clap::Args;
use serde::Serialize;

use crate::arguments::RUNS_MAX;
use crate::procfs::{self, Machine, ProcessActivity};
use crate::report::{Page, Report, Table, median};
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
}

/// The report of `rlbench idle`.
#[derive(Debug, Serialize)]
pub(crate) struct IdleReport {
    machine: Machine,
    alone: IdleFigures,
    member: IdleFigures,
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
    Ok(IdleReport { machine: Machine::this(), alone, member })
}

impl Report for IdleReport {
    fn page(&self) -> Page {
        let nodes = Table::of([("standalone", self.alone), ("member of three", self.member)])
            .label("node", |it| it.0)
            .column("start to first answer, ms", |it| it.1.first_answer_ms)
            .column("resident MiB", |it| it.1.resident_mib)
            .column("CPU %", |it| it.1.cpu_percent)
            .column("wake-ups/s", |it| it.1.wakeups_per_s);
        Page::new(format!("nodes without load on {}", self.machine)).table(nodes)
    }

    fn holds(&self) -> bool {
        true
    }
}
