//! What a client sends, frame by frame (RFC 9113): everything passes as it is, but for the names in `:authority` that
//! the HTTP/2 library would refuse.

use std::borrow::Cow;

use super::super::HEADER_BYTES_MAX;
use super::fields;
use super::head::{self, HEAD_BYTES, Head};

/// What every client of HTTP/2 sends first.
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Longest payload of a frame, in bytes: the limit of the standard for those who agree on no other.
const PAYLOAD_BYTES_MAX: usize = 16 * 1024;
/// Most frames of one list of fields. The library takes those that [`HEADER_BYTES_MAX`] fills, a quarter more and two,
/// and ends the connection when another comes.
const LIST_FRAMES_MAX: usize = HEADER_BYTES_MAX as usize / PAYLOAD_BYTES_MAX * 5 / 4 + 2;
/// Most bytes of a list of fields that are held back until it is whole.
const HELD_BYTES_MAX: usize = LIST_FRAMES_MAX * (HEAD_BYTES + PAYLOAD_BYTES_MAX);
/// Room that is kept for the next list.
const HELD_BYTES_KEPT: usize = 1024;

/// The client speaks no HTTP/2.
#[derive(Debug, PartialEq, Eq)]
pub struct NoPreface;

/// Follows the frames of one client.
#[derive(Debug, Default)]
pub struct Received {
    stage: Stage,
    /// The beginning of a frame, after frames with the beginning of a list of fields.
    held: Vec<u8>,
    /// Where in `held` the last frame begins.
    frame_at: usize,
    /// How many frames were followed to their end. Those with one list of fields count as one.
    frames: u64,
}

/// What comes next.
#[derive(Clone, Copy, Debug)]
enum Stage {
    /// The preface, of which the first bytes have come.
    Preface { seen: usize },
    /// The head of a frame.
    Head,
    /// The payload of a frame that is held back.
    Fields { left: usize, is_last: bool },
    /// The payload of a frame that passes.
    Payload { left: usize },
    /// Frames that cannot be followed. The library ends the connection.
    Lost,
}

impl Default for Stage {
    fn default() -> Self {
        Self::Preface { seen: 0 }
    }
}

impl Received {
    /// How many frames have ended.
    pub(super) fn frames(&self) -> u64 {
        self.frames
    }

    /// Whether the client may be silent now: it has sent its preface and a frame, and none is half sent.
    pub(super) fn is_whole(&self) -> bool {
        match self.stage {
            Stage::Head => self.frames > 0 && self.held.is_empty(),
            Stage::Lost => true,
            Stage::Preface { .. } | Stage::Fields { .. } | Stage::Payload { .. } => false,
        }
    }

    /// Takes the next `bytes` of the client, and appends to `passed` what the library may read now.
    ///
    /// # Errors
    /// If the first bytes of the client are no preface.
    pub fn follow(&mut self, mut bytes: &[u8], passed: &mut Vec<u8>) -> Result<(), NoPreface> {
        loop {
            let wanted = match self.stage {
                Stage::Fields { left: 0, is_last } => {
                    self.end_frame_of_fields(is_last, passed);
                    continue;
                }
                Stage::Payload { left: 0 } => {
                    (self.stage, self.frames) = (Stage::Head, self.frames + 1);
                    continue;
                }
                Stage::Preface { seen } => PREFACE.len() - seen,
                Stage::Head => self.frame_at + HEAD_BYTES - self.held.len(),
                Stage::Fields { left, .. } | Stage::Payload { left } => left,
                Stage::Lost => usize::MAX,
            };
            if bytes.is_empty() {
                return Ok(());
            }
            let (taken, rest) = bytes.split_at(wanted.min(bytes.len()));
            bytes = rest;
            self.take(taken, passed)?;
        }
    }

    /// Takes bytes that all belong to the current stage.
    fn take(&mut self, taken: &[u8], passed: &mut Vec<u8>) -> Result<(), NoPreface> {
        match &mut self.stage {
            Stage::Preface { seen } => {
                if !PREFACE.get(*seen..).is_some_and(|rest| rest.starts_with(taken)) {
                    return Err(NoPreface);
                }
                *seen += taken.len();
                if *seen == PREFACE.len() {
                    self.stage = Stage::Head;
                }
                passed.extend_from_slice(taken);
            }
            Stage::Head => {
                self.held.extend_from_slice(taken);
                if let Some(head) = self.held.get(self.frame_at..).and_then(Head::parse) {
                    self.begin_frame(&head, passed);
                }
            }
            Stage::Fields { left, .. } => {
                *left -= taken.len();
                self.held.extend_from_slice(taken);
            }
            Stage::Payload { left } => {
                *left -= taken.len();
                passed.extend_from_slice(taken);
            }
            Stage::Lost => passed.extend_from_slice(taken),
        }
        Ok(())
    }

    /// Decides what becomes of the frame whose head has come.
    fn begin_frame(&mut self, head: &Head, passed: &mut Vec<u8>) {
        let is_too_long = head.length > PAYLOAD_BYTES_MAX || self.held.len() > HELD_BYTES_MAX;
        self.stage = match (head.kind, self.frame_at) {
            _ if is_too_long => Stage::Lost,
            (head::HEADERS, 0) | (head::CONTINUATION, 1..) => {
                Stage::Fields { left: head.length, is_last: head.has(head::END_HEADERS) }
            }
            // A list of fields without a beginning, or with another frame in the middle.
            (head::CONTINUATION, 0) | (_, 1..) => Stage::Lost,
            _ => Stage::Payload { left: head.length },
        };
        if !matches!(self.stage, Stage::Fields { .. }) {
            passed.append(&mut self.held);
            self.frame_at = 0;
        }
    }

    /// Passes the list of fields if it is whole.
    fn end_frame_of_fields(&mut self, is_last: bool, passed: &mut Vec<u8>) {
        self.stage = Stage::Head;
        if !is_last {
            self.frame_at = self.held.len();
            return;
        }
        match repaired(&self.held) {
            Some(frames) => passed.extend(frames),
            None => passed.extend_from_slice(&self.held),
        }
        self.held.clear();
        self.held.shrink_to(HELD_BYTES_KEPT);
        (self.frame_at, self.frames) = (0, self.frames + 1);
    }
}

/// The frames of one list of fields, with an `:authority` that the library takes. `None` means that they may stay as
/// they are.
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
    let fields = fields::repaired(&fields)?;
    // A name without Huffman code is longer, so that one frame may not be enough.
    let in_first = fields.len().min(PAYLOAD_BYTES_MAX - priority.len());
    let (in_first, rest) = fields.split_at_checked(in_first)?;
    let mut chunks = rest.chunks(PAYLOAD_BYTES_MAX).peekable();
    let mut frames = Vec::with_capacity(fields.len() + 2 * HEAD_BYTES);
    let end = |is_last: bool| if is_last { head::END_HEADERS } else { 0 };
    let flags = first.flags & !(head::PADDED | head::END_HEADERS) | end(chunks.peek().is_none());
    let length = priority.len() + in_first.len();
    Head { length, flags, ..first }.write(&mut frames);
    frames.extend_from_slice(priority);
    frames.extend_from_slice(in_first);
    while let Some(chunk) = chunks.next() {
        let flags = end(chunks.peek().is_none());
        Head { length: chunk.len(), kind: head::CONTINUATION, flags, ..first }.write(&mut frames);
        frames.extend_from_slice(chunk);
    }
    Some(frames)
}
