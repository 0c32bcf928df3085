//! Lists of the pieces of a member's history. `crates/wire/storage-format.md` specifies the
//! format.
//!
//! A list stands alone. It defines each origin and limit once, and then refers to it by a number.
//! Times are ages, which round down to milliseconds.

use std::collections::HashMap;

use limiter::internals::{BucketId, OriginVersion, PARTS, SavedHistory, TailRow, When};

use crate::cursor::ByteReader;
use crate::saved::SAVED_LIST_BYTES;
use crate::varint;

const MS: u64 = 1_000_000;

const ORIGIN: u8 = 0;
const CLEAR: u8 = 1;
const LEVEL_ROW: u8 = 2;
const WINDOW_ROW: u8 = 3;
const LOG_ROW: u8 = 4;

/// Appends a list with as many of `pieces` as fit, and returns their count. That is at least one.
/// The last piece may end beyond [`SAVED_LIST_BYTES`], by less than 40 kB.
pub fn write_history(out: &mut Vec<u8>, now_ns: u64, pieces: &[SavedHistory]) -> usize {
    let (end, mut writer) = (out.len() + SAVED_LIST_BYTES, HistoryWriter::new(now_ns));
    for (written, piece) in pieces.iter().enumerate() {
        if out.len() >= end {
            return written;
        }
        match piece {
            SavedHistory::Origin(origin, runs) => {
                out.push(ORIGIN);
                out.extend_from_slice(&origin.to_le_bytes());
                varint::append(out, runs.len() as u64);
                for (first, version) in runs {
                    varint::append(out, (*first).into());
                    append_version(out, now_ns, *version);
                }
            }
            SavedHistory::Clear(part) => {
                out.push(CLEAR);
                varint::append(out, (*part).into());
            }
            SavedHistory::Row(rule, row) => writer.append_row(out, *rule, row),
        }
    }
    pieces.len()
}

/// Decodes a whole list that was written at `written_ns` on the reader's clock. Returns `None` if
/// it is malformed.
pub fn read_history(bytes: &[u8], written_ns: u64) -> Option<Vec<SavedHistory>> {
    let (mut cursor, mut reader) = (ByteReader::new(bytes), HistoryReader::new(written_ns));
    let part = |cursor: &mut ByteReader<'_>| {
        u16::try_from(varint::read(cursor)?).ok().filter(|it| *it < PARTS)
    };
    let mut pieces = Vec::new();
    while let Some(kind) = cursor.u8() {
        pieces.push(match kind {
            ORIGIN => {
                let origin = cursor.u64()?;
                let count = varint::read(&mut cursor).filter(|it| *it <= PARTS.into())?;
                let run = |_| Some((part(&mut cursor)?, read_version(&mut cursor, written_ns)?));
                SavedHistory::Origin(origin, (0..count).map(run).collect::<Option<_>>()?)
            }
            CLEAR => SavedHistory::Clear(part(&mut cursor)?),
            kind => {
                let (rule, row) = reader.read_row(&mut cursor, kind)?;
                SavedHistory::Row(rule, row)
            }
        });
    }
    Some(pieces)
}

pub(crate) fn append_version(out: &mut Vec<u8>, now_ns: u64, version: OriginVersion) {
    varint::append(out, version.seen);
    varint::append(out, version.dropped);
    append_age(out, now_ns, version.active_ns);
}

pub(crate) fn read_version(cursor: &mut ByteReader<'_>, now_ns: u64) -> Option<OriginVersion> {
    let (seen, dropped) = (varint::read(cursor)?, varint::read(cursor)?);
    Some(OriginVersion { seen, dropped, active_ns: read_age(cursor, now_ns)? })
}

/// Appends the rows of one list.
pub(crate) struct HistoryWriter {
    now_ns: u64,
    numbers: HashMap<u64, u64>,
}

impl HistoryWriter {
    pub(crate) fn new(now_ns: u64) -> Self {
        Self { now_ns, numbers: HashMap::new() }
    }

    /// Appends `row` with `limit` in place of its rule number.
    pub(crate) fn append_row(&mut self, out: &mut Vec<u8>, limit: u64, row: &TailRow) {
        let (kind, at_ns) = match row.when {
            When::Untimed => (LEVEL_ROW, row.at_ns),
            When::Window { .. } => (WINDOW_ROW, row.at_ns),
            When::At { ns } => (LOG_ROW, ns),
        };
        out.push(kind);
        self.append_id(out, limit);
        out.extend_from_slice(&row.bucket.hash.to_le_bytes());
        self.append_id(out, row.origin);
        varint::append(out, row.position);
        varint::append_signed(out, row.units);
        append_age(out, self.now_ns, at_ns);
        if let When::Window { start_ms, length_ms } = row.when {
            varint::append(out, start_ms);
            varint::append(out, length_ms);
        }
    }

