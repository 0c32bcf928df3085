//! What a client's rights let it see in a report.

/// Who reads a report that anyone may request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// An operator, who may see keys, and the values of the file.
    Operator,
    /// Anyone else.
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
