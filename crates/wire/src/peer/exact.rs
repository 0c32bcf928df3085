//! The frame that carries a message of [`crate::exact`].

use super::error::PeerWriteError;
use super::frame::{FrameType, PeerFrameWriter};
use super::{PEER_FRAME_BYTES_MAX, PEER_HEADER_BYTES};

/// Returns whether `frame` has this type, without decoding it. Its message follows its header.
pub fn is_exact(frame: &[u8]) -> bool {
    frame.first() == Some(&(FrameType::Exact as u8))
}

/// Appends a frame with `message`.
///
/// # Errors
/// Fails if it would exceed [`PEER_FRAME_BYTES_MAX`].
pub fn write_exact(out: &mut Vec<u8>, message: &[u8]) -> Result<(), PeerWriteError> {
    if PEER_HEADER_BYTES + message.len() > PEER_FRAME_BYTES_MAX {
        return Err(PeerWriteError::TooMany);
    }
    let mut frame = PeerFrameWriter::new(out, FrameType::Exact);
    frame.out().extend_from_slice(message);
    frame.finish();
    Ok(())
}
