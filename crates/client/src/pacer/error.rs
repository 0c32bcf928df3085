//! Errors in creating a pacer and in acquiring a turn.

use std::time::Duration;

use limiter::{Rate, RequestError};

use crate::Error;

/// Why a pacer cannot be created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PacerError {
    /// The count or the period of the rate is 0.
    #[error("invalid rate of `{}` turns per `{}` ns; both must be at least 1", .0.count, .0.period_ns)]
    Rate(Rate),
    /// The queue's size is 0.
    #[error("invalid queue size `0`; allow at least 1 waiting caller")]
    Queue,
    /// The endpoint or the key is invalid.
    #[error(transparent)]
    Request(RequestError),
}

/// Why a caller got no turn. No turn was used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AcquireError {
    /// The queue of waiting callers is full.
    #[error("the pacer's queue is full; retry in {retry_after:?}, or lengthen the queue")]
    Full {
        /// The time until the first caller leaves the queue, or zero if unknown.
        retry_after: Duration,
    },
    /// No turn is available without waiting.
    #[error("no turn is available yet; retry in {retry_after:?}")]
    NotYet {
        /// The time until a turn is available if no other caller arrives, or zero if unknown.
        retry_after: Duration,
    },
    /// The limit denies for longer than the caller is willing to wait.
    #[error("`{limit_name}` {}", denial(*.retry_after))]
    Denied {
        /// The limit that denied.
        limit_name: String,
        /// The wait that the limit reported. `None` means that no wait helps.
        retry_after: Option<Duration>,
    },
    /// The check failed.
    #[error(transparent)]
    Client(Error),
}

fn denial(retry_after: Option<Duration>) -> String {
    match retry_after {
        Some(wait) => format!("requires a wait of {wait:?}, above this call's maximum"),
        None => "denies, and no wait helps; check its configuration".into(),
    }
}
