//! Encodes the usage of windows and logs, which depends on time.
//!
//! A window's start and length in milliseconds identify it on every node. A log's timestamps are
//! local to the node, so they travel as ages, and writers and readers need the current time. Ages
//! round down to whole milliseconds, so that usage never expires early at the receiver.
//!
//! The backlog and snapshot entries of these buckets have their own frames, which belong to the
//! next resync frame or snapshot chunk on the stream. Older versions skip them, and have no such
//! limits anyway.

use limiter::BucketId;
use limiter::replication::{BacklogEntry, SnapshotEntry, When};

use super::batch::{append_demand, demand_bytes, read_demand};
use super::error::PayloadError;
use super::frame::{FrameType, PeerFrameWriter, ensure_consumed, validate_list};
use super::{RESYNC_ENTRIES_MAX, SNAPSHOT_ENTRIES_MAX};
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

/// Flags and ticks.
const SUM_BYTES_MIN: usize = 2;
/// Flags, `missing` and `charge`.
const SNAPSHOT_ENTRY_BYTES_MIN: usize = 3;
/// Rule number and hash.
const BUCKET_BYTES: usize = 10;
/// The size of the largest entry count as a varint.
const COUNT_BYTES_MAX: usize = 3;

/// Validated entries of windows and logs, borrowed from the input. They belong to the next resync
/// frame on the stream.
#[derive(Clone, Copy, Debug)]
pub struct TimedBacklog<'b> {
    /// The sequence number of that resync frame.
    pub seq: u64,
    entries_len: usize,
    backlog_entries: ByteReader<'b>,
}

impl<'b> TimedBacklog<'b> {
    /// Validates the whole payload, so that iteration cannot fail.
    pub(super) fn read(payload: &'b [u8]) -> Result<Self, PayloadError> {
        let mut cursor = ByteReader::new(payload);
        let seq = cursor.u64().ok_or(PayloadError::Malformed)?;
        let mut reader = TimedEntryReader::new(0);
        let (entries_len, backlog_entries) =
            read_list(&mut cursor, RESYNC_ENTRIES_MAX, SUM_BYTES_MIN, |cursor| reader.sum(cursor))?;
        Ok(Self { seq, entries_len, backlog_entries })
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.entries_len
    }

    /// Whether the frame has no entries.
    pub fn is_empty(&self) -> bool {
        self.entries_len == 0
    }

    /// Returns the entries in order, with ages resolved against `now_ns`. Their rule numbers and
    /// ticks are the sender's.
    pub fn backlog_entries(&self, now_ns: u64) -> impl Iterator<Item = BacklogEntry> + use<'b> {
        let (mut cursor, mut reader) = (self.backlog_entries, TimedEntryReader::new(now_ns));
        (0..self.entries_len).map_while(move |_| reader.sum(&mut cursor))
    }
}

/// Validated states of windows and logs, borrowed from the input. They belong to the next snapshot
/// chunk on the stream.
#[derive(Clone, Copy, Debug)]
pub struct TimedSnapshot<'b> {
    /// The start of that chunk's hash range.
    pub first: u64,
    entries_len: usize,
    snapshot_entries: ByteReader<'b>,
}

