//! Knows which values of a request are or may be secrets, and hides them behind masks.
//!
//! Rules match and count the real value. A *credential* is a field that the file takes from a cookie or
//! from `Authorization`, and a mask takes its place wherever it would be kept or shown. Any other long
//! value [may be a secret](may_be_secret). The heavy hitters keep it, for an operator who asks.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::ops::Range;

use compact::SortedSet;
use smallvec::SmallVec;

use super::compiled::Plan;
use super::long::{DigestKey, Digester};
use super::matching::ROUTE_FIELD;
use super::rule::Rule;
use super::template::ENDPOINT_FIELD;
use crate::model::{KEY_FIELD, Network, Request, ip};

/// Begins a mask. It needs no quotes in a shell, and has no `:`, which usually separates the parts of a key.
pub const MASK_PREFIX: &str = "masked-";
/// The length of a mask.
pub const MASK_BYTES: usize = MASK_PREFIX.len() + MASK_DIGITS;
const MASK_DIGITS: usize = 16;
/// API keys and tokens are no shorter, and most names of users are.
const SECRET_BYTES_MIN: usize = 16;
/// These fields name a place, and no caller's secret.
const PUBLIC_FIELDS: [&str; 4] = [ENDPOINT_FIELD, ROUTE_FIELD, "host", ip::ATTRIBUTE];
/// The lists sum up the made-up callers of `rlnode bench`, and know them by this.
const BENCH_PREFIX: &[u8] = b"rlnode-bench-";

/// Returns whether the `value` of the key or attribute `name` is long enough for a secret, and no address.
pub fn may_be_secret(name: &str, value: &[u8]) -> bool {
    is_long_value(name, value) && !value.starts_with(BENCH_PREFIX) && !is_address(value)
}

fn is_long_value(name: &str, value: &[u8]) -> bool {
    value.len() >= SECRET_BYTES_MIN && !PUBLIC_FIELDS.contains(&name)
}

fn is_address(value: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(value) else { return false };
    let address = text.strip_prefix(ip::UNIX_PEER_PREFIX).unwrap_or(text);
    address.parse::<Network>().is_ok() || address.parse::<SocketAddr>().is_ok()
}

/// A filled key template that knows where its long values are. Only a reader pays for their masks.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyText<'a> {
    pub(crate) bytes: Cow<'a, [u8]>,
    long_values: SmallVec<[Range<usize>; 1]>,
}

impl<'a> KeyText<'a> {
    /// Text that has no value of a caller.
    pub(crate) fn public(bytes: impl Into<Cow<'a, [u8]>>) -> Self {
        Self { bytes: bytes.into(), long_values: SmallVec::new() }
    }

    /// The `value` of the field `name`.
    pub(crate) fn of_field(name: &str, value: Cow<'a, [u8]>) -> Self {
        let mut text = Self::public(value);
        if is_long_value(name, &text.bytes) {
            text.long_values.push(0..text.bytes.len());
        }
        text
    }

    pub(crate) fn append(&mut self, part: &KeyText<'_>) {
        let start = self.bytes.len();
        self.long_values.extend(part.long_values.iter().map(|it| start + it.start..start + it.end));
        self.bytes.to_mut().extend_from_slice(&part.bytes);
    }

    pub(crate) fn as_borrowed(&self) -> KeyText<'_> {
        KeyText { bytes: Cow::Borrowed(&self.bytes), long_values: self.long_values.clone() }
    }

    pub(crate) fn into_owned(self) -> KeyText<'static> {
        KeyText { bytes: self.bytes.into_owned().into(), long_values: self.long_values }
    }

    /// The text with a mask for each value that may be a secret. `None` means that it has none.
    pub(crate) fn masked(&self, digester: &Digester) -> Option<Vec<u8>> {
        let mut masked = Vec::new();
        let mut end = 0;
        for place in &self.long_values {
            let value = &self.bytes[place.clone()];
            if may_be_secret(KEY_FIELD, value) && !is_mask(value) {
                masked.extend_from_slice(&self.bytes[end..place.start]);
                masked.extend_from_slice(&digester.mask(value));
                end = place.end;
            }
        }
        (end > 0).then(|| [&masked, &self.bytes[end..]].concat())
    }
}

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
        format!("{MASK_PREFIX}{:0MASK_DIGITS$x}", self.mask_number(value)).into_bytes().into()
    }

    /// The digits of [`Self::mask`]. A check looks for its ban with these, so they take no allocation.
    pub(crate) fn mask_number(&self, value: &[u8]) -> u64 {
        // A long key has the mask of its abbreviation, which is all that an earlier ban has kept.
        number_in_mask(value).unwrap_or_else(|| self.mask_number_of_parts(b"", &self.name(value)))
    }

    /// Like [`Self::mask_number`], for a value in two parts that needs no abbreviation.
    pub(super) fn mask_number_of_parts(&self, head: &[u8], tail: &[u8]) -> u64 {
        // The prefix keeps a mask from revealing the checksum of a report's token.
        let digest = self.digest_parts([MASK_PREFIX.as_bytes(), head, tail]);
        u64::from_be_bytes(*digest.first_chunk().expect("a digest has 16 bytes"))
    }
}

/// The key of a ban from before a change of the secret. It carries the key that computes such masks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FormerMask {
    pub(crate) number: u64,
    pub(crate) digest_key: DigestKey,
}

impl FormerMask {
    /// Reads `MASK@KEY`. That is long enough to be masked itself, so no operator's command stores one.
    pub(crate) fn from_stored(stored: &[u8]) -> Option<Self> {
        let (mask, rest) = stored.split_at_checked(MASK_BYTES)?;
        let digits = rest.strip_prefix(b"@").filter(|it| it.len() == 2 * size_of::<DigestKey>())?;
        let digest_key = u128::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()?;
        Some(Self { number: number_in_mask(mask)?, digest_key: digest_key.to_be_bytes() })
    }

    pub(crate) fn to_stored(self) -> Vec<u8> {
        let digest_key = u128::from_be_bytes(self.digest_key);
        format!("{MASK_PREFIX}{:0MASK_DIGITS$x}@{digest_key:032x}", self.number).into_bytes()
    }
}

/// Returns whether `request` has a mask in place of a value. That selects another bucket.
pub fn has_mask(request: &Request<'_>) -> bool {
    is_mask(request.key) || request.attributes.iter().any(|(_, value)| is_mask(value))
}

/// Returns whether `value` is a mask.
pub fn is_mask(value: &[u8]) -> bool {
    number_in_mask(value).is_some()
}

pub(super) fn number_in_mask(value: &[u8]) -> Option<u64> {
    let digits = value.strip_prefix(MASK_PREFIX.as_bytes()).filter(|it| it.len() == MASK_DIGITS)?;
    let mut number = 0;
    for digit in digits {
        number = number << 4 | u64::from(char::from(*digit).to_digit(16)?);
    }
    Some(number)
}
