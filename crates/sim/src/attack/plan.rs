//! The description of an attack: one limit, a schedule of requests, and faults.

use compact::CompactSort;
use limiter::internals::Leeway;

use crate::clock::{MS, SECOND};
use crate::network::Partition;
use crate::scenario::{LimitSpec, Scenario, ScriptAction, all_nodes};
use crate::workload::Arrival;

/// A microsecond, the time unit of attacks, in nanoseconds.
const US: u64 = 1_000;
/// Nodes that start together need two seconds to form a cluster, and compare their levels two
/// seconds later.
const WARM_UP_NS: u64 = 4 * SECOND;
/// The quiet time after an attack, in which nodes decide their deferred checks.
const QUIET_NS: u64 = SECOND / 4;
/// The quiet time after which nothing may be pending.
const FULL_QUIET_NS: u64 = 16 * SECOND;
/// The first key is the target. The others only add load.
pub(super) const KEYS_MAX: usize = 6;
pub(super) const MOVES_MAX: usize = 40;
/// More faults would only repeat the same effect: each crash loses the usage in flight.
pub(super) const FAULTS_MAX: usize = 4;
pub(super) const LINK_DELAYS_MAX: usize = 4;
pub(super) const REQUESTS_MAX: u64 = 30_000;
/// Latest time in an attack, in µs.
pub(super) const END_US_MAX: u64 = 30_000_000;

/// A series of evenly spaced requests to each node of a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Move {
    /// The time of the first request, in µs.
    pub at_us: u64,
    /// The nodes, as a bit mask.
    pub nodes: u64,
    /// The index of the key. Key 0 is the target.
    pub key: usize,
    /// Requests to each node.
    pub count: u64,
    /// The cost of each request, in units.
    pub cost: u64,
    /// The duration of the series on one node, in µs.
    pub within_us: u64,
    /// The offset from one node's series to the next, in µs. A negative value reverses the order.
    pub step_us: i64,
}

/// A delay that replaces the default on some links.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkDelay {
    /// The senders, as a bit mask.
    pub from: u64,
    /// The receivers, as a bit mask.
    pub to: u64,
    /// The one-way delay, in µs.
    pub delay_us: u64,
}

/// A fault that an attack injects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttackFault {
    /// A partition between a set of nodes and the rest.
    Partition {
        /// The start, in µs.
        from_us: u64,
        /// The end, in µs.
        to_us: u64,
        /// The set, as a bit mask.
        nodes: u64,
        /// Whether only the traffic from the set is blocked.
        one_way: bool,
    },
    /// A node is killed, and started again.
    Crash {
        /// The time of the crash, in µs.
        from_us: u64,
        /// The time of the restart, in µs.
        to_us: u64,
        /// The index of the node.
        node: usize,
    },
    /// A node is suspended.
    Pause {
        /// The start, in µs.
        from_us: u64,
        /// The end, in µs.
        to_us: u64,
        /// The index of the node.
        node: usize,
    },
    /// A node shuts down gracefully, and starts again.
    Restart {
        /// The time of the shutdown, in µs.
        from_us: u64,
        /// The time of the restart, in µs.
        to_us: u64,
        /// The index of the node.
        node: usize,
    },
}

/// A schedule of requests and faults that tries to make a cluster overshoot one limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attack {
    /// The cluster size.
    pub nodes: usize,
    /// The seed of the run. It mainly sets the phases of the sync rounds.
    pub seed: u64,
    /// Whether the sync rounds are in step instead, as in a fleet with little other traffic.
    pub is_in_step: bool,
    /// Its `overdraft` and `when_late`.
    pub leeway: Leeway,
    /// Capacity, in units.
    pub burst: u64,
    /// Time in which an empty bucket fills, in ms.
    pub window_ms: u64,
    /// The limit's `max_wait`, in ms.
    pub wait_ms: u64,
    /// The default one-way delay, in µs.
    pub delay_us: u64,
    /// The maximum random addition to a delay, in µs.
    pub jitter_us: u64,
    /// Millionths of frames that are lost.
    pub loss_ppm: u64,
    /// Links with other delays.
    pub links: Vec<LinkDelay>,
    /// The requests.
    pub moves: Vec<Move>,
    /// The injected faults.
    pub faults: Vec<AttackFault>,
}

impl AttackFault {
    /// The start, in µs.
    pub fn from_us(&self) -> u64 {
        match self {
            Self::Partition { from_us, .. }
            | Self::Crash { from_us, .. }
            | Self::Pause { from_us, .. }
            | Self::Restart { from_us, .. } => *from_us,
        }
    }

    /// Mutable references to the start and the end, in µs.
    pub fn times_mut(&mut self) -> (&mut u64, &mut u64) {
        match self {
            Self::Partition { from_us, to_us, .. }
            | Self::Crash { from_us, to_us, .. }
            | Self::Pause { from_us, to_us, .. }
            | Self::Restart { from_us, to_us, .. } => (from_us, to_us),
        }
    }
}

impl Attack {
    /// The limit that is attacked.
    pub fn spec(&self) -> LimitSpec {
        let (burst, period_ns) = (self.burst, self.window_ms * MS);
        let spec = LimitSpec::balanced(burst, burst, period_ns).with_max_wait(self.wait_ms * MS);
        spec.with_overdraft(self.leeway.overdraft, self.leeway.when_late)
    }

