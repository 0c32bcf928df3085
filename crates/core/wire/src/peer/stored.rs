//! The frame with which a restarted node passes on the usage that it had stored.

use limiter::replication::SavedBucket;

use super::error::PayloadError;
use super::frame::{FrameType, PeerFrameWriter};
use crate::saved::{read_saved, write_saved};

const PART: u8 = 0;
const END: u8 = 1;
const TAKEN: u8 = 2;

/// One step in the transfer of stored usage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoredFrame {
    /// Some of the sender's buckets.
    Part(Vec<SavedBucket>),
    /// No part follows.
    End,
    /// The receiver has applied one more part.
    Taken,
}

/// Appends a part with as many of `buckets` as fit, and returns their count.
pub fn write_stored_part(out: &mut Vec<u8>, buckets: &[SavedBucket]) -> usize {
    write(out, PART, buckets)
}

/// Appends [`StoredFrame::End`].
pub fn write_stored_end(out: &mut Vec<u8>) {
    write(out, END, &[]);
}

/// Appends [`StoredFrame::Taken`].
pub fn write_stored_taken(out: &mut Vec<u8>) {
    write(out, TAKEN, &[]);
}

fn write(out: &mut Vec<u8>, step: u8, buckets: &[SavedBucket]) -> usize {
    let mut frame = PeerFrameWriter::new(out, FrameType::Stored);
    frame.out().push(step);
    let written = write_saved(frame.out(), buckets);
    frame.finish();
    written
}

pub(super) fn read(payload: &[u8]) -> Result<StoredFrame, PayloadError> {
    match payload {
        [PART, list @ ..] => read_saved(list).map(StoredFrame::Part).ok_or(PayloadError::Malformed),
        [END] => Ok(StoredFrame::End),
        [TAKEN] => Ok(StoredFrame::Taken),
        _ => Err(PayloadError::Malformed),
    }
}
