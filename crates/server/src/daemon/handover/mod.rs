//! Restarts without a gap: the node starts its successor, and hands over its sockets, its usage and
//! its clients' connections.
//!
//! | module | responsibility |
//! |---|---|
//! | `successor` | the old process's side |
//! | `predecessor` | the new process's side |
//! | `launch` | how the old process starts the new one |
//! | `fitness` | whether the new one would be worse |
//! | `release` | whether the old one is recent enough |
//! | `view` | which members the old one reached |
//! | `channel` | their messages |
//! | `supervisor` | systemd and containers |
//!
//! `../restart.rs` has the order of the steps, and [`persist::handover`] copies the usage.

mod channel;
mod fitness;
mod launch;
mod predecessor;
mod release;
mod successor;
pub(crate) mod supervisor;
mod view;

pub(crate) use self::channel::Inheritance;
pub(crate) use self::fitness::check_fitness;
pub(crate) use self::launch::Launcher;
pub use self::launch::detach_if_asked;
pub(crate) use self::predecessor::Predecessor;
pub use self::predecessor::report_failure;
pub(crate) use self::successor::Successor;