    /// Builds the scenario. Drops the requests beyond `REQUESTS_MAX`.
    pub fn scenario(&self) -> Scenario {
        let mut scenario = Scenario::new(self.nodes, self.spec(), self.seed);
        scenario.has_rounds_in_step = self.is_in_step;
        let hot = LimitSpec::balanced(50, 1000, SECOND);
        let keys = self.moves.iter().map(|step| step.key + 1).max().unwrap_or(1);
        if keys > 1 {
            scenario.add_limit(hot);
            scenario.keys.resize(keys, 1);
        }
        self.configure_links(&mut scenario);
        scenario.arrivals = self.arrivals();
        for fault in &self.faults {
            self.plan(&mut scenario, fault);
        }
        scenario.script.compact_sort_by_key(|(at_ns, _)| *at_ns);
        scenario.warm_up_ns = WARM_UP_NS;
        scenario.quiet_ns = QUIET_NS + scenario.truth[0].max_wait_ns;
        scenario.inspect_every_ns = 50 * MS;
        scenario
    }

    /// Builds the scenario with so much quiet time at the end that nothing may be left pending.
    pub fn scenario_with_quiet_end(&self) -> Scenario {
        let mut scenario = self.scenario();
        scenario.quiet_ns = FULL_QUIET_NS;
        scenario.inspect_every_ns = 5 * MS;
        scenario
    }

    fn configure_links(&self, scenario: &mut Scenario) {
        let links = &mut scenario.links;
        links.jitter_ns = self.jitter_us * US;
        links.loss_ppm = self.loss_ppm;
        links.delay_ns.iter_mut().flatten().for_each(|delay_ns| *delay_ns = self.delay_us * US);
        for line in &self.links {
            for from in nodes_in(line.from, self.nodes) {
                for to in nodes_in(line.to, self.nodes).filter(|to| *to != from) {
                    links.delay_ns[from][to] = line.delay_us * US;
                }
            }
        }
    }

    fn arrivals(&self) -> Vec<Arrival> {
        let mut arrivals = Vec::new();
        let mut left = REQUESTS_MAX;
        for step in &self.moves {
            let nodes: Vec<usize> = nodes_in(step.nodes, self.nodes).collect();
            for (index, node) in nodes.iter().enumerate() {
                let index = if step.step_us < 0 { nodes.len() - 1 - index } else { index } as u64;
                let from_us = step.at_us + index * step.step_us.unsigned_abs();
                let count = step.count.min(left);
                left -= count;
                for k in 0..count {
                    let at_ns =
                        (from_us * US + step.within_us * US * k / count).min(END_US_MAX * US);
                    let (node, key, cost) = (*node, step.key, step.cost);
                    arrivals.push(Arrival { at_ns, node, key, cost });
                }
            }
        }
        arrivals.compact_sort_by_key(|arrival| arrival.at_ns);
        arrivals
    }

    fn plan(&self, scenario: &mut Scenario, fault: &AttackFault) {
        let script = &mut scenario.script;
        match *fault {
            AttackFault::Partition { from_us, to_us, nodes, one_way } => {
                let (a, b) = (nodes, all_nodes(self.nodes) & !nodes);
                let (from_ns, to_ns) = (from_us * US, to_us * US);
                scenario.links.partitions.push(Partition { from_ns, to_ns, a, b, one_way });
            }
            AttackFault::Crash { from_us, to_us, node } => {
                script.push((from_us * US, ScriptAction::Crash(node)));
                script.push((to_us * US, ScriptAction::Boot(node, 0)));
            }
            AttackFault::Pause { from_us, to_us, node } => {
                script.push((from_us * US, ScriptAction::Pause(node, to_us * US)));
            }
            AttackFault::Restart { from_us, to_us, node } => {
                script.push((from_us * US, ScriptAction::Leave(node)));
                script.push((to_us * US, ScriptAction::Boot(node, 0)));
            }
        }
    }
}

/// Iterates over the nodes in the mask `bits`.
fn nodes_in(bits: u64, nodes: usize) -> impl Iterator<Item = usize> {
    (0..nodes).filter(move |node| bits >> node & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attack(moves: Vec<Move>) -> Attack {
        Attack {
            nodes: 3,
            seed: 1,
            leeway: Leeway::default(),
            is_in_step: false,
            burst: 100,
            window_ms: 1_000,
            wait_ms: 5,
            delay_us: 1_000,
            jitter_us: 0,
            loss_ppm: 0,
            links: vec![LinkDelay { from: 0b1, to: 0b110, delay_us: 9_000 }],
            moves,
            faults: Vec::new(),
        }
    }

    const MOVE: Move =
        Move { at_us: 10, nodes: 0b101, key: 0, count: 2, cost: 3, within_us: 8, step_us: 100 };

    #[test]
    fn requests_are_spread_evenly_and_node_after_node() {
        let order = |step_us| {
            let arrivals = attack(vec![Move { step_us, ..MOVE }]).scenario().arrivals;
            arrivals.iter().map(|a| (a.at_ns / US, a.node, a.cost)).collect::<Vec<_>>()
        };
        assert_eq!(order(100), [(10, 0, 3), (14, 0, 3), (110, 2, 3), (114, 2, 3)]);
        assert_eq!(order(-100), [(10, 2, 3), (14, 2, 3), (110, 0, 3), (114, 0, 3)]);
    }

    #[test]
    fn a_link_delay_is_one_way() {
        let delay_ns = attack(vec![MOVE]).scenario().links.delay_ns;
        assert_eq!((delay_ns[0][2], delay_ns[2][0]), (9 * MS, MS));
    }

    #[test]
    fn requests_and_keys_are_bounded() {
        let hot = Move { key: KEYS_MAX - 1, count: u64::MAX, ..MOVE };
        let scenario = attack(vec![hot, MOVE]).scenario();
        assert_eq!(scenario.arrivals.len() as u64, REQUESTS_MAX);
        assert_eq!(scenario.keys, [0, 1, 1, 1, 1, 1]);
    }
}
