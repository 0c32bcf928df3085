//! Knows which fields of a request are credentials, and hides their values behind masks.
//!
//! Rules match and count the real value. A mask takes its place wherever it would be kept or shown.

use std::borrow::Cow;

use compact::SortedSet;

use super::compiled::Plan;
use super::long::Digester;
use super::rule::Rule;
use crate::model::{KEY_FIELD, Request};

/// Needs no quotes in a shell, and has no `:`, which usually separates the parts of a key.
const MASK_PREFIX: &str = "masked-";
const MASK_DIGITS: usize = 16;

impl Plan {
    /// Declares that the fields with these `names` are credentials.
    #[doc(hidden)]
    #[must_use]
    pub fn with_secrets(mut self, names: SortedSet<String>) -> Self {
        self.secrets = names;
        self
    }

    /// Returns whether the key or the attribute `name` is a credential.
    #[doc(hidden)]
    pub fn is_secret(&self, name: &str) -> bool {
        self.secrets.contains(name)
    }

    /// Returns whether the key template of `rule` has a credential.
    #[doc(hidden)]
    pub fn counts_by_secret(&self, rule: &Rule) -> bool {
        self.secrets.iter().any(|name| rule.template.reads(name))
    }

    /// Returns whether the key of an operator's `request` has a credential. For a limit that counts
    /// by attributes, that key is the filled template.
    #[doc(hidden)]
    pub fn has_secret_key(&self, request: &Request<'_>) -> bool {
        self.secrets_in(request).any(|it| request.key.windows(it.len()).any(|part| part == it))
    }

    /// Returns whether `request` has a mask in place of a credential. That selects another bucket.
    #[doc(hidden)]
    pub fn has_mask(&self, request: &Request<'_>) -> bool {
        self.secrets_in(request).any(is_mask)
    }

    /// The `value` of the field `name`, or its mask if it is a credential.
    pub(crate) fn shown<'v>(
        &self,
        digester: &Digester,
        name: &str,
        value: &'v [u8],
    ) -> Cow<'v, [u8]> {
        if self.is_secret(name) { digester.mask(value) } else { value.into() }
    }

    fn secrets_in<'a>(&self, request: &Request<'a>) -> impl Iterator<Item = &'a [u8]> {
        let values = self.secrets.iter().filter_map(|name| match name.as_str() {
            KEY_FIELD => Some(request.key),
            name => request.attribute(name),
        });
        values.filter(|value| !value.is_empty())
    }
}

impl Digester {
    /// The mask of `value`. A mask or an absent value stays as it is. Bans are stored and replicated
    /// as masks, so all versions must compute the same one.
    #[cold]
    pub(crate) fn mask<'v>(&self, value: &'v [u8]) -> Cow<'v, [u8]> {
        if value.is_empty() || is_mask(value) {
            return value.into();
        }
        // A long key has the mask of its abbreviation, which is all that an earlier ban has kept.
        // The prefix keeps a mask from revealing the checksum of a report's token.
        let digest = self.digest(&[MASK_PREFIX.as_bytes(), &self.name(value)].concat());
        let number = u64::from_be_bytes(*digest.first_chunk().expect("a digest has 16 bytes"));
        format!("{MASK_PREFIX}{number:0MASK_DIGITS$x}").into_bytes().into()
    }
}

pub(crate) fn is_mask(value: &[u8]) -> bool {
    let digits = value.strip_prefix(MASK_PREFIX.as_bytes());
    digits.is_some_and(|it| it.len() == MASK_DIGITS && it.iter().all(u8::is_ascii_hexdigit))
}
