//! The HTTP/2 frame header (RFC 9113, section 4.1), and the padding and priority of HEADERS frames.

/// Bytes before the payload.
pub(super) const HEAD_BYTES: usize = 9;

pub(super) const HEADERS: u8 = 0x1;
pub(super) const RST_STREAM: u8 = 0x3;
pub(super) const GOAWAY: u8 = 0x7;
pub(super) const CONTINUATION: u8 = 0x9;

/// The frame ends its header block.
pub(super) const END_HEADERS: u8 = 0x4;
/// The payload begins with the length of its trailing padding.
pub(super) const PADDED: u8 = 0x8;
/// [`PRIORITY_BYTES`] precede the header block fragment.
const PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Http2Header {
    /// The length of the payload, in bytes.
    pub(super) length: usize,
    pub(super) kind: u8,
    pub(super) flags: u8,
    pub(super) stream: [u8; 4],
}

impl Http2Header {
    /// Parses the header at the start of `bytes`. `None` means that it is incomplete.
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let [high, middle, low, kind, flags, stream @ ..] = *bytes.first_chunk::<HEAD_BYTES>()?;
        let length = usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low);
        Some(Self { length, kind, flags, stream })
    }

    pub(super) fn write(&self, frames: &mut Vec<u8>) {
        let [.., high, middle, low] = self.length.to_be_bytes();
        frames.extend([high, middle, low, self.kind, self.flags]);
        frames.extend(self.stream);
    }

    pub(super) fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// Splits the payload of a HEADERS frame into the priority, which may be empty, and the header
    /// block fragment. `None` means that the frame is malformed.
    pub(super) fn fields<'p>(&self, mut payload: &'p [u8]) -> Option<(&'p [u8], &'p [u8])> {
        if self.has(PADDED) {
            let (padding, rest) = payload.split_first()?;
            payload = rest.get(..rest.len().checked_sub(usize::from(*padding))?)?;
        }
        payload.split_at_checked(if self.has(PRIORITY) { PRIORITY_BYTES } else { 0 })
    }
}

/// Returns the header and payload of the first frame, and the remaining bytes.
pub(super) fn split_frame(frames: &[u8]) -> Option<(Http2Header, &[u8], &[u8])> {
    let head = Http2Header::parse(frames)?;
    let (payload, rest) = frames.get(HEAD_BYTES..)?.split_at_checked(head.length)?;
    Some((head, payload, rest))
}
