//! Levels that differ after trouble come together.
//!
//! What cannot be known for certain counts twice rather than not at all. Where that may have happened, the
//! node knows it: once everybody is back and calm, it takes the counts anew. Everybody else tells the
//! levels of the buckets that are not full, once after each change of who is reached: the lower of two
//! levels stays, since that lets nothing through that should not be.
//!
//! Only buckets that are at rest on both nodes compare, since everything spent has arrived then. The others
//! are tried again.

use std::collections::BTreeMap;

use limiter::{Bucket, Delta, StorePart};
use wire::peer::BATCH_DELTAS_MAX;

use crate::config::{MS, SECOND};
use crate::flush::CALM_NS;
use crate::node::Node;
use crate::output::Channel;

/// Time between two parts of a comparison.
const STEP_NS: u64 = 200 * MS;
/// Levels in one part: 20,000 in a second, which take 400 kB to each peer.
const LEVELS_MAX: usize = 4_096;
/// A bucket is at rest when nothing of it came for so long: whoever spent it then has told everybody, or
/// has lost somebody.
const REST_NS: u64 = SECOND;
/// Time between two looks at the buckets that were not at rest.
const AGAIN_NS: u64 = SECOND;
/// Most buckets that wait to be at rest. What finds no room is compared after the next change.
const WAITING_MAX: usize = 65_536;
/// A bucket is looked at so often. One that is spent without a pause all that time tells its level beside
/// its spends.
const LOOKS_MAX: u8 = 60;
/// Nodes that take the counts anew do so one after the other, by their names: in doubt all at once, they
/// would have nobody to take them from.
const TURN_NS: u64 = 250 * MS;

/// How far this node has told its levels.
#[derive(Debug, Default)]
pub(crate) struct Comparison {
    /// The change of who is reached that it comes after.
    changed_ns: u64,
    /// Where the next part begins; none: all is told.
    from: Option<StorePart>,
    /// Buckets that were not at rest, and how often they were looked at.
    waiting: BTreeMap<Bucket, u8>,
    step_ns: u64,
    again_ns: u64,
    /// When a peer last reported a reset or grant of a bucket. Other peers may not have heard of it, and their
    /// levels are lower for that: the bucket does not compare until they have.
    given_ns: BTreeMap<Bucket, u64>,
    /// When `given_ns` last had no room. That holds back every bucket.
    overflowed_ns: Option<u64>,
}

impl Comparison {
    /// A peer reported that an operator gave units of `bucket` back.
    pub(crate) fn note_given(&mut self, now_ns: u64, bucket: Bucket) {
        if self.given_ns.len() < WAITING_MAX {
            self.given_ns.insert(bucket, now_ns);
        } else {
            self.overflowed_ns = Some(now_ns);
        }
    }

    fn is_given_lately(&self, now_ns: u64, bucket: Bucket) -> bool {
        let given_ns = self.given_ns.get(&bucket).copied().max(self.overflowed_ns);
        given_ns.is_some_and(|at_ns| now_ns.saturating_sub(at_ns) < REST_NS)
    }

    fn wait(&mut self, bucket: Bucket) {
        if self.waiting.len() < WAITING_MAX {
            self.waiting.entry(bucket).or_default();
        }
    }
}

/// Takes the levels that a peer tells to be compared out of the `deltas` of a batch: nothing was spent there.
pub(crate) fn take_levels(deltas: &mut Vec<Delta>) -> Vec<Delta> {
    let is_level = |delta: &mut Delta| {
        delta.spent == 0 && delta.demand == 0 && delta.reserved.is_none() && delta.level.is_some()
    };
    deltas.extract_if(.., is_level).collect()
}

