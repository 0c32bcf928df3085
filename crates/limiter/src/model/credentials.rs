//! Reduces the value of `Authorization` to what applications verify.

use std::borrow::Cow;

use hashbrown::HashSet;
use smallvec::{SmallVec, smallvec};

use super::request::NO_KEY;

/// The common schemes of `Authorization`.
pub const SCHEMES: [&str; 6] = ["Bearer", "Basic", "Digest", "Token", "ApiKey", "OAuth"];
/// How nearly all clients begin the value of `Authorization`.
pub(crate) const BEARER: &[u8] = b"Bearer ";
/// Ends the error about an entry that [`lone_schemes`] has found. Logs would hide words in backticks.
pub const LONE_SCHEME: &str = "begins with a scheme, as in Bearer KEY, and so does not match KEY; \
                               write only KEY, or list both if clients send the whole text. \
                               KEY lacks the entry's usage and key overrides, unless you carry them over \
                               as the changelog says";
/// Except after `Bearer`, only a single word of this length is a credential. `Token Labs` has none.
const CREDENTIAL_BYTES_MIN: usize = 16;
const BASE64_DIGITS: &[u8; 64] =
    b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// The readings of a `value` without its scheme, which has many spellings. An honest one has one.
pub fn credentials(value: &[u8]) -> SmallVec<[Cow<'_, [u8]>; 2]> {
    let (scheme, rest) = split_scheme(value);
    let has_scheme = |name: &str| scheme.eq_ignore_ascii_case(name.as_bytes());
    if has_scheme("basic") {
        // Only some decoders stop at the padding.
        let unpadded = &rest[..memchr::memchr(b'=', rest).unwrap_or(rest.len())];
        [unpadded, rest].map(|it| Cow::from(canonical_base64(it))).into()
    } else if has_scheme("bearer") || has_scheme("token") {
        smallvec![first_token(rest).into()]
    } else if rest.is_empty() {
        smallvec![value.into()]
    } else {
        smallvec![rest.into()]
    }
}

/// The key that the header gives, if `entry` is a whole value such as `Bearer KEY`.
pub fn bare_key(entry: &[u8]) -> Option<Vec<u8>> {
    bare_pattern(entry)?;
    first_credential(entry)
}

/// The key that a ban or key override of `stored` reaches too. Release 0.9.0 has stored some with a
/// [short scheme](has_short_scheme), and they keep their effect.
pub(crate) fn also_reached_key(stored: &[u8]) -> Option<Vec<u8>> {
    if has_short_scheme(stored) { first_credential(stored) } else { bare_key(stored) }
}

/// Whether `key` is like `Token abc`, which may have a scheme or be a name.
pub fn has_short_scheme(key: &[u8]) -> bool {
    let (word, rest) = split_scheme(key);
    let is_scheme = SCHEMES.iter().any(|it| word.eq_ignore_ascii_case(it.as_bytes()));
    is_scheme && !rest.is_empty() && bare_pattern(key).is_none()
}

fn first_credential(value: &[u8]) -> Option<Vec<u8>> {
    let key = credentials(value).swap_remove(0).into_owned();
    (!key.is_empty() && key != NO_KEY).then_some(key)
}

/// Like [`bare_key`], for a pattern. `Bearer *` has none, because `*` would match every caller.
pub fn bare_pattern(pattern: &[u8]) -> Option<Vec<u8>> {
    let (scheme, rest) = split_scheme(pattern);
    if rest.iter().all(|byte| *byte == b'*') {
        return None;
    }
    let is_word = scheme.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(byte));
    let is_long = rest.len() >= CREDENTIAL_BYTES_MIN && !rest.iter().any(u8::is_ascii_whitespace);
    (scheme.eq_ignore_ascii_case(b"bearer") || (is_word && is_long)).then(|| rest.to_vec())
}

/// The position and the `bare` form of each entry with a scheme, unless `entries` has that form too.
/// Such an entry would miss the callers of gateways and middleware, which drop the scheme.
pub fn lone_schemes(
    entries: &[impl AsRef<[u8]>],
    bare: fn(&[u8]) -> Option<Vec<u8>>,
) -> Vec<(usize, Vec<u8>)> {
    let entries = entries.iter().map(AsRef::as_ref);
    let mut found: Vec<_> =
        entries.clone().enumerate().filter_map(|(at, it)| Some((at, bare(it)?))).collect();
    if !found.is_empty() {
        let listed: HashSet<_> = entries.collect();
        found.retain(|(_, key)| !listed.contains(key.as_slice()));
    }
    found
}

fn split_scheme(value: &[u8]) -> (&[u8], &[u8]) {
    let scheme_len = value.iter().position(u8::is_ascii_whitespace).unwrap_or(value.len());
    let (scheme, rest) = value.split_at(scheme_len);
    (scheme, rest.trim_ascii())
}

/// Many applications ignore what follows a token, and Rails also accepts `token="..."`.
fn first_token(text: &[u8]) -> &[u8] {
    let mut words = text.split(|byte| byte.is_ascii_whitespace() || matches!(byte, b',' | b';'));
    let word = words.find(|word| !word.is_empty()).unwrap_or_default();
    match word.strip_prefix(b"token=").unwrap_or(word) {
        [b'"', token @ .., b'"'] | token => token,
    }
}

/// Rewrites what lenient decoders ignore: foreign bytes, the padding and the last digit's spare bits.
fn canonical_base64(text: &[u8]) -> Vec<u8> {
    let value_of = |byte: &u8| BASE64_DIGITS.iter().position(|digit| digit == byte);
    let mut values: Vec<_> = text.iter().filter_map(value_of).collect();
    let spare_bits = values.len() * 6 % 8;
    if let Some(last) = values.pop().filter(|_| spare_bits < 6) {
        values.push(last >> spare_bits << spare_bits);
    }
    let mut digits: Vec<_> = values.into_iter().map(|value| BASE64_DIGITS[value]).collect();
    digits.resize(digits.len().next_multiple_of(4), b'=');
    digits
}
