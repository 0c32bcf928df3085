//! Generates a run with gateways. The seed selects the cluster, the algorithm and the faults.

use limiter::{OnExpiry, Rate};
use rng::Rng;

use super::{CallAction, CallStep, GatewayCall, GatewayLoad};
use crate::clock::{MS, SECOND};
use crate::network::Partition;
use crate::scenario::{LimitSpec, Scenario, ScriptAction, SimAlgorithm, all_nodes};
use crate::search;

const HOUR: u64 = 3_600 * SECOND;
const BURST: u64 = 2_000;
const KEYS: usize = 12;
/// In some runs the last key gets this many more calls, whose slots lie milliseconds apart.
const BRIEF_CALLS: usize = 1_000;
/// Calls begin, and faults happen, before this time.
const LOAD_END_NS: u64 = 10 * SECOND;
/// A flapping peer is reachable again, and levels are compared, this long after the last fault.
const RECOVERY_NS: u64 = 15 * SECOND;

/// The faults of a run with gateways.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GatewayFaults {
    /// Links of 1 ms.
    None,
    /// The links and clocks of [`search::Class::Delays`]. The other classes have them too.
    Delays,
    /// Partitions, restarts, pauses or a slow link. No node is killed.
    Outages,
    /// Nodes are killed and restarted, alone or in turn with partitions and pauses.
    Crashes,
    /// A node is killed during a partition, and restarted.
    PartitionedCrash,
    /// A node leaves or is killed, and never returns.
    Gone,
}

impl GatewayFaults {
    /// The faults of the run `seed`.
    pub fn of(seed: u64) -> Self {
        match seed % 11 {
            0 => Self::None,
            1 => Self::Delays,
            2..=5 => Self::Outages,
            6..=8 => Self::Crashes,
            9 => Self::PartitionedCrash,
            _ => Self::Gone,
        }
    }

    /// The name in a summary.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "fault-free",
            Self::Delays => "delays",
            Self::Outages => "outages",
            Self::Crashes => "crashes",
            Self::PartitionedCrash => "partitioned crash",
            Self::Gone => "gone",
        }
    }
}

/// Generates the run `seed`.
pub fn scenario(seed: u64) -> Scenario {
    let mut rng = Rng::new(seed).fork(0x6a7e);
    let (nodes, faults) = (rng.one_of(&[2, 3, 3, 4, 5]), GatewayFaults::of(seed));
    let mut scenario = Scenario::new(nodes, limit(&mut rng), rng.next_u64());
    // The gateways have their own keys and their own model.
    scenario.keys.clear();
    if faults != GatewayFaults::None {
        let (delay_max_us, is_slow) = (rng.one_of(&[1_000, 5_000, 20_000]), rng.below(3) == 0);
        search::delays(&mut scenario, delay_max_us, is_slow, &mut rng);
        search::drifts(&mut scenario, &mut rng);
    }
    inject(&mut scenario, faults, &mut rng);

    let lease_ns = rng.one_of(&[3, 4, 8]) * SECOND;
    // The longest calls renew until every slot that a fault has left behind has ended.
    let renewed_ns = scenario.last_ns().max(LOAD_END_NS) + RECOVERY_NS + lease_ns;
    let draw = CallDraw { nodes, lease_ns, renewed_ns };
    let mut calls: Vec<_> = (0..rng.between(100, 400)).map(|_| draw.call(&mut rng)).collect();
    let (on_expiry, slots) =
        (rng.one_of(&[OnExpiry::Charge, OnExpiry::Return]), rng.one_of(&[3, 6, 12, 40]));
    if slots == 40 && rng.below(2) == 0 {
        calls.extend((0..BRIEF_CALLS).map(|_| draw.brief_call(&mut rng)));
    }
    scenario.gateways =
        Some(GatewayLoad { keys: KEYS, base_units: BURST / 4, on_expiry, slots, lease_ns, calls });
    scenario.inspect_every_ns = super::judge::INSPECT_EVERY_NS;
    scenario.end_ns = renewed_ns + lease_ns;
    scenario.quiet_ns = 8 * SECOND;
    scenario
}

/// Draws a limit that refills less than a tenth of a unit during the run.
fn limit(rng: &mut Rng) -> LimitSpec {
    let algorithm = rng.one_of(&SimAlgorithm::ALL);
    let rate = if algorithm.is_bucket() {
        Rate { count: 1, period_ns: HOUR }
    } else {
        Rate { count: BURST, period_ns: rng.one_of(&[HOUR / 30, 24 * HOUR]) }
    };
    let spec = LimitSpec::balanced(BURST, rate.count, rate.period_ns).by(algorithm);
    spec.with_max_wait(rng.one_of(&[5, 20, 50]) * MS)
}

