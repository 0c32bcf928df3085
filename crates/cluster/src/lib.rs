//! The state machine of one cluster node: membership, replication and partition handling.
#![doc = include_str!("../README.md")]
//!
//! [`Cluster`] takes connection events and the time, and returns frames to send. It owns no socket,
//! clock, thread or runtime. Times are nanoseconds of one monotonic clock. The limiter computes
//! each bucket's share. This crate schedules replication, so that all usage reaches every node
//! exactly once.
//!
//! Behind [`Cluster`], `node` routes frames and timers to components. Each component owns its
//! state, takes the other components as arguments, and imports only those below it in this table.
//! A component never calls back: it returns a result such as "these peers have failed", and `node`
//! passes that on.
//!
//! | module | responsibility |
//! |---|---|
//! | `cluster`, `deferred` | the public API, and deferred checks |
//! | `node` | routing, and the order of the steps that span components |
//! | `lifecycle` | readiness, freshness and leaving |
//! | `detect` | failure detection |
//! | `retention` | how long the tail keeps batches |
//! | `join`, `formation` | joining a cluster, or forming one |
//! | `resync` | the progress of a peer from linked to reachable |
//! | `legacy` | peers and stored usage of the releases before 0.3.0 |
//! | `merge` | the repair of any usage that this node lacks |
//! | `flush` | the schedule of sync rounds and early flushes |
//! | `replication` | batches and acknowledgements |
//! | `preamble` | frames that belong to a later frame |
//! | `handshake` | new and duplicate connections |
//! | `reservations` | the exchange of reservations, and who keeps them |
//! | `vectors` | the reports of version vectors |
//! | `limits`, `commands`, `clock` | the peers' limits; bans and key overrides; wall clock skew |
//! | `membership` | members, their links, and how much of their usage has arrived |
//! | `greeting` | the validation of a hello |
//! | `context`, `output` | the time, the limiter and the outbox, which all components use |
//! | `config`, `timeouts`, `status`, `notes` | plain data |

mod clock;
mod cluster;
mod commands;
mod config;
mod context;
mod deferred;
mod detect;
mod flush;
mod formation;
mod greeting;
mod handshake;
mod join;
mod legacy;
mod lifecycle;
mod limits;
mod membership;
mod merge;
mod node;
mod notes;
mod output;
mod preamble;
mod replication;
mod reservations;
mod resync;
mod retention;
mod status;
#[cfg(test)]
mod tests;
mod timeouts;
mod vectors;

pub use clock::SKEW_MAX_MS;
pub use cluster::Cluster;
pub use config::{DEFAULT_KEEP_FOR_NS, Identity, LinkId, NodeSettings};
pub use deferred::DEFERRED_CHECKS_MAX;
pub use flush::ack_delay_max_ns;
pub use formation::Mismatch;
pub use greeting::is_name_byte;
pub use legacy::Restored;
pub use membership::ForgetError;
pub use notes::{Cause, Note};
pub use output::{Channel, Output};
pub use status::{Counts, PeerState, PeerStatus, Readiness, Refusals, Status};
pub use timeouts::{DEFAULT_FAILURE_TIMEOUT_NS, FAILURE_TIMEOUT_NS_MAX};
