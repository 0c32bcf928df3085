//! Hides the secrets of a call from the reader of a report.

use std::hash::{BuildHasher, RandomState};

use limiter::internals::{KEY_FIELD, PATH_IGNORES, Rule, may_be_secret, most_lenient};
use limiter::{Plan, Request};

use super::{CallKind, TraceCall};

/// Each run has other masks. With a fixed secret, a reader of the report could test guesses.
#[derive(Debug, Default)]
pub(crate) struct Masks(RandomState);

impl Masks {
    /// The key or the attribute `name` of `call`, or its mask if it is or may be a secret.
    pub(crate) fn shown(&self, plan: &Plan, call: &TraceCall, name: &str) -> Option<Vec<u8>> {
        Some(self.hide(plan, name, call.text(name)?))
    }

    /// The key of `call`, or else its address.
    pub(crate) fn shown_caller(&self, plan: &Plan, call: &TraceCall) -> Vec<u8> {
        self.shown(plan, call, KEY_FIELD).unwrap_or_else(|| call.key.clone())
    }

    /// Like [`Self::shown`], for the fields that `rule` reads from the path, because `call` lacks them.
    pub(crate) fn shown_in_path(
        &self,
        plan: &Plan,
        call: &TraceCall,
        rule: &Rule,
    ) -> Vec<(String, Vec<u8>)> {
        let mut request = Request::check(&call.endpoint, b"");
        // All spellings of a forwarded path share a bucket.
        if call.kind != CallKind::Check {
            let router = most_lenient(rule.has_case_sensitive_paths());
            request = request.with_attribute(PATH_IGNORES.as_bytes(), router);
        }
        let mut values = rule.values_in_path(&request);
        values.retain(|(name, _)| call.text(name).is_none_or(<[u8]>::is_empty));
        for (name, value) in &mut values {
            *value = self.hide(plan, name, value);
        }
        values
    }

    fn hide(&self, plan: &Plan, name: &str, value: &[u8]) -> Vec<u8> {
        if !plan.is_secret(name) && !may_be_secret(name, value) {
            return value.to_vec();
        }
        format!("hidden-{:016x}", self.0.hash_one(value)).into_bytes()
    }
}
