//! Reduces the value of `Authorization` to what applications verify.

use std::borrow::Cow;

use smallvec::{SmallVec, smallvec};

use super::request::NO_KEY;

/// The common schemes of `Authorization`.
pub const SCHEMES: [&str; 6] = ["Bearer", "Basic", "Digest", "Token", "ApiKey", "OAuth"];
/// After any other word, only a single word of this length is a credential. `Ann Smith` has none.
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

/// The key that the header gives, if an operator has listed a whole value such as `Bearer KEY`.
pub(crate) fn bare_key(entry: &[u8]) -> Option<Cow<'_, [u8]>> {
    after_scheme(entry)?;
    Some(credentials(entry).swap_remove(0)).filter(|key| !key.is_empty() && **key != *NO_KEY)
}

/// Like [`bare_key`], for a pattern. `Bearer *` has none, because `*` would match every caller.
pub(crate) fn bare_pattern(pattern: &str) -> Option<&str> {
    let rest = after_scheme(pattern.as_bytes()).filter(|it| it.iter().any(|byte| *byte != b'*'))?;
    str::from_utf8(rest).ok()
}

fn after_scheme(entry: &[u8]) -> Option<&[u8]> {
    let (scheme, rest) = split_scheme(entry);
    if rest.is_empty() {
        return None;
    }
    let is_common = SCHEMES.iter().any(|it| scheme.eq_ignore_ascii_case(it.as_bytes()));
    let is_word = scheme.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(byte));
    let is_long = rest.len() >= CREDENTIAL_BYTES_MIN && !rest.iter().any(u8::is_ascii_whitespace);
    (is_common || (is_word && is_long)).then_some(rest)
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
