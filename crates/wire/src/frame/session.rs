//! The frames that open and end a connection over TCP.
//!
//! The client begins with a *hello*, which has its token, and gets a *welcome* or an error frame. A
//! *goaway* later asks it to move to a new connection, as in HTTP/2.

use super::header::{FrameHeader, FrameKind, header_bytes};
use super::{FrameError, HEADER_BYTES};

/// The maximum length of the token in a hello.
pub const TOKEN_BYTES_MAX: usize = 256;

/// What a node says about a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionFrame {
    /// The client may send checks.
    Welcome,
    /// The client must send no further frame. It still gets the outstanding replies.
    Goaway,
}

/// Appends a hello. `token` has up to [`TOKEN_BYTES_MAX`] bytes, and may be empty.
pub fn write_hello(out: &mut Vec<u8>, id: u64, token: &[u8]) {
    out.extend_from_slice(&header_bytes(FrameKind::Hello, HEADER_BYTES + token.len(), id));
    out.extend_from_slice(token);
}

/// Returns the token of the hello at the start of `bytes`, or `None` if it is incomplete.
///
/// # Errors
/// The bytes do not begin with a valid hello.
pub fn decode_hello(bytes: &[u8]) -> Result<Option<&[u8]>, FrameError> {
    let Some(length) = super::frame_length(bytes)? else { return Ok(None) };
    let header = FrameHeader::read(bytes)?;
    if header.known_kind()? != FrameKind::Hello {
        return Err(FrameError::Kind(header.kind));
    }
    if length > HEADER_BYTES + TOKEN_BYTES_MAX {
        return Err(FrameError::Length(header.length));
    }
    header.check_flags()?;
    Ok(bytes.get(HEADER_BYTES..length))
}

/// Appends the answer to the hello `id`.
pub fn write_welcome(out: &mut Vec<u8>, id: u64) {
    out.extend_from_slice(&header_bytes(FrameKind::Welcome, HEADER_BYTES, id));
}

/// Appends a goaway.
pub fn write_goaway(out: &mut Vec<u8>) {
    out.extend_from_slice(&header_bytes(FrameKind::Goaway, HEADER_BYTES, 0));
}

/// Decodes `bytes`, if they are exactly one valid welcome or goaway.
pub fn decode_session(bytes: &[u8]) -> Option<SessionFrame> {
    let header = FrameHeader::read(bytes).ok()?;
    let frame = match header.known_kind().ok()? {
        FrameKind::Welcome => SessionFrame::Welcome,
        FrameKind::Goaway => SessionFrame::Goaway,
        _ => return None,
    };
    header.check_version().and(header.check_flags()).and(header.body(bytes)).ok()?;
    Some(frame)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hello_is_complete_with_its_last_byte() {
        let mut bytes = Vec::new();
        write_hello(&mut bytes, 7, b"token");
        assert_eq!(bytes, b"RL\x01\x05\x19\0\0\0\x07\0\0\0\0\0\0\0\0\0\0\0token");
        assert!((0..bytes.len()).all(|end| decode_hello(&bytes[..end]) == Ok(None)));
        bytes.extend_from_slice(b"RL");
        assert_eq!(decode_hello(&bytes), Ok(Some(&b"token"[..])));
    }

    #[test]
    fn the_header_shows_that_a_token_is_too_long() {
        let mut bytes = Vec::new();
        write_hello(&mut bytes, 0, &[b'x'; TOKEN_BYTES_MAX + 1]);
        assert_eq!(decode_hello(&bytes[..HEADER_BYTES]), Err(FrameError::Length(277)));
    }

    #[test]
    fn the_frames_of_a_node_are_no_hello() {
        let (mut welcome, mut goaway) = (Vec::new(), Vec::new());
        write_welcome(&mut welcome, 7);
        write_goaway(&mut goaway);
        assert_eq!(decode_session(&welcome), Some(SessionFrame::Welcome));
        assert_eq!(decode_session(&goaway), Some(SessionFrame::Goaway));
        assert_eq!(decode_hello(&welcome), Err(FrameError::Kind(6)));
        assert_eq!(decode_hello(&goaway), Err(FrameError::Kind(7)));
    }
}
