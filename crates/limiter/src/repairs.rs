//! Lists the buckets whose usage may differ at a peer although it has got every delta: the peer
//! gets their quota later, or two returns have crossed.

use compact::{CompactSort, SortedMap, SortedSet};
use parking_lot::Mutex;

use crate::model::{BucketId, PARTS, RuleNumber, part_of};

/// With more buckets than this, a rule is listed as a whole.
const BUCKETS_MAX: usize = 16_384;
/// An override reaches all linked nodes within this time.
const SPREAD_NS: u64 = 2_000_000_000;

/// Collects them for the sync thread, which compares them with each peer. The larger usage wins.
#[derive(Debug, Default)]
pub struct RepairList {
    due: Mutex<BucketSet>,
    /// See [`Self::add_restored`], with the time of the last call.
    restored: Mutex<(u64, BucketSet)>,
    /// The buckets in which a peer has returned more than they counted: the newer and the older.
    cut: Mutex<[BucketSet; 2]>,
    /// When an override has changed the length of a bucket's ticks. The commands bound its size.
    rescaled: Mutex<SortedMap<BucketId, u64>>,
}

impl RepairList {
    pub(crate) fn add(&self, id: BucketId) {
        self.due.lock().add(id);
    }

    pub(crate) fn extend(&self, buckets: &BucketSet) {
        self.due.lock().extend(buckets);
    }

    /// Lists `buckets` that have returned with their rule, once the peers' earlier batches have
    /// arrived. They have no rows, so a late row would count in full although they contain some of it.
    pub(crate) fn add_restored(&self, now_ns: u64, buckets: &BucketSet) {
        let (at_ns, restored) = &mut *self.restored.lock();
        *at_ns = now_ns;
        restored.extend(buckets);
    }

    pub(crate) fn add_rescaled(&self, now_ns: u64, id: BucketId) {
        self.rescaled.lock().insert(id, now_ns);
    }

    /// Whether a peer may still count the bucket in other ticks. A comparison would then misread
    /// its usage, so that waits until all peers are sure too.
    pub fn has_new_ticks(&self, now_ns: u64, id: BucketId) -> bool {
        self.rescaled.lock().get(&id).is_some_and(|at_ns| now_ns < at_ns + SPREAD_NS)
    }

    pub(crate) fn add_cut_return(&self, id: BucketId) {
        self.cut.lock()[0].add(id);
    }

    /// Takes the buckets with a return cut before the previous call. The batches that were on their
    /// way at that time must have arrived.
    pub fn age_cut_returns(&self) -> BucketSet {
        let [newer, older] = &mut *self.cut.lock();
        std::mem::replace(older, std::mem::take(newer))
    }

    /// Takes the buckets that are due for a comparison, because their quota has changed.
    pub fn take_due(&self, now_ns: u64) -> BucketSet {
        let mut rescaled = self.rescaled.lock();
        for (id, _) in rescaled.take_if(|_, at_ns| now_ns >= *at_ns + 2 * SPREAD_NS) {
            self.add(id);
        }
        let (at_ns, restored) = &mut *self.restored.lock();
        if now_ns >= *at_ns + SPREAD_NS {
            self.extend(&std::mem::take(restored));
        }
        std::mem::take(&mut self.due.lock())
    }
}

/// A bounded set of buckets. It drains in a circle, so that new buckets cannot starve older ones.
#[derive(Debug, Default)]
pub struct BucketSet {
    rules: SortedMap<RuleNumber, RuleBuckets>,
    /// The rule at which the last drain stopped.
    last_rule: RuleNumber,
}

#[derive(Debug, Default)]
struct RuleBuckets {
    next_part: u16,
    /// The set has all buckets of this many parts, from the next one on.
    whole_parts: u16,
    /// The part and the hash of each further bucket.
    listed: SortedSet<(u16, u64)>,
}

impl BucketSet {
    /// Returns whether nothing is left to drain.
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// Adds one bucket.
    pub fn add(&mut self, id: BucketId) {
        let rule = self.rules.entry(id.rule_number).or_default();
        rule.listed.insert((part_of(id.hash), id.hash));
        if rule.listed.len() > BUCKETS_MAX {
            self.add_rule(id.rule_number);
        }
    }

