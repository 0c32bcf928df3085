//! A deterministic simulator of whole clusters.
//!
//! Every node runs the real limiter and the real cluster state machine, on a virtual clock and a
//! virtual network. A [`Scenario`] describes a run, which always produces the same [`Record`]. The
//! simulator uses no threads and no real time, and all randomness comes from the scenario's seed.

pub mod attack;
pub mod blip;
pub mod clock;
pub mod compare;
pub mod exact;
pub mod network;
pub mod report;
pub mod scenario;
pub mod search;
pub mod table;
pub mod workload;

mod acknowledged;
mod ceiling;
mod client;
mod drive;
mod invariants;
mod process;
mod queue;
mod reading;
mod record;
mod trace;
mod world;

pub use client::Client;
pub use record::{Excess, Outcome, Probe, Record};
pub use report::{Report, simulate};
pub use scenario::{Act, Algorithm, Allowed, Scenario};
pub use trace::Trace;
pub use world::World;
