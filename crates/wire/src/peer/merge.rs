//! The frame with which two nodes report their version vectors and merge their usage.

use std::ops::Range;

use limiter::internals::{
    ChunkScope, MEMBERS_MAX, ORIGINS_MAX, OriginVersion, PARTS, SavedBucket, SavedUsage, TailRow,
};

use super::LIMITS_MAX;
use super::error::PayloadError;
use super::frame::{FrameType, PeerFrameWriter};
use crate::cursor::ByteReader;
use crate::history::{HistoryReader, HistoryWriter, append_version, read_version};
use crate::saved::{read_saved, write_saved};
use crate::varint;

/// The most rows in one frame. They take less than 400 kB.
const ROWS_MAX: usize = 4_096;
/// The most buckets with remembered usage in one frame. They always fit in one list.
pub const MERGE_REMEMBERED_MAX: usize = 512;
const MS: u64 = 1_000_000;

const REPORT: u8 = 0;
const REQUEST: u8 = 1;
const ROWS: u8 = 2;
const CHUNK: u8 = 3;
const TAKEN: u8 = 4;
const END: u8 = 5;
const LINKS: u8 = 6;
const REMEMBERED: u8 = 7;
const FETCH: u8 = 8;

const SCOPES: [ChunkScope; 3] = [ChunkScope::CatchUp, ChunkScope::AntiEntropy, ChunkScope::All];

/// Origins with their versions, at most [`ORIGINS_MAX`].
pub type OriginVersions = Vec<(u64, OriginVersion)>;

/// One step of a merge. Its times are those of this node's clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MergeStep {
    /// What all parts of the sender contain.
    Report {
        /// The versions that have changed since the last report on this link.
        changes: OriginVersions,
        /// Until when the sender keeps its whole tail.
        retain_until_ns: u64,
    },
    /// Asks for every part.
    Request(ChunkScope),
    /// Asks for the lasting buckets of at most [`LIMITS_MAX`] rules. Their numbers are the sender's.
    Fetch(Vec<u16>),
    /// Rows that belong to the next chunk. Their rule numbers are the sender's.
    Rows(Vec<TailRow>),
    /// Remembered usage that belongs to the next chunk, of at most [`MERGE_REMEMBERED_MAX`] buckets.
    Remembered(Vec<SavedBucket>),
    /// Completes a chunk, after its states and rows.
    Chunk {
        /// The parts, at least one.
        parts: Range<u16>,
        /// The versions of these parts that differ from the sender's reports.
        changes: OriginVersions,
        /// Which buckets are listed.
        scope: ChunkScope,
        /// Whether the receiver confirms the chunk. Without an open request, it compares it.
        is_requested: bool,
    },
    /// The receiver has merged one more requested chunk.
    Taken,
    /// Follows the last requested chunk.
    End {
        /// The number of members that the sender counts, including itself.
        size: u8,
        /// Those that it knows by name. Each has 1 to 255 bytes.
        members: Vec<String>,
    },
    /// The [`limiter::internals::member_id`] of each node with which the sender now has a link.
    Links(Vec<u64>),
}

/// A validated step, borrowed from the input.
#[derive(Clone, Copy, Debug)]
pub struct MergeFrame<'b>(&'b [u8]);

impl<'b> MergeFrame<'b> {
    pub(super) fn read(payload: &'b [u8]) -> Result<Self, PayloadError> {
        read_step(payload, 0).map(|_| Self(payload)).ok_or(PayloadError::Malformed)
    }

    /// Returns the step, with ages resolved against `now_ns`.
    pub fn step(self, now_ns: u64) -> MergeStep {
        read_step(self.0, now_ns).expect("the payload is validated")
    }
}

