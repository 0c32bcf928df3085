//! Draws one run: rounds of faults under traffic, each followed by a quiet time and a judgement.

use limiter::{BucketId, Op, Operation};
use persist::HEAD_START_NS;
use rng::Rng;

use super::host::{HostPhase, SimHost};
use super::oracle::UsageOracle;
use super::{LifeRun, LifeTally};
use crate::clock::{MS, SECOND};
use crate::network::{LinkMatrix, Partition};
use crate::process::{KeyRequest, scratch_member};
use crate::scenario::{LimitSpec, Scenario, SimAlgorithm, all_nodes};
use crate::simulation::Simulation;

/// Every limit has this many units a year, so that nothing refills within a run.
const UNITS: u64 = 2_000;
const YEAR_NS: u64 = 365 * 86_400 * SECOND;
const ALGORITHMS: [SimAlgorithm; 5] = [
    SimAlgorithm::TokenBucket,
    SimAlgorithm::LeakyBucket,
    SimAlgorithm::FixedWindow,
    SimAlgorithm::SlidingWindow,
    SimAlgorithm::SlidingLog,
];
const KEYS: usize = 12 * ALGORITHMS.len();
/// Only these first keys get returns that overlap.
const WILD_KEYS: usize = 2 * ALGORITHMS.len();
pub(super) const TICK_NS: u64 = 20 * MS;
/// The nodes must agree once they have been whole for this long.
const QUIET_NS: u64 = 4 * SECOND;
/// They must be whole again this long after the last fault.
const RECOVERY_NS: u64 = 30 * SECOND;

pub(super) struct LifeDriver {
    pub(super) simulation: Simulation,
    pub(super) rng: Rng,
    pub(super) oracle: UsageOracle,
    keys: Vec<(KeyRequest, BucketId)>,
    pub(super) hosts: Vec<SimHost>,
    /// When the last partition or pause ends.
    split_until_ns: u64,
    pub(super) tally: LifeTally,
    pub(super) violations: Vec<String>,
}

impl LifeDriver {
    pub(super) fn new(seed: u64, narrates: bool) -> Result<Self, String> {
        let mut rng = Rng::new(seed).fork(30);
        let nodes = rng.one_of(&[2, 3, 3, 4, 5]);
        let specs =
            ALGORITHMS.map(|algorithm| LimitSpec::balanced(UNITS, UNITS, YEAR_NS).by(algorithm));
        let mut scenario = Scenario {
            versions: vec![specs.to_vec()],
            keys: Vec::new(),
            links: LinkMatrix {
                jitter_ns: rng.below(5 * MS),
                ..LinkMatrix::even(nodes, rng.one_of(&[MS / 4, MS, 20 * MS]))
            },
            forget_after_ns: rng.one_of(&[2 * SECOND, 60 * SECOND]),
            forget_isolated_after_ns: rng.one_of(&[None, None, Some(3 * SECOND)]),
            // The real time is an hour. The short one shows what happens after it.
            keep_for_ns: rng.one_of(&[cluster::DEFAULT_KEEP_FOR_NS, 2 * SECOND]),
            warm_up_ns: 0,
            inspect_every_ns: RECOVERY_NS,
            keep_notes: narrates,
            ..Scenario::new(nodes, specs[0], seed)
        };
        scenario.clocks.iter_mut().for_each(|clock| clock.offset_ns += HEAD_START_NS);
        let scratch = scratch_member(scenario.plan(0).map_err(|error| format!("{error:?}"))?);
        let key = |key| {
            let request = KeyRequest::new(key % ALGORITHMS.len(), key);
            request.bucket(&scratch).map(|bucket| (request, bucket))
        };
        let keys = (0..KEYS).map(key).collect::<Option<_>>().ok_or("a key has no bucket")?;
        let mut driver = Self {
            simulation: Simulation::new(scenario)?,
            rng,
            oracle: UsageOracle::new(nodes, KEYS),
            keys,
            hosts: (0..nodes).map(|_| SimHost::default()).collect(),
            split_until_ns: 0,
            tally: LifeTally { runs: 1, ..LifeTally::default() },
            violations: Vec::new(),
        };
        (0..nodes).for_each(|node| driver.begin(node));
        Ok(driver)
    }

