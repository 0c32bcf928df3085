//! Splits and decodes the bytes of a request.

use std::borrow::Cow;

use crate::path::escaped;

/// The text before and after the first `delimiter`. Without one, the second part is empty.
pub(super) fn split_once(text: &[u8], delimiter: u8) -> (&[u8], &[u8]) {
    match text.iter().position(|byte| *byte == delimiter) {
        Some(at) => (&text[..at], &text[at + 1..]),
        None => (text, &[]),
    }
}

/// Like [`slice::split`], but fast enough for kilobytes of cookies.
pub(super) fn split(text: &[u8], delimiter: u8) -> impl Iterator<Item = &[u8]> {
    let mut start = 0;
    memchr::memchr_iter(delimiter, text).chain([text.len()]).map(move |end| {
        let part = &text[start..end];
        start = end + 1;
        part
    })
}

/// This reads on after a hit, because the compiler can then test many bytes at once.
pub(super) fn may_have_whitespace(text: &[u8]) -> bool {
    text.iter().fold(false, |found, byte| found | (*byte <= b' '))
}

/// Decodes the escapes of the bytes that `is_wanted` accepts. A malformed escape stays as it is.
pub(super) fn decode_where(mut text: &[u8], is_wanted: fn(u8) -> bool) -> Cow<'_, [u8]> {
    if !text.contains(&b'%') {
        return text.into();
    }
    let mut decoded = Vec::with_capacity(text.len());
    while let [first, rest @ ..] = text {
        if let [b'%', high, low, after @ ..] = text
            && let Some(byte) = escaped(*high, *low).filter(|byte| is_wanted(*byte))
        {
            decoded.push(byte);
            text = after;
        } else {
            decoded.push(*first);
            text = rest;
        }
    }
    decoded.into()
}

/// Decodes all escapes, and drops the spaces around the result.
pub(super) fn decode(text: &[u8]) -> Cow<'_, [u8]> {
    match decode_where(text, |_| true) {
        Cow::Borrowed(text) => text.trim_ascii().into(),
        Cow::Owned(text) => text.trim_ascii().to_vec().into(),
    }
}

/// Like [`decode`], for a part of a query, where `+` is a space.
pub(super) fn decode_form(text: &[u8]) -> Cow<'_, [u8]> {
    if !text.contains(&b'+') {
        return decode(text);
    }
    let spaced: Vec<_> = text.iter().map(|byte| if *byte == b'+' { b' ' } else { *byte }).collect();
    decode(&spaced).into_owned().into()
}

/// Like [`decode`], for a cookie's value. Within quotes, Python also decodes `\141` and `\a` as `a`.
pub(super) fn decode_cookie(value: &[u8]) -> Cow<'_, [u8]> {
    let value = value.trim_ascii();
    let mut rest = unquoted(value);
    if rest.len() == value.len() {
        return decode(value);
    }
    let mut plain = Vec::with_capacity(rest.len());
    loop {
        let (byte, after) = match rest {
            [b'\\', a @ b'0'..=b'3', b @ b'0'..=b'7', c @ b'0'..=b'7', after @ ..] => {
                ((a - b'0') * 64 + (b - b'0') * 8 + (c - b'0'), after)
            }
            [b'\\', byte, after @ ..] | [byte, after @ ..] => (*byte, after),
            [] => return decode(&plain).into_owned().into(),
        };
        plain.push(byte);
        rest = after;
    }
}

fn unquoted(text: &[u8]) -> &[u8] {
    if let [b'"', inner @ .., b'"'] = text { inner } else { text }
}

/// Accepts only digits.
pub(super) fn whole_number(text: &[u8]) -> Option<u64> {
    str::from_utf8(text).ok().filter(|_| text.iter().all(u8::is_ascii_digit))?.parse().ok()
}
