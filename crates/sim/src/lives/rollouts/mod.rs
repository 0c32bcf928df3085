//! Rolls randomly edited files out to a stable cluster under traffic, and sometimes back.
//!
//! A model adds up the answers for each bucket, and never forgets any. Every host must count that, and
//! a key's usage may stop counting only if the preview has said so.

mod file;

use std::sync::Arc;

use compact::{CompactSort, SortedMap, SortedSet};
use config::diff::lost_usage;
use limiter::{Limiter, Op, Plan};
use persist::HEAD_START_NS;
use rng::Rng;

use self::file::{ENDPOINTS, KEYS, LimitsFile};
use super::folder::SimFolder;
use super::saving::{SimHandover, SimStorage};
use crate::clock::{MS, SECOND};
use crate::network::LinkMatrix;
use crate::process::KeyRequest;
use crate::scenario::{LimitSpec, Scenario};
use crate::simulation::Simulation;

const CHANGES: usize = 6;
const TICK_NS: u64 = 20 * MS;
/// The hosts must agree this long after the last of them has got the file.
const AGREEMENT_NS: u64 = 5 * SECOND;

#[test]
fn hosts_with_the_same_file_have_the_same_usage() {
    (0..12).for_each(run);
}

/// A customer's larger plan once hid a limit's new rate from the peers, which then corrected each
/// other's levels in different ticks.
#[test]
fn a_new_rate_below_the_largest_plan_adds_no_usage() {
    run(33);
}

/// A restarted host once lost the units that it had admitted on top of an outdated, retired bucket.
#[test]
fn a_check_right_after_a_restart_adds_to_the_peers_usage() {
    run(31);
}

#[test]
#[ignore = "many seeds: scripts/long variants"]
fn they_have_it_with_many_more_seeds() {
    (12..200).for_each(run);
}

fn run(seed: u64) {
    let mut rng = Rng::new(seed).fork(31);
    let mut file = LimitsFile::draw(&mut rng);
    let mut previous = file.clone();
    let mut fleet = RolloutFleet::new(seed, &file);
    for change in 0..CHANGES {
        let before = fleet.counted();
        let new = if rng.chance(200_000) { previous.clone() } else { file.edited(&mut rng) };
        let what = format!("seed {seed}, change {change}, from {file:?} to {new:?}");
        let old_plan = file.to_plan();
        // A restart makes all hosts compare their buckets, which would hide a fault of a reload.
        let restart_ppm = rng.one_of(&[0, 0, 600_000]);
        let mut hosts: Vec<_> = (0..fleet.disks.len()).collect();
        hosts.compact_sort_by_cached_key(|_| rng.next_u64());
        if rng.chance(400_000) {
            hosts.truncate(1 + rng.index(hosts.len() - 1));
            fleet.roll_out(&new, &hosts, restart_ppm);
            hosts.compact_sort_by_cached_key(|_| rng.next_u64());
        } else {
            previous = std::mem::replace(&mut file, new);
        }
        fleet.roll_out(&file, &hosts, restart_ppm);
        fleet.assert_agreement(&what);
        fleet.assert_previewed(&before, &old_plan, &what);
    }
}

struct RolloutFleet {
    simulation: Simulation,
    rng: Rng,
    disks: SortedMap<usize, (SimFolder, SimStorage)>,
    /// One for each key at each endpoint.
    requests: Vec<KeyRequest>,
    /// The admitted units, by the identity of the rule and the index of the request.
    admitted: SortedMap<(u64, usize), u64>,
    /// Those of them that a host had not sent when it lost their rule. They return only with that
    /// host's retired bucket, if that is the largest.
    unsent: SortedMap<(u64, usize), u64>,
    /// Those that another host may have missed, because it was down or lacked their rule when they arrived.
    missed: SortedMap<(u64, usize), u64>,
    /// The rules that no host has had at some time since they were last judged.
    vanished: SortedSet<u64>,
}

/// The identity of the rule that counts a request, and the units that it has admitted.
type CountedUnits = Option<(u64, u64)>;

impl RolloutFleet {
    /// Starts a cluster with `file`, and runs it until the repairs after its start have ended.
    fn new(seed: u64, file: &LimitsFile) -> Self {
        let mut rng = Rng::new(seed).fork(32);
        let nodes = rng.one_of(&[2, 3, 3, 5]);
        let mut scenario = Scenario {
            keys: Vec::new(),
            links: LinkMatrix {
                jitter_ns: rng.below(5 * MS),
                ..LinkMatrix::even(nodes, rng.one_of(&[MS / 4, MS, 20 * MS]))
            },
            inspect_every_ns: 3_600 * SECOND,
            ..Scenario::new(nodes, LimitSpec::balanced(1, 1, SECOND), seed)
        };
        scenario.clocks.iter_mut().for_each(|clock| clock.offset_ns += HEAD_START_NS);
        let mut fleet = Self {
            simulation: Simulation::new(scenario).unwrap(),
            rng,
            disks: SortedMap::new(),
            requests: (0..ENDPOINTS * KEYS)
                .map(|it| KeyRequest::new(it / KEYS, it % KEYS))
                .collect(),
            admitted: SortedMap::new(),
            unsent: SortedMap::new(),
            missed: SortedMap::new(),
            vanished: SortedSet::new(),
        };
        for node in 0..nodes {
            fleet.simulation.stop(node, false);
            fleet.start(node, file.to_plan(), SimFolder::default());
        }
        fleet.serve(4 * SECOND);
        fleet.simulation.run_to(15 * SECOND);
        fleet
    }