impl<'b> TimedSnapshot<'b> {
    /// Validates the whole payload, so that iteration cannot fail.
    pub(super) fn read(payload: &'b [u8]) -> Result<Self, PayloadError> {
        let mut cursor = ByteReader::new(payload);
        let first = cursor.u64().ok_or(PayloadError::Malformed)?;
        let mut reader = TimedEntryReader::new(0);
        let (entries_len, snapshot_entries) =
            read_list(&mut cursor, SNAPSHOT_ENTRIES_MAX, SNAPSHOT_ENTRY_BYTES_MIN, |cursor| {
                reader.snapshot_entry(cursor)
            })?;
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

/// Validates a counted list of up to `count_max` entries, which must end the payload.
fn read_list<'b, T>(
    cursor: &mut ByteReader<'b>,
    count_max: usize,
    entry_bytes_min: usize,
    read: impl FnMut(&mut ByteReader<'b>) -> Option<T>,
) -> Result<(usize, ByteReader<'b>), PayloadError> {
    let count = varint::read(cursor).ok_or(PayloadError::Malformed)?;
    if count > count_max as u64 {
        return Err(PayloadError::Bound);
    }
    let list = validate_list(cursor, count, entry_bytes_min, read)?;
    ensure_consumed(cursor)?;
    Ok(list)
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

    fn sum(&mut self, cursor: &mut ByteReader<'_>) -> Option<BacklogEntry> {
        let flags = cursor.u8()?;
        if flags & !(IN_WINDOW | AT_TIME | SAME_BUCKET) != 0 {
            return None;
        }
        let (bucket, when) = self.bucket_and_time(cursor, flags)?;
        Some(BacklogEntry { bucket, ticks: varint::read_signed(cursor)?, when })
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

/// Appends a frame with the longest prefix of `backlog_entries` that fits, and returns its length.
/// One entry always fits. Ages are relative to `now_ns`.
///
/// The caller puts the rest in further frames, and then sends the resync frame `seq` on the same
/// stream.
pub fn write_timed_backlog(
    out: &mut Vec<u8>,
    seq: u64,
    now_ns: u64,
    backlog_entries: &[BacklogEntry],
) -> usize {
    let backlog_entries = &backlog_entries[..backlog_entries.len().min(RESYNC_ENTRIES_MAX)];
    let bytes =
        |entry: &BacklogEntry| when_bytes(entry.when, now_ns) + varint::signed_len(entry.ticks);
    let bucket = |entry: &BacklogEntry| entry.bucket;
    write_list(
        out,
        FrameType::TimedBacklog,
        seq,
        backlog_entries,
        (bucket, bytes),
        |out, entry, same| {
            append_bucket(out, when_flags(entry.when), entry.bucket, same);
            append_when(out, entry.when, now_ns);
            varint::append_signed(out, entry.ticks);
        },
    )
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
    let demand =
        |snapshot_entry: &SnapshotEntry| (snapshot_entry.others, snapshot_entry.shift) != (0, 0);
    let bytes = |snapshot_entry: &SnapshotEntry| {
        let demand = if demand(snapshot_entry) { demand_bytes(snapshot_entry.others) } else { 0 };
        when_bytes(snapshot_entry.when, now_ns)
            + varint::signed_len(snapshot_entry.missing)
            + varint::signed_len(snapshot_entry.unreplicated)
            + demand
    };
    let bucket = |snapshot_entry: &SnapshotEntry| snapshot_entry.bucket;
    let kind = FrameType::TimedSnapshot;
    write_list(out, kind, first, snapshot_entries, (bucket, bytes), |out, snapshot_entry, same| {
        let has_demand = if demand(snapshot_entry) { HAS_DEMAND } else { 0 };
        append_bucket(
            out,
            when_flags(snapshot_entry.when) | has_demand,
            snapshot_entry.bucket,
            same,
        );
        append_when(out, snapshot_entry.when, now_ns);
        varint::append_signed(out, snapshot_entry.missing);
        varint::append_signed(out, snapshot_entry.unreplicated);
        if demand(snapshot_entry) {
            append_demand(out, snapshot_entry.others, snapshot_entry.shift);
        }
    })
}

/// Appends a frame with `number` and as many of `entries` as fit. `bytes` returns an entry's size
/// without flags and bucket. The last argument of `append` is whether the previous entry has the
/// same bucket.
fn write_list<T>(
    out: &mut Vec<u8>,
    frame_type: FrameType,
    number: u64,
    entries: &[T],
    (bucket, bytes): (impl Fn(&T) -> BucketId, impl Fn(&T) -> usize),
    append: impl Fn(&mut Vec<u8>, &T, bool),
) -> usize {
    let mut frame = PeerFrameWriter::new(out, frame_type);
    frame.out().extend_from_slice(&number.to_le_bytes());
    let mut remaining = frame.remaining().saturating_sub(COUNT_BYTES_MAX);
    let mut last = None;
    let fitting = entries.iter().take_while(|entry| {
        let own = if last == Some(bucket(entry)) { 0 } else { BUCKET_BYTES };
        last = Some(bucket(entry));
        let left = remaining.checked_sub(1 + own + bytes(entry));
        remaining = left.unwrap_or(0);
        left.is_some()
    });
    let count = fitting.count();
    let out = frame.out();
    varint::append(out, count as u64);
    let mut last = None;
    for entry in &entries[..count] {
        append(out, entry, last == Some(bucket(entry)));
        last = Some(bucket(entry));
    }
    frame.finish();
    count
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
