//! Gateways that reserve units and a slot for each call, and settle them later.
//!
//! `draw` generates their runs, and `drive` sends their operations to the nodes. `account` records
//! what a gateway was told, and `judge` compares the nodes with it. Neither reads a node's records.

mod account;
mod draw;
mod drive;
mod judge;
mod summary;
#[cfg(test)]
mod tests;

use limiter::OnExpiry;

pub use draw::{GatewayFaults, scenario};
pub(crate) use judge::GatewayJudge;
pub use summary::{GatewayTally, search};

/// The gateways of a run. Their calls count in the scenario's first limit, and take a slot.
#[derive(Clone, Debug)]
pub struct GatewayLoad {
    /// The number of keys.
    pub keys: usize,
    /// The units that each key has used before its first call. A second refund returns these,
    /// instead of vanishing in a full bucket.
    pub base_units: u64,
    /// What an expiry does with the estimate.
    pub on_expiry: OnExpiry,
    /// The slots of each key.
    pub slots: u64,
    /// The lease of a slot, in ns.
    pub lease_ns: u64,
    /// The calls.
    pub calls: Vec<GatewayCall>,
}

/// One call through a gateway.
#[derive(Clone, Debug)]
pub struct GatewayCall {
    /// The scenario time of its reserve, in ns.
    pub at_ns: u64,
    /// The node that gets the reserve, or the next one that accepts it.
    pub node: usize,
    /// The index of its key.
    pub key: usize,
    /// The units to reserve.
    pub estimate: u64,
    /// The fewest units that are of use, if the estimate is a range.
    pub minimum: Option<u64>,
    /// The time to live in ns, or `None` for the lease.
    pub ttl_ns: Option<u64>,
    /// Whether the node may defer the reserve.
    pub may_wait: bool,
    /// What the gateway sends after a grant. Without a commit or release, it dies.
    pub steps: Vec<CallStep>,
}

/// A settlement that a gateway sends.
#[derive(Clone, Copy, Debug)]
pub struct CallStep {
    /// The time since the grant, in ns.
    pub after_ns: u64,
    /// The node that gets it, or the next one that accepts it. `None` is the granting node.
    pub node: Option<usize>,
    /// The settlement.
    pub action: CallAction,
}

/// The kinds of settlement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallAction {
    /// Renews the reservation for the call's time to live.
    Renew,
    /// Commits this many units.
    Commit(u64),
    /// Releases the reservation.
    Release,
    /// Commits this many units, but only if another commit or release was answered with `ok`.
    Contradict(u64),
}
