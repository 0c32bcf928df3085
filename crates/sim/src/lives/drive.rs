//! Draws the cluster of a life and its rounds of faults. It leaves the requests to its caller.

use persist::HEAD_START_NS;
use rng::Rng;

use super::host::{HostPhase, SimHost};
use super::oracle::UsageOracle;
use super::{LifeRun, LifeTally};
use crate::clock::{MS, SECOND};
use crate::network::{LinkMatrix, Partition};
use crate::process::SimProcess;
use crate::scenario::{LimitSpec, Mode, Scenario, all_nodes};
use crate::simulation::Simulation;

pub(super) const TICK_NS: u64 = 20 * MS;
/// The nodes must be whole again this long after the last fault.
const RECOVERY_NS: u64 = 30 * SECOND;

pub(super) struct LifeDriver {
    pub(super) simulation: Simulation,
    pub(super) rng: Rng,
    pub(super) oracle: UsageOracle,
    pub(super) hosts: Vec<SimHost>,
    /// Whether the cluster has recovered, and has had no fault since.
    pub(super) is_whole: bool,
    /// When a host has last lost some of its state.
    pub(super) lost_ns: u64,
    /// When the last partition or pause ends.
    pub(super) split_until_ns: u64,
    /// The mode of the limits, unless the life draws their overdraft itself.
    pub(super) mode: Mode,
    pub(super) tally: LifeTally,
    pub(super) violations: Vec<String>,
}

impl LifeDriver {
    /// Starts a random cluster with the limits `specs`. The oracle gets that many `accounts`.
    pub(super) fn new(
        seed: u64,
        mut rng: Rng,
        specs: &[LimitSpec],
        accounts: usize,
        narrates: bool,
    ) -> Result<Self, String> {
        let nodes = rng.one_of(&[2, 3, 3, 4, 5]);
        let mut scenario = Scenario {
            versions: vec![specs.to_vec()],
            keys: Vec::new(),
            links: LinkMatrix {
                jitter_ns: rng.below(5 * MS),
                ..LinkMatrix::even(nodes, rng.one_of(&[MS / 4, MS, 20 * MS]))
            },
            forget_after_ns: rng.one_of(&[2 * SECOND, 60 * SECOND]),
            forget_isolated_after_ns: rng.one_of(&[None, None, Some(3 * SECOND)]),
            // The short time stands for a history that has outgrown its memory.
            keep_for_ns: rng.one_of(&[cluster::DEFAULT_KEEP_FOR_NS, 2 * SECOND]),
            warm_up_ns: 0,
            inspect_every_ns: RECOVERY_NS,
            keep_notes: narrates,
            ..Scenario::new(nodes, specs[0], seed)
        };
        // The mode takes no draw, so that it changes none of a seed's faults.
        let mode = if seed % 2 == 1 { Mode::Default } else { Mode::Balanced };
        scenario = scenario.in_mode(mode);
        scenario.clocks.iter_mut().for_each(|clock| clock.offset_ns += HEAD_START_NS);
        let mut driver = Self {
            simulation: Simulation::new(scenario)?,
            rng,
            mode,
            oracle: UsageOracle::new(nodes, accounts),
            hosts: (0..nodes).map(|_| SimHost::default()).collect(),
            is_whole: false,
            lost_ns: 0,
            split_until_ns: 0,
            tally: LifeTally { lives: 1, ..LifeTally::default() },
            violations: Vec::new(),
        };
        (0..nodes).for_each(|node| driver.begin(node));
        Ok(driver)
    }

    /// Injects random faults for some seconds, and lets the clients `act` in each tick.
    pub(super) fn run_round(&mut self, mut act: impl FnMut(&mut Self)) -> Result<(), String> {
        let end_ns = self.simulation.now_ns + self.rng.between(4, 15) * SECOND;
        let fault_ppm = self.rng.one_of(&[4_000, 10_000, 30_000]);
        while self.simulation.now_ns < end_ns {
            if self.rng.chance(fault_ppm) {
                self.inject_fault()?;
            }
            act(self);
            self.tick()?;
        }
        Ok(())
    }

    /// Runs until all nodes have been whole for `quiet_ns`. Each of them must then know every answer.
    pub(super) fn recover(
        &mut self,
        quiet_ns: u64,
        mut watch: impl FnMut(&mut Self),
    ) -> Result<(), String> {
        let (nodes, mut whole_ns) = (self.hosts.len(), 0);
        let end_ns = self.simulation.now_ns.max(self.split_until_ns) + RECOVERY_NS;
        while whole_ns < quiet_ns && self.simulation.now_ns < end_ns {
            self.tick()?;
            watch(self);
            let is_whole = |node| {
                self.is_awake(node)
                    && self.simulation.running(node).0.cluster.members_and_reached().1 == nodes
            };
            let is_quiet =
                self.simulation.now_ns >= self.split_until_ns && (0..nodes).all(is_whole);
            whole_ns = if is_quiet { whole_ns + TICK_NS } else { 0 };
        }
        if whole_ns < quiet_ns {
            self.violations.push(format!("{} ms: the cluster is not whole", end_ns / MS));
        }
        self.oracle.spread(self.simulation.now_ns);
        self.is_whole = true;
        Ok(())
    }

    pub(super) fn finish(mut self) -> LifeRun {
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
        LifeRun {
            tally: self.tally,
            violations: self.violations,
            story: [head].into_iter().chain(story).collect(),
            fingerprint: record.fingerprint,
        }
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
            self.is_whole = false;
        } else if matches!(self.hosts[node].phase, HostPhase::Running) {
            self.kill(node);
        }
        Ok(())
    }

    pub(super) fn split(&mut self, for_ns: u64) {
        let (all, from_ns) = (all_nodes(self.hosts.len()), self.simulation.now_ns);
        let a = self.rng.between(1, all - 1);
        // The nodes of neither side reach both.
        let b = all & !a & if self.rng.chance(250_000) { self.rng.next_u64() } else { u64::MAX };
        let one_way = self.rng.chance(100_000);
        self.add_partition(Partition { from_ns, to_ns: from_ns + for_ns, a, b, one_way });
    }

    pub(super) fn cut_off(&mut self, node: usize, for_ns: u64) {
        let from_ns = self.simulation.now_ns;
        let a = 1 << node;
        let b = all_nodes(self.hosts.len()) & !a;
        self.add_partition(Partition { from_ns, to_ns: from_ns + for_ns, a, b, one_way: false });
    }

    fn add_partition(&mut self, partition: Partition) {
        self.narrate(0, || format!("{partition:?}"));
        self.simulation.network.add_partition(partition);
        self.split_until_ns = self.split_until_ns.max(partition.to_ns);
        self.tally.splits += 1;
        self.is_whole = false;
    }

    pub(super) fn tick(&mut self) -> Result<(), String> {
        self.simulation.run_to(self.simulation.now_ns + TICK_NS);
        (0..self.hosts.len()).try_for_each(|node| self.tend(node))
    }

    /// The process that answers the clients of `node`, if any does.
    pub(super) fn serving(&mut self, node: usize) -> Option<&mut SimProcess> {
        let is_awake = self.is_awake(node);
        match &mut self.hosts[node].phase {
            HostPhase::Stopping { handover, .. } => {
                handover.as_mut().map(|it| &mut it.successor).filter(|it| it.accepting)
            }
            _ => self.simulation.nodes[node].process.as_mut().filter(|it| it.accepting && is_awake),
        }
    }

    pub(super) fn violated(&mut self, what: &str) {
        self.violations.push(format!("{} ms: {what}", self.simulation.now_ns / MS));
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
