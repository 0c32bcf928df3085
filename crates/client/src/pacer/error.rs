//! Errors in creating a pacer and in acquiring a turn.

use std::fmt;
use std::time::Duration;

use limiter::{Rate, RequestError};

use crate::Error;

/// Why a pacer cannot be created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PacerError {
    /// The count or the period of the rate is 0.
    Rate(Rate),
    /// The queue's size is 0.
    Queue,
    /// The endpoint or the key is invalid.
    Request(RequestError),
}

impl fmt::Display for PacerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rate(Rate { count, period_ns }) => write!(
                f,
                "invalid rate of `{count}` turns per `{period_ns}` ns; both must be at least 1"
            ),
            Self::Queue => {
                write!(f, "invalid queue size `0`; allow at least 1 waiting caller")
            }
            Self::Request(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for PacerError {}

/// Why a caller got no turn. No turn was used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AcquireError {
    /// The queue of waiting callers is full.
    Full {
        /// The time until the first caller leaves the queue, or zero if unknown.
        retry_after: Duration,
    },
    /// No turn is available without waiting.
    NotYet {
        /// The time until a turn is available if no other caller arrives, or zero if unknown.
        retry_after: Duration,
    },
    /// The limit denies for longer than the caller is willing to wait.
    Denied {
        /// The limit that denied.
        limit_name: String,
        /// The wait that the limit reported. `None` means that no wait helps.
        retry_after: Option<Duration>,
    },
    /// The check failed.
    Client(Error),
}

impl fmt::Display for AcquireError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Full { retry_after } => write!(
                f,
                "the pacer's queue is full; retry in {retry_after:?}, or lengthen the queue"
            ),
            Self::NotYet { retry_after } => {
                write!(f, "no turn is available yet; retry in {retry_after:?}")
            }
            Self::Denied { limit_name, retry_after: Some(wait) } => {
                write!(f, "`{limit_name}` requires a wait of {wait:?}, above this call's maximum")
            }
            Self::Denied { limit_name, retry_after: None } => {
                write!(f, "`{limit_name}` denies, and no wait helps; check its configuration")
            }
            Self::Client(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for AcquireError {}
