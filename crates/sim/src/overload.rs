//! Members under a flood beyond what they can replicate, and the seeded runs in which they sample.
//!
//! A member reports a fixed time for each delta as its busy time, but is not slowed down.
//! The tests in `sampling.rs` judge the counting.

use std::sync::Arc;

use limiter::{Op, WhenLate};
use rng::Rng;

use crate::clock::{MS, SECOND};
use crate::fingerprint::RunFingerprint;
use crate::network::Partition;
use crate::process::KeyRequest;
use crate::scenario::{LimitSpec, Scenario, ScriptAction, SimAlgorithm};
use crate::simulation::Simulation;
use crate::suite::in_turn;

const TICK_NS: u64 = 10 * MS;
const TICKS: u64 = SECOND / TICK_NS;
/// The deltas that a member handles in a second.
pub(crate) const CAPACITY: u64 = 2_000;
/// The cluster forms within this time.
pub(crate) const FORMED_S: u64 = 6;
/// Checks are late behind this much work.
const LATE_NS: u64 = 500 * MS;

/// The limit that `rlnode init` writes for `100/min`, one on logins, and a daily quota.
pub(crate) const PER_KEY: usize = 0;
pub(crate) const LOGIN: usize = 1;
pub(crate) const QUOTA: usize = 2;
pub(crate) const PER_MINUTE: u64 = 100;
pub(crate) const LOGINS: u64 = 5;
pub(crate) const QUOTA_UNITS: u64 = 40;

/// The sizes of the seeded runs. Their number shares no factor with that of the faults.
const SIZES: [usize; 4] = [2, 3, 5, 7];
/// The capacity in a seeded run. It is small, so that a cheap flood exceeds it.
const SEEDED_CAPACITY: u64 = 400;
const FLOOD_S: u64 = 20;
/// Sampling outlasts a flood by a minute and a half.
const CALM_S: u64 = 110;

/// What happens to one member during the flood of a seeded run.
#[derive(Clone, Copy, Debug)]
enum Fault {
    None,
    Crash,
    Leave,
    Partition,
    Slowness,
}

impl Fault {
    const ALL: [Self; 5] = [Self::None, Self::Crash, Self::Leave, Self::Partition, Self::Slowness];
}

/// Runs the flood of `seed` and the calm after it, and `lists` the events or not.
pub(crate) fn run(seed: u64, lists: bool) -> Result<RunFingerprint, String> {
    let mut fleet = flood(seed, lists)?;
    fleet.calm_down();
    Ok(fleet.simulation.fingerprint)
}

/// Returns the members at the end of the flood of `seed`. Any 20 seeds in a row have each fault at
/// each size.
pub(crate) fn flood(seed: u64, lists: bool) -> Result<Fleet, String> {
    let mut rng = Rng::new(seed).fork(42);
    let members = in_turn(&SIZES, seed);
    let victim = rng.index(members);
    // The members sample by then.
    let from_ns = (FORMED_S + 5) * SECOND + rng.below(3 * SECOND);
    let to_ns = from_ns + 2 * SECOND + rng.below(4 * SECOND);
    let mut scenario = Scenario { keep_notes: lists, ..scenario(members, seed) };
    let mut delta_ns = vec![SECOND / SEEDED_CAPACITY; members];
    let boot = (to_ns, ScriptAction::Boot(victim, 0));
    match in_turn(&Fault::ALL, seed) {
        Fault::None => {}
        Fault::Crash => scenario.script = vec![(from_ns, ScriptAction::Crash(victim)), boot],
        Fault::Leave => scenario.script = vec![(from_ns, ScriptAction::Leave(victim)), boot],
        Fault::Partition => {
            let a = 1 << victim;
            scenario.links.partitions.push(Partition { from_ns, to_ns, a, b: !a, one_way: false });
        }
        Fault::Slowness => delta_ns[victim] *= 4,
    }

    let mut fleet = Fleet { delta_ns, ..Fleet::start(scenario)? };
    fleet.new_keys_per_s = SEEDED_CAPACITY * (2 + rng.below(7));
    for route in [Route::Stays, Route::Spreads, Route::ReadsRemaining] {
        fleet.callers.push(Callers::new(PER_KEY, 10, PER_MINUTE / 2, route));
        fleet.callers.push(Callers::new(PER_KEY, 2, 10 * PER_MINUTE, route));
    }
    fleet.callers.push(Callers::new(LOGIN, 2, 30, Route::Spreads));
    fleet.callers.push(Callers::new(QUOTA, 2, 60, Route::Spreads));
    fleet.run_for(FLOOD_S);
    Ok(fleet)
}

/// Members with the three limits, and without faults.
pub(crate) fn scenario(members: usize, seed: u64) -> Scenario {
    let per_key = LimitSpec::balanced(PER_MINUTE, PER_MINUTE, 60 * SECOND);
    let limits = vec![
        per_key.with_overdraft(8, WhenLate::Allow),
        LimitSpec::balanced(LOGINS, LOGINS, 86_400 * SECOND).with_overdraft(1, WhenLate::Deny),
        LimitSpec::balanced(QUOTA_UNITS, QUOTA_UNITS, 86_400 * SECOND)
            .by(SimAlgorithm::FixedWindow),
    ];
    Scenario {
        versions: vec![limits.clone()],
        truth: limits,
        keys: Vec::new(),
        entries_min: 1_000_000,
        warm_up_ns: 0,
        inspect_every_ns: 3_600 * SECOND,
        ..Scenario::new(members, per_key, seed)
    }
}

/// How the checks of a key find their member.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Route {
    Stays,
    Spreads,
    /// It peeks at two members, and checks where more is left. It thus avoids a member that has just drawn a sample.
    ReadsRemaining,
}

