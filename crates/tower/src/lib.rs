//! A tower layer that limits HTTP requests.
#![doc = include_str!("../README.md")]

mod backend;
mod caller;
mod check;
mod clock;
mod cors;
mod layer;
mod response;
mod service;
mod warning;

pub use check::HttpCheck;
pub use client::{self, Answer};
pub use layer::RateLimitLayer;
pub use limiter::{self, Network, Rate};
#[cfg(feature = "member")]
pub use member;
pub use service::RateLimit;
