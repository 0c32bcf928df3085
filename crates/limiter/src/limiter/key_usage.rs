//! The handle's method for reports of usage by key.

use super::Limiter;
use crate::check::key_usage::UsageReader;

/// # Usage by key
impl Limiter {
    /// Returns the handle that reads the usage of keys in the limit or override `name`. `None` means
    /// that there is no such rule, or that it is not [by a single key](crate::Rule::is_by_single_key).
    pub fn usage_reader(&self, name: &str) -> Option<UsageReader<'_>> {
        UsageReader::new(&self.state, name)
    }
}
