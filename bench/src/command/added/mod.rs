//! `rlbench added`: measures the latency that a check adds to a request through nginx or Envoy.
//!
//! The gateway sends its checks to one of three real nodes. A client of the gateway alternates
//! between an unchecked and a checked page at the same rate, and records the latency.

mod bursts;
pub(crate) mod cpu;
mod envoy;
mod figures;
mod gateway;
mod nginx;
mod options;
mod rate;
mod recipe;
mod report;
mod stage;

use std::time::Duration;

use bench::convert::to_usize;
use bench::error::BenchError;
use bench::keys::Keys;
use bench::local::{LocalCluster, LocalClusterConfig, LocalNode, OptionalListener};

use crate::traffic::{Shape, SteadyClient};
use figures::CpuTimes;
use gateway::GatewayProcess;
pub(crate) use options::AddedOptions;
use rate::RequestRate;
pub(crate) use report::AddedReport;
use stage::CheckedPage;

/// Nodes of the cluster.
const NODES: usize = 3;
/// The indices of the gateway's node and of the node to pause.
const GATEWAY_NODE: usize = 0;
const PAUSED: usize = 1;
const MEMORY_MIB: u64 = 256;
/// The cluster must not forget a paused node during a long stage.
const CLUSTER: &str = "forget_after = '1h'\n";
/// Unmeasured load on each page before a stage.
const WARM_UP: Duration = Duration::from_secs(1);
/// How long the rate search tries each rate.
const TRIAL_TIME: Duration = Duration::from_secs(3);

/// Runs the benchmark.
///
/// # Errors
/// Fails if a node or the gateway does not start, exits or does not answer, or if no rate leaves
/// enough idle time.
pub(crate) fn run(options: &AddedOptions) -> Result<AddedReport, BenchError> {
    let fleet = LocalCluster::start(&LocalClusterConfig {
        pins: None,
        program: options.rlnode.as_deref(),
        nodes: NODES,
        relay: None,
        optional: &[OptionalListener::Envoy],
        memory_mib: MEMORY_MIB,
        cluster: CLUSTER,
        limits: &stage::limits(),
    })?;
    let pages = CheckedPage::ALL.map(CheckedPage::as_str);
    let front = GatewayProcess::start(options, &fleet.nodes()[GATEWAY_NODE], &pages)?;
    let bench = GatewayBench { fleet: &fleet, front: &front, options };
    let (rate, trials) = match options.rate {
        RequestRate::Given(rate) => (rate, Vec::new()),
        RequestRate::Auto => bench.find_rate()?,
    };
    let mut added =
        AddedReport::new(options, &fleet.nodes()[GATEWAY_NODE].status()?.version, &front.version);
    added.set_rate(rate, trials);
    for (number, &stage) in (0..).zip(options.stages()) {
        added.push(bench.measure(stage, number, rate)?);
    }
    front.stop()?;
    fleet.stop()?;
    Ok(added)
}

/// The running processes and the options of a measurement.
#[derive(Clone, Copy, Debug)]
struct GatewayBench<'s> {
    fleet: &'s LocalCluster,
    front: &'s GatewayProcess,
    options: &'s AddedOptions,
}

impl GatewayBench<'_> {
    fn gateway_node(&self) -> &LocalNode {
        &self.fleet.nodes()[GATEWAY_NODE]
    }

    /// Returns the highest rate that leaves enough idle time, and the trials that found it.
    fn find_rate(&self) -> Result<(u64, Vec<rate::RateTrial>), BenchError> {
        let mut checked = self.open(Some(CheckedPage::Load), rate::TARGET_RATE, 0)?;
        checked.run_for(WARM_UP)?;
        let trials = rate::find(|rate| {
            checked.set_rate(rate);
            let before = CpuTimes::now(self)?;
            checked.run_for(TRIAL_TIME)?;
            Ok(CpuTimes::now(self)?.since(before).machine.idle_permille())
        })?;
        let rate = trials.last().expect("the search tries at least one rate").rate;
        Ok((rate, trials))
    }

    /// Opens a client for a checked page, or for the unchecked page if `page` is `None`. `seed`
    /// determines the order of keys.
    fn open(
        &self,
        page: Option<CheckedPage>,
        rate: u64,
        seed: u64,
    ) -> Result<SteadyClient, BenchError> {
        let target = match page {
            Some(page) => self.front.checked(page.as_str()),
            None => self.front.plain(),
        };
        let keys = match page {
            // A single key, which the warm-up drains.
            Some(CheckedPage::Denied) => Keys::sequence(0, 1),
            _ => Keys::uniform(self.options.keys, seed),
        };
        let shape = Shape {
            connections: to_usize(self.options.connections),
            window: 1,
            checks: 1,
            checks_per_s: Some(rate),
        };
        SteadyClient::open(&target, shape, keys)
    }
}
