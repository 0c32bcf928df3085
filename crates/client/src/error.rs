//! The errors of a call. Denials and fallback answers are not errors.

use std::fmt;

use limiter::RequestError;
use wire::{ErrorCode, Status, WriteError};

use crate::Refusal;

/// Why a check has no answer. Nothing was spent for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The caller's request is invalid. It was not sent.
    Request(RequestError),
    /// The caller's request cannot be encoded, for example because it is an operator command. It
    /// was not sent.
    Unwritable(WriteError),
    /// The caller has too many calls in progress. The request was not sent.
    Busy,
    /// The client's task ended with its runtime. The request was not sent.
    Closed,
    /// The node rejected the whole frame, so client and node are incompatible. Or the two do not
    /// accept each other's credentials, which [`Error::refusal`] tells.
    Rejected {
        /// The error that the node reported.
        code: ErrorCode,
        /// The lowest and the highest frame version that the node supports.
        versions: (u8, u8),
    },
    /// The node accepted the frame but did not decide this check.
    Refused(Status),
}

impl Error {
    /// Returns the reason, if a connection over TCP has failed for its credentials.
    pub fn refusal(&self) -> Option<Refusal> {
        if let Self::Rejected { code, .. } = self { Refusal::from_code(*code) } else { None }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Request(error) => error.fmt(f),
            Self::Unwritable(error) => error.fmt(f),
            Self::Busy => write!(f, "too many calls are in progress; use batches or slow down"),
            Self::Closed => write!(f, "the client's runtime has ended; make a new client"),
            Self::Rejected { code, versions: (min, max) } => match self.refusal() {
                Some(refusal) => refusal.fmt(f),
                None => write!(f, "{code}; it supports frame versions {min} to {max}"),
            },
            Self::Refused(status) => status.fmt(f),
        }
    }
}

impl From<RequestError> for Error {
    fn from(error: RequestError) -> Self {
        Self::Request(error)
    }
}
