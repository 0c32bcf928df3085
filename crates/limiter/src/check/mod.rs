//! Decides requests. Start with [`stages`], which takes one request from matching to its answer.
//!
//! [`batch`], [`together`], [`deferred`], [`why`], [`service_limits`], [`reserve`] and [`settle`]
//! are other ways into the same stages. Exact limits branch off to [`exact`].
//! Every request that is decided ends in [`outcome`].

pub(crate) mod batch;
mod callers;
mod context;
pub(crate) mod deferred;
pub(crate) mod exact;
mod gather;
pub(crate) mod holds;
mod intent;
pub(crate) mod key_usage;
mod locks;
mod outcome;
mod range;
mod refusal;
pub(crate) mod reserve;
mod rule_check;
pub(crate) mod service_limits;
pub(crate) mod settle;
mod short;
pub(crate) mod stages;
mod ticket;
pub(crate) mod together;
mod verdicts;
pub(crate) mod why;

pub use reserve::{ReserveAnswer, ReserveTicket};
pub use ticket::{Answer, Ticket};
pub use together::{TogetherAnswer, TogetherTicket};
