//! The frame with which a member says for how long it keeps the usage of some buckets.

use limiter::internals::{BucketId, BucketLifetime};

use super::error::PayloadError;
use super::frame::{FrameType, PeerFrameWriter, ensure_consumed};
use super::limits::append_count;
use crate::cursor::ByteReader;

const ENTRY_BYTES: usize = 2 + 8 + 4;

/// Appends a frame with as many of `lifetimes` as fit, and returns their count.
pub fn write_lifetimes(out: &mut Vec<u8>, lifetimes: &[BucketLifetime]) -> usize {
    let mut frame = PeerFrameWriter::new(out, FrameType::Lifetimes);
    let count_max = (frame.remaining() - 2) / ENTRY_BYTES;
    let part = &lifetimes[..lifetimes.len().min(count_max)];
    append_count(frame.out(), part.len());
    for BucketLifetime { bucket, seconds } in part {
        frame.out().extend_from_slice(&bucket.rule_number.to_le_bytes());
        frame.out().extend_from_slice(&bucket.hash.to_le_bytes());
        frame.out().extend_from_slice(&seconds.to_le_bytes());
    }
    frame.finish();
    part.len()
}

pub(super) fn read(payload: &[u8]) -> Result<Vec<BucketLifetime>, PayloadError> {
    let mut cursor = ByteReader::new(payload);
    let count = cursor.u16().ok_or(PayloadError::Malformed)?;
    let entries = (0..count).map(|_| read_entry(&mut cursor).ok_or(PayloadError::Malformed));
    let lifetimes = entries.collect::<Result<_, _>>()?;
    ensure_consumed(&cursor)?;
    Ok(lifetimes)
}

fn read_entry(cursor: &mut ByteReader<'_>) -> Option<BucketLifetime> {
    let bucket = BucketId { rule_number: cursor.u16()?, hash: cursor.u64()? };
    Some(BucketLifetime { bucket, seconds: cursor.u32()? })
}
