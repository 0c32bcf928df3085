//! `rlbench exact`: an exact limit on three voters, next to a Redis or Valkey that syncs each write.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use load_test::clock::NS_PER_S;
use load_test::error::BenchError;
use load_test::keys::{KEYS_MAX, Keys};
use load_test::local::{LocalCluster, LocalClusterConfig, exact_table};
use load_test::units::parse_nonzero_duration;
use rustix::process::Pid;
use serde::Serialize;

use crate::arguments::RUNS_MAX;
use crate::procfs::{self, Machine, ProcessActivity};
use crate::report::{GoalResult, Page, Report, Table, median};
use crate::server::{DEFAULT_MEMORY_MIB, LoadLimit, LoadListener, Server, turns};
use crate::traffic::codec::Codec;
use crate::traffic::{LoadTarget, Shape, SteadyClient, Until};

const VOTERS: usize = 3;
/// Each caller has its own connection, and one check in flight.
const CALLERS: [usize; 3] = [1, 32, 1_000];
const SIDES: [&str; 3] = ["central store", "rlnode, at the leader", "rlnode, at a follower"];
const PRELOAD: Shape = Shape { connections: 1, window: 8, checks: 64, checks_per_s: None };
const NS_PER_US: f64 = 1000.0;

/// The options of `rlbench exact`.
#[derive(Clone, Debug, Args)]
pub(crate) struct ExactOptions {
    /// The number of keys
    #[arg(long, default_value_t = 100_000, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=KEYS_MAX))]
    keys: u64,
    /// The length of each run
    #[arg(long, default_value = "2s", value_name = "TIME", value_parser = parse_nonzero_duration)]
    duration: Duration,
    /// The runs of each case
    #[arg(long, default_value_t = 5, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=RUNS_MAX))]
    runs: u64,
    /// The program of the central store
    #[arg(long, default_value = "valkey-server", value_name = "PATH")]
    redis_server: PathBuf,
    /// The program to start [default: the `rlnode` next to this one]
    #[arg(long, value_name = "PATH")]
    rlnode: Option<PathBuf>,
}

/// The result of `rlbench exact`.
#[derive(Debug, Serialize)]
pub(crate) struct ExactReport {
    machine: Machine,
    keys: u64,
    store_version: String,
    cases: Vec<ExactCase>,
    goals: Vec<GoalResult>,
}

/// The medians of the runs of one server with one number of callers.
#[derive(Debug, Serialize)]
struct ExactCase {
    server: &'static str,
    callers: usize,
    checks_per_s: f64,
    p50_us: f64,
    p99_us: f64,
    /// Of all processes of the server.
    cpu_us_per_check: f64,
}

