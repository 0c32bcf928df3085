//! Reads and writes the fields of a middleware's record, and of its answer.

use std::borrow::Cow;
use std::time::Duration;

use limiter::Request;

use super::gateway::{append_string, read_pairs};
use super::reservation::ttl_bytes;
use crate::cursor::ByteReader;
use crate::forwarded::{MiddlewareRequest, Mode, Note, Pair};

/// Each note can add the spellings of a path.
const NOTES_MAX: usize = 8;
/// The size of an answer's fields before its token.
pub(super) const REPLY_HEAD_BYTES: usize = 16;

/// Completes the `added` values with the `fields` after their costs.
pub(super) fn read_request<'a>(
    added: Request<'a>,
    mut fields: ByteReader<'a>,
) -> Option<MiddlewareRequest<'a>> {
    let mode = match (fields.u8()?, fields.u32()?) {
        (0, _) => Mode::Check,
        (1, _) => Mode::Slots,
        (2, ttl_ms) => Mode::Reserve((ttl_ms != 0).then(|| Duration::from_millis(ttl_ms.into()))),
        (3, _) => Mode::Peek,
        _ => return None,
    };
    let list_id = fields.u32()?;
    let lengths = read_lengths(&mut fields)?;
    let note_count = usize::from(fields.u16()?);
    let header_count = usize::from(fields.u16()?);
    let [method, target, address, host, key_header] = read_texts(&mut fields, lengths)?;
    if note_count > NOTES_MAX {
        return None;
    }
    let notes = read_pairs(&mut fields, note_count)?.into_iter().map(to_note);
    Some(MiddlewareRequest {
        added,
        mode,
        list_id,
        method,
        target,
        address,
        host,
        key_header,
        notes: notes.collect::<Option<_>>()?,
        headers: read_pairs(&mut fields, header_count)?,
    })
}

/// The fields after the costs. Returns `None` if a length or a count exceeds its field.
pub(super) fn request_fields(request: &MiddlewareRequest<'_>) -> Option<Vec<u8>> {
    let MiddlewareRequest { method, target, address, host, key_header, notes, headers, .. } =
        request;
    let (mode, ttl) = match request.mode {
        Mode::Check => (0, None),
        Mode::Slots => (1, None),
        Mode::Reserve(ttl) => (2, ttl),
        Mode::Peek => (3, None),
    };
    let mut out = Vec::with_capacity(256);
    out.push(mode);
    out.extend(ttl_bytes(ttl.map_or(0, |it| it.as_nanos())));
    out.extend(request.list_id.to_le_bytes());
    let texts = [method, target, address, host, key_header];
    for size in texts.map(|it| it.len()).into_iter().chain([notes.len(), headers.len()]) {
        out.extend(u16::try_from(size).ok()?.to_le_bytes());
    }
    texts.iter().for_each(|text| out.extend_from_slice(text));
    for (name, value) in notes.iter().map(from_note).chain(headers.iter().copied()) {
        append_string(&mut out, name)?;
        append_string(&mut out, value)?;
    }
    Some(out)
}

fn to_note((name, value): Pair<'_>) -> Option<Note<'_>> {
    match name {
        b"path" => Some(Note::Path(value)),
        b"paid" => Some(Note::Paid(value)),
        b"owed" => Some(Note::Owed(value)),
        b"owed-slots" => Some(Note::OwedSlots),
        _ => None,
    }
}

fn from_note<'a>(note: &Note<'a>) -> Pair<'a> {
    match *note {
        Note::Path(path) => (b"path", path),
        Note::Paid(path) => (b"paid", path),
        Note::Owed(unit) => (b"owed", unit),
        Note::OwedSlots => (b"owed-slots", b""),
    }
}

/// What the answer to a middleware has beside its decision. `client-protocol.md` describes each field.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MiddlewareReply<'a> {
    /// 200 if the request may pass, or else the HTTP status of its refusal.
    pub status: u16,
    /// What a report must repeat. It is empty if the node wants no report.
    pub token: &'a [u8],
    /// Whether a limit counts bytes, so that the body needs a second report.
    pub report_needs_bytes: bool,
    /// The only statuses that need a report. Without any, all do.
    pub report_statuses: Cow<'a, [u16]>,
    /// Why the status is 400.
    pub detail: &'a [u8],
    /// The names and values of the rate limit headers in turn, with a line feed between any two.
    pub lines: &'a [u8],
    /// The id of `list`, or 0 if the answer has none.
    pub list_id: u32,
    /// The [`crate::forwarded::HeaderList`] of the node.
    pub list: &'a [u8],
}

impl<'a> MiddlewareReply<'a> {
    pub(super) fn read(report_needs_bytes: bool, mut fields: ByteReader<'a>) -> Option<Self> {
        let status = fields.u16()?;
        let list_id = fields.u32()?;
        let lengths = read_lengths(&mut fields)?;
        let [token, statuses, detail, lines, list] = read_texts(&mut fields, lengths)?;
        let report_statuses = statuses.as_chunks().0.iter().copied().map(u16::from_le_bytes);
        let report_statuses = report_statuses.collect();
        Some(Self {
            status,
            token,
            report_needs_bytes,
            report_statuses,
            detail,
            lines,
            list_id,
            list,
        })
    }

    /// The lengths of the five fields, with 0 for each that does not fit in `room` bytes.
    pub(super) fn lengths_within(&self, room: usize) -> [usize; 5] {
        let Self { token, report_statuses, detail, lines, list, .. } = self;
        let mut lengths =
            [token.len(), 2 * report_statuses.len(), detail.len(), lines.len(), list.len()];
        // The room always holds the token.
        for last in (1..lengths.len()).rev() {
            if REPLY_HEAD_BYTES + lengths.iter().sum::<usize>() > room {
                lengths[last] = 0;
            }
        }
        lengths
    }

    pub(super) fn append(&self, out: &mut Vec<u8>, lengths: [usize; 5]) {
        let [token, statuses, detail, lines, list] = lengths;
        out.extend(self.status.to_le_bytes());
        out.extend(if list == 0 { 0 } else { self.list_id }.to_le_bytes());
        for length in lengths {
            out.extend(u16::try_from(length).expect("it fits in a frame").to_le_bytes());
        }
        out.extend_from_slice(&self.token[..token]);
        out.extend(self.report_statuses[..statuses / 2].iter().flat_map(|it| it.to_le_bytes()));
        for text in [&self.detail[..detail], &self.lines[..lines], &self.list[..list]] {
            out.extend_from_slice(text);
        }
    }
}

fn read_lengths(fields: &mut ByteReader<'_>) -> Option<[u16; 5]> {
    Some([fields.u16()?, fields.u16()?, fields.u16()?, fields.u16()?, fields.u16()?])
}

fn read_texts<'a>(fields: &mut ByteReader<'a>, lengths: [u16; 5]) -> Option<[&'a [u8]; 5]> {
    let mut texts = [&b""[..]; 5];
    for (text, length) in texts.iter_mut().zip(lengths) {
        *text = fields.bytes(usize::from(length))?;
    }
    Some(texts)
}
