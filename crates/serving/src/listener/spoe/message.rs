//! The values in HAProxy's messages, and the faults of its configuration. Parsing is pure.

use std::borrow::Cow;

use wire::spop::SpopValue;

/// Bytes of the frame. They are copied only if they must be converted.
pub(super) type Text<'f> = Cow<'f, [u8]>;

/// A fault in HAProxy's configuration. Nothing was charged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMessage {
    /// The arguments cannot be decoded.
    #[error("its arguments are malformed")]
    Malformed,
    /// The first argument names no kind of message.
    #[error(
        "it begins with none of `target`, `report` and `delay_ms`; use forward.conf, as \
         docs/connect/recipes/haproxy.md shows"
    )]
    Unknown,
    /// A report has an unknown argument, or an invalid number.
    #[error("a report takes only a token, grpc_status, and the numbers status and bytes")]
    Report,
}

/// Converts a value as HAProxy does where it needs a string.
pub(super) fn to_text(value: SpopValue<'_>) -> Option<Text<'_>> {
    let text = match value {
        SpopValue::Null => return None,
        SpopValue::Bytes(bytes) => return Some(bytes.into()),
        SpopValue::Boolean(is_set) => u8::from(is_set).to_string(),
        SpopValue::Signed(number) => number.to_string(),
        SpopValue::Unsigned(number) => number.to_string(),
        SpopValue::Ip(address) => address.to_string(),
    };
    Some(text.into_bytes().into())
}

/// Accepts only digits, like the other listeners.
pub(super) fn to_whole(text: &[u8]) -> Option<u64> {
    str::from_utf8(text).ok().filter(|_| text.iter().all(u8::is_ascii_digit))?.parse().ok()
}