    fn roll_out(&mut self, file: &LimitsFile, hosts: &[usize], restart_ppm: u64) {
        for &node in hosts {
            let pause_ns = self.rng.one_of(&[0, TICK_NS, 300 * MS, 1_500 * MS]);
            self.serve(pause_ns);
            self.note_in_flight(node, &file.to_plan());
            if self.rng.chance(restart_ppm) {
                self.restart(node, file.to_plan());
            } else {
                self.reload(node, file.to_plan());
            }
            let rules = self.admitted.keys().map(|(rule, _)| *rule);
            let vanished: Vec<_> = rules.filter(|rule| self.hosts_with(*rule) == 0).collect();
            self.vanished.extend(vanished);
        }
    }

    /// Notes the units that are still on their way to a host which is about to lose their rule.
    fn note_in_flight(&mut self, node: usize, plan: &Plan) {
        let old = self.simulation.running(node).0.limiter.plan();
        let dropped: Vec<_> = old.dropped_by(plan).iter().map(|it| it.id()).collect();
        for index in 0..self.requests.len() {
            let Some(rule) = self.rule_of(node, index).filter(|it| dropped.contains(it)) else {
                continue;
            };
            let admitted = self.admitted.get(&(rule, index)).copied().unwrap_or(0);
            let lacking = admitted.saturating_sub(self.used(node, index));
            let missed = self.missed.entry((rule, index)).or_default();
            *missed = lacking.max(*missed);
        }
    }

    fn reload(&mut self, node: usize, plan: Plan) {
        let (process, now_ns) = self.simulation.running(node);
        let limiter = &process.limiter;
        let dropped: Vec<_> = limiter.plan().dropped_by(&plan).iter().map(|it| it.id()).collect();
        for (index, request) in self.requests.iter().enumerate() {
            if let Some(rule) = self.rule_of(node, index).filter(|it| dropped.contains(it)) {
                let state = limiter.bucket_state(now_ns, request.bucket(limiter).unwrap());
                let unsent = state.map_or(0, |it| it.unpublished.unsigned_abs());
                *self.unsent.entry((rule, index)).or_default() += unsent;
            }
        }
        limiter.replace(now_ns, plan).unwrap();
    }

    /// Replaces the process, either with a handover or from its storage.
    fn restart(&mut self, node: usize, plan: Plan) {
        let nodes = self.disks.len();
        let (folder, mut storage) = self.disks.remove(&node).unwrap();
        let old = Arc::clone(&self.simulation.running(node).0.limiter);
        if self.rng.chance(500_000) {
            self.stop(node, &old, &mut storage);
            self.serve(1_500 * MS);
            self.start(node, plan, folder);
        } else {
            let successor = self.simulation.prepare_with(node, plan, Some(nodes));
            let mut handover =
                SimHandover::begin(&old, successor, self.simulation.host_clocks(node).boot_ns);
            self.stop(node, &old, &mut storage);
            let clocks = self.simulation.host_clocks(node);
            handover.end(&old, clocks.boot_ns);
            let mut process = handover.successor;
            let (storage, restored) = storage.inherit(&folder, false);
            process.cluster.restore(clocks.node_ns(), restored);
            self.simulation.launch(node, process);
            self.disks.insert(node, (folder, storage));
        }
        self.serve_until(|it| it.running(node).0.cluster.members_and_reached() == (nodes, nodes));
    }

    fn stop(&mut self, node: usize, limiter: &Limiter, storage: &mut SimStorage) {
        self.simulation.leave(node);
        self.serve_until(|it| it.nodes[node].process.is_none());
        storage.finish(limiter, false, self.simulation.host_clocks(node));
    }

    fn start(&mut self, node: usize, plan: Plan, folder: SimFolder) {
        let clocks = self.simulation.host_clocks(node);
        let mut process = self.simulation.prepare_with(node, plan, None);
        let (storage, restored) =
            SimStorage::start((&folder, 1 + node as u64), &process.limiter, clocks);
        process.cluster.restore(clocks.node_ns(), restored);
        self.simulation.launch(node, process);
        self.disks.insert(node, (folder, storage));
    }

    /// Runs each journal's periodic step, which also compacts it after a reload.
    fn save(&mut self) {
        for (&node, (_, storage)) in &mut self.disks {
            let (process, _) = self.simulation.running(node);
            assert!(storage.step(process, self.simulation.host_clocks(node)));
        }
    }

    fn serve(&mut self, for_ns: u64) {
        let end_ns = self.simulation.now_ns + for_ns;
        self.serve_until(|it| it.now_ns >= end_ns);
    }

