//! Lists the buckets whose usage may differ at a peer although it has got every delta: the peer
//! gets their quota later, or two returns have crossed.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;

use crate::model::{BucketId, PARTS, RuleNumber, part_of};

/// With more buckets than this, a rule is listed as a whole.
const BUCKETS_MAX: usize = 16_384;
/// An override reaches all linked nodes within this time.
const SPREAD_NS: u64 = 2_000_000_000;

/// Those buckets, by the number of their rule.
pub type QuotaChanges = BTreeMap<RuleNumber, RequotedBuckets>;

/// Collects them for the sync thread.
#[derive(Debug, Default)]
pub struct RepairList {
    cut_parts: Mutex<BTreeSet<u16>>,
    due: Mutex<QuotaChanges>,
    /// When an override has changed the length of a bucket's ticks. The commands bound its size.
    rescaled: Mutex<BTreeMap<BucketId, u64>>,
}

impl RepairList {
    pub(crate) fn add(&self, id: BucketId) {
        self.due.lock().entry(id.rule_number).or_default().add(id.hash);
    }

    pub(crate) fn extend(&self, changes: &QuotaChanges) {
        for (rule_number, buckets) in changes {
            self.due.lock().entry(*rule_number).or_default().extend(buckets);
        }
    }

    pub(crate) fn add_rescaled(&self, now_ns: u64, id: BucketId) {
        self.rescaled.lock().insert(id, now_ns);
    }

    /// Whether a peer may still count the bucket in other ticks. A comparison would then misread
    /// its usage, so that waits until all peers are sure too.
    pub(crate) fn has_new_ticks(&self, now_ns: u64, id: BucketId) -> bool {
        self.rescaled.lock().get(&id).is_some_and(|at_ns| now_ns < at_ns + SPREAD_NS)
    }

    pub(crate) fn add_cut_return(&self, id: BucketId) {
        self.cut_parts.lock().insert(part_of(id.hash));
    }

    /// Takes the parts in which a peer has returned more units than a bucket counted.
    pub fn take_cut_parts(&self) -> BTreeSet<u16> {
        std::mem::take(&mut self.cut_parts.lock())
    }

    /// Takes the buckets that are due for a comparison, because their quota has changed.
    pub fn take_quota_changes(&self, now_ns: u64) -> QuotaChanges {
        let mut rescaled = self.rescaled.lock();
        rescaled
            .extract_if(.., |_, at_ns| now_ns >= *at_ns + 2 * SPREAD_NS)
            .for_each(|(id, _)| self.add(id));
        std::mem::take(&mut self.due.lock())
    }
}

/// Those of one rule.
#[derive(Clone, Debug, Default)]
pub struct RequotedBuckets {
    /// All buckets of the parts below this one are listed.
    whole_parts: u16,
    /// The part and the hash of each further bucket.
    listed: BTreeSet<(u16, u64)>,
}

impl RequotedBuckets {
    /// Every bucket of the rule.
    pub const ALL: Self = Self { whole_parts: PARTS, listed: BTreeSet::new() };

    pub(crate) fn add(&mut self, hash: u64) {
        if self.listed.len() >= BUCKETS_MAX {
            *self = Self::ALL;
        } else if part_of(hash) >= self.whole_parts {
            self.listed.insert((part_of(hash), hash));
        }
    }

    /// Adds the buckets of `other`.
    pub fn extend(&mut self, other: &Self) {
        self.whole_parts = self.whole_parts.max(other.whole_parts);
        other.listed.iter().for_each(|(_, hash)| self.add(*hash));
    }

    /// Removes the last part that has any. Returns it, and a test for its listed buckets.
    pub fn pop_part(&mut self) -> Option<(u16, impl Fn(BucketId) -> bool + use<>)> {
        let part = self.listed.last().map(|it| it.0).max(self.whole_parts.checked_sub(1))?;
        let (is_whole, listed) = (part < self.whole_parts, self.listed.split_off(&(part, 0)));
        self.whole_parts = self.whole_parts.min(part);
        Some((part, move |id: BucketId| is_whole || listed.contains(&(part, id.hash))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_buckets_stand_for_the_whole_rule() {
        let finds_others = |count: usize| {
            let mut buckets = RequotedBuckets::default();
            (1..=count as u64).for_each(|hash| buckets.add(hash));
            let parts = std::iter::from_fn(|| buckets.pop_part());
            parts.filter(|(_, has)| has(BucketId { rule_number: 0, hash: 0 })).count()
        };
        assert_eq!([BUCKETS_MAX, BUCKETS_MAX + 1].map(finds_others), [0, PARTS.into()]);
    }
}
