//! Fleet workloads: many keys on many members, judged by both errors of a limiter.
//!
//! A run measures what passes above the limit, and which honest checks are denied. It also counts
//! the messages that this costs.

mod fault;
mod figures;
mod load;
mod table;

use limiter::internals::RoundTrip;

use crate::clock::{MS, SECOND};
use crate::network::LinkMatrix;
use crate::scenario::{LimitSpec, Scenario};
use crate::simulation::Simulation;
pub use fault::FleetFault;
pub use figures::FleetFigures;
pub use load::{FleetKeys, ZIPF_KEYS};
pub use table::FleetTable;

/// The round trip within a data centre.
pub const LAN_NS: u64 = MS / 2;
/// The wait of a caller that neither sets `max_wait` nor opts in to the needed one.
const FIXED_WAIT_NS: u64 = 8 * MS;

/// How long callers let a node defer their checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallerWait {
    /// The short default of callers that have not opted in.
    Fixed,
    /// What [`RoundTrip::wait_needed_ns`] asks for.
    Needed,
}

/// One run of a fleet.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct FleetRun {
    /// The number of members.
    pub nodes: usize,
    /// The limit of every key. [`Self::wait`] replaces its `max_wait`.
    pub limit: LimitSpec,
    /// The round trip between any two members, in ns.
    pub round_trip_ns: u64,
    /// The callers' wait.
    pub wait: CallerWait,
    /// The keys of the background load. Honest bursts come on top of it.
    pub keys: FleetKeys,
    /// The checks per second of that load, on each member.
    pub per_s: u64,
    /// The length of the load, in seconds.
    pub for_s: u64,
    /// What is wrong with the fleet, if anything.
    pub fault: Option<FleetFault>,
    /// Whether the members wait for late peers, instead of skipping them.
    pub waits_for_late_peers: bool,
    /// The seed of all randomness.
    pub seed: u64,
}

impl FleetRun {
    /// Simulates the run.
    ///
    /// # Errors
    /// Fails if the limiter rejects the parameters.
    pub fn measure(&self) -> Result<FleetFigures, String> {
        let mut scenario =
            Scenario::new(self.nodes, self.limit.with_max_wait(self.wait_ns()), self.seed);
        let load = load::draw(self);
        scenario.links = LinkMatrix::even(self.nodes, self.round_trip_ns / 2);
        scenario.keys = vec![0; load.keys];
        scenario.arrivals.clone_from(&load.arrivals);
        scenario.end_ns = self.for_s * SECOND;
        scenario.waits_for_late_peers = self.waits_for_late_peers;
        if let Some(fault) = self.fault {
            fault.inject(&mut scenario);
        }
        // An inspection reads every key on every node, so only the final one runs.
        scenario.inspect_every_ns = u64::MAX / 2;
        Ok(FleetFigures::of(self, &load, &Simulation::run(scenario)?))
    }

    fn wait_ns(&self) -> u64 {
        let (least_ns, smoothed_ns) = (self.round_trip_ns, self.round_trip_ns);
        match self.wait {
            CallerWait::Fixed => FIXED_WAIT_NS,
            CallerWait::Needed => RoundTrip { least_ns, smoothed_ns }.wait_needed_ns(),
        }
    }
}
