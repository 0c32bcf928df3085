//! Filters the frames that a client sends (RFC 9113).
//!
//! Everything passes unchanged, except for `:authority` values that `h2` would refuse.

use std::borrow::Cow;

use super::super::HEADER_BYTES_MAX;
use super::head::{self, HEAD_BYTES, Http2Header};
use super::hpack;

/// The connection preface that every HTTP/2 client sends first.
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The longest frame payload, in bytes: the standard's default for `SETTINGS_MAX_FRAME_SIZE`.
const PAYLOAD_BYTES_MAX: usize = 16 * 1024;
/// The maximum number of frames per header block. `h2` accepts the frames that [`HEADER_BYTES_MAX`]
/// fills, plus a quarter, plus two. It closes the connection at the next one.
const BLOCK_FRAMES_MAX: usize = HEADER_BYTES_MAX as usize / PAYLOAD_BYTES_MAX * 5 / 4 + 2;
/// The maximum number of bytes buffered for an incomplete header block.
const BUFFER_BYTES_MAX: usize = BLOCK_FRAMES_MAX * (HEAD_BYTES + PAYLOAD_BYTES_MAX);
/// The buffer capacity kept for the next header block.
const BUFFER_BYTES_KEPT: usize = 1024;

/// The client does not speak HTTP/2.
#[derive(Debug, PartialEq, Eq)]
pub struct NoPreface;

/// An incremental parser and filter for the frames of one client.
#[derive(Debug, Default)]
pub struct InboundFrames {
    stage: InboundStage,
    /// The frames of an incomplete header block, if any, followed by the start of the current
    /// frame.
    buffered: Vec<u8>,
    /// The offset of the current frame in `buffered`.
    frame_at: usize,
    /// The number of complete frames. All frames of one header block count as one.
    frames: u64,
}

/// The part of the stream that the parser expects next.
#[derive(Clone, Copy, Debug)]
enum InboundStage {
    /// The preface, of which `seen` bytes have arrived.
    Preface { seen: usize },
    /// A frame header.
    Header,
    /// The payload of a HEADERS or CONTINUATION frame, which is buffered.
    Fields { left: usize, is_last: bool },
    /// Any other payload, which passes through.
    Payload { left: usize },
    /// The framing is invalid. All bytes pass through, and `h2` closes the connection.
    Invalid,
}

impl Default for InboundStage {
    fn default() -> Self {
        Self::Preface { seen: 0 }
    }
}

impl InboundFrames {
    pub(super) fn frames(&self) -> u64 {
        self.frames
    }

    /// Whether the client may idle now: it has sent the preface and a frame, and no frame is
    /// incomplete.
    pub(super) fn is_at_boundary(&self) -> bool {
        match self.stage {
            InboundStage::Header => self.frames > 0 && self.buffered.is_empty(),
            InboundStage::Invalid => true,
            InboundStage::Preface { .. }
            | InboundStage::Fields { .. }
            | InboundStage::Payload { .. } => false,
        }
    }

    /// Consumes the next `bytes` from the client, and appends the bytes that `h2` may read now to
    /// `passed`.
    ///
    /// # Errors
    /// The stream does not start with the HTTP/2 preface.
    pub fn feed(&mut self, mut bytes: &[u8], passed: &mut Vec<u8>) -> Result<(), NoPreface> {
        loop {
            let wanted = match self.stage {
                InboundStage::Fields { left: 0, is_last } => {
                    self.end_frame_of_fields(is_last, passed);
                    continue;
                }
                InboundStage::Payload { left: 0 } => {
                    (self.stage, self.frames) = (InboundStage::Header, self.frames + 1);
                    continue;
                }
                InboundStage::Preface { seen } => PREFACE.len() - seen,
                InboundStage::Header => self.frame_at + HEAD_BYTES - self.buffered.len(),
                InboundStage::Fields { left, .. } | InboundStage::Payload { left } => left,
                InboundStage::Invalid => usize::MAX,
            };
            if bytes.is_empty() {
                return Ok(());
            }
            let (taken, rest) = bytes.split_at(wanted.min(bytes.len()));
            bytes = rest;
            self.take(taken, passed)?;
        }
    }

