//! `rlbench member`: puts the same load on a cluster member and on a standalone node, and compares
//! the CPU time and resident memory of their whole processes. It also measures one of the peers.

use std::path::PathBuf;
use std::time::Duration;

use bench::clock::{self, NS_PER_S};
use bench::convert::to_ns;
use bench::error::BenchError;
use bench::keys::{KEYS_MAX, Keys};
use bench::local::LocalNode;
use bench::pin::Pins;
use bench::units::{parse_duration, parse_nonzero_duration};
use clap::Args;
use serde::Serialize;

use crate::arguments::{RATE_MAX, RUNS_MAX};
use crate::procfs::{self, Machine, ProcessActivity};
use crate::report::{GoalResult, Page, Report, Table, median};
use crate::server::{
    LoadListener, MEMBER_NEW_KEYS_PER_S, NodePair, PreloadMemory, Server, per_key, preload, turns,
    wait_for_hold,
};
use crate::traffic::{Shape, SteadyClient};

const LOAD: Shape = Shape { connections: 1, window: 8, checks: 64, checks_per_s: None };
/// The goals apply only to this many keys.
const GOAL_KEYS: u64 = 1_000_000;
/// The time for work that follows a load: two sync rounds, and the allocator's release of memory.
const PAUSE: Duration = Duration::from_millis(500);
/// Within this time, the sweep visits every table and shrinks it.
const SWEEP_ROUND: Duration = Duration::from_secs(10);
const NS_PER_US: f64 = 1000.0;
const DELTAS_RECEIVED: &str = "rlnode_cluster_deltas_total{direction=\"received\"}";

/// Options of `rlbench member`.
#[derive(Clone, Debug, Args)]
pub(crate) struct MemberCostOptions {
    /// Distinct keys: 1 to 10000000; the goals apply to the default
    #[arg(long, default_value_t = GOAL_KEYS, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=KEYS_MAX))]
    keys: u64,
    /// Checks per second of an open loop, in case the peers cannot keep up [default: closed loop]
    #[arg(long, value_name = "CHECKS/S", value_parser = clap::value_parser!(u64).range(1..=RATE_MAX))]
    rate: Option<u64>,
    /// How long each run lasts: up to 3600s
    #[arg(long, default_value = "2s", value_name = "TIME", value_parser = parse_nonzero_duration)]
    duration: Duration,
    /// Runs on each node, interleaved; the report gives their medians: 1 to 99
    #[arg(long, default_value_t = 5, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=RUNS_MAX))]
    runs: u64,
    /// The longest wait after the runs until the member has no hot bucket
    #[arg(long, default_value = "40s", value_name = "TIME", value_parser = parse_duration)]
    settle: Duration,
    /// CPUs of the measured nodes, and of this program and the peers, such as `0:1` [default:
    /// anywhere]
    #[arg(long, value_name = "SERVER:CLIENT")]
    pin: Option<Pins>,
    /// Path of rlnode [default: next to this program]
    #[arg(long, value_name = "PATH")]
    rlnode: Option<PathBuf>,
}

/// The report of `rlbench member`.
#[derive(Debug, Serialize)]
pub(crate) struct MemberCostReport {
    machine: Machine,
    keys: u64,
    alone: NodeCost,
    member: NodeCost,
    /// The member's CPU per check divided by the standalone node's: the median over pairs of runs.
    cpu_ratio: f64,
    /// The CPU time of a peer for each delta that it received: the median over the runs.
    peer_cpu_us_per_delta: f64,
    /// That time divided by the standalone node's CPU per check: the median over pairs of runs.
    peer_cpu_ratio: f64,
    /// The member's hot buckets when its settled memory was read.
    hot_buckets_left: u64,
    goals: Vec<GoalResult>,
}

#[derive(Clone, Copy, Debug, Serialize)]
struct NodeCost {
    checks_per_s: f64,
    cpu_us_per_check: f64,
    /// The largest sample while the keys were created, divided by the keys so far.
    filling_bytes_per_key: f64,
    /// Right after the last key was created.
    filled_bytes_per_key: f64,
    /// The highest resident memory, divided by all keys.
    highest_bytes_per_key: f64,
    settled_bytes_per_key: f64,
}

