//! Knows the right usage of each key, from the answers and the faults. It never reads a node.
//!
//! The right usage is the sum of all answers. It becomes a range in four cases:
//!
//! - Every node that surely had an answer has lost its state.
//! - Two returns overlap, so that both may cancel the same usage.
//! - A merge forks, while some node may lack an answer.
//! - A level returns one unit, although it may have been full: it rounds any fraction up.

use std::ops::RangeInclusive;

#[derive(Debug)]
pub(super) struct UsageOracle {
    nodes: usize,
    keys: Vec<Vec<CountedAnswer>>,
}

#[derive(Debug)]
struct CountedAnswer {
    /// Negative for a return.
    units: i64,
    /// Since when each node surely has it.
    held_ns: Vec<Option<u64>>,
    is_in_doubt: bool,
}

impl CountedAnswer {
    fn is_everywhere(&self) -> bool {
        self.held_ns.iter().all(Option::is_some)
    }
}

impl UsageOracle {
    pub(super) fn new(nodes: usize, keys: usize) -> Self {
        Self { nodes, keys: (0..keys).map(|_| Vec::new()).collect() }
    }

    /// Records that `node` has admitted `units` of `key`, or returned them if they are negative.
    pub(super) fn answered(&mut self, now_ns: u64, (node, key): (usize, usize), units: i64) {
        let mut is_in_doubt = false;
        for other in self.keys[key].iter_mut().filter(|it| units < 0 && it.units < 0) {
            if other.held_ns[node].is_none() {
                (other.is_in_doubt, is_in_doubt) = (true, true);
            }
        }
        let held_ns = (0..self.nodes).map(|it| (it == node).then_some(now_ns)).collect();
        self.keys[key].push(CountedAnswer { units, held_ns, is_in_doubt });
    }

    /// Records that the last return of `key` may have cancelled only a fraction of a unit.
    pub(super) fn rounded_up(&mut self, key: usize) {
        self.keys[key].last_mut().expect("the key has an answer").is_in_doubt = true;
    }

    /// Returns whether `node` surely has every return of `key`.
    pub(super) fn has_returns(&self, node: usize, key: usize) -> bool {
        self.keys[key].iter().all(|it| it.units > 0 || it.held_ns[node].is_some())
    }

    /// Returns the least usage of `key` that `node` can have.
    pub(super) fn least_at(&self, node: usize, key: usize) -> i64 {
        let counts =
            |it: &&CountedAnswer| it.units < 0 || (!it.is_in_doubt && it.held_ns[node].is_some());
        self.keys[key].iter().filter(counts).map(|it| it.units).sum()
    }

    /// Records that `node` has lost what it learned from `since_ns` on.
    pub(super) fn lost(&mut self, node: usize, since_ns: u64) {
        for answer in self.keys.iter_mut().flatten() {
            answer.held_ns[node].take_if(|held_ns| *held_ns >= since_ns);
            answer.is_in_doubt |= answer.held_ns.iter().all(Option::is_none);
        }
    }

    pub(super) fn forked(&mut self) {
        self.keys.iter_mut().flatten().for_each(|it| it.is_in_doubt |= !it.is_everywhere());
    }

    /// Records that all nodes have had the time to learn every answer.
    pub(super) fn spread(&mut self, now_ns: u64) {
        let places = self.keys.iter_mut().flatten().flat_map(|answer| &mut answer.held_ns);
        places.for_each(|held_ns| *held_ns = held_ns.or(Some(now_ns)));
    }

    pub(super) fn right(&self, key: usize) -> RangeInclusive<i64> {
        let sum = |counts: fn(&CountedAnswer) -> bool| {
            self.keys[key].iter().filter(|it| counts(it)).map(|it| it.units).sum::<i64>().max(0)
        };
        sum(|it| !it.is_in_doubt || it.units < 0)..=sum(|it| !it.is_in_doubt || it.units > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_in_doubt_once_its_last_holder_has_lost_it() {
        let mut oracle = UsageOracle::new(2, 1);
        oracle.answered(1, (0, 0), 10);
        oracle.spread(2);
        oracle.answered(3, (0, 0), 5);
        oracle.lost(0, 4);
        assert_eq!(oracle.right(0), 15..=15);
        oracle.lost(0, 0);
        assert_eq!(oracle.right(0), 10..=15);
        oracle.lost(1, 2);
        assert_eq!(oracle.right(0), 0..=15);
    }

    #[test]
    fn only_returns_that_overlap_are_in_doubt() {
        let mut oracle = UsageOracle::new(2, 1);
        oracle.answered(1, (0, 0), 10);
        oracle.spread(2);
        oracle.answered(3, (0, 0), -1);
        oracle.answered(4, (0, 0), -2);
        assert_eq!(oracle.right(0), 7..=7);
        oracle.answered(5, (1, 0), -4);
        assert_eq!(oracle.right(0), 3..=10);
    }
}
