//! The server: a node, the listeners that serve it, and the daemon that runs them.
#![doc = include_str!("../README.md")]
//!
//! A listener parses a request and submits it to the node. The node decides it with a standalone
//! limiter or a cluster member. The crate `config` reads the settings.
//!
//! Each module imports only those below it:
//!
//! | module | responsibility |
//! |---|---|
//! | [`daemon`] | the life of the process: start, reload, restart and stop |
//! | [`listener`] | one module for each client protocol, with its routes or commands |
//! | [`report`] | what the node tells about itself: status, metrics and explanations |
//! | [`node`] | checks, reservations and operator commands, whichever listener brings them |
//! | [`disk`] | the files that the node writes: stored usage, audit records and a voter's log |
//! | [`host`] | the machine: clock, environment, log, socket files and certificates |

pub mod daemon;
pub mod disk;
pub mod host;
pub mod listener;
pub mod node;
pub mod report;

pub use daemon::{ConfigSource, run};