#[derive(Clone, Copy, Debug, Default)]
struct RunCost {
    checks_per_s: f64,
    cpu_us_per_check: f64,
    /// Only the member's runs send deltas to the peer.
    peer_cpu_us_per_delta: f64,
}

/// Runs the benchmark.
///
/// # Errors
/// Fails if a node does not start or does not admit a check, or if the run does not count.
pub(crate) fn run(options: &MemberCostOptions) -> Result<MemberCostReport, BenchError> {
    let keys = options.keys;
    let pair = NodePair::start(options.rlnode.as_deref(), options.pin.as_ref())?;
    if let Some(pins) = &options.pin {
        pins.client.pin_this_thread()?;
    }
    let nodes @ [alone, member] = pair.nodes();
    wait_for_hold(member)?;
    let filled = [fill(alone, keys, None)?, fill(member, keys, Some(MEMBER_NEW_KEYS_PER_S))?];
    let mut runs = Vec::new();
    for run in 0..options.runs {
        pair.verify()?;
        let mut costs = [RunCost::default(); 2];
        for node in turns(run, nodes.len()) {
            costs[node] = run_load(nodes[node], pair.peer(), options, run + 1)?;
        }
        runs.push(costs);
    }
    let hot_buckets_left = settle(member, options.settle)?;
    let steady_bytes = pair.measure(|node| procfs::rss_bytes(node.pid()))?;
    let highest_bytes = pair.measure(|node| procfs::peak_rss_bytes(node.pid()))?;
    pair.verify()?;
    let entries = pair.measure(|node| Ok(node.status()?.entries))?;
    if let Some(entries) = entries.into_iter().find(|&entries| entries != keys) {
        return Err(BenchError::new(format!("a node has {entries} entries for {keys} keys")));
    }

    let of_runs = |figure: &dyn Fn(&[RunCost; 2]) -> f64| {
        median(runs.iter().map(figure)).expect("there is at least one run")
    };
    let [alone, member] = std::array::from_fn(|node| NodeCost {
        checks_per_s: of_runs(&|costs| costs[node].checks_per_s),
        cpu_us_per_check: of_runs(&|costs| costs[node].cpu_us_per_check),
        filling_bytes_per_key: filled[node].worst_bytes_per_key,
        filled_bytes_per_key: filled[node].bytes_per_key,
        highest_bytes_per_key: per_key(filled[node].rss_before_bytes, highest_bytes[node], keys),
        settled_bytes_per_key: per_key(filled[node].rss_before_bytes, steady_bytes[node], keys),
    });
    let cpu_ratio = of_runs(&|[alone, member]| member.cpu_us_per_check / alone.cpu_us_per_check);
    let peer_cpu_ratio =
        of_runs(&|[alone, member]| member.peer_cpu_us_per_delta / alone.cpu_us_per_check);
    Ok(MemberCostReport {
        machine: Machine::this(),
        keys,
        alone,
        member,
        cpu_ratio,
        peer_cpu_us_per_delta: of_runs(&|[_, member]| member.peer_cpu_us_per_delta),
        peer_cpu_ratio,
        hot_buckets_left,
        goals: if keys == GOAL_KEYS { goals(alone, member) } else { Vec::new() },
    })
}

/// Creates every key.
fn fill(node: &LocalNode, keys: u64, keys_per_s: Option<u64>) -> Result<PreloadMemory, BenchError> {
    let memory = preload(&Server::listener_of(node, LoadListener::Unix), keys, keys_per_s)?;
    node.watch_for(PAUSE)?;
    Ok(memory.expect("the process id is known"))
}

