//! The reasons for which a node leaves a request undecided.

use limiter::RequestError;
use wire::Status;

/// Why there is no decision. Nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Undecided {
    /// The client sent an invalid request.
    #[error(transparent)]
    Request(RequestError),
    /// The node does not have the cluster's usage yet.
    #[error("the node is starting and does not have the cluster's usage yet")]
    Starting,
}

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
