//! The rlnode client, which checks requests against the limits of a node.
#![doc = include_str!("../README.md")]
//!
//! [`Client`] runs on tokio, is cheap to clone, and multiplexes many checks on one socket.
//! [`blocking::Client`] serves one thread and needs no runtime. Both use the local frame over UDP,
//! TCP, TLS or unix sockets. Both answer by a policy if the node is silent.
//! [`LocalLimiter`] needs no node.

mod address;
mod addresses;
mod answer;
mod backoff;
pub mod blocking;
mod client;
mod clock;
mod counts;
mod credentials;
mod driver;
mod environment;
mod error;
mod failover;
mod fallback;
mod forward;
mod guard;
mod host;
mod inbound;
#[doc(hidden)]
pub mod internals;
mod link;
mod liveness;
mod local;
mod nodes;
mod options;
mod overload;
mod pacer;
mod packing;
mod pending;
mod reconnect;
mod refusal;
mod reservation;
mod settlement_queue;
mod sharing;
mod tcp;
mod transport;

pub use limiter::{
    self, Freshness, Rate, Reason, Request, ReservationId, ReserveOptions, SettleOutcome, Settled,
};
pub use wire::ratelimit::RateLimitFields;
pub use wire::{ErrorCode, Status, WriteError};

pub use address::{Address, AddressError};
pub use addresses::{ADDRESS_VARIABLE, ADDRESSES_MAX, Addresses, AddressesError};
pub use answer::{Answer, Detail, Silence, Source};
pub use backoff::Backoff;
pub use client::Client;
pub use counts::Counts;
pub use credentials::{Credentials, SetupError};
pub use error::Error;
pub use guard::ReservationGuard;
pub use local::LocalLimiter;
pub use options::{DEFAULT_TIMEOUT, OnSilence, Options, OptionsError, TIMEOUT_MAX};
pub use pacer::{AcquireError, DENIED_MAX, Pacer, PacerError};
pub use pending::FRAMES_IN_FLIGHT_MAX;
pub use refusal::Refusal;
pub use reservation::{SETTLE_ATTEMPTS_MAX, SettleError};
