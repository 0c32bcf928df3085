//! The server: the daemon that runs a node, and the node's reports and operator routes.
#![doc = include_str!("../README.md")]
//!
//! The crate `serving` has the node and its listeners, and `config` reads the settings. No check runs
//! through this crate, so it is optimised for size, which compiles faster.
//!
//! Each module imports only those below it:
//!
//! | module | responsibility |
//! |---|---|
//! | [`daemon`] | the life of the process: start, reload, restart and stop |
//! | `routes` | the HTTP routes of reports and operator commands, and the live page |
//! | [`report`] | what the node tells about itself: status, metrics and explanations |

pub mod daemon;
pub mod report;
mod routes;

pub use daemon::{ConfigSource, run};
