//! Short outages: one node disappears for two seconds, once or repeatedly, while a slow limit is
//! partly used.
//!
//! After its return every node must know all usage. The cluster must then admit the rest of the
//! limit and no more.

use crate::clock::{MS, SECOND};
use crate::scenario::{Act, Allowed, Scenario, everyone};
use crate::workload::Workload;

/// The cause of an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gone {
    /// The node is suspended, and resumes with its state.
    Paused,
    /// No peer reaches the node.
    Cut,
    /// The node is killed, and starts again.
    Crashed,
}

impl Gone {
    /// Every kind of outage.
    pub const ALL: [Self; 3] = [Self::Paused, Self::Cut, Self::Crashed];
}

/// Builds a scenario in which node 0 has `times` outages.
///
/// First the nodes use 40 % of the limit in two seconds. During each outage the others use a little
/// more, and so does node 0 if it is partitioned only once. Finally clients request the whole limit
/// from random nodes. A probe reads the levels one second after each return.
pub fn blip(nodes: usize, gone: Gone, times: u64, allowed: Allowed, seed: u64) -> Scenario {
    let mut scenario = Scenario::new(nodes, allowed, seed);
    let mut workload = Workload::new(seed * 7 + 1);
    let hundredth = allowed.burst / 100;
    for place in 0..40 * hundredth {
        let node = usize::try_from(place).expect("the requests fit in memory") % nodes;
        workload.one(SECOND + place * 2 * SECOND / (40 * hundredth), node, 0, 1);
    }
    let mut at_ns = 6 * SECOND;
    for _ in 0..times {
        let back_ns = at_ns + 2 * SECOND;
        match gone {
            Gone::Paused => scenario.script.push((at_ns, Act::Pause(0, back_ns))),
            Gone::Cut => {
                let (a, b) = (1, everyone(nodes) & !1);
                let cut =
                    crate::network::Cut { from_ns: at_ns, to_ns: back_ns, a, b, one_way: false };
                scenario.lines.cuts.push(cut);
            }
            Gone::Crashed => {
                scenario.script.push((at_ns, Act::Crash(0)));
                scenario.script.push((back_ns, Act::Boot(0, 0)));
            }
        }
        for _ in 0..(20 / times).max(1) * hundredth {
            let node = 1 + workload.rng().index(nodes - 1);
            let spent_ns = at_ns + 800 * MS + workload.rng().below(SECOND);
            workload.one(spent_ns, node, 0, 1);
        }
        if gone == Gone::Cut && times == 1 {
            for _ in 0..2 * hundredth {
                let spent_ns = at_ns + 800 * MS + workload.rng().below(SECOND);
                workload.one(spent_ns, 0, 0, 1);
            }
        }
        // A restarted node needs a moment to become ready.
        let ready_ns = if gone == Gone::Crashed { SECOND / 2 } else { 0 };
        scenario.probes.push(back_ns + SECOND + ready_ns);
        at_ns += 5 * SECOND;
    }
    for place in 0..100 * hundredth {
        let node = workload.rng().index(nodes);
        workload.one(at_ns + SECOND + place * 3 * SECOND / (100 * hundredth), node, 0, 1);
    }
    scenario.arrivals = workload.done();
    scenario
}