/// Runs the command.
///
/// # Errors
/// Fails if a server does not start, or does not admit every check.
pub(crate) fn run(options: &ExactOptions) -> Result<ExactReport, BenchError> {
    procfs::raise_open_files(2 * CALLERS[2] as u64, "raise it")?;
    let store = Server::start_durable_redis(&options.redis_server, LoadLimit::DEFAULT)?;
    let cluster = LocalCluster::start(&LocalClusterConfig {
        program: options.rlnode.as_deref(),
        pins: None,
        nodes: VOTERS,
        relay: None,
        memory_mib: DEFAULT_MEMORY_MIB,
        optional: &[],
        cluster: &exact_table(VOTERS),
        limits: &format!("{}exact = true\n", LoadLimit::DEFAULT.to_toml()),
    })?;
    let leader = find_leader(&cluster)?;
    let voter = |index: usize| {
        let address = LoadListener::Unix.of(&cluster.nodes()[index % VOTERS]).address;
        let pids = cluster.nodes().iter().map(load_test::local::LocalNode::pid).collect();
        (LoadTarget { address, codec: Codec::PatientFrame }, pids)
    };
    let sides: [(_, Vec<_>); 3] = [
        (store.preload_target(), store.pid().into_iter().collect()),
        voter(leader),
        voter(leader + 1),
    ];
    for (target, _) in &sides[..2] {
        let mut client = SteadyClient::open(target, PRELOAD, Keys::sequence(0, options.keys))?;
        client.run(Until::Sent(options.keys.div_ceil(PRELOAD.checks as u64)))?;
    }

    let mut cases = Vec::new();
    for callers in CALLERS {
        let mut runs = SIDES.map(|_| Vec::new());
        for run in 0..options.runs {
            for side in turns(run, SIDES.len()) {
                runs[side].push(measure(&sides[side], callers, options, run)?);
            }
        }
        for (server, runs) in SIDES.into_iter().zip(runs) {
            let [checks_per_s, p50_us, p99_us, cpu_us_per_check] = std::array::from_fn(|at| {
                median(runs.iter().map(|run| run[at])).unwrap_or_default()
            });
            cases.push(ExactCase {
                server,
                callers,
                checks_per_s,
                p50_us,
                p99_us,
                cpu_us_per_check,
            });
        }
    }
    if find_leader(&cluster)? != leader {
        return Err(BenchError::new("the run does not count: the leader has changed"));
    }
    let crowded = &cases[cases.len() - SIDES.len()..];
    let goals = vec![GoalResult::at_most(
        "1,000 callers: the store's checks/s / those at the leader",
        crowded[0].checks_per_s / crowded[1].checks_per_s,
        1.0,
    )];
    Ok(ExactReport {
        machine: Machine::this(),
        keys: options.keys,
        store_version: store.version,
        cases,
        goals,
    })
}

fn find_leader(cluster: &LocalCluster) -> Result<usize, BenchError> {
    let voters = cluster.nodes()[0].status()?.exact.unwrap_or_default().voters;
    let leader = voters.iter().position(|voter| voter.state == "leader");
    leader.ok_or_else(|| BenchError::new("the run does not count: the voters have no leader"))
}

/// Returns the figures of [`ExactCase`] for one run.
fn measure(
    (target, pids): &(LoadTarget, Vec<Pid>),
    callers: usize,
    options: &ExactOptions,
    seed: u64,
) -> Result<[f64; 4], BenchError> {
    let shape = Shape { connections: callers, window: 1, checks: 1, checks_per_s: None };
    let mut client = SteadyClient::open(target, shape, Keys::uniform(options.keys, seed))?;
    client.run_for(options.duration / 10)?;
    let before = pids.iter().map(|pid| ProcessActivity::of(*pid)).collect::<Result<Vec<_>, _>>()?;
    let tally = client.run_for(options.duration)?;
    let mut cpu_ns = 0;
    for (pid, before) in pids.iter().zip(&before) {
        cpu_ns += ProcessActivity::of(*pid)?.cpu_ns_since(before);
    }
    if tally.denied + tally.failed > 0 {
        return Err(BenchError::new(format!(
            "the run does not count: a server denied {} checks and failed {}",
            tally.denied, tally.failed
        )));
    }
    let (checks, us_at) =
        (tally.allowed as f64, |quantile| tally.latency.at(quantile) as f64 / NS_PER_US);
    Ok([
        checks * NS_PER_S as f64 / tally.elapsed_ns as f64,
        us_at(0.5),
        us_at(0.99),
        cpu_ns as f64 / NS_PER_US / checks,
    ])
}

impl Report for ExactReport {
    fn page(&self) -> Page {
        let Self { machine, keys, store_version, .. } = self;
        let table = Table::of(&self.cases)
            .label("server", |it| it.server)
            .column("callers", |it| it.callers)
            .column("checks/s", |it| it.checks_per_s)
            .column("p50 µs", |it| it.p50_us)
            .column("p99 µs", |it| it.p99_us)
            .column("CPU µs/check", |it| it.cpu_us_per_check);
        Page::new(format!("{keys} keys, next to a store of version {store_version}, on {machine}"))
            .table(table)
            .table(GoalResult::table(&self.goals))
    }

    fn holds(&self) -> bool {
        self.goals.iter().all(|goal| goal.is_met)
    }
}
