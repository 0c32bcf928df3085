//! A tower layer that limits HTTP requests.
#![doc = include_str!("../README.md")]

mod attempt;
mod backend;
mod body;
mod caller;
mod check;
mod cors;
mod forward;
mod layer;
mod local_failures;
mod outcome;
mod outcome_layer;
mod passage;
mod report;
mod reservation;
mod response;
mod service;
mod warning;

pub use body::OutcomeBody;
pub use check::HttpCheck;
pub use client::{self, Answer};
pub use layer::RateLimitLayer;
pub use limiter::{self, Network, Rate};
#[cfg(feature = "member")]
pub use member;
pub use outcome::Outcome;
pub use outcome_layer::{OutcomeLayer, OutcomeLimit};
pub use service::RateLimit;
