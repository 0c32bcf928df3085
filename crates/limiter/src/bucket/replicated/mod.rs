//! A bucket that several nodes count together.
//!
//! Every node keeps the bucket's *common level*. It applies its own usage at once, and the peers'
//! usage on arrival. Only a [share](super::Share) of the level may be unknown to the peers. The
//! share follows the demand that all reachable peers have acknowledged.
//!
//! - [`level`] has the type, and changes the level.
//! - [`request`] serves a request: `test`, `record_demand`, `commit`, `read`.
//! - [`reserve`] sets units aside for a check that the share cannot cover.
//! - [`sync`] serves the sync thread: `publish`, `acknowledge`, `receive`.

mod level;
mod request;
mod reserve;
mod sync;

pub(crate) use level::ReplicatedBucket;
pub(crate) use reserve::RefusedCheck;
pub(crate) use sync::Flush;
