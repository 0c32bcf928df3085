//! Decides requests. Start with [`stages`], which takes one request from matching to its answer.
//!
//! [`fast`] gets the same results sooner for most checks. [`together`], [`forwarded`], [`deferred`],
//! [`explain`] and [`service_limits`] are other ways into the same stages. Exact limits branch off
//! to [`exact`]. Every request that is decided ends in [`outcome`].

pub(crate) mod callers;
pub(crate) mod context;
pub(crate) mod deferred;
pub(crate) mod exact;
pub(crate) mod explain;
pub(crate) mod fast;
pub(crate) mod forwarded;
pub(crate) mod gather;
mod hashes;
pub(crate) mod holds;
pub(crate) mod intent;
mod listed;
mod locks;
mod outcome;
mod refusal;
pub(crate) mod rule_check;
pub(crate) mod service_limits;
mod stages;
pub(crate) mod ticket;
mod together;
pub(crate) mod verdicts;

pub use ticket::{Answer, Ticket};
pub use together::{TogetherAnswer, TogetherTicket};
