//! The crate's only module that reads the environment.

use std::ffi::OsString;

/// Returns the variable `name`, unless it is unset or empty.
#[expect(clippy::disallowed_methods, reason = "the client's only read of the environment")]
pub(crate) fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// Like [`variable`], as text.
pub(crate) fn text(name: &str) -> Option<String> {
    variable(name).map(|value| value.to_string_lossy().into_owned())
}
