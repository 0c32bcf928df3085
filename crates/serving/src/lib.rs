//! The path of a check: a node, the listeners that serve it, and the files that it writes.
#![doc = include_str!("../README.md")]
//!
//! A listener parses a request and submits it to the node. The node decides it with a standalone
//! limiter or a cluster member.
//!
//! Each module imports only those below it:
//!
//! | module | responsibility |
//! |---|---|
//! | [`listener`] | one module for each client protocol, with its routes or commands |
//! | [`node`] | checks, reservations and operator commands, whichever listener brings them |
//! | [`disk`] | the files that the node writes: stored usage, audit records and a voter's log |
//! | [`host`] | the machine: clock, environment, log, socket files and certificates |

pub mod disk;
pub mod host;
pub mod listener;
pub mod node;