    pub(super) fn run(mut self) -> Result<LifeRun, String> {
        if self.rng.chance(250_000) {
            // The nodes form their clusters apart.
            self.split(8 * SECOND);
        }
        for _ in 0..3 {
            let end_ns = self.simulation.now_ns + self.rng.between(4, 15) * SECOND;
            let fault_ppm = self.rng.one_of(&[4_000, 10_000, 30_000]);
            while self.simulation.now_ns < end_ns {
                if self.rng.chance(fault_ppm) {
                    self.inject_fault()?;
                }
                if self.rng.chance(500_000) {
                    self.request();
                }
                self.tick()?;
            }
            self.recover()?;
            self.judge();
        }
        let scenario = &self.simulation.scenario;
        let head = format!(
            "{} nodes, forget after {} s, isolated {:?}, keep for {} s",
            scenario.nodes,
            scenario.forget_after_ns / SECOND,
            scenario.forget_isolated_after_ns.map(|ns| ns / SECOND),
            scenario.keep_for_ns / SECOND
        );
        self.simulation.scenario.end_ns = self.simulation.now_ns;
        let record = self.simulation.run_to_end();
        self.violations
            .extend(record.violations.iter().map(|(_, what)| what).chain(&record.stuck).cloned());
        let story = record
            .notes
            .iter()
            .map(|(ns, node, event)| format!("{} ms node {node}: {event}", ns / MS));
        Ok(LifeRun {
            tally: self.tally,
            violations: self.violations,
            story: [head].into_iter().chain(story).collect(),
            fingerprint: record.fingerprint,
        })
    }

    fn inject_fault(&mut self) -> Result<(), String> {
        let (node, now_ns) = (self.rng.index(self.hosts.len()), self.simulation.now_ns);
        let (fault, for_ns) = (self.rng.below(8), self.rng.between(300 * MS, 7 * SECOND));
        if fault < 2 {
            self.split(for_ns);
        } else if fault == 2 {
            // Several nodes stop together, as in a deployment.
            for node in 0..self.hosts.len() {
                if self.rng.chance(700_000) {
                    self.stop(node, false)?;
                }
            }
        } else if fault < 6 {
            self.stop(node, fault > 3)?;
        } else if fault == 6 && self.is_awake(node) {
            self.narrate(node, || format!("pauses for {} ms", for_ns / MS));
            self.simulation.nodes[node].paused_until_ns = now_ns + for_ns;
            self.split_until_ns = self.split_until_ns.max(now_ns + for_ns);
            self.tally.splits += 1;
        } else if matches!(self.hosts[node].phase, HostPhase::Running) {
            self.kill(node);
        }
        Ok(())
    }

    fn split(&mut self, for_ns: u64) {
        let (all, from_ns) = (all_nodes(self.hosts.len()), self.simulation.now_ns);
        let a = self.rng.between(1, all - 1);
        // The nodes of neither side reach both.
        let b = all & !a & if self.rng.chance(250_000) { self.rng.next_u64() } else { u64::MAX };
        let partition =
            Partition { from_ns, to_ns: from_ns + for_ns, a, b, one_way: self.rng.chance(100_000) };
        self.narrate(0, || format!("{partition:?}"));
        self.simulation.network.add_partition(partition);
        self.split_until_ns = self.split_until_ns.max(partition.to_ns);
        self.tally.splits += 1;
    }

    fn tick(&mut self) -> Result<(), String> {
        self.simulation.run_to(self.simulation.now_ns + TICK_NS);
        (0..self.hosts.len()).try_for_each(|node| self.tend(node))
    }

