//! The rows of one part. A batch only appends, and the rows are added up once they have doubled.

use crate::model::{BucketId, RuleNumber, TailRow, When, segment_start};

/// Fewer rows than this are not worth sorting. A healthy cluster drops them before it has so many.
const COMPACT_ROWS_MIN: usize = 192;

/// The values of [`PackedRow::length`] for usage that has no window.
const LEVEL: u32 = 0;
const LOG: u32 = u32::MAX;
/// This bit of a length means that it is in seconds. Milliseconds only reach 24 days.
const IN_SECONDS: u32 = 1 << 31;

#[derive(Debug, Default)]
pub(super) struct TailPart {
    rows: Vec<PackedRow>,
    /// The most rows that were left by the last compaction or removal.
    compacted_len: usize,
    /// The journal has this many of the first rows. `None` means that it must replace all of them.
    saved_len: Option<usize>,
}

/// A [`TailRow`] in 48 bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct PackedRow {
    hash: u64,
    pub(super) position: u64,
    units: i64,
    pub(super) at_ns: u64,
    /// The start and the length of a window.
    start_ms: u64,
    length: u32,
    rule_number: RuleNumber,
    /// The index in the table of origins.
    pub(super) origin: u16,
}

impl TailPart {
    pub(super) fn rows(&self) -> &[PackedRow] {
        &self.rows
    }

    pub(super) fn bytes(&self) -> usize {
        self.rows.capacity() * size_of::<PackedRow>()
    }

    /// Returns whether the part is due for [`Self::compact`].
    #[inline]
    pub(super) fn push(&mut self, row: PackedRow) -> bool {
        if self.rows.len() == self.rows.capacity() {
            // Doubling would leave up to half of the tail's memory unused.
            self.rows.reserve_exact(self.rows.len() / 4 + 4);
        }
        self.rows.push(row);
        self.rows.len() >= COMPACT_ROWS_MIN.max(2 * self.compacted_len)
    }

    /// Removes rows that have expired or were dropped. The journal's reader does the same.
    pub(super) fn retain(&mut self, mut keep: impl FnMut(&PackedRow) -> bool) {
        let (before, saved_before, mut index) = (self.rows.len(), self.saved_len.unwrap_or(0), 0);
        self.rows.retain(|row| {
            let is_kept = keep(row);
            if let Some(saved_len) = self.saved_len.as_mut().filter(|_| index < saved_before) {
                *saved_len -= usize::from(!is_kept);
            }
            index += 1;
            is_kept
        });
        if 2 * self.rows.len() <= before {
            // Rows leave as fast as they come, so sorting them would gain little.
            self.compacted_len = before.min(2 * self.rows.len());
        }
        if self.rows.len() <= self.rows.capacity() / 8 {
            self.rows.shrink_to(2 * self.rows.len());
        }
    }

    pub(super) fn compact(&mut self) {
        if self.rows.len() < 2 * self.compacted_len {
            return;
        }
        self.rows.sort_by_key(PackedRow::key);
        self.rows.dedup_by(|row, sum| {
            let is_same = row.length != LOG && row.key() == sum.key();
            if is_same {
                sum.units = sum.units.saturating_add(row.units);
                (sum.position, sum.at_ns) =
                    (sum.position.max(row.position), sum.at_ns.max(row.at_ns));
            }
            is_same
        });
        (self.compacted_len, self.saved_len) = (self.rows.len(), None);
    }

    pub(super) fn has_unsaved(&self) -> bool {
        self.saved_len.unwrap_or(0) < self.rows.len()
    }

    /// Returns the first row that the journal lacks, or `None` if it must replace all.
    pub(super) fn take_unsaved(&mut self) -> Option<usize> {
        self.saved_len.replace(self.rows.len())
    }

    pub(super) fn mark_unsaved(&mut self) {
        self.saved_len = None;
    }
}

impl PackedRow {
    #[inline]
    pub(super) fn new(origin: u16, row: &TailRow) -> Self {
        let TailRow { position, bucket: BucketId { rule_number, hash }, units, at_ns, .. } = *row;
        let (at_ns, start_ms, length) = match row.when {
            When::Untimed => (at_ns, 0, LEVEL),
            When::At { ns } => (ns, 0, LOG),
            When::Window { start_ms, length_ms } => (at_ns, start_ms, pack_length(length_ms)),
        };
        Self { hash, position, units, at_ns, start_ms, length, rule_number, origin }
    }

