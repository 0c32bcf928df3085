//! The snapshot chunk: the sender's bucket states for a range of hashes, and the sequence numbers
//! that they include.

use limiter::BucketId;
use limiter::replication::{SnapshotEntry, When};

use super::batch::{append_demand, read_demand};
use super::control::Position;
use super::error::{PayloadError, PeerWriteError};
use super::frame::{FrameType, PeerFrameWriter, ensure_consumed, validate_list};
use super::{SNAPSHOT_ENTRIES_MAX, codec};
use crate::cursor::ByteReader;
use crate::varint;

/// Rule number, hash, and one byte each for `missing`, `unreplicated`, `others` and `shift`.
const SNAPSHOT_ENTRY_BYTES_MIN: usize = 14;
pub(super) const SNAPSHOT_ENTRY_BYTES_MAX: usize = 10 + 3 * varint::VARINT_BYTES_MAX + 1;

/// The metadata that precedes the buckets of a chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotHead {
    /// The start of the range, which applies to `hash.rotate_left(32)`.
    pub first: u64,
    /// The inclusive end of the range, at least `first`.
    pub last: u64,
    /// Whether this is the last chunk.
    pub end: bool,
    /// The sender's next sequence number. The chunk includes the usage of all its earlier frames.
    pub own_next: u64,
    /// How far the chunk includes the usage of other members. At most
    /// [`limiter::replication::MEMBERS_MAX`] entries.
    pub cursors: Vec<Position>,
    /// The number of members that the sender counts, including itself. At most
    /// [`limiter::replication::MEMBERS_MAX`].
    pub size: u32,
    /// The members that the sender knows by name. The writer sorts them bytewise and removes
    /// duplicates.
    pub members: Vec<String>,
}

/// A validated snapshot chunk. Its bucket states borrow from the input.
#[derive(Clone, Debug)]
pub struct SnapshotChunk<'b> {
    /// The chunk's metadata.
    pub head: SnapshotHead,
    entries_len: usize,
    snapshot_entries: ByteReader<'b>,
}

impl<'b> SnapshotChunk<'b> {
    /// Validates the whole payload, so that iteration cannot fail.
    pub(super) fn read(payload: &'b [u8]) -> Result<Self, PayloadError> {
        let mut cursor = ByteReader::new(payload);
        let head = read_head(&mut cursor).ok_or(PayloadError::Malformed)?;
        let head = codec::read::<codec::SnapshotHeadBytes<'_>>(head)?.check()?;
        let count = varint::read(&mut cursor).ok_or(PayloadError::Malformed)?;
        if count > SNAPSHOT_ENTRIES_MAX as u64 {
            return Err(PayloadError::Bound);
        }
        let (entries_len, snapshot_entries) =
            validate_list(&mut cursor, count, SNAPSHOT_ENTRY_BYTES_MIN, read_entry)?;
        ensure_consumed(&cursor)?;
        Ok(Self { head, entries_len, snapshot_entries })
    }

    /// Returns the bucket states in order. Their rule numbers and ticks are the sender's.
    pub fn snapshot_entries(&self) -> SnapshotEntries<'b> {
        SnapshotEntries { left: self.entries_len, cursor: self.snapshot_entries }
    }
}

/// The bucket states of a chunk; see [`SnapshotChunk::snapshot_entries`].
#[derive(Clone, Debug)]
pub struct SnapshotEntries<'b> {
    left: usize,
    cursor: ByteReader<'b>,
}

impl Iterator for SnapshotEntries<'_> {
    type Item = SnapshotEntry;

    #[inline]
    fn next(&mut self) -> Option<SnapshotEntry> {
        self.left = self.left.checked_sub(1)?;
        read_entry(&mut self.cursor)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for SnapshotEntries<'_> {}

/// Splits off the head. It has a length prefix so that later versions can append fields.
fn read_head<'b>(cursor: &mut ByteReader<'b>) -> Option<&'b [u8]> {
    let length = usize::try_from(cursor.u32()?).ok()?;
    cursor.bytes(length)
}

#[inline]
fn read_entry(cursor: &mut ByteReader<'_>) -> Option<SnapshotEntry> {
    let bucket = BucketId { rule_number: cursor.u16()?, hash: cursor.u64()? };
    let missing = varint::read_signed(cursor)?;
    let unreplicated = varint::read_signed(cursor)?;
    let (others, shift) = read_demand(cursor)?;
    Some(SnapshotEntry { bucket, missing, unreplicated, others, shift, when: When::Untimed })
}

/// Appends a chunk to `out`. `snapshot_entries` must be untimed. Write those of windows and logs
/// first, with [`super::write_timed_snapshot`].
///
/// # Errors
/// Fails if there are more than [`SNAPSHOT_ENTRIES_MAX`] states, or if a name, list or number in
/// the head is out of range.
pub fn write_snapshot_chunk(
    out: &mut Vec<u8>,
    head: &SnapshotHead,
    snapshot_entries: &[SnapshotEntry],
) -> Result<(), PeerWriteError> {
    if snapshot_entries.len() > SNAPSHOT_ENTRIES_MAX {
        return Err(PeerWriteError::TooMany);
    }
    let head = codec::SnapshotHeadBytes::of(head)?;
    let mut frame = PeerFrameWriter::new(out, FrameType::SnapshotChunk);
    if let Err(error) = codec::append_sized(frame.out(), head) {
        frame.abandon();
        return Err(error);
    }
    let out = frame.out();
    varint::append(out, snapshot_entries.len() as u64);
    for snapshot_entry in snapshot_entries {
        out.extend_from_slice(&snapshot_entry.bucket.rule_number.to_le_bytes());
        out.extend_from_slice(&snapshot_entry.bucket.hash.to_le_bytes());
        varint::append_signed(out, snapshot_entry.missing);
        varint::append_signed(out, snapshot_entry.unreplicated);
        append_demand(out, snapshot_entry.others, snapshot_entry.shift);
    }
    frame.finish();
    Ok(())
}
