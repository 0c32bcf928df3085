//! The credits frame, which marks the buckets where an operator returned units.
//!
//! A reset is replicated as negative usage. A receiver may still lack some of the usage that the
//! reset cancels, and must keep the remainder as credit for it. This frame therefore lists how far
//! the sender had received each member's usage.
//!
//! The frame belongs to the next batch, resync frame or snapshot chunk with its number on the same
//! stream. Its type is skippable. A version that skips it still applies the reset, but counts usage
//! that arrives late.

use limiter::BucketId;
use limiter::replication::MEMBERS_MAX;

use super::PEER_NAME_BYTES_MAX;
use super::control::Position;
use super::error::PayloadError;
use super::frame::{FrameType, PeerFrameWriter, ensure_consumed, validate_list};
use crate::cursor::ByteReader;
use crate::varint;

/// The maximum number of buckets per credits frame. Each takes up to 20 bytes.
pub const CREDITS_MAX: usize = 10_000;

/// Rule number, hash and one byte of units.
const CREDIT_BYTES_MIN: usize = 11;
/// A one-byte name with its length, an incarnation and a one-byte sequence number.
const POSITION_BYTES_MIN: usize = 11;

/// The frame that credits belong to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CreditsOf {
    /// The batch or resync frame with this sequence number.
    Spends(u64),
    /// The snapshot chunk whose range starts at this hash.
    Chunk(u64),
}

/// A validated credits frame that borrows from its input.
#[derive(Clone, Debug)]
pub struct CreditsFrame<'b> {
    /// The frame that these credits belong to.
    pub of: CreditsOf,
    /// How far each member's usage was known at the time of the operator command.
    pub positions: Vec<Position>,
    credits_len: usize,
    credits: ByteReader<'b>,
}

impl<'b> CreditsFrame<'b> {
    /// Validates the whole payload, so that iteration cannot fail.
    pub(super) fn read(payload: &'b [u8]) -> Result<Self, PayloadError> {
        let mut cursor = ByteReader::new(payload);
        let of = read_of(&mut cursor).ok_or(PayloadError::Malformed)?;
        let count = varint::read(&mut cursor).ok_or(PayloadError::Malformed)?;
        if count > MEMBERS_MAX as u64 {
            return Err(PayloadError::Bound);
        }
        let mut positions = Vec::new();
        validate_list(&mut cursor, count, POSITION_BYTES_MIN, |cursor| {
            positions.push(read_position(cursor)?);
            Some(())
        })?;
        let count = varint::read(&mut cursor).ok_or(PayloadError::Malformed)?;
        if count > CREDITS_MAX as u64 {
            return Err(PayloadError::Bound);
        }
        let (credits_len, credits) =
            validate_list(&mut cursor, count, CREDIT_BYTES_MIN, read_credit)?;
        ensure_consumed(&cursor)?;
        Ok(Self { of, positions, credits_len, credits })
    }

    /// Returns the number of buckets.
    pub fn len(&self) -> usize {
        self.credits_len
    }

    /// Whether the frame lists no buckets.
    pub fn is_empty(&self) -> bool {
        self.credits_len == 0
    }

    /// Returns the buckets in order, with the sender's rule numbers. For a chunk, each comes with
    /// the units of credit that remain for late usage. Otherwise the units are 0.
    pub fn credits(&self) -> impl Iterator<Item = (BucketId, u64)> + use<'b> {
        let mut cursor = self.credits;
        (0..self.credits_len).map_while(move |_| read_credit(&mut cursor))
    }
}

fn read_of(cursor: &mut ByteReader<'_>) -> Option<CreditsOf> {
    match (cursor.u8()?, cursor.u64()?) {
        (0, number) => Some(CreditsOf::Spends(number)),
        (1, first) => Some(CreditsOf::Chunk(first)),
        _ => None,
    }
}

fn read_position(cursor: &mut ByteReader<'_>) -> Option<Position> {
    let length = usize::from(cursor.u8()?);
    let name = std::str::from_utf8(cursor.bytes(length)?).ok().filter(|name| !name.is_empty())?;
    Some(Position {
        name: name.to_owned(),
        incarnation: cursor.u64()?,
        next: varint::read(cursor)?,
    })
}

fn read_credit(cursor: &mut ByteReader<'_>) -> Option<(BucketId, u64)> {
    let bucket = BucketId { rule_number: cursor.u16()?, hash: cursor.u64()? };
    Some((bucket, varint::read(cursor)?))
}

/// Appends a frame with up to [`CREDITS_MAX`] of `credits`, and returns their count. The caller
/// puts the rest in further frames, and then sends the frame `of` on the same stream.
///
/// Omits positions whose name is empty or too long, and all after the first [`MEMBERS_MAX`].
pub fn write_credits(
    out: &mut Vec<u8>,
    of: CreditsOf,
    positions: &[Position],
    credits: &[(BucketId, u64)],
) -> usize {
    let mut frame = PeerFrameWriter::new(out, FrameType::Credits);
    let (kind, number) = match of {
        CreditsOf::Spends(number) => (0, number),
        CreditsOf::Chunk(first) => (1, first),
    };
    let out = frame.out();
    out.push(kind);
    out.extend_from_slice(&number.to_le_bytes());
    let is_valid = |position: &&Position| (1..=PEER_NAME_BYTES_MAX).contains(&position.name.len());
    let positions: Vec<_> = positions.iter().filter(is_valid).take(MEMBERS_MAX).collect();
    varint::append(out, positions.len() as u64);
    for position in positions {
        out.push(u8::try_from(position.name.len()).expect("longer names were filtered out"));
        out.extend_from_slice(position.name.as_bytes());
        out.extend_from_slice(&position.incarnation.to_le_bytes());
        varint::append(out, position.next);
    }
    let count = credits.len().min(CREDITS_MAX);
    varint::append(out, count as u64);
    for (bucket, units) in &credits[..count] {
        out.extend_from_slice(&bucket.rule_number.to_le_bytes());
        out.extend_from_slice(&bucket.hash.to_le_bytes());
        varint::append(out, *units);
    }
    frame.finish();
    count
}

// The largest credits frame is small enough for older versions to skip.
const _: () = assert!(
    super::PEER_HEADER_BYTES
        + 9
        + 1
        + MEMBERS_MAX * (1 + PEER_NAME_BYTES_MAX + 8 + varint::VARINT_BYTES_MAX)
        + 3
        + CREDITS_MAX * (10 + varint::VARINT_BYTES_MAX)
        <= super::BATCH_BYTES_MAX
);
