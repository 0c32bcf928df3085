//! The resync frame, which says that its sender is synced.

use super::frame::{FrameType, PeerFrameWriter};
use crate::cursor::ByteReader;

/// Every resync frame ends with these bytes.
const END: [u8; 2] = [1, 0];

/// A resync frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResyncFrame {
    /// The sequence number. The sender's batches and resync frames share one sequence.
    pub seq: u64,
    /// The sequence number after the sender's last batch.
    pub upto: u64,
}

/// Appends `resync` to `out`.
pub fn write_resync(out: &mut Vec<u8>, resync: ResyncFrame) {
    let mut frame = PeerFrameWriter::new(out, FrameType::Resync);
    frame.out().extend_from_slice(&resync.seq.to_le_bytes());
    frame.out().extend_from_slice(&resync.upto.to_le_bytes());
    frame.out().extend_from_slice(&END);
    frame.finish();
}

pub(super) fn read(payload: &[u8]) -> Option<ResyncFrame> {
    let mut cursor = ByteReader::new(payload.strip_suffix(&END)?);
    let resync = ResyncFrame { seq: cursor.u64()?, upto: cursor.u64()? };
    (cursor.len() == 0).then_some(resync)
}