    pub(super) fn unpack(&self, origin: u64) -> TailRow {
        let Self { position, units, at_ns, start_ms, .. } = *self;
        let when = match self.length {
            LEVEL => When::Untimed,
            LOG => When::At { ns: at_ns },
            length if length & IN_SECONDS == 0 => {
                When::Window { start_ms, length_ms: length.into() }
            }
            length => When::Window { start_ms, length_ms: u64::from(length - IN_SECONDS) * 1_000 },
        };
        TailRow { origin, position, bucket: self.bucket(), units, when, at_ns }
    }

    pub(super) fn bucket(&self) -> BucketId {
        BucketId { rule_number: self.rule_number, hash: self.hash }
    }

    fn key(&self) -> (u64, u16, u64, u64, u32, bool) {
        (
            self.hash,
            self.origin,
            segment_start(self.position),
            self.start_ms,
            self.length,
            self.units < 0,
        )
    }
}

/// A window that is rounded to seconds still overlaps the one that it stands for.
fn pack_length(length_ms: u64) -> u32 {
    match u32::try_from(length_ms) {
        Ok(length) if length < IN_SECONDS => length.max(1),
        _ => u32::try_from(length_ms / 1_000)
            .map_or(LOG, |it| it.saturating_add(IN_SECONDS))
            .min(LOG - 1),
    }
}

/// Sorts `rows` by bucket, and adds up those with the same [`TailRow::sum_key`]. The rows of a log
/// stay apart, because nodes date them differently. So do resets, or a new one would revive an expired one.
pub(crate) fn sum_rows(rows: &mut Vec<TailRow>) {
    let key = |row: &TailRow| (row.bucket.hash, row.sum_key());
    rows.sort_by_key(key);
    rows.dedup_by(|row, sum| {
        let is_same =
            !matches!(row.when, When::At { .. }) && !row.is_reset() && key(row) == key(sum);
        if is_same {
            sum.units = sum.units.saturating_add(row.units);
            (sum.position, sum.at_ns) = (sum.position.max(row.position), sum.at_ns.max(row.at_ns));
        }
        is_same
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::SEGMENT_BITS;

    fn row(hash: u64, position: u64, when: When) -> TailRow {
        TailRow {
            origin: 9,
            position,
            bucket: BucketId { rule_number: 3, hash },
            units: -2,
            when,
            at_ns: 7,
        }
    }

    #[test]
    fn packing_keeps_every_kind_of_time() {
        let window = |length_ms| When::Window { start_ms: 1 << 41, length_ms };
        for when in [When::Untimed, When::At { ns: 7 }, window(1), window(366 * 86_400_000)] {
            assert_eq!(PackedRow::new(1, &row(5, 6, when)).unpack(9), row(5, 6, when));
        }
        assert_eq!(size_of::<PackedRow>(), 48);
    }

    #[test]
    fn a_part_grows_with_its_keys_and_segments_but_not_with_its_batches() {
        let mut part = TailPart::default();
        for position in (0..5_000).chain((1 << SEGMENT_BITS)..(1 << SEGMENT_BITS) + 5_000) {
            if part.push(PackedRow::new(0, &row(position % 100, position, When::Untimed))) {
                part.compact();
            }
            assert!(part.rows.len() <= 400);
        }
        assert_eq!(part.rows.iter().map(|row| row.units).sum::<i64>(), -20_000);
    }

    #[test]
    fn the_journal_gets_new_rows_once_and_a_compacted_part_again() {
        let mut part = TailPart::default();
        let push =
            |part: &mut TailPart, hash| part.push(PackedRow::new(0, &row(hash, 1, When::Untimed)));
        (0..3).for_each(|hash| _ = push(&mut part, hash));
        part.take_unsaved();
        push(&mut part, 3);
        part.retain(|row| row.hash != 0);
        assert_eq!((part.take_unsaved(), part.has_unsaved()), (Some(2), false));
        part.compact();
        assert_eq!((part.has_unsaved(), part.take_unsaved()), (true, None));
    }
}
