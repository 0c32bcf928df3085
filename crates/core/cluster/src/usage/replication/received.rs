//! The log of the usage that recently arrived from peers. A peer that is lost may lack it.

use std::collections::VecDeque;

use limiter::BucketId;
use limiter::replication::{Delta, When};

use crate::timeouts::PeerTimeouts;

/// Above this many entries the oldest batches are dropped. They take 17 MB for token buckets, and
/// about 64 MB for sliding logs.
const ENTRIES_MAX: usize = 1_400_000;

#[derive(Debug, Default)]
pub(crate) struct ReceivedLog {
    timeouts: PeerTimeouts,
    batches: VecDeque<LoggedBatch>,
    entries: usize,
    bytes: usize,
}

impl ReceivedLog {
    pub(super) fn new(timeouts: PeerTimeouts) -> Self {
        Self { timeouts, ..Self::default() }
    }

    pub(super) fn push(&mut self, at_ns: u64, peer: u8, deltas: &[Delta], is_unreplicated: bool) {
        let usage = PackedUsage::new(deltas);
        if !usage.entries.is_empty() {
            let batch = LoggedBatch { peer, at_ns, is_unreplicated, usage };
            self.entries += batch.weight();
            self.bytes += batch.bytes();
            self.batches.push_back(batch);
        }
        self.expire(at_ns);
    }

    /// Drops the batches that are too old or exceed the bound.
    pub(crate) fn expire(&mut self, now_ns: u64) {
        let retention_ns = self.timeouts.retention_ns();
        while let Some(old) = self.batches.pop_front_if(|batch| {
            self.entries > ENTRIES_MAX || now_ns.saturating_sub(batch.at_ns) > retention_ns
        }) {
            self.entries -= old.weight();
            self.bytes -= old.bytes();
        }
    }

    #[cfg(test)]
    pub(super) fn iter(&self) -> impl Iterator<Item = &LoggedBatch> {
        self.batches.iter()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut LoggedBatch> {
        self.batches.iter_mut()
    }
}

#[derive(Debug)]
pub(super) struct LoggedBatch {
    /// The member that sent it.
    pub(super) peer: u8,
    pub(super) at_ns: u64,
    /// Whether the limiter counts the usage as unreplicated, outside the common level.
    pub(super) is_unreplicated: bool,
    pub(super) usage: PackedUsage,
}

impl LoggedBatch {
    /// Returns the batch's part of [`ENTRIES_MAX`]. Its header counts as two entries.
    fn weight(&self) -> usize {
        self.usage.entries.len() + 2
    }

    fn bytes(&self) -> usize {
        let PackedUsage { entries, large_units, times } = &self.usage;
        let lists: usize =
            size_of_val(&**entries) + size_of_val(&**large_units) + size_of_val(&**times);
        size_of::<Self>() + lists
    }
}

/// The nonzero usage of one batch, at 12 bytes per typical entry. A busy node keeps over a million
/// entries and rarely reads them.
#[derive(Debug)]
pub(super) struct PackedUsage {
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

impl PackedEntry {
    fn bucket(&self) -> BucketId {
        BucketId { rule_number: self.rule_number, hash: u64::from_ne_bytes(self.hash) }
    }
}

impl PackedUsage {
    fn new(deltas: &[Delta]) -> Self {
        let mut entries = Vec::with_capacity(deltas.len());
        let (mut large_units, mut times) = (Vec::new(), Vec::new());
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
        Self { entries: entries.into(), large_units: large_units.into(), times: times.into() }
    }

    /// Returns the bucket, time and units of each entry.
    pub(super) fn iter(&self) -> impl Iterator<Item = (BucketId, When, i64)> {
        let (mut large_units, mut times) = (self.large_units.iter(), self.times.iter().peekable());
        let mut when = When::Untimed;
        self.entries.iter().enumerate().map(move |(index, entry)| {
            if let Some((_, next)) = times.next_if(|(start, _)| *start == index) {
                when = *next;
            }
            let units = match entry.units {
                0 => *large_units.next().expect("each marked entry has its units"),
                units => i64::from(units),
            };
            (entry.bucket(), when, units)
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

    #[test]
    fn a_full_log_drops_its_oldest_batches_and_takes_12_bytes_per_entry() {
        let (mut log, deltas) = (ReceivedLog::default(), vec![delta(1, 1, When::Untimed); 9_998]);
        (0..150).for_each(|peer| log.push(0, peer, &deltas, false));
        assert_eq!((log.entries, log.batches[0].peer), (ENTRIES_MAX, 10));
        assert_eq!(log.bytes() / ENTRIES_MAX, 12);
    }
}