    /// Adds every bucket of a rule.
    pub fn add_rule(&mut self, rule_number: u16) {
        let rule = self.rules.entry(rule_number).or_default();
        rule.whole_parts = PARTS;
        rule.listed.clear();
    }

    /// Adds the buckets of `other`.
    pub fn extend(&mut self, other: &Self) {
        for (&rule_number, rule) in &other.rules {
            rule.listed.iter().for_each(|&(_, hash)| self.add(BucketId { rule_number, hash }));
            if rule.whole_parts > 0 {
                self.add_rule(rule_number);
            }
        }
    }

    /// Removes one part of one rule after another, except for the `waiting` rules. `take` gets the
    /// part and a test for its buckets, and returns whether to go on.
    pub fn drain_while(
        &mut self,
        waiting: &SortedSet<u16>,
        mut take: impl FnMut(u16, &dyn Fn(BucketId) -> bool) -> bool,
    ) {
        let mut ready: Vec<_> =
            self.rules.keys().copied().filter(|it| !waiting.contains(it)).collect();
        ready.compact_sort_by_key(|rule_number| *rule_number <= self.last_rule);
        for rule_number in ready {
            self.last_rule = rule_number;
            let rule = self.rules.entry(rule_number).or_default();
            while let Some((part, has)) = rule.pop_part() {
                if !take(part, &|id| has(id.rule_number == rule_number, id.hash)) {
                    return;
                }
            }
            self.rules.remove(&rule_number);
        }
    }
}

impl RuleBuckets {
    /// Removes the next part that has any. Returns it, and a test for its hashes, which also gets whether
    /// the bucket has this rule. A listed one may have changed its plan since.
    fn pop_part(&mut self) -> Option<(u16, impl Fn(bool, u64) -> bool + use<>)> {
        let is_whole = self.whole_parts > 0;
        let next = self.listed.range((self.next_part, 0)..).next().or(self.listed.first());
        let part = if is_whole { self.next_part } else { next?.0 };
        self.next_part = (part + 1) % PARTS;
        self.whole_parts -= u16::from(is_whole);
        let own: SortedSet<_> = self.listed.range((part, 0)..(part + 1, 0)).copied().collect();
        for bucket in &own {
            self.listed.remove(bucket);
        }
        Some((part, move |has_rule, hash| (is_whole && has_rule) || own.contains(&(part, hash))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bucket(rule_number: u16, part: u16) -> BucketId {
        BucketId { rule_number, hash: u64::from(part) << 22 | u64::from(rule_number) }
    }

    #[test]
    fn too_many_buckets_stand_for_the_whole_rule() {
        let finds_others = |count: usize| {
            let mut buckets = BucketSet::default();
            (1..=count as u64).for_each(|hash| buckets.add(BucketId { rule_number: 0, hash }));
            assert!(buckets.rules[&0].listed.len() <= BUCKETS_MAX);
            let mut parts = 0;
            buckets.drain_while(&SortedSet::new(), |part, has| {
                parts += u16::from(has(bucket(0, part)));
                true
            });
            assert!(buckets.is_empty());
            parts
        };
        assert_eq!([BUCKETS_MAX, BUCKETS_MAX + 1].map(finds_others), [0, PARTS]);
    }

    #[test]
    fn buckets_that_keep_coming_back_starve_no_other_part_or_rule() {
        let all = [bucket(1, 5), bucket(2, 5), bucket(1, 900), bucket(2, 900), bucket(3, 5)];
        let mut buckets = BucketSet::default();
        let mut taken = Vec::<BucketId>::new();
        for _ in 0..8 {
            all.into_iter().for_each(|id| buckets.add(id));
            buckets.drain_while(&SortedSet::from([3]), |_, has| {
                taken.extend(all.into_iter().filter(|id| has(*id)));
                false
            });
        }
        assert_eq!(taken, all[..4].repeat(2));
    }

    #[test]
    fn a_cut_return_is_due_once_and_after_a_whole_period() {
        let list = RepairList::default();
        list.add_cut_return(bucket(0, 0));
        let is_due = [(); 3].map(|()| !list.age_cut_returns().is_empty());
        assert_eq!(is_due, [false, true, false]);
    }
}
