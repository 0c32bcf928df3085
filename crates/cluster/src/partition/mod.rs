//! What may a group use in a partition? The limiter computes the quota from the reachable members,
//! and these modules decide who they are.
//!
//! | module | responsibility |
//! |---|---|
//! | [`detect`] | when a peer is lost |
//! | [`resync`] | when a linked peer is reachable again |

pub(crate) mod detect;
pub(crate) mod resync;
pub(crate) mod stall;
