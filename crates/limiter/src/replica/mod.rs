//! The limiter as the sync thread of a member sees it. Only the `cluster` crate needs these calls.
//!
//! [`deltas`] is the normal cycle: collect, receive, acknowledge. [`history`] records those batches,
//! and [`merge`] brings two nodes to the same usage after any fault or start.

mod chunks;
mod debt;
mod deltas;
mod gap;
mod handle;
mod history;
mod lifetimes;
mod merge;
mod merge_bucket;
mod named;
mod parameters;
mod partition;
mod regroup;
mod resets;
mod retired;
mod sampling;
mod sides;
mod stranded;
mod their_bucket;

pub use handle::Replica;
pub(crate) use history::push_row;
pub use lifetimes::BucketLifetime;
pub(crate) use regroup::Regrouping;
pub use sampling::SampledLimits;
pub(crate) use sampling::save_debts;