    /// Sends a random check to a random host in each tick.
    fn serve_until(&mut self, is_done: impl Fn(&Simulation) -> bool) {
        let end_ns = self.simulation.now_ns + 10 * SECOND;
        while !is_done(&self.simulation) {
            assert!(
                self.simulation.now_ns < end_ns,
                "seed {} hangs",
                self.simulation.scenario.seed
            );
            self.simulation.run_to(self.simulation.now_ns + TICK_NS);
            let first = self.rng.index(self.simulation.nodes.len());
            let Some(node) = self.simulation.accepting_from(first) else { continue };
            let index = self.rng.index(self.requests.len());
            let Some(rule) = self.rule_of(node, index) else { continue };
            let (process, now_ns) = self.simulation.running(node);
            let decision = process.limiter.decide(now_ns, &self.requests[index].costing(1));
            let units = u64::from(decision.unwrap().verdict.allowed);
            *self.admitted.entry((rule, index)).or_default() += units;
            if self.hosts_with(rule) < self.simulation.nodes.len() {
                *self.missed.entry((rule, index)).or_default() += units;
            }
            self.simulation.settle_if_wanted(node);
        }
    }

    /// The number of running hosts on which `rule` counts.
    fn hosts_with(&self, rule: u64) -> usize {
        let counts =
            |it: &limiter::internals::Rule| it.id() == rule && it.tick_parameters().is_some();
        let running = self.simulation.nodes.iter().filter_map(|it| it.process.as_ref());
        running.filter(|it| it.limiter.plan().rules().iter().any(counts)).count()
    }

    /// The identity of the rule that counts the request `index` at `node`.
    fn rule_of(&self, node: usize, index: usize) -> Option<u64> {
        let limiter = &self.simulation.running(node).0.limiter;
        let rule_number = self.requests[index].bucket(limiter)?.rule_number;
        limiter
            .plan()
            .rules()
            .iter()
            .find(|it| it.rule_number() == rule_number)
            .map(limiter::internals::Rule::id)
    }

    /// What the model has for each request, while all hosts have the same file.
    fn counted(&self) -> Vec<CountedUnits> {
        let counted = |index| {
            let rule = self.rule_of(0, index)?;
            Some((rule, self.admitted.get(&(rule, index)).copied().unwrap_or(0)))
        };
        (0..self.requests.len()).map(counted).collect()
    }

    fn assert_agreement(&mut self, what: &str) {
        let end_ns = self.simulation.now_ns + AGREEMENT_NS;
        self.serve(SECOND);
        self.save();
        self.simulation.run_to(end_ns);
        for node in 0..self.disks.len() {
            let (process, now_ns) = self.simulation.running(node);
            assert_eq!(process.cluster.status(now_ns).fetching, [""; 0], "node {node}, {what}");
        }
        for (index, counted) in self.counted().into_iter().enumerate() {
            let Some((rule, admitted)) = counted else { continue };
            let unsent = self.unsent.remove(&(rule, index)).unwrap_or(0);
            // Only a host that has had the rule all along has the sum. Otherwise the largest part stays.
            let missed = self.missed.get(&(rule, index)).filter(|_| self.vanished.contains(&rule));
            let least = admitted.saturating_sub(unsent + missed.copied().unwrap_or(0));
            let used: Vec<_> = (0..self.disks.len()).map(|node| self.used(node, index)).collect();
            assert!(
                used.iter().all(|it| *it == used[0]) && (least..=admitted).contains(&used[0]),
                "{used:?} is not {least} to {admitted} for {:?}, {what}",
                self.requests[index]
            );
            self.admitted.insert((rule, index), used[0]);
            self.missed.remove(&(rule, index));
        }
        self.vanished.retain(|rule| self.missed.keys().any(|(it, _)| it == rule));
    }

    fn used(&self, node: usize, index: usize) -> u64 {
        let (process, now_ns) = self.simulation.running(node);
        let peek = self.requests[index].costing(1).with_op(Op::Peek);
        let verdict = process.limiter.decide(now_ns, &peek).unwrap().verdict;
        verdict.limit.unwrap() - verdict.remaining.unwrap()
    }

    /// Asserts that the preview has named each key whose usage from `before` no longer counts.
    fn assert_previewed(&self, before: &[CountedUnits], old_plan: &Plan, what: &str) {
        let new_plan = self.simulation.running(0).0.limiter.plan();
        let losses = lost_usage(old_plan, &new_plan);
        for (index, after) in self.counted().into_iter().enumerate() {
            let Some((rule, 1..)) = before[index] else { continue };
            let has_moved = after.is_some_and(|(new_rule, _)| new_rule != rule);
            if has_moved || self.hosts_with(rule) == 0 {
                let request = &self.requests[index];
                let key = request.costing(1).key;
                let mut of_rule = losses.iter().filter(|it| it.rule.id() == rule);
                let is_named = of_rule.any(|it| it.keys.is_empty() || it.keys.contains(&key));
                assert!(is_named, "the preview omits {request:?}, {what}");
            }
        }
    }
}