/// Appends a frame with `step`. Use [`write_merge_rows`] for more rows than fit in one.
pub fn write_merge(out: &mut Vec<u8>, now_ns: u64, step: &MergeStep) {
    let mut frame = PeerFrameWriter::new(out, FrameType::Merge);
    let out = frame.out();
    let code =
        |scope| (0..).zip(SCOPES).find(|(_, it)| *it == scope).expect("all scopes are listed").0;
    match step {
        MergeStep::Report { changes, retain_until_ns } => {
            out.push(REPORT);
            varint::append(out, retain_until_ns.saturating_sub(now_ns) / MS);
            append_versions(out, now_ns, changes);
        }
        MergeStep::Request(scope) => out.extend([REQUEST, code(*scope)]),
        MergeStep::Fetch(rules) => {
            out.push(FETCH);
            out.extend(rules.iter().flat_map(|rule_number| rule_number.to_le_bytes()));
        }
        MergeStep::Rows(rows) => append_rows(out, now_ns, rows),
        MergeStep::Chunk { parts, changes, scope, is_requested } => {
            out.extend([CHUNK, code(*scope), u8::from(*is_requested)]);
            out.extend([parts.start, parts.end].into_iter().flat_map(u16::to_le_bytes));
            append_versions(out, now_ns, changes);
        }
        MergeStep::Remembered(buckets) => {
            out.push(REMEMBERED);
            let written = write_saved(out, buckets);
            debug_assert_eq!(written, buckets.len(), "the buckets of a step fit in one list");
        }
        MergeStep::Taken => out.push(TAKEN),
        MergeStep::Links(ids) => {
            out.push(LINKS);
            out.extend(ids.iter().flat_map(|id| id.to_le_bytes()));
        }
        MergeStep::End { size, members } => {
            out.extend([END, *size]);
            for name in members {
                out.push(u8::try_from(name.len()).expect("names come from valid hellos"));
                out.extend_from_slice(name.as_bytes());
            }
        }
    }
    frame.finish();
}

/// Appends a frame with the first of `rows`, and returns their count.
pub fn write_merge_rows(out: &mut Vec<u8>, now_ns: u64, rows: &[TailRow]) -> usize {
    let (mut frame, rows) =
        (PeerFrameWriter::new(out, FrameType::Merge), &rows[..rows.len().min(ROWS_MAX)]);
    append_rows(frame.out(), now_ns, rows);
    frame.finish();
    rows.len()
}

fn append_rows(out: &mut Vec<u8>, now_ns: u64, rows: &[TailRow]) {
    out.push(ROWS);
    let mut writer = HistoryWriter::new(now_ns);
    rows.iter().for_each(|row| writer.append_row(out, row.bucket.rule_number.into(), row));
}

fn append_versions(out: &mut Vec<u8>, now_ns: u64, versions: &OriginVersions) {
    for (origin, version) in versions {
        out.extend_from_slice(&origin.to_le_bytes());
        append_version(out, now_ns, *version);
    }
}

fn read_step(payload: &[u8], now_ns: u64) -> Option<MergeStep> {
    let cursor = &mut ByteReader::new(payload);
    let scope = |cursor: &mut ByteReader<'_>| SCOPES.get(usize::from(cursor.u8()?)).copied();
    let version =
        |cursor: &mut ByteReader<'_>| Some((cursor.u64()?, read_version(cursor, now_ns)?));
    let step = match cursor.u8()? {
        REPORT => {
            let retain_until_ns = now_ns + varint::read(cursor)?.min((u64::MAX - now_ns) / MS) * MS;
            MergeStep::Report { changes: read_rest(cursor, ORIGINS_MAX, version)?, retain_until_ns }
        }
        REQUEST => MergeStep::Request(scope(cursor)?),
        FETCH => MergeStep::Fetch(read_rest(cursor, LIMITS_MAX, |cursor| cursor.u16())?),
        ROWS => {
            let mut reader = HistoryReader::new(now_ns);
            MergeStep::Rows(read_rest(cursor, ROWS_MAX, |cursor| {
                let kind = cursor.u8()?;
                let (rule_number, mut row) = reader.read_row(cursor, kind)?;
                row.bucket.rule_number = rule_number.try_into().ok()?;
                Some(row)
            })?)
        }
        CHUNK => {
            let (scope, is_requested) = (scope(cursor)?, cursor.u8().filter(|it| *it <= 1)? == 1);
            let parts = Some(cursor.u16()?..cursor.u16()?)
                .filter(|it| !it.is_empty() && it.end <= PARTS)?;
            MergeStep::Chunk {
                parts,
                changes: read_rest(cursor, ORIGINS_MAX, version)?,
                scope,
                is_requested,
            }
        }
        REMEMBERED => {
            let buckets = read_saved(cursor.bytes(cursor.len())?)?;
            let is_valid = buckets.len() <= MERGE_REMEMBERED_MAX
                && buckets.iter().all(|it| matches!(it.usage, SavedUsage::Window { .. }));
            is_valid.then_some(MergeStep::Remembered(buckets))?
        }
        TAKEN => MergeStep::Taken,
        LINKS => MergeStep::Links(read_rest(cursor, MEMBERS_MAX, |cursor| cursor.u64())?),
        END => {
            let size = cursor.u8().filter(|size| usize::from(*size) <= MEMBERS_MAX)?;
            let members = read_rest(cursor, MEMBERS_MAX, |cursor| {
                let len = cursor.u8().filter(|len| *len > 0)?;
                Some(str::from_utf8(cursor.bytes(len.into())?).ok()?.to_owned())
            })?;
            MergeStep::End { size, members }
        }
        _ => return None,
    };
    (cursor.len() == 0).then_some(step)
}

