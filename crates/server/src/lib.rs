//! The server: the configuration, listeners, metrics and audit recorder around the limiter.
#![doc = include_str!("../README.md")]
//!
//! A [`listener`] parses a request and submits it to the [`node`], whose [`engine`] decides it with
//! a standalone limiter or a cluster member. Binary frames, as on UDP, pass through [`frame`].
//!
//! | topic | modules |
//! |---|---|
//! | start and stop | [`server`], [`shutdown`] |
//! | restarts | [`storage`] keeps the usage on disk, [`handover`] passes it to the next process |
//! | settings | [`config`] declares and validates them, [`reload`] applies changes |
//! | sockets | [`bind`], [`socket_file`], [`holder`] |
//! | checks | [`listener`], [`frame`], [`node`], [`batch`], [`reservation`], [`engine`], [`waiting`] |
//! | operator commands | [`admin`] authenticates them, [`operation`] executes them |
//! | expiry | [`sweep`] |
//! | cluster | [`certificate`], [`ceiling`], [`distance`], [`refusals`] |
//! | metrics | [`metrics`], [`counters`], [`histogram`], [`labels`] |
//! | other output | [`log`], [`audit`], [`display`] |
//! | the host | [`clock`], [`environment`], the encodings of its files in [`text`] |

pub mod admin;
pub mod audit;
pub mod batch;
pub mod bind;
pub mod certificate;
pub mod clock;
pub mod counters;
pub mod credentials;
pub mod distance;
pub mod engine;
pub mod environment;
pub mod frame;
pub mod handover;
pub mod histogram;
pub mod holder;
pub mod labels;
pub mod listener;
pub mod log;
pub mod metrics;
pub mod node;
pub mod operation;
mod parked;
mod readiness;
pub mod refusals;
pub mod reload;
pub mod reservation;
#[cfg(test)]
mod scripted;
pub mod server;
pub mod shutdown;
pub mod socket_file;
pub mod storage;
mod submit;
pub mod sweep;
mod undecided;
pub mod waiting;

pub use server::{ConfigSource, run};
