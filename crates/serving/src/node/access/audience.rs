//! What a client's rights let it see in a report.

use serde::{Deserialize, Serialize};

/// Who reads a report that anyone may request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Audience {
    /// An operator, who may see keys, and the values of the file.
    Operator,
    /// Anyone else.
    #[default]
    Public,
}

impl Audience {
    /// The `error` of a reload or restart, as this audience gets it.
    pub fn error(self, error: String) -> String {
        match self {
            Self::Operator => error,
            Self::Public => config::public::error(&error),
        }
    }
}
