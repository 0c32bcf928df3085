//! Reads and writes the header of a local frame.

use super::{CHECKS_MAX, FRAME_BYTES_MAX, FrameError, HEADER_BYTES, VERSION};
use crate::cursor::ByteReader;

/// The first bytes of every frame.
const MAGIC: [u8; 2] = *b"RL";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum FrameKind {
    Request = 1,
    Reply = 2,
    Error = 3,
    Notice = 4,
    Hello = 5,
    Welcome = 6,
    Goaway = 7,
}

/// A header with valid magic bytes. The other fields are not validated yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct FrameHeader {
    pub(super) version: u8,
    pub(super) kind: u8,
    pub(super) length: u32,
    pub(super) id: u64,
    pub(super) flags: u16,
    pub(super) count: u16,
}

impl FrameHeader {
    pub(super) fn read(bytes: &[u8]) -> Result<Self, FrameError> {
        let header: &[u8; HEADER_BYTES] = bytes.first_chunk().ok_or(FrameError::Short)?;
        if !header.starts_with(&MAGIC) {
            return Err(FrameError::Magic);
        }
        let mut cursor = ByteReader::new(&header[MAGIC.len()..]);
        let mut fields = || {
            Some(Self {
                version: cursor.u8()?,
                kind: cursor.u8()?,
                length: cursor.u32()?,
                id: cursor.u64()?,
                flags: cursor.u16()?,
                count: cursor.u16()?,
            })
        };
        fields().ok_or(FrameError::Short)
    }

    pub(super) fn known_kind(&self) -> Result<FrameKind, FrameError> {
        match self.kind {
            1 => Ok(FrameKind::Request),
            2 => Ok(FrameKind::Reply),
            3 => Ok(FrameKind::Error),
            4 => Ok(FrameKind::Notice),
            5 => Ok(FrameKind::Hello),
            6 => Ok(FrameKind::Welcome),
            7 => Ok(FrameKind::Goaway),
            other => Err(FrameError::Kind(other)),
        }
    }

    pub(super) fn check_version(&self) -> Result<(), FrameError> {
        if self.version == VERSION { Ok(()) } else { Err(FrameError::Version(self.version)) }
    }

    pub(super) fn bounded_length(&self) -> Result<usize, FrameError> {
        let length = self.length as usize;
        if length < HEADER_BYTES {
            Err(FrameError::Length(self.length))
        } else if length > FRAME_BYTES_MAX {
            Err(FrameError::TooLarge(self.length))
        } else {
            Ok(length)
        }
    }

    /// Returns the bytes after the header. `bytes` must be exactly this frame.
    pub(super) fn body<'a>(&self, bytes: &'a [u8]) -> Result<&'a [u8], FrameError> {
        if self.bounded_length()? != bytes.len() {
            return Err(FrameError::Length(self.length));
        }
        Ok(&bytes[HEADER_BYTES..])
    }

    pub(super) fn check_flags(&self) -> Result<(), FrameError> {
        if self.flags == 0 { Ok(()) } else { Err(FrameError::Flags(self.flags)) }
    }

    pub(super) fn bounded_count(&self) -> Result<usize, FrameError> {
        let count = usize::from(self.count);
        if (1..=CHECKS_MAX).contains(&count) {
            Ok(count)
        } else {
            Err(FrameError::Count(self.count))
        }
    }
}

/// Returns the length of the frame at the start of `bytes`, including its header, or `None` while
/// the header is incomplete.
///
/// Clients and nodes use this to split a stream into frames. The length is at most
/// [`FRAME_BYTES_MAX`] and may exceed `bytes.len()`. Wrong magic bytes fail at once, before all
/// [`HEADER_BYTES`] have arrived.
///
/// # Errors
/// Fails if the end of the frame cannot be determined. The caller must then close the stream. The
/// decoders validate everything else.
pub fn frame_length(bytes: &[u8]) -> Result<Option<usize>, FrameError> {
    if bytes.len() < HEADER_BYTES {
        let seen = bytes.len().min(MAGIC.len());
        return if bytes[..seen] == MAGIC[..seen] { Ok(None) } else { Err(FrameError::Magic) };
    }
    let header = FrameHeader::read(bytes)?;
    // Error frames have one layout in all versions, so that any client can read which versions the
    // node supports.
    if header.known_kind()? != FrameKind::Error {
        header.check_version()?;
    }
    header.bounded_length().map(Some)
}

/// Returns the id of the frame in `bytes`, or 0 if they do not start with a header. The id has the
/// same offset in every version.
pub fn frame_id(bytes: &[u8]) -> u64 {
    FrameHeader::read(bytes).map_or(0, |header| header.id)
}

/// Appends a frame to a buffer, and patches the header's length and count at the end.
#[derive(Debug)]
pub(super) struct FrameWriter<'b> {
    out: &'b mut Vec<u8>,
    start: usize,
    count: u16,
}

impl<'b> FrameWriter<'b> {
    pub(super) fn new(out: &'b mut Vec<u8>, kind: FrameKind, id: u64) -> Self {
        let start = out.len();
        out.extend_from_slice(&header_bytes(kind, 0, id));
        Self { out, start, count: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.out.len() - self.start
    }

    pub(super) fn count(&self) -> usize {
        usize::from(self.count)
    }

    /// Returns the buffer. Call [`FrameWriter::count_record`] after appending a record.
    pub(super) fn out(&mut self) -> &mut Vec<u8> {
        self.out
    }

    pub(super) fn count_record(&mut self) {
        debug_assert!(self.count() < CHECKS_MAX, "a frame has at most {CHECKS_MAX} records");
        self.count += 1;
    }

    /// Pads a shorter frame with zeros to a length of `bytes`.
    pub(super) fn pad(&mut self, bytes: usize) {
        if self.len() < bytes {
            self.out.resize(self.start + bytes, 0);
        }
    }

    /// Removes the partial frame from the buffer. Returns it with its record count, and the buffer.
    pub(super) fn pause(self) -> ((Vec<u8>, u16), &'b mut Vec<u8>) {
        ((self.out.split_off(self.start), self.count), self.out)
    }

    /// Continues a paused frame at the end of `out`.
    pub(super) fn resume(out: &'b mut Vec<u8>, (frame, count): (Vec<u8>, u16)) -> Self {
        let start = out.len();
        out.extend_from_slice(&frame);
        Self { out, start, count }
    }

    /// Completes the header. A frame without records is invalid, so it is removed instead.
    pub(super) fn finish(self) -> &'b mut Vec<u8> {
        if self.count == 0 {
            self.out.truncate(self.start);
            return self.out;
        }
        let length = length_bytes(self.len());
        self.out[self.start + 4..][..4].copy_from_slice(&length);
        self.out[self.start + 18..][..2].copy_from_slice(&self.count.to_le_bytes());
        self.out
    }
}

/// Encodes a header whose flags and record count are 0.
pub(super) fn header_bytes(kind: FrameKind, length: usize, id: u64) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    header[..2].copy_from_slice(&MAGIC);
    header[2] = VERSION;
    header[3] = kind as u8;
    header[4..8].copy_from_slice(&length_bytes(length));
    header[8..16].copy_from_slice(&id.to_le_bytes());
    header
}

fn length_bytes(length: usize) -> [u8; 4] {
    u32::try_from(length).expect("writers stay within `FRAME_BYTES_MAX`").to_le_bytes()
}
