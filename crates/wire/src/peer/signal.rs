//! Frames with at most one field: resync acknowledgement, leave, forget, ping, clock, stamp and behind.

use super::codec;
use super::error::{PayloadError, PeerWriteError};
use super::frame::{FrameType, PeerFrameWriter, ensure_consumed};
use crate::cursor::ByteReader;

/// Appends an acknowledgement of the resync frame `seq`.
pub fn write_resync_ack(out: &mut Vec<u8>, seq: u64) {
    write_number(out, FrameType::ResyncAck, seq);
}

/// Appends a leave frame, which ends this node's membership.
pub fn write_leave(out: &mut Vec<u8>) {
    PeerFrameWriter::new(out, FrameType::Leave).finish();
}

/// Appends a ping.
pub fn write_ping(out: &mut Vec<u8>) {
    PeerFrameWriter::new(out, FrameType::Ping).finish();
}

/// Appends this node's wall clock, in milliseconds of Unix time.
pub fn write_clock(out: &mut Vec<u8>, unix_ms: u64) {
    write_number(out, FrameType::Clock, unix_ms);
}

/// Appends this node's monotonic clock, at which it writes the next frame.
pub fn write_stamp(out: &mut Vec<u8>, now_ns: u64) {
    write_number(out, FrameType::Stamp, now_ns);
}

/// Appends the notice that this node's sync round is far behind.
pub fn write_behind(out: &mut Vec<u8>) {
    PeerFrameWriter::new(out, FrameType::Behind).finish();
}

/// Appends a forget frame, which removes the member `name` permanently.
///
/// # Errors
/// Fails if the name is empty or too long.
pub fn write_forget(out: &mut Vec<u8>, name: &str) -> Result<(), PeerWriteError> {
    codec::append(out, FrameType::Forget, codec::ForgetBytes::of(name)?)
}

fn write_number(out: &mut Vec<u8>, frame_type: FrameType, number: u64) {
    let mut frame = PeerFrameWriter::new(out, frame_type);
    frame.out().extend_from_slice(&number.to_le_bytes());
    frame.finish();
}

pub(super) fn read_number(payload: &[u8]) -> Result<u64, PayloadError> {
    let mut cursor = ByteReader::new(payload);
    let number = cursor.u64().ok_or(PayloadError::Malformed)?;
    ensure_consumed(&cursor)?;
    Ok(number)
}

pub(super) fn read_empty(payload: &[u8]) -> Result<(), PayloadError> {
    ensure_consumed(&ByteReader::new(payload))
}