/// Reads entries up to the end of the payload, unless there are more than `max`.
fn read_rest<T>(
    cursor: &mut ByteReader<'_>,
    max: usize,
    mut read: impl FnMut(&mut ByteReader<'_>) -> Option<T>,
) -> Option<Vec<T>> {
    let mut entries = Vec::new();
    while cursor.len() > 0 {
        entries.push(read(cursor).filter(|_| entries.len() < max)?);
    }
    Some(entries)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::history::tests::{NOW_NS, row, version};
    use crate::peer::{PeerDecoded, PeerFrame, decode_peer};

    fn step() -> impl Strategy<Value = MergeStep> {
        let versions = || vec((any::<u64>(), version()), 0..70);
        let scope = || (0..SCOPES.len()).prop_map(|at| SCOPES[at]);
        prop_oneof![
            (versions(), any::<u32>()).prop_map(|(changes, ms)| MergeStep::Report {
                changes,
                retain_until_ns: NOW_NS + u64::from(ms) * MS
            }),
            scope().prop_map(MergeStep::Request),
            vec(row(), 0..70).prop_map(MergeStep::Rows),
            (0..PARTS, versions(), scope(), any::<bool>()).prop_map(
                |(first, changes, scope, is_requested)| {
                    MergeStep::Chunk { parts: first..PARTS, changes, scope, is_requested }
                }
            ),
            Just(MergeStep::Taken),
            vec(any::<u16>(), 0..70).prop_map(MergeStep::Fetch),
            vec(any::<u64>(), 0..=MEMBERS_MAX).prop_map(MergeStep::Links),
            (0..=64_u8, vec("[a-z]{1,255}", 0..=64))
                .prop_map(|(size, members)| MergeStep::End { size, members }),
        ]
    }

    fn decoded(step: &MergeStep) -> Option<MergeStep> {
        let mut bytes = Vec::new();
        write_merge(&mut bytes, NOW_NS, step);
        match decode_peer(&bytes).ok()? {
            PeerDecoded::Frame(PeerFrame::Merge(frame)) => Some(frame.step(NOW_NS)),
            other => panic!("{other:?}"),
        }
    }

    proptest! {
        #[test]
        fn every_step_survives_a_round_trip(step in step()) {
            prop_assert_eq!(decoded(&step), Some(step));
        }
    }

    #[test]
    fn a_hold_beyond_the_clock_ends_at_its_last_millisecond() {
        let mut payload = vec![REPORT];
        varint::append(&mut payload, u64::MAX);
        let step = read_step(&payload, NOW_NS).unwrap();
        assert_eq!(
            step,
            MergeStep::Report { changes: vec![], retain_until_ns: u64::MAX / MS * MS }
        );
        assert_eq!(decoded(&step), Some(step));
    }

    #[test]
    fn remembered_usage_survives_a_round_trip_up_to_its_bound() {
        let [start_ms, length_ms, left_ns] = [u64::MAX; 3];
        let largest = SavedUsage::Window { start_ms, length_ms, left_ns, units: [u64::MAX; 3] };
        let step = |count, usage: &SavedUsage| {
            let bucket = |rule| SavedBucket { rule, hash: 1, terms: None, usage: usage.clone() };
            MergeStep::Remembered((0..).take(count).map(bucket).collect())
        };
        let full = step(MERGE_REMEMBERED_MAX, &largest);
        assert_eq!(decoded(&full), Some(full));
        assert_eq!(decoded(&step(MERGE_REMEMBERED_MAX + 1, &largest)), None);
        assert_eq!(decoded(&step(1, &SavedUsage::Nothing)), None);
    }

    #[test]
    fn a_step_beyond_its_bounds_is_refused() {
        let chunk = |parts, origins| {
            let changes =
                vec![
                    (1, OriginVersion { seen: u64::MAX, dropped: u64::MAX, active_ns: 0 });
                    origins
                ];
            MergeStep::Chunk { parts, changes, scope: ChunkScope::All, is_requested: true }
        };
        assert!(decoded(&chunk(0..PARTS, ORIGINS_MAX)).is_some());
        assert!(decoded(&MergeStep::Fetch(vec![0; LIMITS_MAX])).is_some());
        assert_eq!(decoded(&MergeStep::Fetch(vec![0; LIMITS_MAX + 1])), None);
        let too_many = MergeStep::End { size: 65, members: Vec::new() };
        for step in
            [chunk(0..PARTS, ORIGINS_MAX + 1), chunk(1..1, 0), chunk(0..PARTS + 1, 0), too_many]
        {
            assert_eq!(decoded(&step), None);
        }
    }
}
