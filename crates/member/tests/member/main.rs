//! Members in one process, over real QUIC on loopback.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod batches;
mod clocks;
mod commands;
mod deferred;
mod joining;
mod membership;
mod queries;
mod refusals;
mod transport;
