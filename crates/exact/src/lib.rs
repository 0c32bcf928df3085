//! Exact limits: the leader of a few voters decides each check, and commits it before it answers.
#![doc = include_str!("../README.md")]
//!
//! `crates/exact/design.md` explains the rules, and why each is needed. The [`Host`] supplies the
//! clocks, the links and the disk, so the tests run this code on virtual time.
//!
//! Each module imports only those below it:
//!
//! | module | responsibility |
//! |---|---|
//! | `service` | the handle, and the loop that routes messages |
//! | `gateway` | on every member: carries the limiter's calls to the leader |
//! | `sent` | one message of the gateway, and what its answer means for each call |
//! | `voter` | on a voter: founding, elections, changes of the voters, and the leader's decisions |
//! | `engine` | openraft's log, state machine and network |
//! | `table`, `file` | the committed usage; the frames of a voter's files |
//! | `context` | what all parts of one node share |
//! | `roster` | what the voters last said |
//! | `progress` | whether this voter's log keeps up |
//! | `host`, `status`, `rules` | the node's surroundings and settings; its report; the rules of exactness |

mod context;
#[cfg(feature = "engine")]
mod engine;
#[cfg(feature = "engine")]
mod file;
mod gateway;
mod host;
mod progress;
mod roster;
mod rules;
mod sent;
mod service;
mod status;
#[cfg(feature = "engine")]
mod table;
#[cfg(all(test, feature = "engine"))]
mod tests;
#[cfg(feature = "engine")]
mod voter;

pub use host::{Folder, Host, Settings};
pub use rules::CLOCK_SPREAD_NS_MAX;
pub use service::Exact;
pub use status::{
    GroupStatus, KEYS_PERCENT_MAX, MARKS_PERCENT_MAX, Status, VoterFitness, VoterState, VoterStatus,
};

/// Whether this build can be a voter.
pub const HAS_ENGINE: bool = cfg!(feature = "engine");