fn inject(scenario: &mut Scenario, faults: GatewayFaults, rng: &mut Rng) {
    let (nodes, at_ns) = (scenario.nodes, rng.between(2 * SECOND, 7 * SECOND));
    let node = rng.index(nodes);
    match faults {
        GatewayFaults::None | GatewayFaults::Delays => {}
        GatewayFaults::Outages | GatewayFaults::Crashes => loop {
            let mut drawn = scenario.clone();
            search::faults(&mut drawn, LOAD_END_NS, rng);
            let kills = drawn.script.iter().any(|(_, it)| matches!(it, ScriptAction::Crash(_)));
            if kills == (faults == GatewayFaults::Crashes) {
                *scenario = drawn;
                // The records of the reservations need ten times the bandwidth of plain usage.
                scenario.links.bytes_per_s.iter_mut().flatten().for_each(|it| *it *= 10);
                scenario.links.queue_bytes_max *= 10;
                return;
            }
        },
        GatewayFaults::PartitionedCrash => {
            let (a, from_ns) = (1 << rng.index(nodes), at_ns - rng.below(SECOND));
            let (b, to_ns) = (all_nodes(nodes) & !a, at_ns + rng.below(2 * SECOND));
            scenario.links.partitions.push(Partition { from_ns, to_ns, a, b, one_way: false });
            scenario.script.push((at_ns, ScriptAction::Crash(node)));
            scenario.script.push((to_ns + rng.below(SECOND), ScriptAction::Boot(node, 0)));
        }
        GatewayFaults::Gone if rng.below(3) == 0 => {
            scenario.script.push((at_ns, ScriptAction::Leave(node)));
        }
        GatewayFaults::Gone => {
            scenario.script.push((at_ns, ScriptAction::Crash(node)));
            // Half of a cluster of two does not forget the other half by itself.
            if nodes > 2 && rng.below(2) == 0 {
                scenario.forget_after_ns = 3 * SECOND;
            } else {
                let forget = ScriptAction::Forget((node + 1) % nodes, node);
                scenario.script.push((at_ns + 2 * SECOND, forget));
            }
        }
    }
}

struct CallDraw {
    nodes: usize,
    lease_ns: u64,
    /// When the longest calls end.
    renewed_ns: u64,
}

impl CallDraw {
    fn call(&self, rng: &mut Rng) -> GatewayCall {
        // The first key is busy, so that it runs out of slots and units.
        let key = if rng.below(3) == 0 { 0 } else { rng.index(KEYS) };
        let estimate = rng.one_of(&[1, 20, 100, 400]);
        let estimate = rng.between(1, estimate);
        let at_ns = rng.between(SECOND / 2, LOAD_END_NS);
        let ttl_ns = (rng.below(2) == 0).then(|| rng.between(3 * SECOND / 2, self.lease_ns));
        let steps = self.steps(at_ns, estimate, ttl_ns.unwrap_or(self.lease_ns), rng);
        GatewayCall {
            at_ns,
            node: rng.index(self.nodes),
            key,
            estimate,
            minimum: (rng.below(3) == 0).then(|| rng.between(1, estimate)),
            ttl_ns,
            may_wait: rng.below(4) > 0,
            steps,
        }
    }

    /// A call of one unit that is soon released.
    fn brief_call(&self, rng: &mut Rng) -> GatewayCall {
        let release =
            CallStep { after_ns: rng.below(400 * MS), node: None, action: CallAction::Release };
        let (key, steps) = (KEYS - 1, vec![release]);
        GatewayCall { key, estimate: 1, minimum: None, ttl_ns: None, steps, ..self.call(rng) }
    }

    fn steps(&self, at_ns: u64, estimate: u64, ttl_ns: u64, rng: &mut Rng) -> Vec<CallStep> {
        let (length_ns, renews) = match rng.below(20) {
            // The settlement overtakes the record.
            0..=3 => (rng.below(5 * MS), false),
            4..=12 => (rng.below(SECOND), false),
            // The settlement races with the expiry.
            13 | 14 => (ttl_ns - 20 * MS + rng.below(60 * MS), false),
            15 | 16 => (ttl_ns + rng.below(3 * SECOND), false),
            17 | 18 => (rng.below(3 * ttl_ns), true),
            _ => (self.renewed_ns - at_ns, true),
        };
        let mut actions = Vec::new();
        if renews {
            let first_ns = rng.one_of(&[MS, ttl_ns / 2]);
            let times = (0..).map(|count| first_ns + count * ttl_ns / 2);
            actions
                .extend(times.take_while(|ns| *ns < length_ns).map(|ns| (ns, CallAction::Renew)));
        }
        let closing = match rng.below(10) {
            0..=3 => Some(CallAction::Commit(rng.below(estimate + 1))),
            4 | 5 => Some(CallAction::Commit(estimate + rng.below(estimate + 1))),
            6 | 7 => Some(CallAction::Release),
            _ => None,
        };
        if let Some(closing) = closing {
            let mut after_ns = length_ns;
            for _ in 0..rng.one_of(&[1, 1, 2, 4]) {
                actions.push((after_ns, closing));
                let pause_ns = rng.one_of(&[MS, 100 * MS, SECOND]);
                after_ns += rng.below(pause_ns);
            }
            if rng.below(8) == 0 {
                actions.push((after_ns, CallAction::Contradict(rng.below(2 * estimate))));
            }
        }
        let is_sticky = rng.below(2) == 0;
        let step = |(after_ns, action)| CallStep {
            after_ns,
            node: (!is_sticky).then(|| rng.index(self.nodes)),
            action,
        };
        actions.into_iter().map(step).collect()
    }
}
