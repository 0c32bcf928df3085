//! Hides the credentials of a call from the reader of a report.

use std::hash::{BuildHasher, RandomState};

use limiter::Plan;

use super::TraceCall;

/// Each run has other masks. With a fixed secret, a reader of the report could test guesses.
#[derive(Debug, Default)]
pub(crate) struct Masks(RandomState);

impl Masks {
    /// The key or the attribute `name` of `call`, or its mask if `plan` takes it for a credential.
    pub(crate) fn shown(&self, plan: &Plan, call: &TraceCall, name: &str) -> Option<Vec<u8>> {
        let text = call.text(name)?;
        if !plan.is_secret(name) {
            return Some(text.to_vec());
        }
        Some(format!("hidden-{:016x}", self.0.hash_one(text)).into_bytes())
    }
}
