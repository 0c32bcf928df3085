//! The resync frame, which carries the sender's backlog for the receiver as one entry per bucket.

use limiter::BucketId;
use limiter::replication::{BacklogEntry, When};

use super::RESYNC_ENTRIES_MAX;
use super::error::PayloadError;
use super::frame::{FrameType, PeerFrameWriter, ensure_consumed, validate_list};
use crate::cursor::ByteReader;
use crate::varint;

/// Rule number, hash and one byte of ticks.
const SUM_BYTES_MIN: usize = 11;
/// Flag: this is the last resync frame on the link.
const LAST: u8 = 1 << 0;

/// A validated resync frame that borrows from its input.
///
/// A backlog may span several frames, each with its own sequence number.
#[derive(Clone, Copy, Debug)]
pub struct ResyncFrame<'b> {
    /// The sequence number. The sender's batches and resync frames share one sequence.
    pub seq: u64,
    /// The sequence number after the sender's last batch. A joining node follows the sender from
    /// here.
    pub upto: u64,
    /// Whether this is the last resync frame on the link.
    pub last: bool,
    entries_len: usize,
    backlog_entries: ByteReader<'b>,
}

impl<'b> ResyncFrame<'b> {
    /// Validates the whole payload, so that iteration cannot fail.
    pub(super) fn read(payload: &'b [u8]) -> Result<Self, PayloadError> {
        let mut cursor = ByteReader::new(payload);
        let (seq, upto, flags, count) = read_head(&mut cursor).ok_or(PayloadError::Malformed)?;
        if flags & !LAST != 0 {
            return Err(PayloadError::Malformed);
        }
        let (entries_len, backlog_entries) =
            validate_list(&mut cursor, count, SUM_BYTES_MIN, read_entry)?;
        ensure_consumed(&cursor)?;
        Ok(Self { seq, upto, last: flags & LAST != 0, entries_len, backlog_entries })
    }

    /// Returns the entries in order. Their rule numbers and ticks are the sender's.
    pub fn backlog_entries(&self) -> BacklogEntries<'b> {
        BacklogEntries { left: self.entries_len, cursor: self.backlog_entries }
    }
}

/// The entries of a resync frame; see [`ResyncFrame::backlog_entries`].
#[derive(Clone, Debug)]
pub struct BacklogEntries<'b> {
    left: usize,
    cursor: ByteReader<'b>,
}

impl Iterator for BacklogEntries<'_> {
    type Item = BacklogEntry;

    #[inline]
    fn next(&mut self) -> Option<BacklogEntry> {
        self.left = self.left.checked_sub(1)?;
        read_entry(&mut self.cursor)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for BacklogEntries<'_> {}

fn read_head(cursor: &mut ByteReader<'_>) -> Option<(u64, u64, u8, u64)> {
    Some((cursor.u64()?, cursor.u64()?, cursor.u8()?, varint::read(cursor)?))
}

#[inline]
fn read_entry(cursor: &mut ByteReader<'_>) -> Option<BacklogEntry> {
    let bucket = BucketId { rule_number: cursor.u16()?, hash: cursor.u64()? };
    Some(BacklogEntry { bucket, ticks: varint::read_signed(cursor)?, when: When::Untimed })
}

/// Appends the resync frame `seq` with up to [`RESYNC_ENTRIES_MAX`] of `backlog_entries`, and
/// returns their count. The caller puts the rest in the next frame. The frame is marked as the last
/// if `is_last` is set and all entries fit.
///
/// `backlog_entries` must be untimed. Write those of windows and logs first, with [`super::write_timed_backlog`].
/// `upto` is the sequence number after this node's last batch. A frame without entries reports an
/// empty backlog.
pub fn write_resync(
    out: &mut Vec<u8>,
    (seq, upto): (u64, u64),
    is_last: bool,
    backlog_entries: &[BacklogEntry],
) -> usize {
    let mut frame = PeerFrameWriter::new(out, FrameType::Resync);
    frame.out().extend_from_slice(&seq.to_le_bytes());
    frame.out().extend_from_slice(&upto.to_le_bytes());
    let count = backlog_entries.len().min(RESYNC_ENTRIES_MAX);
    let out = frame.out();
    out.push(if is_last && count == backlog_entries.len() { LAST } else { 0 });
    varint::append(out, count as u64);
    for entry in &backlog_entries[..count] {
        out.extend_from_slice(&entry.bucket.rule_number.to_le_bytes());
        out.extend_from_slice(&entry.bucket.hash.to_le_bytes());
        varint::append_signed(out, entry.ticks);
    }
    frame.finish();
    count
}
