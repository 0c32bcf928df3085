//! Decides requests. Start with [`stages`], which takes one request from matching to its answer.
//!
//! [`batch`], [`together`], [`readings`], [`report`], [`deferred`], [`why`] and [`service_limits`]
//! are other ways into the same stages. Exact limits branch off to [`exact`]. Every request that is
//! decided ends in [`outcome`].

pub(crate) mod batch;
mod bystander;
pub(crate) mod callers;
pub(crate) mod context;
pub(crate) mod deferred;
pub(crate) mod exact;
pub(crate) mod gather;
pub(crate) mod holds;
pub(crate) mod intent;
pub(crate) mod key_usage;
mod locks;
mod outcome;
pub(crate) mod readings;
mod refusal;
pub(crate) mod report;
pub(crate) mod rule_check;
pub(crate) mod service_limits;
mod short;
pub(crate) mod stages;
pub(crate) mod ticket;
mod together;
pub(crate) mod verdicts;
pub(crate) mod why;
pub(crate) mod why_ban;
pub(crate) mod why_readings;

pub use ticket::{Answer, Ticket};
pub use together::{TogetherAnswer, TogetherTicket};
