//! `rlbench storage`: measures what `[storage]` costs, next to a node without it.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use load_test::clock::{self, NS_PER_MS, NS_PER_S};
use load_test::error::BenchError;
use load_test::keys::Keys;
use load_test::pin::Pins;
use load_test::process::Folder;
use load_test::units::parse_nonzero_duration;
use serde::Serialize;

use crate::arguments::{RATE_MAX, RUNS_MAX};
use crate::procfs::{self, Machine};
use crate::report::{Page, Report, Table, median};
use crate::server::{DEFAULT_MEMORY_MIB, LoadLimit, LoadListener, NodeConfig, Server, preload};
use crate::traffic::{LoadTally, Shape, SteadyClient};

/// This many keys fit under the default memory cap.
const STORED_KEYS_MAX: u64 = 10_000_000;
/// Longer than the writer's interval, so that a run sees only the changes of its own load.
const WARM_UP: Duration = Duration::from_millis(1_500);
/// Requests in flight, which a pause of the node must not exhaust.
const WINDOW: usize = 256;
const WRITER_THREAD: &str = "rlnode-storage";

/// Options of `rlbench storage`.
#[derive(Clone, Debug, Args)]
pub(crate) struct StorageOptions {
    /// Stored buckets; each number is one case: up to 10000000
    #[arg(long, value_delimiter = ',', default_value = "1000000,10000000", value_name = "N,...",
          value_parser = clap::value_parser!(u64).range(1..=STORED_KEYS_MAX))]
    keys: Vec<u64>,
    /// Checks per second, each in a datagram of its own
    #[arg(long, default_value_t = 20_000, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=RATE_MAX))]
    rate: u64,
    /// Length of each run: up to 3600s
    #[arg(long, default_value = "4s", value_name = "TIME", value_parser = parse_nonzero_duration)]
    duration: Duration,
    /// Runs of each node; the report gives their median: 1 to 99
    #[arg(long, default_value_t = 3, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=RUNS_MAX))]
    runs: u64,
    /// CPUs of the nodes and of the client, such as 0:1
    #[arg(long, value_name = "SERVER:CLIENT")]
    pin: Option<Pins>,
    /// Path of rlnode [default: next to this program]
    #[arg(long, value_name = "PATH")]
    rlnode: Option<PathBuf>,
}

/// The report of `rlbench storage`.
#[derive(Debug, Serialize)]
pub(crate) struct StorageReport {
    machine: Machine,
    checks_per_s: u64,
    cases: Vec<StorageCase>,
}

#[derive(Debug, Serialize)]
struct StorageCase {
    keys: u64,
    /// The buckets that the node has after a restart.
    restored_keys: u64,
    file_bytes: u64,
    start_ms: f64,
    writer_cpu_ms_per_s: f64,
    plain: StorageLatency,
    storing: StorageLatency,
}

#[derive(Debug, Serialize)]
struct StorageLatency {
    p50_us: f64,
    p99_us: f64,
    lost: u64,
}

/// Runs the benchmark.
///
/// # Errors
/// Fails if a node does not start, does not answer or does not stop.
pub(crate) fn run(options: &StorageOptions) -> Result<StorageReport, BenchError> {
    let cases = options.keys.iter().map(|keys| measure(options, *keys));
    let cases = cases.collect::<Result<_, _>>()?;
    Ok(StorageReport { machine: Machine::this(), checks_per_s: options.rate, cases })
}

