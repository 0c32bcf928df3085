//! The batch frame, which carries the sender's new usage as deltas.
//!
//! A batch consists of typed sections. Readers skip unknown types, so later versions can add some.

use limiter::internals::{BucketId, Delta, When};

use super::SHIFT_MAX;
use super::error::PayloadError;
use super::frame::{FrameType, PeerFrameWriter, ensure_consumed, validate_list};
use super::timed::{append_when, read_age, read_window, when_bytes};
use crate::cursor::ByteReader;
use crate::varint;

/// The type and length of a section.
const SECTION_HEADER_BYTES: usize = 5;
/// Rule number, hash, flags and one byte of usage.
const DELTA_BYTES_MIN: usize = 12;

/// Delta flag: the sender's earmark changed.
const EARMARKED: u8 = 1 << 0;
/// Delta flag: a level follows.
const HAS_LEVEL: u8 = 1 << 1;
/// Delta flag: a demand and its shift follow.
const HAS_DEMAND: u8 = 1 << 2;
/// Delta flag, valid only with [`EARMARKED`]: the earmarked units follow. Version 0.1.0 rejects it.
const HAS_EARMARKED_UNITS: u8 = 1 << 3;

/// The type of a section, which determines the time field at the end of each delta.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
enum BatchSection {
    /// Buckets that are only a level. Their deltas have no time field.
    Levels = 1,
    /// Windows. Each delta ends with the window's start and length.
    Windows = 2,
    /// Logs. Each delta ends with the age of the usage.
    Logs = 3,
}

impl BatchSection {
    const ALL: [Self; 3] = [Self::Levels, Self::Windows, Self::Logs];

    fn from_u8(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|known| *known as u8 == number)
    }

    fn of(when: When) -> Self {
        match when {
            When::Untimed => Self::Levels,
            When::Window { .. } => Self::Windows,
            When::At { .. } => Self::Logs,
        }
    }

    /// Returns the minimum size of the time field.
    fn when_bytes_min(self) -> usize {
        match self {
            Self::Levels => 0,
            Self::Windows => 2,
            Self::Logs => 1,
        }
    }

    #[inline(always)]
    fn read_when(self, cursor: &mut ByteReader<'_>, now_ns: u64) -> Option<When> {
        match self {
            Self::Levels => Some(When::Untimed),
            Self::Windows => read_window(cursor),
            Self::Logs => read_age(cursor, now_ns),
        }
    }
}

/// A validated batch that borrows from its input.
#[derive(Clone, Copy, Debug)]
pub struct BatchFrame<'b> {
    /// The sequence number. The sender's batches and resync frames share one sequence.
    pub seq: u64,
    /// The number of skipped sections, whose types this version does not know.
    pub skipped: u32,
    deltas_len: usize,
    sections: ByteReader<'b>,
}

impl<'b> BatchFrame<'b> {
    /// Validates the whole payload, so that iteration cannot fail.
    pub(super) fn read(payload: &'b [u8]) -> Result<Self, PayloadError> {
        let mut cursor = ByteReader::new(payload);
        let seq = cursor.u64().ok_or(PayloadError::Malformed)?;
        let sections = cursor;
        let mut skipped = 0;
        let mut deltas_len = 0;
        while cursor.len() > 0 {
            let (section_type, body) = read_section(&mut cursor).ok_or(PayloadError::Malformed)?;
            match BatchSection::from_u8(section_type) {
                Some(section) => deltas_len += validate_section(section, body)?,
                None => skipped += 1,
            }
        }
        Ok(Self { seq, skipped, deltas_len, sections })
    }

    /// Returns the deltas in order, with ages resolved against `now_ns`. The rule numbers are the
    /// sender's.
    pub fn deltas(&self, now_ns: u64) -> Deltas<'b> {
        Deltas {
            now_ns,
            left: self.deltas_len,
            left_in_section: 0,
            kind: BatchSection::Levels,
            section: ByteReader::new(&[]),
            sections: self.sections,
        }
    }
}

/// The deltas of a batch; see [`BatchFrame::deltas`].
#[derive(Clone, Debug)]
pub struct Deltas<'b> {
    now_ns: u64,
    left: usize,
    left_in_section: u64,
    kind: BatchSection,
    section: ByteReader<'b>,
    sections: ByteReader<'b>,
}