impl Node {
    /// Tells the next levels, or takes the counts anew, where it is time.
    pub(crate) fn step_comparison(&mut self, now_ns: u64) {
        if now_ns < self.comparison.step_ns || !self.is_synced() || self.leaving.is_some() {
            return;
        }
        self.comparison.step_ns = now_ns + STEP_NS;
        self.comparison.given_ns.retain(|_, at_ns| now_ns.saturating_sub(*at_ns) < REST_NS);
        if !self.table.is_whole() || self.table.size() == 1 {
            return;
        }
        if self.is_in_doubt {
            let names = self.table.names();
            let turn = names.iter().filter(|name| **name < self.config.node).count() as u64;
            if now_ns.saturating_sub(self.changed_ns) > CALM_NS + turn * TURN_NS {
                self.take_anew(now_ns);
            }
            return;
        }
        if !self.is_calm(now_ns) {
            return;
        }
        let comparison = &mut self.comparison;
        if comparison.changed_ns != self.changed_ns {
            comparison.changed_ns = self.changed_ns;
            comparison.from = Some(StorePart::START);
        }
        let (mut levels, mut moving) = (Vec::new(), Vec::new());
        if let Some(from) = comparison.from {
            comparison.from =
                self.limiter.levels(now_ns, from, LEVELS_MAX, &mut levels, &mut moving);
        } else if now_ns >= comparison.again_ns {
            comparison.again_ns = now_ns + AGAIN_NS;
            self.limiter.take_differing(&mut moving);
            moving.drain(..).for_each(|bucket| comparison.wait(bucket));
            comparison.waiting.retain(|_, looks| {
                *looks += 1;
                *looks <= LOOKS_MAX
            });
            let waiting: Vec<_> = comparison.waiting.keys().copied().collect();
            self.limiter.levels_of(now_ns, &waiting, &mut levels);
        }
        moving.into_iter().for_each(|bucket| comparison.wait(bucket));
        if levels.is_empty() {
            return;
        }
        let spent = self.received.spent_since(now_ns.saturating_sub(REST_NS));
        levels.retain(|level| {
            let is_moving =
                spent.contains(&level.bucket) || comparison.is_given_lately(now_ns, level.bucket);
            if is_moving {
                comparison.wait(level.bucket);
            } else {
                comparison.waiting.remove(&level.bucket);
            }
            !is_moving
        });
        self.tell_levels(now_ns, &levels);
    }

    /// A peer told its `levels`.
    pub(crate) fn compare(&mut self, now_ns: u64, levels: &[Delta]) {
        if levels.is_empty() {
            return;
        }
        if !self.table.is_whole() || !self.is_calm(now_ns) {
            // The peer sends its levels once. It repeats a lower one when it sees this node's.
            return levels.iter().for_each(|level| self.comparison.wait(level.bucket));
        }
        let spent = self.received.spent_since(now_ns.saturating_sub(REST_NS));
        let (moving, resting): (Vec<&Delta>, Vec<&Delta>) = levels.iter().partition(|level| {
            spent.contains(&level.bucket) || self.comparison.is_given_lately(now_ns, level.bucket)
        });
        let mut waiting: Vec<_> = moving.iter().map(|level: &&Delta| level.bucket).collect();
        self.limiter.compare(now_ns, &resting, &mut waiting);
        waiting.into_iter().for_each(|bucket| self.comparison.wait(bucket));
    }

    /// Sends `levels` to every peer: a batch in which nothing is spent, and which closes nothing.
    fn tell_levels(&mut self, now_ns: u64, levels: &[Delta]) {
        let links: Vec<_> = self.table.links().map(|(_, link)| link.id).collect();
        for told in levels.chunks(BATCH_DELTAS_MAX) {
            let terms = self.terms_of(now_ns, told.iter().map(|level| level.bucket));
            for link in &links {
                self.send_terms(*link, Channel::Ordered, &terms);
            }
            self.send_batch(now_ns, told);
            self.log.push(self.next_seq, Vec::new(), now_ns, false);
            self.next_seq += 1;
            self.upto = self.next_seq;
            self.counts.batches_sent += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use limiter::When;

    use super::*;

    #[test]
    fn so_many_buckets_wait_to_be_at_rest_and_no_more() {
        let mut comparison = Comparison::default();
        for hash in 0..=WAITING_MAX as u64 {
            comparison.wait(Bucket { slot: 0, hash });
        }
        assert_eq!(comparison.waiting.len(), WAITING_MAX);
    }

    #[test]
    fn a_reset_holds_back_its_own_bucket_and_too_many_hold_back_all() {
        let mut comparison = Comparison::default();
        let bucket = |hash| Bucket { slot: 0, hash };
        (1..=WAITING_MAX as u64).for_each(|hash| comparison.note_given(0, bucket(hash)));
        assert_eq!([0, 1].map(|hash| comparison.is_given_lately(0, bucket(hash))), [false, true]);
        comparison.note_given(0, bucket(u64::MAX));
        assert_eq!([0, REST_NS].map(|ns| comparison.is_given_lately(ns, bucket(0))), [true, false]);
    }

    #[test]
    fn only_a_delta_that_says_nothing_but_a_level_is_compared() {
        let bucket = Bucket { slot: 0, hash: 1 };
        let (level, when) = (Some(5), When::Untimed);
        let told = Delta { bucket, spent: 0, demand: 0, shift: 0, reserved: None, level, when };
        let spends = [
            Delta { spent: 1, ..told },
            Delta { demand: 1, ..told },
            Delta { reserved: Some(0), ..told },
            Delta { level: None, ..told },
        ];
        let mut deltas = spends.to_vec();
        deltas.insert(2, told);
        assert_eq!(take_levels(&mut deltas), [told]);
        assert_eq!(deltas, spends);
    }
}
