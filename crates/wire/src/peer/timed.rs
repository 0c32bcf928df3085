//! Encodes the usage of windows and logs, which depends on time.
//!
//! A window's start and length in milliseconds identify it on every node. A log's timestamps are
//! local to the node, so they travel as ages, and writers and readers need the current time. Ages
//! round down to whole milliseconds, so that usage never expires early at the receiver.
//!
//! The states of a merge's chunk have a frame of their own here, which precedes that chunk.

use limiter::internals::{BucketId, SnapshotEntry, When};

use super::SNAPSHOT_ENTRIES_MAX;
use super::batch::{append_demand, demand_bytes, read_demand};
use super::error::PayloadError;
use super::frame::{FrameType, PeerFrameWriter, ensure_consumed, validate_list};
use crate::cursor::ByteReader;
use crate::varint;

/// Nanoseconds per millisecond, the unit of ages.
const MS: u64 = 1_000_000;

/// Entry flag: a window's start and length follow.
const IN_WINDOW: u8 = 1 << 0;
/// Entry flag: an age follows.
const AT_TIME: u8 = 1 << 1;
/// Entry flag: the bucket is that of the previous entry, so rule number and hash are omitted.
const SAME_BUCKET: u8 = 1 << 2;
/// Bucket state flag: a demand and its shift follow.
const HAS_DEMAND: u8 = 1 << 3;

/// Flags, `missing` and `charge`.
const SNAPSHOT_ENTRY_BYTES_MIN: usize = 3;
/// Rule number and hash.
const BUCKET_BYTES: usize = 10;
/// The size of the largest entry count as a varint.
const COUNT_BYTES_MAX: usize = 3;

/// Validated states of buckets, borrowed from the input. They belong to the next chunk of a merge
/// on the stream.
#[derive(Clone, Copy, Debug)]
pub struct TimedSnapshot<'b> {
    /// The first part of that chunk.
    pub first: u64,
    entries_len: usize,
    snapshot_entries: ByteReader<'b>,
}

impl<'b> TimedSnapshot<'b> {
    /// Validates the whole payload, so that iteration cannot fail.
    pub(super) fn read(payload: &'b [u8]) -> Result<Self, PayloadError> {
        let mut cursor = ByteReader::new(payload);
        let first = cursor.u64().ok_or(PayloadError::Malformed)?;
        let count = varint::read(&mut cursor).ok_or(PayloadError::Malformed)?;
        if count > SNAPSHOT_ENTRIES_MAX as u64 {
            return Err(PayloadError::Bound);
        }
        let mut reader = TimedEntryReader::new(0);
        let (entries_len, snapshot_entries) =
            validate_list(&mut cursor, count, SNAPSHOT_ENTRY_BYTES_MIN, |cursor| {
                reader.snapshot_entry(cursor)
            })?;
        ensure_consumed(&cursor)?;
        Ok(Self { first, entries_len, snapshot_entries })
    }

    /// Returns the number of states.
    pub fn len(&self) -> usize {
        self.entries_len
    }

    /// Whether the frame has no states.
    pub fn is_empty(&self) -> bool {
        self.entries_len == 0
    }

    /// Returns the states in order, with ages resolved against `now_ns`. Their rule numbers and
    /// ticks are the sender's.
    pub fn snapshot_entries(&self, now_ns: u64) -> impl Iterator<Item = SnapshotEntry> + use<'b> {
        let (mut cursor, mut reader) = (self.snapshot_entries, TimedEntryReader::new(now_ns));
        (0..self.entries_len).map_while(move |_| reader.snapshot_entry(&mut cursor))
    }
}

/// Reads consecutive entries, and remembers the last bucket for [`SAME_BUCKET`].
struct TimedEntryReader {
    now_ns: u64,
    bucket: Option<BucketId>,
}

impl TimedEntryReader {
    fn new(now_ns: u64) -> Self {
        Self { now_ns, bucket: None }
    }

    fn snapshot_entry(&mut self, cursor: &mut ByteReader<'_>) -> Option<SnapshotEntry> {
        let flags = cursor.u8()?;
        if flags & !(IN_WINDOW | AT_TIME | SAME_BUCKET | HAS_DEMAND) != 0 {
            return None;
        }
        let (bucket, when) = self.bucket_and_time(cursor, flags)?;
        let missing = varint::read_signed(cursor)?;
        let unreplicated = varint::read_signed(cursor)?;
        let (others, shift) = if flags & HAS_DEMAND != 0 { read_demand(cursor)? } else { (0, 0) };
        Some(SnapshotEntry { bucket, missing, unreplicated, others, shift, when })
    }

