//! A bucket that several nodes count together.
//!
//! Every node keeps the bucket's *common level*. It applies its own usage at once, and the peers'
//! usage on arrival. Only a [share](super::Share) of the level may be unknown to the peers. The
//! share follows the demand that all reachable peers have acknowledged.
//!
//! For example, each of three nodes may spend 30 of a new bucket's 90 units. Once the peers have
//! acknowledged one node's usage and demand, its share is free again, and a larger part of the
//! rest.
//!
//! That bookkeeping exists only while a bucket is *hot*. A request makes its bucket hot when it
//! opens it, and the sweep cools it after the demand has faded. A bucket that is far from its
//! limit needs only a [tally](super::tally).
//!
//! - [`level`] has the type, and changes the level.
//! - [`request`] serves a request: `test`, `record_demand`, `commit`, `read`.
//! - [`earmarking`] sets units aside for a check that the share cannot cover.
//! - [`sync`] serves the sync thread: `publish`, `acknowledge`, `receive`.
//! - [`published`] reads and replaces the usage for a merge.
//! - [`flush`], [`returns`], [`room`] and [`waits`] have the details of those operations.

mod earmarking;
mod flush;
mod level;
mod published;
mod request;
mod returns;
mod room;
mod sync;
mod waits;

pub(crate) use earmarking::RefusedCheck;
pub(crate) use level::ReplicatedBucket;
pub(crate) use sync::{Flush, level_excess};