impl Iterator for Deltas<'_> {
    type Item = Delta;

    #[inline]
    fn next(&mut self) -> Option<Delta> {
        self.left = self.left.checked_sub(1)?;
        while self.left_in_section == 0 {
            let (section_type, body) = read_section(&mut self.sections)?;
            if let Some(kind) = BatchSection::from_u8(section_type) {
                (self.kind, self.section) = (kind, body);
                self.left_in_section = varint::read(&mut self.section)?;
            }
        }
        self.left_in_section -= 1;
        read_delta(&mut self.section, self.kind, self.now_ns)
    }

    /// Keeps the reader of a section in registers, which halves the time per delta.
    #[inline]
    fn fold<B, F: FnMut(B, Delta) -> B>(mut self, mut result: B, mut act: F) -> B {
        while let Some(first) = self.next() {
            result = act(result, first);
            let mut section = self.section;
            for _ in 0..std::mem::take(&mut self.left_in_section) {
                let Some(delta) = read_delta(&mut section, self.kind, self.now_ns) else { break };
                self.left -= 1;
                result = act(result, delta);
            }
        }
        result
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for Deltas<'_> {}

#[inline]
fn read_section<'b>(cursor: &mut ByteReader<'b>) -> Option<(u8, ByteReader<'b>)> {
    let section_type = cursor.u8()?;
    let length = usize::try_from(cursor.u32()?).ok()?;
    Some((section_type, ByteReader::new(cursor.bytes(length)?)))
}

/// Validates the deltas of a section and returns their count.
fn validate_section(
    section: BatchSection,
    mut body: ByteReader<'_>,
) -> Result<usize, PayloadError> {
    let count = varint::read(&mut body).ok_or(PayloadError::Malformed)?;
    let bytes_min = DELTA_BYTES_MIN + section.when_bytes_min();
    let read = |cursor: &mut ByteReader<'_>| read_delta(cursor, section, 0);
    let (count, _) = validate_list(&mut body, count, bytes_min, read)?;
    ensure_consumed(&body)?;
    Ok(count)
}

#[inline(always)]
fn read_delta(cursor: &mut ByteReader<'_>, section: BatchSection, now_ns: u64) -> Option<Delta> {
    let bucket = BucketId { rule_number: cursor.u16()?, hash: cursor.u64()? };
    let flags = cursor.u8()?;
    if flags & !(EARMARKED | HAS_LEVEL | HAS_DEMAND | HAS_EARMARKED_UNITS) != 0 {
        return None;
    }
    let spent = varint::read_signed(cursor)?;
    let (demand, shift) = if flags & HAS_DEMAND != 0 { read_demand(cursor)? } else { (0, 0) };
    // Normalise the shift, because writers omit it together with a demand of 0.
    let shift = if demand == 0 { 0 } else { shift };
    let level = if flags & HAS_LEVEL != 0 { Some(varint::read_signed(cursor)?) } else { None };
    let earmarked = match flags & (EARMARKED | HAS_EARMARKED_UNITS) {
        0 => None,
        EARMARKED => Some(0),
        HAS_EARMARKED_UNITS => return None,
        _ => Some(varint::read(cursor)?),
    };
    let when = section.read_when(cursor, now_ns)?;
    Some(Delta { bucket, spent, demand, shift, earmarked, level, when })
}

/// Reads a demand and its shift.
#[inline]
pub(super) fn read_demand(cursor: &mut ByteReader<'_>) -> Option<(u32, u8)> {
    let demand = u32::try_from(varint::read(cursor)?).ok()?;
    let shift = cursor.u8()?;
    (shift <= SHIFT_MAX).then_some((demand, shift))
}

/// Appends a batch to a buffer. The frame is invalid until [`BatchWriter::finish`].
#[derive(Debug)]
#[must_use = "the frame is not complete before `finish`"]
pub struct BatchWriter<'b> {
    frame: PeerFrameWriter<'b>,
    now_ns: u64,
}

impl<'b> BatchWriter<'b> {
    /// Starts the batch `seq` at the end of `out`. Ages are relative to `now_ns`.
    pub fn new(out: &'b mut Vec<u8>, seq: u64, now_ns: u64) -> Self {
        let mut frame = PeerFrameWriter::new(out, FrameType::Batch);
        frame.out().extend_from_slice(&seq.to_le_bytes());
        Self { frame, now_ns }
    }

