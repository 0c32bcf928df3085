//! Knows the right usage of each key, from the answers and the faults. It never reads a node.
//!
//! The right usage of an *account* is the sum of its answers. It becomes a range in the cases of
//! "What stays approximate" in `docs/reference/accuracy.md`:
//!
//! - Every node that surely had an answer has lost its state.
//! - A refund or grant overlaps a reset, or other returns that may empty the bucket. Their order then matters.
//! - Two resets overlap. They cancel what either node surely had, and never any later usage.
//! - A merge forks, while some node may lack an answer.
//! - The caller knows another exception that the manual states, and puts the answer in doubt.

use std::ops::RangeInclusive;

#[derive(Debug)]
pub(super) struct UsageOracle {
    nodes: usize,
    accounts: Vec<Vec<CountedAnswer>>,
}

/// Names an answer. One without units marks an event, such as the start of a block.
#[derive(Clone, Copy, Debug)]
pub(super) struct AnswerId {
    account: usize,
    index: usize,
}

#[derive(Debug)]
struct CountedAnswer {
    /// Negative for a return.
    units: i64,
    at_ns: u64,
    /// Present if all nodes have shown this usage then. It stands for all earlier answers.
    total: Option<i64>,
    /// Since when each node surely has it.
    held_ns: Vec<Option<u64>>,
    is_in_doubt: bool,
    reset: Option<Reset>,
}

#[derive(Clone, Copy, Debug)]
struct Reset {
    /// The earlier usage that its node may have lacked.
    unseen: i64,
    /// Whether an earlier reset may have cancelled the same usage.
    may_repeat: bool,
}

impl CountedAnswer {
    fn is_everywhere(&self) -> bool {
        self.held_ns.iter().all(Option::is_some)
    }

    fn is_settled(&self) -> bool {
        !self.is_in_doubt && self.is_everywhere()
    }

    fn is_sure_at(&self, node: usize) -> bool {
        !self.is_in_doubt && self.held_ns[node].is_some()
    }
}

impl UsageOracle {
    pub(super) fn new(nodes: usize, accounts: usize) -> Self {
        Self { nodes, accounts: (0..accounts).map(|_| Vec::new()).collect() }
    }

    /// Records that `node` has admitted `units` of `account`, or returned them if they are negative.
    pub(super) fn answered(
        &mut self,
        now_ns: u64,
        (node, account): (usize, usize),
        units: i64,
    ) -> AnswerId {
        self.record(now_ns, (node, account), units, None)
    }

    /// Records that `node` has reset `account`, which has returned `units`.
    pub(super) fn reset(
        &mut self,
        now_ns: u64,
        (node, account): (usize, usize),
        units: i64,
    ) -> AnswerId {
        let lacked = || self.accounts[account].iter().filter(|it| !it.is_sure_at(node));
        let unseen = lacked().map(|it| it.units.max(0)).sum();
        let may_repeat = lacked().any(|it| it.reset.is_some());
        self.record(now_ns, (node, account), -units, Some(Reset { unseen, may_repeat }))
    }

    fn record(
        &mut self,
        now_ns: u64,
        (node, account): (usize, usize),
        units: i64,
        reset: Option<Reset>,
    ) -> AnswerId {
        let mut is_in_doubt = false;
        let may_clip =
            units < 0 && self.usage(account, CountedAnswer::is_settled).start() + units < 0;
        for other in self.accounts[account].iter_mut().filter(|it| units < 0 && it.units < 0) {
            let has_order = match (reset, other.reset) {
                (Some(_), Some(_)) => false,
                (None, None) => may_clip,
                _ => true,
            };
            if other.held_ns[node].is_none() && has_order {
                (other.is_in_doubt, is_in_doubt) = (true, true);
            }
        }
        let id = self.announced(now_ns, account, units);
        let answer = &mut self.accounts[account][id.index];
        answer.held_ns[node] = Some(now_ns);
        answer.is_in_doubt = is_in_doubt;
        answer.reset = reset;
        id
    }

    /// Records `units` that some node will count, although none is known to have them yet.
    pub(super) fn announced(&mut self, now_ns: u64, account: usize, units: i64) -> AnswerId {
        let held_ns = vec![None; self.nodes];
        let answer = CountedAnswer {
            units,
            at_ns: now_ns,
            total: None,
            held_ns,
            is_in_doubt: false,
            reset: None,
        };
        self.accounts[account].push(answer);
        AnswerId { account, index: self.accounts[account].len() - 1 }
    }

    /// Records that every node has shown the usage `total`, which ends all doubt so far.
    pub(super) fn agreed(&mut self, now_ns: u64, account: usize, total: i64) {
        let held_ns = vec![Some(now_ns); self.nodes];
        let total = Some(total);
        self.accounts[account].push(CountedAnswer {
            units: 0,
            at_ns: now_ns,
            total,
            held_ns,
            is_in_doubt: false,
            reset: None,
        });
    }

    /// Records that the answer `id` may count or not.
    pub(super) fn doubt(&mut self, id: AnswerId) {
        self.accounts[id.account][id.index].is_in_doubt = true;
    }

    /// The same for the usage of `account` that some node may lack.
    pub(super) fn doubt_unspread_usage(&mut self, account: usize) {
        for answer in self.accounts[account].iter_mut().filter(|it| it.units > 0) {
            answer.is_in_doubt |= !answer.is_everywhere();
        }
    }

