//! The harness behind `rlnode bench` and `rlbench`: it starts clusters, puts load on them, and
//! judges their answers.
//!
//! Each module imports only those below it:
//!
//! | module | responsibility |
//! |---|---|
//! | [`load_test`] | `rlnode bench`: from the limits of a cluster to a verdict |
//! | [`generator`], [`local`], [`exact`] | the load generator; nodes on this machine, and their faults; an exact bucket |
//! | [`process`], [`tether`] | child processes and their folders; children that end with their parent |
//! | [`keys`], [`pin`], [`units`], [`histogram`] | keys by Zipf's law; CPUs; times and percentages; latencies |
//! | [`clock`], [`convert`], [`error`] | clocks, integer conversions, and the error type |
#![expect(clippy::float_arithmetic, reason = "floats only report figures and decide no request")]

pub mod clock;
pub mod convert;
pub mod error;
pub mod exact;
pub mod generator;
pub mod histogram;
pub mod keys;
pub mod load_test;
pub mod local;
pub mod pin;
pub mod process;
pub mod tether;
pub mod units;
