//! The exit codes of every command, in one place.

use std::process::ExitCode;

/// How a command ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// The command succeeded: a check was allowed, a file is valid, or the daemon stopped cleanly.
    Success,
    /// A check was denied, a file is not valid, a fleet needs attention, or the daemon could not
    /// start.
    Refused,
    /// The request could not be sent or got no response, or the command line is invalid.
    Error,
}

impl Exit {
    /// The number that a shell sees: 0, 1 or 2.
    pub(crate) fn code(self) -> u8 {
        match self {
            Self::Success => 0,
            Self::Refused => 1,
            Self::Error => 2,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}
