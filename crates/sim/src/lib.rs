//! A deterministic simulator of whole clusters.
#![doc = include_str!("../README.md")]
//!
//! Every node runs the real limiter and the real cluster state machine, on a virtual clock and a
//! virtual network. A [`Scenario`] describes a run, which always produces the same [`RunRecord`].
//! The simulator uses no threads and no real time, and all randomness comes from the scenario's
//! seed.

#[cfg(feature = "experiments")]
pub mod attack;
pub mod clock;
pub mod compare;
pub mod exact;
#[cfg(feature = "experiments")]
pub mod fleet;
pub mod gateway;
#[cfg(feature = "experiments")]
pub mod lives;
pub mod network;
#[cfg(feature = "experiments")]
pub mod outage;
pub mod report;
pub mod scenario;
pub mod search;
#[cfg(feature = "experiments")]
pub mod suite;
#[cfg(feature = "experiments")]
pub mod table;
pub mod workload;

mod acknowledged;
mod ceiling;
mod client;
mod drive;
mod fingerprint;
#[cfg(test)]
mod flood;
mod invariants;
#[cfg(feature = "experiments")]
mod overload;
mod process;
mod queue;
#[cfg(test)]
mod quota_flood;
mod reading;
mod record;
#[cfg(test)]
#[cfg(feature = "experiments")]
mod sampling;
mod simulation;

pub use client::RetryingClient;
pub use fingerprint::RunFingerprint;
pub use record::{KeyOvershoot, Probe, RunRecord, SimOutcome};
pub use report::{SimReport, simulate};
pub use scenario::{LimitSpec, Mode, Scenario, ScriptAction, SimAlgorithm};
pub use simulation::Simulation;
