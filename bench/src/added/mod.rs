//! `rlbench added`: measures the latency that a check adds to a request through nginx or Envoy.
//!
//! The gateway sends its checks to one of three real nodes. A client of the gateway alternates
//! between an unchecked and a checked page at the same rate, and records the latency.

mod bursts;
mod envoy;
mod figures;
mod front;
mod nginx;
mod rate;
mod report;
mod stage;

use std::time::Duration;

use crate::cli::AddedOptions;
use crate::convert::to_usize;
use crate::driver::{Driver, Shape};
use crate::failure::Failure;
use crate::keys::Keys;
use crate::server::{Fleet, FleetConfig, FleetNode};
use figures::Usage;
use front::Front;
pub(crate) use front::FrontKind;
pub(crate) use rate::Rate;
pub(crate) use report::Added;
use stage::Page;
pub(crate) use stage::Stage;

/// Nodes of the cluster.
const NODES: usize = 3;
/// The indices of the gateway's node and of the node to pause.
const ASKED: usize = 0;
const PAUSED: usize = 1;
const MEMORY_MIB: u64 = 256;
/// The cluster must not forget a paused node during a long stage.
const CLUSTER: &str = "forget_after = '1h'\n";
/// Unmeasured load on each page before a stage.
const WARM_UP: Duration = Duration::from_secs(1);
/// How long the rate search tries each rate.
const LOOK: Duration = Duration::from_secs(3);

/// Runs the benchmark.
///
/// # Errors
/// Fails if a node or the gateway does not start, exits or does not answer, or if no rate leaves
/// enough idle time.
pub(crate) fn run(options: &AddedOptions) -> Result<Added, Failure> {
    let fleet = Fleet::start(&FleetConfig {
        program: options.rlnode.as_deref(),
        nodes: NODES,
        memory_mib: MEMORY_MIB,
        cluster: CLUSTER,
        limits: &stage::limits(),
    })?;
    let pages = Page::ALL.map(Page::as_str);
    let front = Front::start(options, &fleet.nodes()[ASKED], &pages)?;
    let site = Site { fleet: &fleet, front: &front, options };
    let (rate, looks) = match options.rate {
        Rate::Given(rate) => (rate, Vec::new()),
        Rate::Auto => site.find_rate()?,
    };
    let mut added = Added::new(options, &fleet.nodes()[ASKED].status()?.version, &front.version);
    added.set_rate(rate, looks);
    for (number, &stage) in (0..).zip(options.stages()) {
        added.push(site.measure(stage, number, rate)?);
    }
    front.stop()?;
    fleet.stop()?;
    Ok(added)
}

/// The running processes and the options of a measurement.
#[derive(Clone, Copy, Debug)]
struct Site<'s> {
    fleet: &'s Fleet,
    front: &'s Front,
    options: &'s AddedOptions,
}

impl Site<'_> {
    fn asked(&self) -> &FleetNode {
        &self.fleet.nodes()[ASKED]
    }

    /// Returns the highest rate that leaves enough idle time, and the trials that found it.
    fn find_rate(&self) -> Result<(u64, Vec<rate::Look>), Failure> {
        let mut checked = self.open(Some(Page::Load), rate::RATE_DEMANDED, 0)?;
        checked.run_for(WARM_UP)?;
        let looks = rate::find(|rate| {
            checked.set_rate(rate);
            let before = Usage::now(self)?;
            checked.run_for(LOOK)?;
            Ok(Usage::now(self)?.since(before).machine.idle_permille())
        })?;
        let rate = looks.last().expect("the search tries at least one rate").rate;
        Ok((rate, looks))
    }

    /// Opens a driver for a checked page, or for the unchecked page if `page` is `None`. `seed`
    /// determines the order of keys.
    fn open(&self, page: Option<Page>, rate: u64, seed: u64) -> Result<Driver, Failure> {
        let endpoint = match page {
            Some(page) => self.front.checked(page.as_str()),
            None => self.front.plain(),
        };
        let keys = match page {
            // A single key, which the warm-up drains.
            Some(Page::Denied) => Keys::sequence(0, 1),
            _ => Keys::uniform(self.options.keys, seed),
        };
        let shape = Shape {
            connections: to_usize(self.options.connections),
            window: 1,
            checks: 1,
            checks_per_s: Some(rate),
        };
        Driver::open(&endpoint, shape, keys)
    }
}