/// Keys that each send evenly, at the same rate.
#[derive(Debug)]
pub(crate) struct Callers {
    limit: usize,
    pub(crate) keys: u64,
    per_minute: u64,
    route: Route,
    pub(crate) sent: u64,
    pub(crate) admitted: u64,
    ticks: u64,
}

impl Callers {
    pub(crate) fn new(limit: usize, keys: u64, per_minute: u64, route: Route) -> Self {
        Self { limit, keys, per_minute, route, sent: 0, admitted: 0, ticks: 0 }
    }
}

/// What a caller reads in an answer.
struct Outcome {
    is_allowed: bool,
    remaining: Option<u64>,
}

/// What a member's replication has cost.
#[derive(Clone, Default)]
struct Work {
    /// The deltas so far.
    paid: u64,
    busy_ns: u64,
    /// The work that would still be waiting on a real member.
    queue_ns: u64,
}

pub(crate) struct Fleet {
    pub(crate) simulation: Simulation,
    rng: Rng,
    /// The time that each member takes for a delta.
    pub(crate) delta_ns: Vec<u64>,
    work: Vec<Work>,
    pub(crate) callers: Vec<Callers>,
    pub(crate) new_keys_per_s: u64,
    next_key: usize,
}

impl Fleet {
    /// The callers' keys are below this, and each kind has its own million.
    const FIRST_NEW_KEY: usize = 1 << 30;

    /// Returns the members of `scenario` once they have formed a cluster.
    pub(crate) fn start(scenario: Scenario) -> Result<Self, String> {
        let Scenario { nodes, seed, .. } = scenario;
        let mut simulation = Simulation::new(scenario)?;
        simulation.run_to(FORMED_S * SECOND);
        Ok(Self {
            simulation,
            rng: Rng::new(seed).fork(41),
            delta_ns: vec![SECOND / CAPACITY; nodes],
            work: vec![Work::default(); nodes],
            callers: Vec::new(),
            new_keys_per_s: 0,
            next_key: Self::FIRST_NEW_KEY,
        })
    }

    /// Ends the flood and any slowness, and runs until the sampling has ended too. The callers go on.
    pub(crate) fn calm_down(&mut self) {
        self.new_keys_per_s = 0;
        // The callers alone would keep a slow member sampling.
        self.delta_ns.fill(SECOND / SEEDED_CAPACITY);
        self.run_for(CALM_S);
    }

    pub(crate) fn run_for(&mut self, seconds: u64) {
        for _ in 0..seconds * TICKS {
            self.simulation.run_to(self.simulation.now_ns + TICK_NS);
            for _ in 0..self.new_keys_per_s / TICKS {
                self.next_key += 1;
                let node = self.any_member();
                self.decide(node, &KeyRequest::new(PER_KEY, self.next_key), Op::Check);
            }
            (0..self.callers.len()).for_each(|kind| self.send_checks(kind));
            for node in self.running() {
                self.simulation.settle_if_wanted(node);
                self.report_busy_time(node);
            }
        }
    }

    fn send_checks(&mut self, kind: usize) {
        self.callers[kind].ticks += 1;
        let Callers { limit, keys, per_minute, route, sent, ticks, .. } = self.callers[kind];
        for number in sent..keys * per_minute * ticks / (60 * TICKS) {
            let key = usize::try_from(number % keys).expect("the keys are few");
            let request = KeyRequest::new(limit, kind << 20 | key);
            let node = match route {
                Route::Stays => self.member_from(key % self.work.len()),
                Route::Spreads => self.any_member(),
                Route::ReadsRemaining => {
                    let some = [self.any_member(), self.any_member()].into_iter();
                    some.max_by_key(|node| self.decide(*node, &request, Op::Peek).remaining)
                        .expect("there are two")
                }
            };
            let is_admitted = self.decide(node, &request, Op::Check).is_allowed;
            self.callers[kind].sent += 1;
            self.callers[kind].admitted += u64::from(is_admitted);
        }
    }

    fn decide(&mut self, node: usize, key: &KeyRequest, op: Op) -> Outcome {
        let (process, local_ns) = self.simulation.running(node);
        let limiter = Arc::clone(&process.limiter);
        let request = key.costing(1).with_op(op);
        let decision = limiter.decide(local_ns, &request).expect("the request is valid");
        self.simulation.fingerprint.add_decision(self.simulation.now_ns, node, &decision);
        Outcome { is_allowed: decision.verdict.allowed, remaining: decision.verdict.remaining }
    }

    fn report_busy_time(&mut self, node: usize) {
        let deltas = self.deltas(node);
        let Work { paid, busy_ns, queue_ns } = &mut self.work[node];
        // A member that has restarted counts from zero.
        let work_ns = deltas.saturating_sub(std::mem::replace(paid, deltas)) * self.delta_ns[node];
        *busy_ns += work_ns;
        *queue_ns = (*queue_ns + work_ns).saturating_sub(TICK_NS).min(2 * LATE_NS);
        let local_ns = self.simulation.running(node).1;
        let process = self.simulation.nodes[node].process.as_mut().expect("the node is running");
        process.cluster.report_work(local_ns, *busy_ns, *queue_ns > LATE_NS);
    }

    pub(crate) fn deltas(&self, node: usize) -> u64 {
        let counts = self.simulation.running(node).0.cluster.counts();
        counts.deltas_sent + counts.deltas_received
    }

    fn any_member(&mut self) -> usize {
        let first = self.rng.index(self.work.len());
        self.member_from(first)
    }

    fn member_from(&self, first: usize) -> usize {
        self.simulation.accepting_from(first).expect("a fault strikes only one member")
    }

    pub(crate) fn running(&self) -> Vec<usize> {
        (0..self.work.len()).filter(|node| self.simulation.nodes[*node].process.is_some()).collect()
    }
}
