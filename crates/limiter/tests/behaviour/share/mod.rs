//! Tests replication by passing deltas between limiters, without a network.

mod counts;
mod deferred;
mod merges;
mod overdrafts;
mod partitions;
mod quotas;
mod replication;
mod reservations;
mod rows;
mod scarcity;
mod tallies;

use limiter::internals::{
    BucketId, Delta, Members, Sender, ShareConfig, View, ViewMember, member_id,
};
use limiter::{Answer, Decision, Limit, Limiter, Plan, Quota, Request, StoreConfig, Unmatched};

use crate::support::MS;

/// Names of the members, in the order of their indices on every node.
const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];
/// A cursor and bound that cover the whole store.
pub(crate) const ALL: (limiter::internals::StorePart, usize) =
    (limiter::internals::StorePart::START, usize::MAX);
/// The sync interval.
pub(crate) const INTERVAL: u64 = 200 * MS;

/// Members whose sync rounds the test triggers.
struct Group {
    nodes: Vec<Limiter>,
}

impl Group {
    /// `n` members that enforce `limit` together.
    fn of(n: u8, limit: &Limit) -> Self {
        Self::of_all(n, std::slice::from_ref(limit))
    }

    fn of_all(n: u8, limits: &[Limit]) -> Self {
        Self::with_memory(n, limits, 1 << 20)
    }

    fn with_memory(n: u8, limits: &[Limit], memory_bytes: u64) -> Self {
        Self::with_plan(
            n,
            || Plan::compile(limits.to_vec(), Unmatched::Allow).unwrap(),
            memory_bytes,
        )
    }

    fn with_plan(n: u8, plan: impl Fn() -> Plan, memory_bytes: u64) -> Self {
        let everyone: Members = (0..n).collect();
        let node = |me| {
            let store = StoreConfig::new(memory_bytes, [5; 16]);
            let view = view(n, me, everyone);
            Limiter::new_member(plan(), store, ShareConfig { sync_interval_ns: INTERVAL, view })
        };
        Self { nodes: (0..n).map(node).collect() }
    }

    fn sharing(n: u8, quota: Quota) -> Self {
        Self::of(n, &Limit::new("l", quota))
    }

    /// Collects the deltas of node `at` for a sync round.
    fn due(&self, at: usize, now_ns: u64) -> Vec<Delta> {
        let mut deltas = Vec::new();
        self.nodes[at].replica().collect_due(now_ns, false, ALL, &mut deltas);
        deltas
    }

    /// Delivers `deltas` of node `from` to its peers and acknowledges them. Peers first publish
    /// their own usage where required. Returns the acknowledged buckets.
    fn deliver(&self, from: usize, now_ns: u64, deltas: &[Delta]) -> Vec<BucketId> {
        for to in (0..self.nodes.len()).filter(|to| *to != from) {
            let mut publish = Vec::new();
            self.nodes[to].replica().receive(now_ns, deltas, sender(from), &mut publish);
            let mut forced = Vec::new();
            self.nodes[to].replica().collect_forced(now_ns, &publish, &mut forced);
            if !forced.is_empty() {
                self.deliver(to, now_ns, &forced);
            }
        }

        self.nodes[from].replica().acknowledged(now_ns, deltas);
        deltas.iter().map(|delta| delta.bucket).collect()
    }

    /// Runs a sync round on every node.
    fn sync_round(&self, now_ns: u64) {
        for at in 0..self.nodes.len() {
            let deltas = self.due(at, now_ns);
            self.deliver(at, now_ns, &deltas);
        }
    }

    /// Each node's `remaining` for `key`.
    fn left(&self, now_ns: u64, key: &str) -> Vec<u64> {
        let peek = Request::check(b"", key.as_bytes()).with_cost(0);
        let left = |node: &Limiter| node.decide(now_ns, &peek).unwrap().verdict.remaining.unwrap();
        self.nodes.iter().map(left).collect()
    }

    /// How many of `calls` checks of `key` at node `at` pass.
    fn passes(&self, at: usize, now_ns: u64, key: &str, calls: usize) -> usize {
        crate::support::passes(&self.nodes[at], now_ns, key, calls)
    }

    /// Partitions the members into the disjoint `groups`.
    fn regroup(&self, now_ns: u64, groups: &[Members]) {
        let n = u8::try_from(self.nodes.len()).unwrap();
        for me in 0..n {
            let group = *groups.iter().find(|group| group.contains(me)).unwrap();
            let view = view(n, me, group);
            let loss = limiter::internals::Loss {
                view: &view,
                age_ns_max: u64::MAX,
                fold: &[],
                unknown: &[],
            };
            self.nodes[usize::from(me)].replica().lose(now_ns, &loss);
        }
    }
}

pub(crate) fn sender(index: usize) -> Sender {
    Sender { index: u8::try_from(index).unwrap(), is_calm: false, adds_usage: true }
}

pub(crate) fn view(n: u8, me: u8, reachable: Members) -> View {
    let member = |index: u8| ViewMember { index, id: Some(member_id(NAMES[usize::from(index)])) };
    View { members: (0..n).map(member).collect(), me, reachable, isolated: false }
}

fn decided(answer: Answer<'_>) -> Decision<'_> {
    match answer {
        Answer::Decided(decision) => decision,
        Answer::Held(ticket) => panic!("deferred: {ticket:?}"),
    }
}

fn deferred(answer: Answer<'_>) -> limiter::Ticket {
    match answer {
        Answer::Held(ticket) => ticket,
        Answer::Decided(decision) => panic!("decided: {decision:?}"),
    }
}
