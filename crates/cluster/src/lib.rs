//! The state machine of one cluster node: membership, replication and partition handling.
#![doc = include_str!("../README.md")]
//!
//! [`Cluster`] takes connection events and the time, and returns frames to send. It owns no socket,
//! clock, thread or runtime. Times are nanoseconds of one monotonic clock. The limiter computes
//! each bucket's share. This crate schedules replication, so that all usage reaches every node
//! exactly once.
//!
//! Behind [`Cluster`], `node` routes frames and timers to components. Each component owns its
//! state and takes the others as arguments. It never calls back: it returns a result such as "these
//! peers have failed", and `node` passes that on.
//!
//! The components are grouped by the questions of `docs/internals/replication.md`. Each module
//! imports only those below it:
//!
//! | module | responsibility |
//! |---|---|
//! | `cluster` | the public API |
//! | `node` | routing, and the order of the steps that span components |
//! | `lifecycle` | readiness, freshness and leaving |
//! | `partition`, `repair` | What may a group use in a partition? How do nodes repair a difference? |
//! | `usage` | **The normal path.** How much may a node spend unseen? How does usage arrive once? |
//! | `ledger`, `commands` | Who settles a reservation? Which bans and key overrides apply? |
//! | `link` | Who are the peers, and what has each told this node? |
//! | `context` | the time, the limiter and the outbox, which all components use |
//! | `output` | the actions that the node requests from its owner |
//! | `event`, `status`, `timeouts` | plain data |
//! | `config` | the settings |

mod cluster;
mod commands;
mod config;
mod context;
mod event;
mod ledger;
mod lifecycle;
mod link;
mod node;
mod output;
mod partition;
mod repair;
mod status;
#[cfg(test)]
mod tests;
mod timeouts;
mod usage;

pub use cluster::Cluster;
pub use config::{CertifiedNames, DEFAULT_KEEP_FOR_NS, Identity, LinkId, NodeSettings, Restored};
pub use event::{Cause, ClusterEvent};
pub use link::clock::SKEW_MAX_MS;
pub use link::handshake::FULL_CLUSTER_ADVICE;
pub use link::hello::is_name_byte;
pub use link::membership::ForgetError;
pub use output::{Channel, Output};
pub use repair::formation::Mismatch;
pub use status::{Counts, LinkedPeer, PeerState, PeerStatus, Readiness, Refusals, Status};
pub use timeouts::{DEFAULT_FAILURE_TIMEOUT_NS, FAILURE_TIMEOUT_NS_MAX};
pub use usage::deferred::DEFERRED_CHECKS_MAX;
pub use usage::flush::ack_delay_max_ns;
