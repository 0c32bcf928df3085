//! An rlnode cluster member that runs inside the embedding process.
#![doc = include_str!("../README.md")]

// `Member` drives the limiter and the cluster state machine over real sockets. This crate
// provides the I/O: QUIC with mutual TLS, name resolution and timers. The `limiter` and `cluster`
// crates make the decisions.
//
// | file | contents |
// |---|---|
// | `member/`, `deferred.rs` | the public handle, and deferred checks |
// | `settings.rs`, `status.rs` | a member's settings and status |
// | `query.rs`, `exact.rs` | the reports that members ask of each other; the messages of exact limits |
// | `tls/` | credentials: certificates, keys and the cluster secret |
// | `transport/` | connections between peers, without cluster logic |
// | `sync/` | the thread that owns the state machine, dials, gossips and runs timers |
// | `internals.rs` | the items that only our own crates need |
// | `alarm.rs` | a precise timer |
// | `control_group.rs` | where the kernel states the process's limits |

mod alarm;
mod control_group;
mod deferred;
mod exact;
#[doc(hidden)]
pub mod internals;
mod member;
mod query;
mod settings;
mod status;
mod sync;
pub mod tls;
mod transport;

pub use cluster::Readiness;
pub use limiter;

pub use member::{CheckError, ForgetFailure, Member};
pub use settings::{
    Clock, DEFAULT_FAILURE_TIMEOUT, DEFAULT_FORGET_AFTER, DEFAULT_SYNC_INTERVAL,
    FAILURE_TIMEOUT_MAX, Settings, StartError,
};
pub use status::{
    AbsentHosts, AddressState, AddressStatus, CutOff, ForgottenMember, GossipStatus, Status,
};
pub use sync::RenewError;
