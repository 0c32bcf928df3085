//! Frames that update limits on an open link: a node's table of limits after a reload, and the
//! bucket parameters of the per-request limit.

use limiter::Rate;
use limiter::internals::Terms;

use super::LIMITS_MAX;
use super::control::LimitParameters;
use super::error::PayloadError;
use super::frame::{FrameType, PeerFrameWriter, ensure_consumed, validate_list};
use crate::cursor::ByteReader;
use crate::varint::{self, VARINT_BYTES_MAX};

/// The maximum number of limits per frame.
pub const LIMITS_PART_MAX: usize = 4_096;
const ENTRY_BYTES_MAX: usize = 8 + 3 * VARINT_BYTES_MAX;
const ENTRY_BYTES_MIN: usize = 8 + 3;

/// An entry of either frame: a limit's identity or a bucket's hash, and three parameters.
type ParameterEntry = (u64, [u64; 3]);

/// A part of a node's table of limits. The complete table replaces the one in its hello.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitsFrame {
    /// The rule number of the first limit.
    pub first: u16,
    /// Whether this part completes the table.
    pub is_last: bool,
    /// The limits with consecutive rule numbers, starting at `first`.
    pub limits: Vec<LimitParameters>,
}

/// Bucket parameters of the per-request limit. They apply to the next batch, resync frame or chunk
/// on the stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TermsFrame {
    /// Each [`limiter::internals::BucketId::hash`] with its parameters.
    pub terms: Vec<(u64, Terms)>,
}

/// Appends a frame with up to [`LIMITS_PART_MAX`] of `limits`, which start at the number `first`.
/// `is_last` means that they complete the table.
pub fn write_limits(out: &mut Vec<u8>, first: u16, is_last: bool, limits: &[LimitParameters]) {
    let mut frame = PeerFrameWriter::new(out, FrameType::Limits);
    let part = &limits[..limits.len().min(LIMITS_PART_MAX)];
    frame.out().extend_from_slice(&first.to_le_bytes());
    frame.out().push(u8::from(is_last));
    append_count(frame.out(), part.len());
    for numbers in part {
        append(frame.out(), numbers.id, [numbers.burst, numbers.per_ns, numbers.per_unit]);
    }
    frame.finish();
}

/// Appends a frame with as many of `terms` as fit, and returns their count.
pub fn write_terms(out: &mut Vec<u8>, terms: &[(u64, Terms)]) -> usize {
    let mut frame = PeerFrameWriter::new(out, FrameType::Parameters);
    let count_max = (frame.remaining() - 2) / ENTRY_BYTES_MAX;
    let part = &terms[..terms.len().min(count_max)];
    append_count(frame.out(), part.len());
    for (hash, Terms { rate, burst }) in part {
        append(frame.out(), *hash, [*burst, rate.count, rate.period_ns]);
    }
    frame.finish();
    part.len()
}

pub(super) fn append_count(out: &mut Vec<u8>, count: usize) {
    let count = u16::try_from(count).expect("a frame has fewer than 65,536 entries");
    out.extend_from_slice(&count.to_le_bytes());
}

fn append(out: &mut Vec<u8>, id: u64, numbers: [u64; 3]) {
    out.extend_from_slice(&id.to_le_bytes());
    numbers.into_iter().for_each(|number| varint::append(out, number));
}

fn read_entry(cursor: &mut ByteReader<'_>) -> Option<ParameterEntry> {
    let id = cursor.u64()?;
    Some((id, [varint::read(cursor)?, varint::read(cursor)?, varint::read(cursor)?]))
}

fn read_entries(cursor: &mut ByteReader<'_>) -> Result<Vec<ParameterEntry>, PayloadError> {
    let count = cursor.u16().ok_or(PayloadError::Malformed)?;
    let (count, mut list) = validate_list(cursor, count.into(), ENTRY_BYTES_MIN, read_entry)?;
    ensure_consumed(cursor)?;
    Ok((0..count).map(|_| read_entry(&mut list).expect("the list was validated")).collect())
}

pub(super) fn read_limits(payload: &[u8]) -> Result<LimitsFrame, PayloadError> {
    let mut cursor = ByteReader::new(payload);
    let first = cursor.u16().ok_or(PayloadError::Malformed)?;
    let is_last = match cursor.u8() {
        Some(0) => false,
        Some(1) => true,
        _ => return Err(PayloadError::Malformed),
    };
    let entries = read_entries(&mut cursor)?;
    if usize::from(first) + entries.len() > LIMITS_MAX {
        return Err(PayloadError::Bound);
    }
    let limit = |(id, [burst, per_ns, per_unit]): ParameterEntry| LimitParameters {
        id,
        burst,
        per_ns,
        per_unit,
    };
    Ok(LimitsFrame { first, is_last, limits: entries.into_iter().map(limit).collect() })
}

pub(super) fn read_terms(payload: &[u8]) -> Result<TermsFrame, PayloadError> {
    let entries = read_entries(&mut ByteReader::new(payload))?;
    let terms = |(hash, [burst, count, period_ns]): ParameterEntry| {
        (hash, Terms { rate: Rate { count, period_ns }, burst })
    };
    Ok(TermsFrame { terms: entries.into_iter().map(terms).collect() })
}
