//! The server: the configuration, listeners, metrics and audit recorder around the limiter.
//!
//! [`server`] starts and stops a node. The crate `limiter` decides, and the crate `wire` reads and
//! writes frames.

pub mod admin;
pub mod audit;
pub mod bind;
pub mod certificate;
pub mod clock;
pub mod config;
pub mod counters;
pub mod display;
pub mod engine;
pub mod environment;
pub mod frame;
pub mod histogram;
pub mod holder;
pub mod labels;
pub mod listener;
pub mod log;
pub mod metrics;
pub mod node;
pub mod operation;
pub mod path;
pub mod proof;
pub mod refusals;
pub mod reload;
#[cfg(test)]
mod scripted;
pub mod server;
pub mod shutdown;
pub mod socket_file;
pub mod waiting;

pub use server::{Source, run};
