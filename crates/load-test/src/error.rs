//! The bench's error type. It is only a message for the user, because no caller handles errors by
//! kind.

use std::fmt;

/// The reason why a benchmark could not run.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct BenchError(String);

impl BenchError {
    /// Creates an error from a message.
    pub fn new(message: impl Into<String>) -> Self {
        Self(message.into())
    }

    /// Creates an error from the failed operation and its cause.
    pub fn because(tried: impl fmt::Display, cause: impl fmt::Display) -> Self {
        Self(format!("{tried}: {cause}"))
    }
}
