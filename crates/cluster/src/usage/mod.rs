//! How much may a node spend unseen, and how does usage arrive once? This is the normal path.
//!
//! The limiter computes each share. A share is free again once the peers have acknowledged its batch.
//!
//! | module | responsibility |
//! |---|---|
//! | [`flush`] | the schedule of sync rounds and early flushes |
//! | [`advice`] | the flushes that nobody waits for |
//! | [`replication`] | batches and acknowledgements |
//! | [`deferred`] | the checks that wait for an acknowledgement |
//! | [`sampling`] | the weight with which the members count a flood |

pub(crate) mod advice;
pub(crate) mod deferred;
mod flow;
pub(crate) mod flush;
pub(crate) mod replication;
mod rounds;
pub(crate) mod sampling;
mod saturation;
