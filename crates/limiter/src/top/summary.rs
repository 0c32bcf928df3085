//! The most frequent keys of one stream, in bounded memory.
//!
//! This is Filtered Space-Saving (Homem and Carvalho, "Finding top-k elements in data streams",
//! 2010). A key without an entry counts in a cell that it shares with other keys. It replaces the
//! smallest entry only when that cell has grown beyond it. A flood of distinct keys thus raises all
//! cells evenly, and displaces no frequent key.

use super::Labels;
use super::ranking::{KeyCount, KeyRanking, root};
use crate::model::Reason;
use crate::plan::KeyText;

const ENTRIES_MAX: usize = 64;
/// A flood of `n` distinct keys raises each cell to about `n / CELLS`.
const CELLS: usize = 4_096;
/// Sampling misses a key that would expect this many samples in one case of 20 (the rule of three).
const MISSED_SAMPLES: u64 = 3;

#[derive(Debug, Default)]
pub(super) struct Summary {
    entries: Vec<Entry>,
    /// For each cell, the most that one of its keys without an entry can have. It stays empty while
    /// all keys have an entry.
    cells: Vec<u64>,
    /// No entry is smaller, so most keys of a flood need not search for the smallest.
    entry_min: u64,
    /// The largest cell.
    unlisted_max: u64,
    total: u64,
    /// The sum of all weights.
    pub(super) events: u64,
    weight_max: u64,
    size_max: u64,
    pub(super) is_shadow: bool,
}

#[derive(Debug)]
struct Entry {
    hash: u128,
    key: KeyText<'static>,
    denial_hash: Option<u64>,
    /// The amounts since the key got this entry.
    count: u64,
    /// The key's cell at that time.
    missed_max: u64,
    /// What sampling has added to the variance of `count`.
    variance: u128,
    name_at: Option<usize>,
    /// The reason of the majority, if there is one (Boyer and Moore's vote).
    reason: Reason,
    lead: u32,
}

/// A key that stands for `weight` events.
pub(super) struct Occurrence<'k> {
    /// A keyed hash of the key and the rule, so that callers cannot choose their cell.
    pub(super) hash: u128,
    pub(super) key: &'k KeyText<'k>,
    pub(super) denial_hash: Option<u64>,
    pub(super) weight: u64,
    /// What each of the events adds to the count.
    pub(super) size: u64,
    /// The interned name of the rule.
    pub(super) name_at: Option<usize>,
    pub(super) is_shadow: bool,
    pub(super) reason: Reason,
}

impl Occurrence<'_> {
    fn amount(&self) -> u64 {
        self.weight.saturating_mul(self.size)
    }
}

impl Summary {
    pub(super) fn add(&mut self, occurrence: &Occurrence<'_>) {
        self.events += occurrence.weight;
        self.total = self.total.saturating_add(occurrence.amount());
        self.size_max = self.size_max.max(occurrence.size);
        self.weight_max = self.weight_max.max(occurrence.weight);
        self.is_shadow = occurrence.is_shadow;
        if let Some(entry) = self.entries.iter_mut().find(|it| it.hash == occurrence.hash) {
            return entry.add(occurrence);
        }
        if self.entries.len() < ENTRIES_MAX {
            return self.entries.push(Entry::new(occurrence, 0));
        }
        self.cells.resize(CELLS, 0);
        let cell = self.cells[cell_of(occurrence.hash)];
        let (mut hash, mut count_max) = (occurrence.hash, cell.saturating_add(occurrence.amount()));
        if count_max > self.entry_min {
            let smallest = self.entries.iter_mut().min_by_key(|it| it.count_max());
            let smallest = smallest.expect("the entries are full");
            self.entry_min = smallest.count_max();
            if count_max > self.entry_min {
                let replaced = std::mem::replace(smallest, Entry::new(occurrence, cell));
                (hash, count_max) = (replaced.hash, replaced.count_max());
            }
        }
        let cell = &mut self.cells[cell_of(hash)];
        *cell = count_max.max(*cell);
        self.unlisted_max = self.unlisted_max.max(count_max);
    }

    /// Frees the cells, which only [`Self::add`] needs.
    pub(super) fn close(&mut self) {
        self.cells = Vec::new();
    }

    /// Returns an unsorted ranking. It lists no keys without `labels`.
    pub(super) fn to_ranking(&self, labels: Option<Labels<'_>>) -> KeyRanking {
        let Some(Labels { names, digester }) = labels else {
            return KeyRanking { total: self.total, unlisted_max: self.total, keys: Vec::new() };
        };
        // A key that the samples missed looks exact. So each has the variance of one more sample.
        let unseen = variance_of(self.weight_max, self.size_max);
        let count_of = |entry: &Entry| KeyCount {
            key: entry.key.bytes.to_vec(),
            masked: entry.key.masked(digester),
            denial_hash: entry.denial_hash,
            rule: entry.name_at.map_or("", |at| names.get(at)).to_owned(),
            reason: entry.reason,
            count: entry.count,
            missed_max: entry.missed_max,
            sampling_error: root(entry.variance.saturating_add(unseen).saturating_mul(4)),
        };
        let keys = self.entries.iter().map(count_of).collect();
        let unsampled = MISSED_SAMPLES * self.weight_max.saturating_sub(1);
        let unlisted_max =
            self.unlisted_max.saturating_add(unsampled.saturating_mul(self.size_max));
        KeyRanking { total: self.total, unlisted_max, keys }
    }
}