    /// Appends the longest prefix of `deltas` that fits, and returns its length. The caller puts
    /// the rest in the next batch. An empty batch fits several thousand deltas, so that loop ends.
    ///
    /// The writer groups deltas by section: levels, then windows, then logs. It keeps the order
    /// within a section, and thus within a bucket. A delta without demand decodes with a shift of
    /// 0.
    pub fn spends(&mut self, deltas: &[Delta]) -> usize {
        // A section starts with its length and count, so measure all sections before writing.
        let opening = SECTION_HEADER_BYTES + varint::len(deltas.len() as u64);
        let mut remaining = self.frame.remaining();
        let mut bodies =
            BatchSection::ALL.map(|section| SectionSize { section, count: 0, bytes: 0 });
        let mut taken = 0;
        for delta in deltas {
            let section = BatchSection::of(delta.when);
            let body = bodies.iter_mut().find(|body| body.section == section);
            let body = body.expect("every section type has an entry");
            let bytes = delta_bytes(delta, self.now_ns);
            let opening = if body.count == 0 { opening } else { 0 };
            let Some(left) = remaining.checked_sub(opening + bytes) else { break };
            remaining = left;
            body.count += 1;
            body.bytes += bytes;
            taken += 1;
        }
        for body in bodies.iter().filter(|body| body.count > 0) {
            self.append(body, &deltas[..taken]);
        }
        taken
    }

    /// Appends one section with the deltas of its type.
    fn append(&mut self, body: &SectionSize, deltas: &[Delta]) {
        let length = u32::try_from(varint::len(body.count) + body.bytes)
            .expect("a section is shorter than `BATCH_BYTES_MAX`");
        let out = self.frame.out();
        out.reserve(SECTION_HEADER_BYTES + length as usize);
        out.push(body.section as u8);
        out.extend_from_slice(&length.to_le_bytes());
        varint::append(out, body.count);
        for delta in deltas.iter().filter(|delta| BatchSection::of(delta.when) == body.section) {
            append_delta(out, delta, self.now_ns);
        }
    }

    /// Completes the frame. An empty batch is valid.
    pub fn finish(self) {
        self.frame.finish();
    }
}

/// The measured size of a section that is about to be written.
struct SectionSize {
    section: BatchSection,
    count: u64,
    /// The total size of the deltas.
    bytes: usize,
}

fn flags(delta: &Delta) -> u8 {
    let mut flags = 0;
    if let Some(units) = delta.earmarked {
        flags |= if units > 0 { EARMARKED | HAS_EARMARKED_UNITS } else { EARMARKED };
    }
    if delta.level.is_some() {
        flags |= HAS_LEVEL;
    }
    if delta.demand != 0 {
        flags |= HAS_DEMAND;
    }
    flags
}

#[inline]
fn delta_bytes(delta: &Delta, now_ns: u64) -> usize {
    let demand = if delta.demand == 0 { 0 } else { demand_bytes(delta.demand) };
    DELTA_BYTES_MIN - 1
        + varint::signed_len(delta.spent)
        + demand
        + delta.level.map_or(0, varint::signed_len)
        + delta.earmarked.filter(|units| *units > 0).map_or(0, varint::len)
        + when_bytes(delta.when, now_ns)
}

#[inline]
fn append_delta(out: &mut Vec<u8>, delta: &Delta, now_ns: u64) {
    let mut head = [0; 11];
    head[..2].copy_from_slice(&delta.bucket.rule_number.to_le_bytes());
    head[2..10].copy_from_slice(&delta.bucket.hash.to_le_bytes());
    head[10] = flags(delta);
    out.extend_from_slice(&head);
    varint::append_signed(out, delta.spent);
    if delta.demand != 0 {
        append_demand(out, delta.demand, delta.shift);
    }
    if let Some(level) = delta.level {
        varint::append_signed(out, level);
    }
    if let Some(units @ 1..) = delta.earmarked {
        varint::append(out, units);
    }
    append_when(out, delta.when, now_ns);
}

/// Returns the encoded size of a demand and its shift.
#[inline]
pub(super) fn demand_bytes(demand: u32) -> usize {
    varint::len(u64::from(demand)) + 1
}

#[inline]
pub(super) fn append_demand(out: &mut Vec<u8>, demand: u32, shift: u8) {
    debug_assert!(shift <= SHIFT_MAX, "no limit has a divisor of 2^{shift}");
    varint::append(out, u64::from(demand));
    out.push(shift.min(SHIFT_MAX));
}