fn measure(options: &StorageOptions, keys: u64) -> Result<StorageCase, BenchError> {
    let folder = Folder::new()?;
    let section = format!("\n[storage]\ndir = '{}'\n", folder.path().display());
    let (plain, storing) = (start(options, "")?, start(options, &section)?);
    let writer_cpu_ns = || {
        let pid = storing.pid().expect("the bench started the node");
        procfs::thread_cpu_ns(pid, WRITER_THREAD)
    };
    if let Some(pins) = &options.pin {
        pins.client.pin_this_thread()?;
    }
    preload(&plain, keys, None)?;
    preload(&storing, keys, None)?;

    let (mut plain_runs, mut storing_runs, mut writer_shares) = (vec![], vec![], vec![]);
    for seed in 0..options.runs {
        plain_runs.push(warm_client(&plain, options, keys, seed)?.run_for(options.duration)?);
        let mut client = warm_client(&storing, options, keys, seed)?;
        let (before_ns, tally) = (writer_cpu_ns()?, client.run_for(options.duration)?);
        writer_shares.push((writer_cpu_ns()? - before_ns) as f64 / tally.elapsed_ns as f64);
        storing_runs.push(tally);
    }
    plain.stop()?;
    storing.stop()?;

    let (file_bytes, started_ns) = (size_of_files(&folder)?, clock::now_ns());
    let restarted = start(options, &section)?;
    let start_ms = (clock::now_ns() - started_ns) as f64 / NS_PER_MS as f64;
    let restored_keys = restarted.status()?.entries;
    restarted.stop()?;
    let writer_share = median(writer_shares.into_iter()).expect("there is at least one run");
    Ok(StorageCase {
        keys,
        restored_keys,
        file_bytes,
        start_ms,
        writer_cpu_ms_per_s: writer_share * (NS_PER_S / NS_PER_MS) as f64,
        plain: StorageLatency::of(&plain_runs),
        storing: StorageLatency::of(&storing_runs),
    })
}

fn start(options: &StorageOptions, section: &str) -> Result<Server, BenchError> {
    Server::start_node(&NodeConfig {
        program: options.rlnode.as_deref(),
        cpus: options.pin.as_ref().map(|pins| &pins.server),
        memory_mib: DEFAULT_MEMORY_MIB,
        optional: &[],
        tables: LoadLimit::DEFAULT.to_toml() + section,
    })
}

fn warm_client(
    server: &Server,
    options: &StorageOptions,
    keys: u64,
    seed: u64,
) -> Result<SteadyClient, BenchError> {
    let target = server.target(LoadListener::Udp).expect("a started node has every listener");
    let shape =
        Shape { connections: 1, window: WINDOW, checks: 1, checks_per_s: Some(options.rate) };
    let mut client = SteadyClient::open(&target, shape, Keys::uniform(keys, seed))?;
    client.run_for(WARM_UP)?;
    Ok(client)
}

fn size_of_files(folder: &Folder) -> Result<u64, BenchError> {
    let sizes = fs::read_dir(folder.path())
        .and_then(|files| files.map(|file| Ok(file?.metadata()?.len())).sum());
    sizes.map_err(|error| BenchError::because("cannot read the storage folder", error))
}

impl StorageLatency {
    fn of(runs: &[LoadTally]) -> Self {
        let at_us = |quantile| {
            let times = runs.iter().map(|run| run.latency.at(quantile) as f64 / 1e3);
            median(times).expect("there is at least one run")
        };
        let lost = runs.iter().map(|run| run.lost).sum();
        Self { p50_us: at_us(0.5), p99_us: at_us(0.99), lost }
    }
}

impl Report for StorageReport {
    fn page(&self) -> Page {
        let Self { machine, checks_per_s, cases } = self;
        let costs = Table::of(cases)
            .column("buckets", |it| it.keys)
            .column("after a restart", |it| it.restored_keys)
            .column("files, MB", |it| it.file_bytes as f64 / 1e6)
            .column("start, ms", |it| it.start_ms)
            .column("writer CPU, ms/s", |it| it.writer_cpu_ms_per_s)
            .column("p50 without storage, µs", |it| it.plain.p50_us)
            .column("with it", |it| it.storing.p50_us)
            .column("p99 without storage, µs", |it| it.plain.p99_us)
            .column("with it", |it| it.storing.p99_us)
            .column("lost", |it| it.plain.lost + it.storing.lost);
        Page::new(format!("storage under {checks_per_s} checks/s on {machine}")).table(costs)
    }

    /// Whether every bucket survived the restart.
    fn holds(&self) -> bool {
        self.cases.iter().all(|case| case.restored_keys == case.keys)
    }
}
