//! Adds up what the clients were granted, and compares each node's usage with that.

use std::collections::BTreeMap;
use std::time::Duration;

use limiter::Op;
use testkit::time::PATIENCE;
use testkit::{Listener, Node, Stopwatch, pause};

use super::clients::{Caller, Exchange, UNITS, ask};

/// The right usage of one caller's keys, which do not refill.
pub(super) struct Ledger {
    caller: Caller,
    right: BTreeMap<u64, RightUsage>,
    /// The keys that were used since the last audit.
    recent: Vec<u64>,
}

#[derive(Clone, Copy, Default)]
struct RightUsage {
    least: u64,
    most: u64,
}

impl Ledger {
    /// Spends one unit of each of the first `keys` keys, at 25,000 keys a second or less.
    pub(super) fn load(caller: Caller, keys: u64, nodes: &[Node]) -> Self {
        let keys: Vec<_> = (0..keys).collect();
        for (keys, node) in keys.chunks(wire::CHECKS_MAX).zip(nodes.iter().cycle()) {
            let frame = caller.frame(Op::Debit, keys);
            ask(&mut node.client(Listener::Stream), &frame, |_| ()).expect("an answer");
            pause(Duration::from_millis(10));
        }
        let right = keys.iter().map(|key| (*key, RightUsage { least: 1, most: 1 })).collect();
        Self { caller, right, recent: Vec::new() }
    }

    /// Books the checks of this ledger's caller. A node that `is_killed` may lose what it has
    /// granted. No check may count twice, and no denied one at all.
    pub(super) fn add(&mut self, exchanges: &[Exchange], is_killed: bool) {
        for exchange in exchanges.iter().filter(|it| it.caller == self.caller) {
            for (index, key) in exchange.keys.iter().enumerate() {
                let passed = exchange.passed.as_ref().map(|it| it[index]);
                let right = self.right.entry(*key).or_default();
                right.least += u64::from(passed == Some(true) && !is_killed);
                right.most += u64::from(passed != Some(false));
            }
            self.recent.extend(&exchange.keys);
        }
    }

    pub(super) fn audit_recent(&mut self, nodes: &[Node]) -> Result<(), String> {
        let mut keys = std::mem::take(&mut self.recent);
        keys.sort_unstable();
        keys.dedup();
        self.audit(nodes, &keys)
    }

    pub(super) fn audit_all(&self, nodes: &[Node]) -> Result<(), String> {
        self.audit(nodes, &self.right.keys().copied().collect::<Vec<_>>())
    }

    /// Reads wrong keys again for a while, because usage takes time.
    fn audit(&self, nodes: &[Node], keys: &[u64]) -> Result<(), String> {
        let mut wrong = self.find_wrong(nodes, keys);
        let clock = Stopwatch::start();
        while !wrong.is_empty() && clock.elapsed() < 2 * PATIENCE {
            pause(Duration::from_millis(250));
            wrong = self.find_wrong(nodes, &wrong.into_keys().collect::<Vec<_>>());
        }
        let Some((key, used)) = wrong.first_key_value() else { return Ok(()) };
        let above = wrong.iter().filter(|it| it.1.iter().any(|used| *used > self.right[it.0].most));
        let above = above.count();
        let RightUsage { least, most } = self.right[key];
        Err(format!(
            "{above} {:?} keys count too much and {} too little; key {key} has used {used:?}, \
             and right is {least} to {most}",
            self.caller,
            wrong.len() - above
        ))
    }

    /// Returns each node's usage of those `keys` that some node has wrong.
    fn find_wrong(&self, nodes: &[Node], keys: &[u64]) -> BTreeMap<u64, Vec<u64>> {
        let mut clients: Vec<_> = nodes.iter().map(|it| it.client(Listener::Stream)).collect();
        let mut wrong = BTreeMap::new();
        for keys in keys.chunks(wire::CHECKS_MAX) {
            let frame = self.caller.frame(Op::Peek, keys);
            let peek = |client| ask(client, &frame, |it| UNITS - it.remaining.expect("a count"));
            let by_node: Vec<_> =
                clients.iter_mut().map(peek).collect::<Option<_>>().expect("an answer");
            for (index, key) in keys.iter().enumerate() {
                let RightUsage { least, most } = self.right[key];
                let used = || by_node.iter().map(|it| it[index]);
                if used().any(|it| !(least..=most).contains(&it)) {
                    wrong.insert(*key, used().collect());
                }
            }
        }
        wrong
    }
}