    /// Consumes bytes that all belong to the current stage.
    fn take(&mut self, taken: &[u8], passed: &mut Vec<u8>) -> Result<(), NoPreface> {
        match &mut self.stage {
            InboundStage::Preface { seen } => {
                if !PREFACE[*seen..].starts_with(taken) {
                    return Err(NoPreface);
                }
                *seen += taken.len();
                if *seen == PREFACE.len() {
                    self.stage = InboundStage::Header;
                }
                passed.extend_from_slice(taken);
            }
            InboundStage::Header => {
                self.buffered.extend_from_slice(taken);
                if let Some(head) = Http2Header::parse(&self.buffered[self.frame_at..]) {
                    self.begin_frame(&head, passed);
                }
            }
            InboundStage::Fields { left, .. } => {
                *left -= taken.len();
                self.buffered.extend_from_slice(taken);
            }
            InboundStage::Payload { left } => {
                *left -= taken.len();
                passed.extend_from_slice(taken);
            }
            InboundStage::Invalid => passed.extend_from_slice(taken),
        }
        Ok(())
    }

    /// Decides from its header whether to buffer a frame or pass it through.
    fn begin_frame(&mut self, head: &Http2Header, passed: &mut Vec<u8>) {
        let is_too_long = head.length > PAYLOAD_BYTES_MAX || self.buffered.len() > BUFFER_BYTES_MAX;
        self.stage = match (head.kind, self.frame_at) {
            _ if is_too_long => InboundStage::Invalid,
            (head::HEADERS, 0) | (head::CONTINUATION, 1..) => {
                InboundStage::Fields { left: head.length, is_last: head.has(head::END_HEADERS) }
            }
            // The header block has no HEADERS frame, or another frame interrupts it.
            (head::CONTINUATION, 0) | (_, 1..) => InboundStage::Invalid,
            _ => InboundStage::Payload { left: head.length },
        };
        if !matches!(self.stage, InboundStage::Fields { .. }) {
            passed.append(&mut self.buffered);
            self.frame_at = 0;
        }
    }

    /// Forwards the header block if this frame completes it.
    fn end_frame_of_fields(&mut self, is_last: bool, passed: &mut Vec<u8>) {
        self.stage = InboundStage::Header;
        if !is_last {
            self.frame_at = self.buffered.len();
            return;
        }
        match repaired(&self.buffered) {
            Some(frames) => passed.extend(frames),
            None => passed.extend_from_slice(&self.buffered),
        }
        self.buffered.clear();
        self.buffered.shrink_to(BUFFER_BYTES_KEPT);
        (self.frame_at, self.frames) = (0, self.frames + 1);
    }
}

/// Rebuilds the frames of a header block with an `:authority` that `h2` accepts. `None` means that
/// the frames pass unchanged.
fn repaired(frames: &[u8]) -> Option<Vec<u8>> {
    let (first, payload, mut rest) = head::split_frame(frames)?;
    let (priority, fields) = first.fields(payload)?;
    let mut fields = Cow::Borrowed(fields);
    while !rest.is_empty() {
        let (head, more, after) = head::split_frame(rest)?;
        if head.stream != first.stream {
            return None;
        }
        fields.to_mut().extend_from_slice(more);
        rest = after;
    }
    let fields = hpack::repaired(&fields)?;
    // The name is longer without Huffman coding, so the block may need more frames.
    let in_first = fields.len().min(PAYLOAD_BYTES_MAX - priority.len());
    let (in_first, rest) = fields.split_at(in_first);
    let mut chunks = rest.chunks(PAYLOAD_BYTES_MAX).peekable();
    let mut frames = Vec::with_capacity(fields.len() + 2 * HEAD_BYTES);
    let end = |is_last: bool| if is_last { head::END_HEADERS } else { 0 };
    let flags = first.flags & !(head::PADDED | head::END_HEADERS) | end(chunks.peek().is_none());
    let length = priority.len() + in_first.len();
    Http2Header { length, flags, ..first }.write(&mut frames);
    frames.extend_from_slice(priority);
    frames.extend_from_slice(in_first);
    while let Some(chunk) = chunks.next() {
        let flags = end(chunks.peek().is_none());
        Http2Header { length: chunk.len(), kind: head::CONTINUATION, flags, ..first }
            .write(&mut frames);
        frames.extend_from_slice(chunk);
    }
    Some(frames)
}
