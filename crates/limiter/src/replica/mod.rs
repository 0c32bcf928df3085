//! The limiter as the sync thread of a member sees it. Only the `cluster` crate needs these calls.
//!
//! [`deltas`] is the normal cycle: collect, receive, acknowledge. The other modules handle faults,
//! joins and changes of parameters.

mod compare;
mod credit;
mod deltas;
mod handle;
mod parameters;
mod partition;
mod resync;
mod snapshot;
mod stranded;

pub use handle::Replica;