impl Entry {
    fn new(occurrence: &Occurrence<'_>, missed_max: u64) -> Self {
        let Occurrence { hash, key, denial_hash, name_at, reason, .. } = *occurrence;
        let key = key.as_borrowed().into_owned();
        let mut entry = Self {
            hash,
            key,
            denial_hash,
            count: 0,
            missed_max,
            variance: 0,
            name_at,
            reason,
            lead: 0,
        };
        entry.add(occurrence);
        entry
    }

    fn add(&mut self, occurrence: &Occurrence<'_>) {
        let Occurrence { weight, size, reason, .. } = *occurrence;
        self.count = self.count.saturating_add(occurrence.amount());
        self.variance = self.variance.saturating_add(variance_of(weight, size));
        self.denial_hash = occurrence.denial_hash;
        if self.lead == 0 {
            self.reason = reason;
        }
        self.lead = self.lead.saturating_add_signed(if self.reason == reason { 1 } else { -1 });
    }

    fn count_max(&self) -> u64 {
        self.count.saturating_add(self.missed_max)
    }
}

/// What a sample that stands for `weight` events of `size` adds to the variance of a count.
fn variance_of(weight: u64, size: u64) -> u128 {
    u128::from(weight * weight.saturating_sub(1)).saturating_mul(u128::from(size).pow(2))
}

fn cell_of(hash: u128) -> usize {
    usize::try_from(hash % CELLS as u128).expect("the remainder is below `CELLS`")
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use proptest::prelude::*;

    use super::*;
    use crate::plan::{Digester, Names};

    fn ranking_of(summary: &Summary) -> KeyRanking {
        let digester = &Digester::new(&[7; 16]);
        summary.to_ranking(Some(Labels { names: &Names::default(), digester }))
    }

    /// Keys that differ by 64 share a cell.
    fn add(summary: &mut Summary, key: u16, weight: u64, reason: Reason) {
        let (hash, key) = (u128::from(key) * 64, &key.to_le_bytes());
        summary.add(&Occurrence {
            hash,
            key: &KeyText::public(key),
            denial_hash: None,
            weight,
            size: 1,
            name_at: None,
            is_shadow: false,
            reason,
        });
    }

    fn any_stream() -> impl Strategy<Value = Vec<(u16, u64)>> {
        prop::collection::vec((prop_oneof![0..5_u16, 0..400_u16], 1..4_u64), 0..1_500)
    }

    proptest! {
        #[test]
        fn the_bounds_hold_for_every_key_of_summed_and_cut_rankings(
            streams in prop::collection::vec(any_stream(), 1..4),
            kept in 0..100_usize,
        ) {
            let (mut sum, mut truth) = (KeyRanking::default(), HashMap::<u16, u64>::new());
            for stream in streams {
                let mut summary = Summary::default();
                for (key, weight) in stream {
                    add(&mut summary, key, weight, Reason::Ok);
                    *truth.entry(key).or_default() += weight;
                }
                prop_assert!(summary.entries.len() <= ENTRIES_MAX);
                sum.add(ranking_of(&summary));
                sum.truncate(kept);
            }
            prop_assert_eq!(sum.total, truth.values().sum::<u64>());
            for (key, count) in truth {
                let bounds = match sum.keys.iter().find(|it| it.key == key.to_le_bytes()) {
                    Some(listed) => listed.count..=listed.count + listed.missed_max,
                    None => 0..=sum.unlisted_max,
                };
                prop_assert!(bounds.contains(&count), "{key}: {count} is not in {bounds:?}");
            }
        }
    }

    #[test]
    fn a_key_that_the_samples_missed_is_not_exact() {
        let mut summary = Summary::default();
        let error = |it: &Summary| ranking_of(it).keys[0].sampling_error;
        add(&mut summary, 1, 1, Reason::Ok);
        assert_eq!(error(&summary), 0);
        add(&mut summary, 2, 32, Reason::Ok);
        assert_eq!(error(&summary), 62);
    }

    #[test]
    fn a_sampled_list_does_not_claim_to_have_all_keys() {
        let mut summary = Summary::default();
        let unlisted = |it: &Summary| ranking_of(it).unlisted_max;
        add(&mut summary, 1, 1, Reason::Limit);
        assert_eq!(unlisted(&summary), 0);
        add(&mut summary, 1, 256, Reason::Limit);
        assert_eq!(unlisted(&summary), 765);
    }

    #[test]
    fn a_key_has_the_reason_of_most_of_its_denials() {
        let mut summary = Summary::default();
        for reason in [Reason::Share, Reason::Limit, Reason::Limit, Reason::Limit, Reason::Share] {
            add(&mut summary, 1, 1, reason);
        }
        assert_eq!(ranking_of(&summary).keys[0].reason, Reason::Limit);
    }
}
