//! Knows the right usage of each key, from the answers and the faults. It never reads a node.
//!
//! The right usage of an *account* is the sum of its answers. It becomes a range in the cases of
//! "What stays approximate" in `docs/reference/accuracy.md`:
//!
//! - Every node that surely had an answer has lost its state. The answer is then *in doubt*: it may count or not.
//! - Returns overlap, and together exceed the usage. Each counts, but a bucket stops at full, so the range has
//!   the results of all their orders. A reset cancels no later usage in any order.
//! - A merge forks, while some node may lack an answer. What any one node had still counts.
//! - A unit reaches a bucket that may have its deepest debt.
//! - The caller knows another exception that the manual states, and puts the answer in doubt.

use std::ops::RangeInclusive;

/// As a set of nodes, which has a bit for each.
const ALL_NODES: u64 = u64::MAX;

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
    /// The nodes whose own usage surely has it. Only a fork leaves some, but not all.
    sure_for: u64,
    /// The part of a return that may meet a full bucket.
    cut: i64,
    /// Its units may be dropped above this usage.
    ceiling: i64,
    reset: Option<Reset>,
}

#[derive(Clone, Copy, Debug)]
struct Reset {
    /// The earlier refunds and grants that its node may have lacked. They can still cancel later usage.
    overtaken: i64,
    /// Whether an earlier reset may have cancelled the same usage.
    may_repeat: bool,
}

impl CountedAnswer {
    fn is_everywhere(&self) -> bool {
        self.held_ns.iter().all(Option::is_some)
    }

    fn is_in_doubt(&self) -> bool {
        self.sure_for != ALL_NODES
    }

    fn is_sure_at(&self, node: usize) -> bool {
        !self.is_in_doubt() && self.held_ns[node].is_some()
    }

    /// The least usage after this answer, which counts only if it `is_sure` or a return.
    fn least_after(&self, least: i64, is_sure: bool) -> i64 {
        match (is_sure, self.total) {
            (true, Some(total)) => total,
            (true, None) => (least + self.units).min(least.max(self.ceiling)),
            (false, _) => least + self.units.min(0),
        }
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
        // The node had the units that it returns, so only the returns that it lacked can have taken them.
        let overlap = self.lacked_returns(node, account, |_| true);
        let excess = -(self.least_at(node, account) + units);
        let id = self.announced(now_ns, account, units);
        self.arrived(now_ns, node, id);
        self.answer_mut(id).cut = excess.min(overlap).min(-units).max(0);
        id
    }

    /// Records that `node` has reset `account`, which has returned `units`.
    pub(super) fn reset(
        &mut self,
        now_ns: u64,
        (node, account): (usize, usize),
        units: i64,
    ) -> AnswerId {
        let overtaken = self.lacked_returns(node, account, |it| it.reset.is_none());
        let may_repeat = self.lacked_returns(node, account, |it| it.reset.is_some()) > 0;
        let id = self.answered(now_ns, (node, account), -units);
        self.answer_mut(id).reset = Some(Reset { overtaken, may_repeat });
        id
    }

    /// The units of the `wanted` returns that `node` may lack.
    fn lacked_returns(
        &self,
        node: usize,
        account: usize,
        wanted: fn(&CountedAnswer) -> bool,
    ) -> i64 {
        let lacked = self.accounts[account].iter().filter(|it| wanted(it) && !it.is_sure_at(node));
        lacked.map(|it| (-it.units).max(0)).sum()
    }

    fn answer_mut(&mut self, id: AnswerId) -> &mut CountedAnswer {
        &mut self.accounts[id.account][id.index]
    }

    /// Records `units` that some node will count, although none is known to have them yet.
    pub(super) fn announced(&mut self, now_ns: u64, account: usize, units: i64) -> AnswerId {
        let held_ns = vec![None; self.nodes];
        let answer = CountedAnswer {
            units,
            at_ns: now_ns,
            total: None,
            held_ns,
            sure_for: ALL_NODES,
            cut: 0,
            ceiling: i64::MAX,
            reset: None,
        };
        self.accounts[account].push(answer);
        AnswerId { account, index: self.accounts[account].len() - 1 }
    }

    /// Records that `node` has the answer `id`.
    pub(super) fn arrived(&mut self, now_ns: u64, node: usize, id: AnswerId) {
        self.answer_mut(id).held_ns[node].get_or_insert(now_ns);
    }

    /// Records that every node has shown the usage `total`, which ends all doubt so far.
    pub(super) fn agreed(&mut self, now_ns: u64, account: usize, total: i64) {
        let id = self.announced(now_ns, account, 0);
        let answer = self.answer_mut(id);
        answer.total = Some(total);
        answer.held_ns.fill(Some(now_ns));
    }

    /// Records that `node`, which has given the answer `id`, counts at most `units_max`.
    pub(super) fn bound(&mut self, node: usize, id: AnswerId, units_max: i64) {
        let lacked = self.lacked_returns(node, id.account, |_| true);
        self.answer_mut(id).ceiling = units_max - lacked;
    }

    /// Records that the answer `id` may count or not.
    pub(super) fn doubt(&mut self, id: AnswerId) {
        self.answer_mut(id).sure_for = 0;
    }

