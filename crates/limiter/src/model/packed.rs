//! The usage of a batch in the form in which logs keep it.

use std::sync::Arc;

use super::delta::{BucketId, Delta, When};

/// The nonzero usage of one batch, at 12 bytes per typical entry. A busy node keeps over a million
/// entries and rarely reads them.
#[derive(Debug)]
pub struct PackedUsage {
    entries: Box<[PackedEntry]>,
    /// The units that do not fit in their entries, in order.
    large_units: Box<[i64]>,
    /// The index of each entry whose time differs from that of the previous entry, with that time.
    times: Box<[(usize, When)]>,
}

#[derive(Debug)]
struct PackedEntry {
    /// A `u64` would pad the entry to 16 bytes.
    hash: [u8; 8],
    rule_number: u16,
    /// 0 stands for the next of [`PackedUsage::large_units`].
    units: i16,
}

impl PackedUsage {
    /// Packs the usage of `deltas`, so that several logs can share it.
    pub fn new(deltas: &[Delta]) -> Arc<Self> {
        let mut entries = Vec::with_capacity(deltas.len());
        let mut large_units = Vec::new();
        let mut times = Vec::new();
        let mut when = When::Untimed;
        for delta in deltas.iter().filter(|delta| delta.spent != 0) {
            if delta.when != when {
                when = delta.when;
                times.push((entries.len(), when));
            }
            let units = i16::try_from(delta.spent).unwrap_or_else(|_| {
                large_units.push(delta.spent);
                0
            });
            let BucketId { rule_number, hash } = delta.bucket;
            entries.push(PackedEntry { hash: hash.to_ne_bytes(), rule_number, units });
        }
        Arc::new(Self {
            entries: entries.into(),
            large_units: large_units.into(),
            times: times.into(),
        })
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether the batch had no usage.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the memory that it takes.
    pub fn bytes(&self) -> usize {
        size_of::<Self>()
            + size_of_val(&*self.entries)
            + size_of_val(&*self.large_units)
            + size_of_val(&*self.times)
    }

    /// Returns the bucket, time and units of each entry.
    pub fn iter(&self) -> impl Iterator<Item = (BucketId, When, i64)> {
        let mut large_units = self.large_units.iter();
        let mut times = self.times.iter().peekable();
        let mut when = When::Untimed;
        self.entries.iter().enumerate().map(move |(index, entry)| {
            if let Some((_, next)) = times.next_if(|(start, _)| *start == index) {
                when = *next;
            }
            let units = match entry.units {
                0 => *large_units.next().expect("each marked entry has its units"),
                units => i64::from(units),
            };
            let hash = u64::from_ne_bytes(entry.hash);
            (BucketId { rule_number: entry.rule_number, hash }, when, units)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delta(hash: u64, spent: i64, when: When) -> Delta {
        let bucket = BucketId { rule_number: 3, hash };
        Delta { bucket, spent, demand: 0, shift: 0, earmarked: None, level: None, when }
    }

    #[test]
    fn packing_keeps_all_nonzero_usage_in_order() {
        let mut rng = rng::Rng::new(1);
        let units = [0, 1, -1, 32_767, 32_768, -32_768, -32_769, i64::MAX, i64::MIN];
        let times = [When::Untimed, When::At { ns: 1 }, When::Window { start_ms: 2, length_ms: 3 }];
        let draw = |_| delta(rng.next_u64(), rng.one_of(&units), rng.one_of(&times));
        let deltas: Vec<_> = (0..1_000).map(draw).collect();
        let used = deltas.iter().filter(|delta| delta.spent != 0);
        assert!(PackedUsage::new(&deltas).iter().eq(used.map(|it| (it.bucket, it.when, it.spent))));
    }
}
