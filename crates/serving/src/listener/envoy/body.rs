//! Buffers the whole message of a call before it is decoded.
//!
//! All calls of a connection may buffer a short message at once. A long message needs one of a few
//! permits. While a call waits for its permit, HTTP/2 flow control bounds the bytes that the client
//! sends.

use std::future::poll_fn;
use std::pin::Pin;

use hyper::body::{Body, Incoming};
use prost::decode_length_delimiter;
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::Status;

use super::STREAMS_MAX;
use super::descriptor::DESCRIPTORS_MAX;
use crate::listener::strangers::Standing;

/// The longest message, in bytes. Envoy may fail open on a refusal, and its client controls the
/// content of the message, so every possible message must fit. Envoy accepts 60 KiB of headers, and
/// each descriptor may contain all of them. That makes 3.75 MiB, plus the entry names.
pub(super) const MESSAGE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The longest message of a stranger, who can only name a service in a health check.
const STRANGER_BYTES_MAX: usize = 1024;
/// The longest message that needs no permit, in bytes.
pub(super) const SHORT_BYTES_MAX: u32 = 256 * 1024;
/// The maximum number of concurrent long messages per connection.
const LONG_CALLS_MAX: usize = 4;
/// The maximum number of fields in a long message and its descriptors. A field of two bytes
/// occupies fifty once it is decoded.
const LONG_FIELDS_MAX: usize = 64 * DESCRIPTORS_MAX;
/// The size of the gRPC message prefix: a compression flag and the length.
pub(super) const PREFIX_BYTES: usize = 5;

/// The flow control window of one call, in bytes.
pub(super) const CALL_WINDOW_BYTES: u32 = SHORT_BYTES_MAX;
/// The flow control window of a connection, in bytes. It covers the windows of all calls, so
/// waiting calls do not block the others.
pub(super) const CONNECTION_WINDOW_BYTES: u32 = STREAMS_MAX * CALL_WINDOW_BYTES;

/// The permits for long messages on one connection.
#[derive(Debug)]
pub(super) struct LongMessagePermits(Semaphore);

impl Default for LongMessagePermits {
    fn default() -> Self {
        Self(Semaphore::new(LONG_CALLS_MAX))
    }
}

impl LongMessagePermits {
    /// Reads the message of a call, including its prefix. A long message comes with its permit.
    ///
    /// # Errors
    /// The message exceeds a bound, or the client cancelled the call.
    pub(super) async fn read(
        &self,
        mut body: Incoming,
        standing: &Standing,
    ) -> Result<(Vec<u8>, Option<SemaphorePermit<'_>>), Status> {
        let bytes_max = if standing.is_stranger() { STRANGER_BYTES_MAX } else { MESSAGE_BYTES_MAX };
        let (mut read, mut permit) = (Vec::new(), None);
        while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
            let frame = frame.map_err(|error| Status::from_error(error.into()))?;
            let Ok(data) = frame.into_data() else { continue };
            read.extend_from_slice(&data);
            let length = declared_length(&read).max(read.len().saturating_sub(PREFIX_BYTES));
            if length > bytes_max {
                let message = format!("the message is longer than {bytes_max} bytes");
                return Err(Status::out_of_range(message));
            }
            if permit.is_none() && length > SHORT_BYTES_MAX as usize {
                permit = Some(self.0.acquire().await.expect("the semaphore is never closed"));
            }
        }
        // The client may have sent less than a prefix. The gRPC decoder rejects that later.
        let message = read.get(PREFIX_BYTES..).unwrap_or_default();
        if permit.is_some() && count_fields(message).is_none_or(|fields| fields > LONG_FIELDS_MAX) {
            let message = format!("the message is long and has more than {LONG_FIELDS_MAX} fields");
            return Err(Status::invalid_argument(message));
        }
        Ok((read, permit))
    }
}

/// The message length that the prefix declares, or 0 while the prefix is incomplete.
pub(super) fn declared_length(read: &[u8]) -> usize {
    let length = read.get(1..PREFIX_BYTES).and_then(|length| length.try_into().ok());
    length.map_or(0, |length| u32::from_be_bytes(length) as usize)
}

/// Counts the fields of `message` and of its descriptors. `None` means that it is malformed.
fn count_fields(mut message: &[u8]) -> Option<usize> {
    // Every request that has descriptors has them in this field.
    const DESCRIPTORS: usize = 2;
    let mut count = 0;
    while !message.is_empty() {
        let (number, mut payload) = next_field(&mut message)?;
        count += 1;
        while number == DESCRIPTORS && !payload.is_empty() {
            next_field(&mut payload)?;
            count += 1;
        }
    }
    Some(count)
}

/// Consumes the next protobuf field of `message` and returns its number and payload.
fn next_field<'m>(message: &mut &'m [u8]) -> Option<(usize, &'m [u8])> {
    let key = decode_length_delimiter(&mut *message).ok()?;
    let length = match key & 7 {
        // A varint has the same encoding as a length.
        0 => decode_length_delimiter(&mut *message).ok().map(|_| 0)?,
        1 => 8,
        2 => decode_length_delimiter(&mut *message).ok()?,
        5 => 4,
        _ => return None,
    };
    let (payload, rest) = message.split_at_checked(length)?;
    *message = rest;
    Some((key >> 3, payload))
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::listener::envoy::messages::{
        DescriptorEntry, RateLimitDescriptor, RateLimitRequest, UInt64Value,
    };

    #[test]
    fn fields_are_counted_as_they_are_decoded() {
        let entry = DescriptorEntry { key: "user".into(), value: vec![0xff; 300] };
        let descriptor = RateLimitDescriptor {
            entries: vec![entry; 3],
            limit: None,
            hits_addend: Some(UInt64Value { value: u64::MAX }),
            is_negative_hits: true,
        };
        let call = RateLimitRequest {
            domain: "edge".into(),
            descriptors: vec![descriptor; 2],
            hits_addend: 7,
        };
        let bytes = call.encode_to_vec();
        assert_eq!(count_fields(&bytes), Some(1 + 2 * (1 + 3 + 2) + 1));
        assert_eq!(count_fields(&bytes[..bytes.len() - 1]), None);
        assert_eq!(count_fields(b"\x0b\x0c"), None, "a group could hide others");
    }

    #[test]
    fn the_length_of_a_message_is_known_from_its_fifth_byte() {
        assert_eq!(declared_length(&[0, 0, 1, 0]), 0);
        assert_eq!(declared_length(&[0, 0, 1, 0, 2, 9, 9]), 65_538);
    }
}
