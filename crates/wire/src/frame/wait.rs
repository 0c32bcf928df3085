//! Lets a client ask for the wait that the cluster needs, and tells it when a frame is deferred.
//!
//! The request has a trailer after its last record, which older nodes skip as padding.

use super::header::{FrameHeader, FrameKind, header_bytes};
use super::{NOTICE_BYTES, WAIT_TRAILER_BYTES};
use crate::cursor::ByteReader;

/// The first bytes of the trailer.
const MAGIC: [u8; 4] = *b"WAIT";
/// The bound that encodes [`NeededWait::Announced`].
const NO_BOUND: u32 = u32::MAX;

/// Gives the wait that the cluster needs to the records of a frame that set no `max_wait`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NeededWait {
    /// The wait is cut to this many microseconds, because the client's time-out is fixed.
    AtMost(u32),
    /// If the node defers the frame, it sends a notice at once. The client then extends its
    /// time-out by the wait in the notice.
    Announced,
}

impl NeededWait {
    /// Decodes the bytes after a frame's last record.
    #[inline]
    pub(super) fn read(mut trailer: ByteReader<'_>) -> Option<Self> {
        if trailer.bytes(MAGIC.len())? != MAGIC {
            return None;
        }
        trailer.u32().map(|us| if us == NO_BOUND { Self::Announced } else { Self::AtMost(us) })
    }

    pub(super) fn to_bytes(self) -> [u8; WAIT_TRAILER_BYTES] {
        let bound_us = match self {
            Self::AtMost(us) => us.min(NO_BOUND - 1),
            Self::Announced => NO_BOUND,
        };
        let mut trailer = [0; WAIT_TRAILER_BYTES];
        trailer[..4].copy_from_slice(&MAGIC);
        trailer[4..].copy_from_slice(&bound_us.to_le_bytes());
        trailer
    }

    /// Returns what a node may send for the frame besides its reply, in bytes.
    #[inline]
    pub(super) fn notice_bytes(wait: Option<Self>) -> usize {
        if wait == Some(Self::Announced) { NOTICE_BYTES } else { 0 }
    }
}

/// Appends the notice that the frame `id` is deferred for at most `wait_us` microseconds.
pub fn write_notice(out: &mut Vec<u8>, id: u64, wait_us: u32) {
    out.extend_from_slice(&header_bytes(FrameKind::Notice, NOTICE_BYTES, id));
    out.extend_from_slice(&wait_us.to_le_bytes());
}

/// Returns the wait in microseconds, if `bytes` are exactly one valid notice.
/// [`frame_id`](super::frame_id) identifies the frame that is deferred.
pub fn decode_notice(bytes: &[u8]) -> Option<u32> {
    let header = FrameHeader::read(bytes).ok()?;
    if header.known_kind() != Ok(FrameKind::Notice) {
        return None;
    }
    header.check_version().and(header.check_flags()).ok()?;
    ByteReader::new(header.body(bytes).ok()?).u32()
}
