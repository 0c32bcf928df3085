//! The harness behind `rlbench`: it starts clusters and puts load on them.
//!
//! Each module imports only those below it:
//!
//! | module | responsibility |
//! |---|---|
//! | [`generator`], [`local`] | the load generator; nodes on this machine, and their faults |
//! | [`process`] | child processes and their folders |
//! | [`keys`], [`pin`], [`units`], [`histogram`] | keys by Zipf's law; CPUs; times and percentages; latencies |
//! | [`clock`], [`convert`], [`error`] | clocks, integer conversions, and the error type |
#![expect(clippy::float_arithmetic, reason = "floats only report figures and decide no request")]

pub mod clock;
pub mod convert;
pub mod error;
pub mod generator;
pub mod histogram;
pub mod keys;
pub mod local;
pub mod pin;
pub mod process;
pub mod units;
