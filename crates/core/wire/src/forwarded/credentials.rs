//! Reduces the value of `Authorization` to what applications verify.

use std::borrow::Cow;

use smallvec::{SmallVec, smallvec};

use super::text::{split_once, unquoted};

const BASE64_DIGITS: &[u8; 64] =
    b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// The readings of a `value` without its scheme, which has many spellings. An honest one has one.
pub(super) fn credentials(value: &[u8]) -> SmallVec<[Cow<'_, [u8]>; 2]> {
    let scheme_len = value.iter().position(u8::is_ascii_whitespace).unwrap_or(value.len());
    let (scheme, rest) = value.split_at(scheme_len);
    let rest = rest.trim_ascii();
    let has_scheme = |name: &str| scheme.eq_ignore_ascii_case(name.as_bytes());
    if has_scheme("basic") {
        // Only some decoders stop at the padding.
        [split_once(rest, b'=').0, rest].map(|it| Cow::from(canonical_base64(it))).into()
    } else if has_scheme("bearer") || has_scheme("token") {
        smallvec![first_token(rest).into()]
    } else if rest.is_empty() {
        smallvec![value.into()]
    } else {
        smallvec![rest.into()]
    }
}

/// Many applications ignore what follows a token, and Rails also accepts `token="..."`.
fn first_token(text: &[u8]) -> &[u8] {
    let mut words = text.split(|byte| byte.is_ascii_whitespace() || matches!(byte, b',' | b';'));
    let word = words.find(|word| !word.is_empty()).unwrap_or_default();
    unquoted(word.strip_prefix(b"token=").unwrap_or(word))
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
