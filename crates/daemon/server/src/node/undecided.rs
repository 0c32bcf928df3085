//! The reasons for which a node leaves a request undecided.

use std::fmt;

use limiter::RequestError;
use wire::Status;

/// Why there is no decision. Nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Undecided {
    /// The client sent an invalid request.
    Request(RequestError),
    /// The node does not have the cluster's usage yet.
    Starting,
}

impl fmt::Display for Undecided {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Request(error) => error.fmt(f),
            Self::Starting => {
                f.write_str("the node is starting and does not have the cluster's usage yet")
            }
        }
    }
}

impl std::error::Error for Undecided {}

impl From<RequestError> for Undecided {
    fn from(error: RequestError) -> Self {
        Self::Request(error)
    }
}

impl From<Undecided> for Status {
    fn from(undecided: Undecided) -> Self {
        match undecided {
            Undecided::Request(error) => error.into(),
            Undecided::Starting => Self::Starting,
        }
    }
}