    /// Sends one random request to one random node.
    fn request(&mut self) {
        let (node, key, now_ns) =
            (self.rng.index(self.hosts.len()), self.rng.index(KEYS), self.simulation.now_ns);
        let (local_ns, is_awake) =
            (self.simulation.scenario.clocks[node].local(now_ns), self.is_awake(node));
        let process = match &mut self.hosts[node].phase {
            HostPhase::Stopping { handover, .. } => {
                handover.as_mut().map(|it| &mut it.successor).filter(|it| it.accepting)
            }
            _ => self.simulation.nodes[node].process.as_mut().filter(|it| it.accepting && is_awake),
        };
        let Some(process) = process else { return };
        let (cost, kind) = (self.rng.between(1, 5), self.rng.below(16));
        let (request, signed) = (self.keys[key].0.costing(cost), cost.cast_signed());
        let may_return = key < WILD_KEYS || self.oracle.has_returns(node, key);
        let fingerprint = &mut self.simulation.fingerprint;
        let mut operate = |operation| {
            let operated = process.cluster.operate(local_ns, &operation);
            fingerprint.add_answer(now_ns, node, "operates", &operated);
            operated.map_or(0, |it| -it.units.cast_signed())
        };
        let units = match kind {
            0 if may_return => operate(Operation::Reset { request, limit: None }),
            1 if may_return => operate(Operation::Grant { request, limit: None, units: cost }),
            // The answer to a refund does not say how much it returns.
            2 if may_return && self.oracle.least_at(node, key) > signed => process
                .limiter
                .decide(local_ns, &request.with_op(Op::Refund))
                .inspect(|it| fingerprint.add_decision(now_ns, node, it))
                .map_or(0, |_| -signed),
            _ => process
                .limiter
                .decide(local_ns, &request)
                .inspect(|it| fingerprint.add_decision(now_ns, node, it))
                .map_or(0, |it| signed * i64::from(it.verdict.allowed)),
        };
        if units != 0 {
            let may_be_full = self.oracle.least_at(node, key) <= 0;
            self.oracle.answered(now_ns, (node, key), units);
            let is_level = matches!(
                ALGORITHMS[key % ALGORITHMS.len()],
                SimAlgorithm::TokenBucket | SimAlgorithm::LeakyBucket
            );
            if units == -1 && is_level && may_be_full {
                self.oracle.rounded_up(key);
            }
            self.tally.returns += u64::from(units < 0);
            self.simulation.record.narrate(now_ns, node, || format!("key {key}: {units:+}"));
        }
        if is_awake {
            self.simulation.settle(node);
        }
    }

    /// Runs without requests, until all nodes have been whole for a while.
    fn recover(&mut self) -> Result<(), String> {
        let (nodes, mut whole_ns) = (self.hosts.len(), 0);
        let end_ns = self.simulation.now_ns.max(self.split_until_ns) + RECOVERY_NS;
        while whole_ns < QUIET_NS && self.simulation.now_ns < end_ns {
            self.tick()?;
            let is_whole = |node| {
                self.is_awake(node)
                    && self.simulation.running(node).0.cluster.members_and_reached().1 == nodes
            };
            let is_quiet =
                self.simulation.now_ns >= self.split_until_ns && (0..nodes).all(is_whole);
            whole_ns = if is_quiet { whole_ns + TICK_NS } else { 0 };
        }
        if whole_ns < QUIET_NS {
            self.violations.push(format!("{} ms: the cluster is not whole", end_ns / MS));
        }
        Ok(())
    }

    fn judge(&mut self) {
        let now_ns = self.simulation.now_ns;
        self.oracle.spread(now_ns);
        let running: Vec<_> = (0..self.hosts.len()).filter(|node| self.is_awake(*node)).collect();
        for (key, (_, bucket)) in self.keys.iter().enumerate() {
            let used: Vec<_> =
                running.iter().map(|node| self.simulation.used(*node, *bucket, UNITS)).collect();
            let right = self.oracle.right(key);
            self.tally.keys += 1;
            self.tally.keys_in_doubt += u64::from(right.start() != right.end());
            let is_right = |units: &i128| {
                *units == used[0] && i64::try_from(*units).is_ok_and(|it| right.contains(&it))
            };
            if !used.iter().all(is_right) {
                let algorithm = ALGORITHMS[key % ALGORITHMS.len()].as_str();
                self.violations.push(format!(
                    "{} ms: key {key}, {algorithm}: {used:?} used, right is {right:?}",
                    now_ns / MS
                ));
            }
        }
    }

    /// Whether the node has a process that neither stops nor pauses.
    pub(super) fn is_awake(&self, node: usize) -> bool {
        matches!(self.hosts[node].phase, HostPhase::Running)
            && self.simulation.nodes[node].paused_until_ns <= self.simulation.now_ns
    }

    pub(super) fn narrate(&mut self, node: usize, text: impl FnOnce() -> String) {
        self.simulation.record.narrate(self.simulation.now_ns, node, text);
    }
}