    fn bucket_and_time(
        &mut self,
        cursor: &mut ByteReader<'_>,
        flags: u8,
    ) -> Option<(BucketId, When)> {
        let bucket = if flags & SAME_BUCKET != 0 {
            self.bucket?
        } else {
            BucketId { rule_number: cursor.u16()?, hash: cursor.u64()? }
        };
        self.bucket = Some(bucket);
        let when = match (flags & IN_WINDOW != 0, flags & AT_TIME != 0) {
            (false, false) => When::Untimed,
            (true, false) => read_window(cursor)?,
            (false, true) => read_age(cursor, self.now_ns)?,
            (true, true) => return None,
        };
        Some((bucket, when))
    }
}

#[inline(always)]
pub(super) fn read_window(cursor: &mut ByteReader<'_>) -> Option<When> {
    Some(When::Window { start_ms: varint::read(cursor)?, length_ms: varint::read(cursor)? })
}

/// Converts an age to a time on the reader's clock, saturating at the clock's start.
#[inline]
pub(super) fn read_age(cursor: &mut ByteReader<'_>, now_ns: u64) -> Option<When> {
    let age_ns = varint::read(cursor)?.saturating_mul(MS);
    Some(When::At { ns: now_ns.saturating_sub(age_ns) })
}

#[inline]
pub(super) fn when_bytes(when: When, now_ns: u64) -> usize {
    match when {
        When::Untimed => 0,
        When::Window { start_ms, length_ms } => varint::len(start_ms) + varint::len(length_ms),
        When::At { ns } => varint::len(age_ms(ns, now_ns)),
    }
}

#[inline]
pub(super) fn append_when(out: &mut Vec<u8>, when: When, now_ns: u64) {
    match when {
        When::Untimed => {}
        When::Window { start_ms, length_ms } => {
            varint::append(out, start_ms);
            varint::append(out, length_ms);
        }
        When::At { ns } => varint::append(out, age_ms(ns, now_ns)),
    }
}

/// `ns` may come from a later clock reading than `now_ns`. Its age is then 0.
fn age_ms(ns: u64, now_ns: u64) -> u64 {
    now_ns.saturating_sub(ns) / MS
}

fn when_flags(when: When) -> u8 {
    match when {
        When::Untimed => 0,
        When::Window { .. } => IN_WINDOW,
        When::At { .. } => AT_TIME,
    }
}

/// Appends a frame with the longest prefix of `snapshot_entries` that fits, and returns its length.
/// One state always fits. Ages are relative to `now_ns`.
///
/// The caller puts the rest in further frames, and then sends the chunk whose range starts at
/// `first` on the same stream.
pub fn write_timed_snapshot(
    out: &mut Vec<u8>,
    first: u64,
    now_ns: u64,
    snapshot_entries: &[SnapshotEntry],
) -> usize {
    let snapshot_entries = &snapshot_entries[..snapshot_entries.len().min(SNAPSHOT_ENTRIES_MAX)];
    let mut frame = PeerFrameWriter::new(out, FrameType::TimedSnapshot);
    frame.out().extend_from_slice(&first.to_le_bytes());
    let room = frame.remaining().saturating_sub(COUNT_BYTES_MAX);
    let count = count_fitting(snapshot_entries, now_ns, room);
    let out = frame.out();
    varint::append(out, count as u64);
    let mut last = None;
    for entry in &snapshot_entries[..count] {
        let flags = when_flags(entry.when) | if has_demand(entry) { HAS_DEMAND } else { 0 };
        append_bucket(out, flags, entry.bucket, last == Some(entry.bucket));
        append_when(out, entry.when, now_ns);
        varint::append_signed(out, entry.missing);
        varint::append_signed(out, entry.unreplicated);
        if has_demand(entry) {
            append_demand(out, entry.others, entry.shift);
        }
        last = Some(entry.bucket);
    }
    frame.finish();
    count
}

/// Returns how many of `entries` fit in `room` bytes.
fn count_fitting(entries: &[SnapshotEntry], now_ns: u64, room: usize) -> usize {
    let mut bytes = 0;
    let mut last = None;
    for (count, entry) in entries.iter().enumerate() {
        let bucket = if last == Some(entry.bucket) { 0 } else { BUCKET_BYTES };
        let demand = if has_demand(entry) { demand_bytes(entry.others) } else { 0 };
        let usage = varint::signed_len(entry.missing) + varint::signed_len(entry.unreplicated);
        bytes += 1 + bucket + when_bytes(entry.when, now_ns) + usage + demand;
        if bytes > room {
            return count;
        }
        last = Some(entry.bucket);
    }
    entries.len()
}

fn has_demand(entry: &SnapshotEntry) -> bool {
    (entry.others, entry.shift) != (0, 0)
}

fn append_bucket(out: &mut Vec<u8>, flags: u8, bucket: BucketId, same: bool) {
    if same {
        out.push(flags | SAME_BUCKET);
        return;
    }
    out.push(flags);
    out.extend_from_slice(&bucket.rule_number.to_le_bytes());
    out.extend_from_slice(&bucket.hash.to_le_bytes());
}