    pub(super) fn is_sure(&self, id: AnswerId) -> bool {
        !self.accounts[id.account][id.index].is_in_doubt
    }

    pub(super) fn is_everywhere(&self, id: AnswerId) -> bool {
        self.accounts[id.account][id.index].is_everywhere()
    }

    /// Returns whether the answer `id` counts at `node` beyond doubt.
    pub(super) fn is_sure_at(&self, node: usize, id: AnswerId) -> bool {
        self.accounts[id.account][id.index].is_sure_at(node)
    }

    /// Returns whether `node` surely has every return of `account`.
    pub(super) fn has_returns(&self, node: usize, account: usize) -> bool {
        self.accounts[account].iter().all(|it| it.units >= 0 || it.held_ns[node].is_some())
    }

    /// Returns the least usage of `account` that `node` can have.
    pub(super) fn least_at(&self, node: usize, account: usize) -> i64 {
        *self.usage(account, |it| it.is_sure_at(node)).start()
    }

    /// Returns the most usage of `account` that `node` can have.
    pub(super) fn most_at(&self, node: usize, account: usize) -> i64 {
        *self.usage(account, |it| it.is_sure_at(node)).end()
    }

    /// Records that `node` has lost what it learned from `since_ns` on.
    pub(super) fn lost(&mut self, node: usize, since_ns: u64) {
        (0..self.accounts.len()).for_each(|account| self.lost_in(account, node, since_ns));
    }

    /// The same for one account.
    pub(super) fn lost_in(&mut self, account: usize, node: usize, since_ns: u64) {
        for answer in &mut self.accounts[account] {
            answer.held_ns[node].take_if(|held_ns| *held_ns >= since_ns);
            answer.is_in_doubt |= answer.held_ns.iter().all(Option::is_none);
        }
    }

    /// A fork undoes no reset, but cannot tell which usage two of them had in common.
    pub(super) fn forked(&mut self) {
        for answer in self.accounts.iter_mut().flatten().filter(|it| !it.is_everywhere()) {
            answer.is_in_doubt |= answer.reset.is_none_or(|it| it.may_repeat);
        }
    }

    /// Records that all nodes have had the time to learn every answer.
    pub(super) fn spread(&mut self, now_ns: u64) {
        self.spread_until(now_ns, now_ns);
    }

    /// The same for the answers up to `until_ns`.
    pub(super) fn spread_until(&mut self, now_ns: u64, until_ns: u64) {
        let answers = self.accounts.iter_mut().flatten().filter(|it| it.at_ns <= until_ns);
        let places = answers.flat_map(|answer| &mut answer.held_ns);
        places.for_each(|held_ns| *held_ns = held_ns.or(Some(now_ns)));
    }

    pub(super) fn right(&self, account: usize) -> RangeInclusive<i64> {
        let usage = self.usage(account, |it| !it.is_in_doubt);
        0.max(*usage.start())..=0.max(*usage.end())
    }

    /// The least and the most usage, if only the answers that are `sure` must count.
    fn usage(&self, account: usize, sure: impl Fn(&CountedAnswer) -> bool) -> RangeInclusive<i64> {
        let (mut least, mut most) = (0, 0);
        for answer in &self.accounts[account] {
            let CountedAnswer { units, total, reset, is_in_doubt, .. } = *answer;
            (least, most) = match (sure(answer), total, reset.filter(|_| !is_in_doubt)) {
                (true, Some(total), _) => (total, total),
                (is_sure, _, Some(Reset { unseen, may_repeat })) => {
                    let left = if may_repeat { most.min(unseen) } else { most + units };
                    ((least + units).max(least.min(0)), if is_sure { left } else { most })
                }
                (true, None, None) => (least + units, most + units),
                (false, _, None) => (least + units.min(0), most + units.max(0)),
            };
        }
        least..=most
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
    fn an_agreed_usage_ends_the_doubt_for_as_long_as_a_node_has_it() {
        let mut oracle = UsageOracle::new(2, 1);
        oracle.answered(1, (0, 0), 10);
        oracle.lost(0, 0);
        oracle.agreed(2, 0, 10);
        oracle.lost(0, 2);
        assert_eq!((oracle.right(0), oracle.least_at(0, 0)), (10..=10, 0));
        oracle.lost(1, 2);
        assert_eq!(oracle.right(0), 0..=10);
    }

    #[test]
    fn two_resets_of_the_same_usage_are_one() {
        let mut oracle = UsageOracle::new(2, 1);
        oracle.answered(1, (0, 0), 10);
        oracle.spread(2);
        oracle.reset(3, (0, 0), 10);
        oracle.reset(4, (1, 0), 10);
        oracle.answered(5, (1, 0), 3);
        assert_eq!(oracle.right(0), 3..=3);
    }

    #[test]
    fn returns_that_overlap_are_in_doubt_only_if_they_exceed_the_usage() {
        let mut oracle = UsageOracle::new(2, 1);
        oracle.answered(1, (0, 0), 10);
        oracle.spread(2);
        oracle.answered(3, (0, 0), -1);
        oracle.answered(4, (0, 0), -2);
        assert_eq!(oracle.right(0), 7..=7);
        oracle.answered(5, (1, 0), -4);
        assert_eq!(oracle.right(0), 3..=3);
        oracle.answered(6, (1, 0), -4);
        assert_eq!(oracle.right(0), 0..=6);
    }
}
