//! The state machine of one cluster node: membership, replication and partition handling.
//!
//! [`Cluster`] takes connection events and the time, and returns frames to send. It owns no socket,
//! clock, thread or runtime. Times are nanoseconds of one monotonic clock. The limiter computes
//! each bucket's share. This crate schedules replication, so that all usage reaches every node
//! exactly once.
//!
//! | file | contents |
//! |---|---|
//! | `cluster.rs`, `hold.rs` | the public API, and deferred checks |
//! | `node.rs` | the node's state, and frame dispatch |
//! | `link.rs`, `greeting.rs`, `slots.rs` | handshake, duplicate connections, mapping of limits |
//! | `start.rs`, `join.rs`, `coverage.rs`, `serve.rs` | first start, and snapshots |
//! | `strangers.rs` | nodes of another authority, cluster or protocol, which can block startup |
//! | `member.rs`, `forget.rs` | membership, leaving and forgetting |
//! | `found.rs` | the worst overshoot that the attack search found |
//! | `flush.rs`, `batch.rs` | sending local usage to peers |
//! | `receive.rs` | applying usage from a peer, and acknowledgements |
//! | `detect.rs`, `split.rs`, `heal.rs` | failure detection, partitions and resync |
//! | `compare.rs` | drift correction after faults |
//! | `parts.rs` | resyncs and snapshots of windows and logs, which span several frames |
//! | `acts.rs` | replication of bans and key overrides |
//! | `renew.rs` | reloaded limits, and parameters of per-request limits |
//! | `operation.rs`, `credit.rs` | operator commands, and credit for late usage |
//! | `clock.rs` | wall clock skew between peers |
//! | `status.rs`, `notes.rs` | status and log messages |

mod acts;
mod batch;
mod clock;
mod cluster;
mod compare;
mod config;
mod coverage;
mod credit;
mod detect;
mod flush;
mod forget;
pub mod found;
mod greeting;
mod heal;
mod hold;
mod join;
mod link;
mod member;
mod node;
mod notes;
mod operation;
mod output;
mod parts;
mod prepaid;
mod receive;
mod renew;
mod serve;
mod slots;
mod split;
mod start;
mod status;
mod strangers;
#[cfg(test)]
mod tests;

pub use clock::SKEW_MAX_MS;
pub use cluster::Cluster;
pub use config::{Config, Identity, LinkId};
pub use forget::ForgetError;
pub use greeting::is_of_name;
pub use hold::HELD_MAX;
pub use notes::{Cause, Note};
pub use output::{Channel, Output};
pub use status::{Counts, PeerState, PeerStatus, Readiness, Refusals, Status};
pub use strangers::Mismatch;
