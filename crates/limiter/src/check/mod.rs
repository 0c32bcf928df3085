//! Decides requests. Start with [`stages`], which takes one request from matching to its answer.
//!
//! [`batch`], [`together`], [`deferred`] and [`why`] are other ways into the same stages.

pub(crate) mod batch;
pub(crate) mod deferred;
mod intent;
mod lane;
mod plain;
mod refusal;
pub(crate) mod stages;
mod ticket;
pub(crate) mod together;
mod verdicts;
pub(crate) mod why;

pub use ticket::{Answer, Ticket};