    fn append_id(&mut self, out: &mut Vec<u8>, id: u64) {
        let count = self.numbers.len() as u64;
        let number = *self.numbers.entry(id).or_insert(count);
        varint::append(out, number);
        if number == count {
            out.extend_from_slice(&id.to_le_bytes());
        }
    }
}

/// Reads the rows of one list.
pub(crate) struct HistoryReader {
    now_ns: u64,
    ids: Vec<u64>,
}

impl HistoryReader {
    pub(crate) fn new(now_ns: u64) -> Self {
        Self { now_ns, ids: Vec::new() }
    }

    /// Reads the rest of a row of this `kind`, and returns it with its limit. Its rule number is 0.
    pub(crate) fn read_row(
        &mut self,
        cursor: &mut ByteReader<'_>,
        kind: u8,
    ) -> Option<(u64, TailRow)> {
        let (limit, bucket) =
            (self.read_id(cursor)?, BucketId { rule_number: 0, hash: cursor.u64()? });
        let (origin, position) = (self.read_id(cursor)?, varint::read(cursor)?);
        let (units, at_ns) = (varint::read_signed(cursor)?, read_age(cursor, self.now_ns)?);
        let when = match kind {
            LEVEL_ROW => When::Untimed,
            WINDOW_ROW => {
                When::Window { start_ms: varint::read(cursor)?, length_ms: varint::read(cursor)? }
            }
            LOG_ROW => When::At { ns: at_ns },
            _ => return None,
        };
        Some((limit, TailRow { origin, position, bucket, units, when, at_ns }))
    }

    fn read_id(&mut self, cursor: &mut ByteReader<'_>) -> Option<u64> {
        let number = usize::try_from(varint::read(cursor)?).ok()?;
        if number == self.ids.len() {
            self.ids.push(cursor.u64()?);
        }
        self.ids.get(number).copied()
    }
}

fn append_age(out: &mut Vec<u8>, now_ns: u64, at_ns: u64) {
    varint::append(out, now_ns.saturating_sub(at_ns) / MS);
}

fn read_age(cursor: &mut ByteReader<'_>, now_ns: u64) -> Option<u64> {
    Some(now_ns.saturating_sub(varint::read(cursor)?.saturating_mul(MS)))
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    pub(crate) const NOW_NS: u64 = MS << 32;

    fn time() -> impl Strategy<Value = u64> {
        any::<u32>().prop_map(|ms| u64::from(ms) * MS)
    }

    pub(crate) fn version() -> impl Strategy<Value = OriginVersion> {
        (any::<(u64, u64)>(), time()).prop_map(|((seen, dropped), active_ns)| OriginVersion {
            seen,
            dropped,
            active_ns,
        })
    }

    pub(crate) fn row() -> impl Strategy<Value = TailRow> {
        (0..3_u64, any::<(u64, u64, i64, u64, u64)>(), time(), 0..3_usize).prop_map(
            |(origin, (position, hash, units, start_ms, length_ms), at_ns, kind)| {
                let when =
                    [When::Untimed, When::At { ns: at_ns }, When::Window { start_ms, length_ms }]
                        [kind];
                TailRow {
                    origin,
                    position,
                    bucket: BucketId { rule_number: 0, hash },
                    units,
                    when,
                    at_ns,
                }
            },
        )
    }

    fn piece() -> impl Strategy<Value = SavedHistory> {
        prop_oneof![
            (any::<u64>(), vec((0..PARTS, version()), 0..200))
                .prop_map(|(id, runs)| SavedHistory::Origin(id, runs)),
            (0..PARTS).prop_map(SavedHistory::Clear),
            (0..5_u64, row()).prop_map(|(rule, row)| SavedHistory::Row(rule, row)),
        ]
    }

    proptest! {
        #[test]
        fn pieces_survive_a_round_trip_in_bounded_lists(pieces in vec(piece(), 0..150)) {
            let mut read = Vec::new();
            while read.len() < pieces.len() {
                let mut list = Vec::new();
                let written = write_history(&mut list, NOW_NS, &pieces[read.len()..]);
                prop_assert!(list.len() < SAVED_LIST_BYTES + 40_000);
                let decoded = read_history(&list, NOW_NS).unwrap();
                prop_assert_eq!(decoded.len(), written);
                read.extend(decoded);
            }
            prop_assert_eq!(read, pieces);
        }

        #[test]
        fn a_list_without_its_last_byte_is_malformed(pieces in vec(piece(), 1..5)) {
            let mut list = Vec::new();
            write_history(&mut list, NOW_NS, &pieces);
            prop_assert_eq!(read_history(&list[..list.len() - 1], NOW_NS), None);
        }
    }
}
