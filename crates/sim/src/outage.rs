//! Short outages: one node disappears for two seconds, once or repeatedly, while a slow limit is
//! partly used.
//!
//! After its return every node must know all usage. The cluster must then admit the rest of the
//! limit and no more.

use crate::clock::{MS, SECOND};
use crate::scenario::{LimitSpec, Scenario, ScriptAction, all_nodes};
use crate::workload::WorkloadBuilder;

/// The cause of an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutageKind {
    /// The node is suspended, and resumes with its state.
    Paused,
    /// No peer reaches the node.
    Partitioned,
    /// The node is killed, and starts again.
    Crashed,
}

impl OutageKind {
    /// Every kind of outage.
    pub const ALL: [Self; 3] = [Self::Paused, Self::Partitioned, Self::Crashed];
}

/// Builds a scenario in which node 0 has `times` outages.
///
/// First the nodes use 40 % of the limit in two seconds. During each outage the others use a little
/// more, and so does node 0 if it is partitioned only once. Finally clients request the whole limit
/// from random nodes. A probe reads the levels one second after each return.
pub fn outage(nodes: usize, kind: OutageKind, times: u64, spec: LimitSpec, seed: u64) -> Scenario {
    let mut scenario = Scenario::new(nodes, spec, seed);
    let mut workload = WorkloadBuilder::new(seed * 7 + 1);
    let hundredth = spec.burst / 100;
    for index in 0..40 * hundredth {
        let node = usize::try_from(index).expect("the requests fit in memory") % nodes;
        workload.one(SECOND + index * 2 * SECOND / (40 * hundredth), node, 0, 1);
    }
    let mut at_ns = 6 * SECOND;
    for _ in 0..times {
        let back_ns = at_ns + 2 * SECOND;
        match kind {
            OutageKind::Paused => scenario.script.push((at_ns, ScriptAction::Pause(0, back_ns))),
            OutageKind::Partitioned => {
                let (a, b) = (1, all_nodes(nodes) & !1);
                let partition = crate::network::Partition {
                    from_ns: at_ns,
                    to_ns: back_ns,
                    a,
                    b,
                    one_way: false,
                };
                scenario.links.partitions.push(partition);
            }
            OutageKind::Crashed => {
                scenario.script.push((at_ns, ScriptAction::Crash(0)));
                scenario.script.push((back_ns, ScriptAction::Boot(0, 0)));
            }
        }
        for _ in 0..(20 / times).max(1) * hundredth {
            let node = 1 + workload.rng().index(nodes - 1);
            let spent_ns = at_ns + 800 * MS + workload.rng().below(SECOND);
            workload.one(spent_ns, node, 0, 1);
        }
        if kind == OutageKind::Partitioned && times == 1 {
            for _ in 0..2 * hundredth {
                let spent_ns = at_ns + 800 * MS + workload.rng().below(SECOND);
                workload.one(spent_ns, 0, 0, 1);
            }
        }
        // A restarted node needs a moment to become ready.
        let ready_ns = if kind == OutageKind::Crashed { SECOND / 2 } else { 0 };
        scenario.probes.push(back_ns + SECOND + ready_ns);
        at_ns += 5 * SECOND;
    }
    for index in 0..100 * hundredth {
        let node = workload.rng().index(nodes);
        workload.one(at_ns + SECOND + index * 3 * SECOND / (100 * hundredth), node, 0, 1);
    }
    scenario.arrivals = workload.done();
    scenario
}