/// Loads `node` for one run. The CPU time includes the replication of the last checks.
fn run_load(
    node: &LocalNode,
    peer: &LocalNode,
    options: &MemberCostOptions,
    seed: u64,
) -> Result<RunCost, BenchError> {
    let shape = Shape { checks_per_s: options.rate, ..LOAD };
    let keys = Keys::uniform(options.keys, seed);
    let mut client = SteadyClient::open(&LoadListener::Udp.of(node), shape, keys)?;
    let deltas_before = peer.metrics()?.value(DELTAS_RECEIVED)?;
    let peer_before = ProcessActivity::of(peer.pid())?;
    let before = ProcessActivity::of(node.pid())?;
    let tally = client.run_for(options.duration)?;
    node.watch_for(PAUSE)?;
    let cpu_ns = ProcessActivity::of(node.pid())?.since(&before).cpu_ns;
    let peer_cpu_ns = ProcessActivity::of(peer.pid())?.since(&peer_before).cpu_ns;
    let deltas = peer.metrics()?.value(DELTAS_RECEIVED)? - deltas_before;
    if tally.denied + tally.failed + tally.lost > 0 {
        return Err(BenchError::new(format!(
            "the run does not count: a node denied {} checks, failed {} and lost {}",
            tally.denied, tally.failed, tally.lost
        )));
    }
    Ok(RunCost {
        checks_per_s: tally.allowed as f64 * NS_PER_S as f64 / tally.elapsed_ns as f64,
        cpu_us_per_check: cpu_ns as f64 / NS_PER_US / tally.allowed as f64,
        peer_cpu_us_per_delta: peer_cpu_ns as f64 / NS_PER_US / deltas as f64,
    })
}

/// Waits up to `timeout` until `member` has no hot bucket and has released their memory. Returns
/// how many hot buckets are left.
fn settle(member: &LocalNode, timeout: Duration) -> Result<u64, BenchError> {
    let deadline_ns = clock::now_ns() + to_ns(timeout);
    loop {
        let hot_buckets = member.cluster()?.hot_buckets;
        let left = Duration::from_nanos(deadline_ns.saturating_sub(clock::now_ns()));
        member.watch_for(
            PAUSE + if hot_buckets == 0 { SWEEP_ROUND.min(left) } else { Duration::ZERO },
        )?;
        if hot_buckets == 0 || left.is_zero() {
            return Ok(hot_buckets);
        }
    }
}

fn goals(alone: NodeCost, member: NodeCost) -> Vec<GoalResult> {
    let peak = |node: NodeCost| node.filling_bytes_per_key.max(node.highest_bytes_per_key);
    vec![
        GoalResult::at_most("member: bytes per key, settled", member.settled_bytes_per_key, 64.0),
        GoalResult::at_most("member: bytes per key, peak", peak(member), 140.0),
        GoalResult::at_most("alone: bytes per key, settled", alone.settled_bytes_per_key, 32.0),
        GoalResult::at_most("alone: bytes per key, peak", peak(alone), 48.0),
    ]
}

impl Report for MemberCostReport {
    fn page(&self) -> Page {
        let Self { machine, keys, hot_buckets_left, .. } = self;
        let nodes = Table::of([("standalone", self.alone), ("member of three", self.member)])
            .label("node", |it| it.0)
            .column("checks/s", |it| it.1.checks_per_s)
            .column("CPU µs/check", |it| it.1.cpu_us_per_check)
            .column("bytes/key while filling", |it| it.1.filling_bytes_per_key)
            .column("just filled", |it| it.1.filled_bytes_per_key)
            .column("at the highest memory", |it| it.1.highest_bytes_per_key)
            .column("settled", |it| it.1.settled_bytes_per_key);
        let ratios = Table::of([self])
            .column("CPU per check: member / standalone", |it| it.cpu_ratio)
            .column("a peer's CPU µs/delta", |it| it.peer_cpu_us_per_delta)
            .column("that / a standalone check", |it| it.peer_cpu_ratio)
            .column("buckets still hot", |_| Some(*hot_buckets_left).filter(|hot| *hot > 0));
        Page::new(format!("{keys} keys in UDP frames of {} on {machine}", LOAD.checks))
            .table(nodes)
            .table(ratios)
            .detail(GoalResult::table(&self.goals))
    }

    /// Whether the run met every goal.
    fn holds(&self) -> bool {
        self.goals.iter().all(|goal| goal.is_met)
    }
}