    pub(super) fn is_sure(&self, id: AnswerId) -> bool {
        !self.accounts[id.account][id.index].is_in_doubt()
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

    /// The same for the node that may have the least.
    pub(super) fn least_anywhere(&self, account: usize) -> i64 {
        (0..self.nodes).map(|node| self.least_at(node, account)).min().expect("there are nodes")
    }

    /// Returns the most usage of `account` that `node` can have.
    pub(super) fn most_at(&self, node: usize, account: usize) -> i64 {
        *self.usage(account, |it| it.is_sure_at(node)).end()
    }

    /// Records that `node` has lost what it learned from `since_ns` on.
    pub(super) fn lost(&mut self, node: usize, since_ns: u64) {
        for answer in self.accounts.iter_mut().flatten() {
            if answer.held_ns[node].take_if(|held_ns| *held_ns >= since_ns).is_none() {
                continue;
            }
            if answer.held_ns.iter().all(Option::is_none) {
                answer.sure_for = 0;
            } else if answer.is_in_doubt() {
                answer.sure_for &= !(1 << node);
            }
        }
    }

    /// A fork keeps the larger usage of its sides. It undoes no reset, but cannot tell which usage two of
    /// them had in common.
    pub(super) fn forked(&mut self) {
        for answer in self.accounts.iter_mut().flatten() {
            if !answer.is_everywhere() && answer.reset.is_none_or(|it| it.may_repeat) {
                let holders = (0..self.nodes).filter(|node| answer.held_ns[*node].is_some());
                answer.sure_for &= holders.map(|node| 1_u64 << node).sum::<u64>();
            }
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
        let (least, most) = self.usage(account, |it| !it.is_in_doubt()).into_inner();
        let sides = (0..self.nodes).map(|node| self.least_of_side(node, account));
        sides.fold(least, i64::max).max(0)..=most.max(0)
    }

    /// The least usage that `node` brings through its forks. Each reset comes off in full, because the
    /// other side has discarded the batches that would show which units it meant.
    fn least_of_side(&self, node: usize, account: usize) -> i64 {
        let answers = self.accounts[account].iter();
        answers.fold(0, |least, it| it.least_after(least, it.sure_for & (1 << node) != 0))
    }

    /// The least and the most usage, if only the answers that are `sure` must count.
    fn usage(&self, account: usize, sure: impl Fn(&CountedAnswer) -> bool) -> RangeInclusive<i64> {
        let (mut least, mut most) = (0_i64, 0);
        for answer in &self.accounts[account] {
            let is_sure = sure(answer);
            let reset = answer.reset.filter(|_| !answer.is_in_doubt());
            let floor = reset.map_or(i64::MIN, |it| least.min(0) - it.overtaken);
            least = answer.least_after(least, is_sure).max(floor);
            most = match (is_sure, answer.total) {
                (true, Some(total)) => total,
                (true, None) => most + answer.units + answer.cut,
                (false, _) => most + answer.units.max(0),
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
    fn returns_that_overlap_all_count_as_far_as_there_is_usage() {
        let mut oracle = UsageOracle::new(2, 1);
        oracle.answered(1, (0, 0), 10);
        oracle.spread(2);
        oracle.answered(3, (0, 0), -1);
        oracle.answered(4, (0, 0), -2);
        assert_eq!(oracle.right(0), 7..=7);
        oracle.answered(5, (1, 0), -4);
        assert_eq!(oracle.right(0), 3..=3);
        oracle.answered(6, (1, 0), -4);
        assert_eq!(oracle.right(0), 0..=0);
        // The last return may reach the first node before or after this usage.
        oracle.answered(7, (0, 0), 5);
        assert_eq!(oracle.right(0), 4..=5);
    }

    #[test]
    fn of_a_grant_and_a_reset_that_overlap_only_the_grant_can_cancel_later_usage() {
        let mut oracle = UsageOracle::new(2, 1);
        oracle.answered(1, (0, 0), 10);
        oracle.spread(2);
        oracle.answered(3, (0, 0), -4);
        oracle.reset(4, (1, 0), 10);
        oracle.answered(5, (1, 0), 7);
        assert_eq!(oracle.right(0), 3..=7);
    }

    #[test]
    fn a_fork_keeps_the_larger_side_for_as_long_as_its_node_does() {
        let mut oracle = UsageOracle::new(2, 1);
        oracle.answered(1, (0, 0), 10);
        oracle.spread(2);
        oracle.answered(3, (0, 0), 5);
        oracle.answered(4, (1, 0), 3);
        oracle.forked();
        oracle.spread(5);
        assert_eq!(oracle.right(0), 15..=18);
        oracle.lost(0, 3);
        assert_eq!(oracle.right(0), 13..=18);
    }

    #[test]
    fn only_the_units_above_a_bound_may_be_dropped() {
        let mut oracle = UsageOracle::new(2, 1);
        let lost = oracle.answered(1, (1, 0), 9);
        oracle.doubt(lost);
        for now_ns in 2..14 {
            let answer = oracle.answered(now_ns, (0, 0), 1);
            oracle.bound(0, answer, 10);
        }
        assert_eq!(oracle.right(0), 10..=21);
    }
}
