//! Nodes on this machine: their start, their state, and the faults that disturb them.

pub mod certificates;
mod cluster;
mod faults;
mod http;
mod listeners;
mod node;
mod status;

pub use self::cluster::{LocalCluster, LocalClusterConfig, exact_table};
pub use self::faults::{
    FaultAction, FaultStep, InjectedFaults, LinkProfile, NodeOutage, node_name, parse_outage,
    parse_percent, throttle_steps,
};
pub(crate) use self::faults::{SLOW_STOP_NS, THROTTLE_STOP_NS};
pub use self::http::http_get;
pub use self::listeners::NodeListeners;
pub use self::node::{LocalNode, NodeSpec, OptionalListener, PROGRAM, program};
pub use self::status::{ClusterExcerpt, MetricsText, StatusExcerpt};
