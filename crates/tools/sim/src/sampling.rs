//! A flood beyond what the members can replicate, and what sampling then gives to each kind of caller.
//!
//! A member reports a fixed time for each delta as its busy time. It is not slowed down, so these tests
//! judge the counting. `flood.rs` has members that are short of CPU.

use limiter::{Counted, Op, Verdict, WhenLate};
use rng::Rng;

use crate::clock::{MS, SECOND};
use crate::process::KeyRequest;
use crate::scenario::{LimitSpec, Scenario, ScriptAction, SimAlgorithm};
use crate::simulation::Simulation;

const TICK_NS: u64 = 10 * MS;
const TICKS: u64 = SECOND / TICK_NS;
/// The deltas that a member handles in a second.
const CAPACITY: u64 = 2_000;
/// The cluster forms within this time.
const FORMED_S: u64 = 6;
/// A flood of twice that many new keys begins the sampling within this time.
const ONSET_S: u64 = 3;
/// Checks are late behind this much work.
const LATE_NS: u64 = 500 * MS;

/// The limit that `rlnode init` writes for `100/min`, one on logins, and a daily quota.
const PER_KEY: usize = 0;
const LOGIN: usize = 1;
const QUOTA: usize = 2;
const PER_MINUTE: u64 = 100;
const LOGINS: u64 = 5;
const QUOTA_UNITS: u64 = 40;

#[test]
fn three_members_give_each_caller_its_due() {
    give_each_caller_its_due(3, 12);
}

#[test]
#[ignore = "takes minutes: scripts/long variants"]
fn sixteen_and_sixty_four_members_do_too() {
    give_each_caller_its_due(16, 40);
    give_each_caller_its_due(64, 80);
}

fn give_each_caller_its_due(members: usize, weight: u64) {
    const MEASURED_S: u64 = 120;
    let mut fleet = Fleet::sampling(members, Vec::new());
    // The samples of a key are few, so only many keys show what they get on average.
    let keys = 48 * weight;
    for percent in [50, 80] {
        let honest = |route| Callers::new(PER_KEY, keys / 4, PER_MINUTE * percent / 100, route);
        fleet.callers.extend([Route::Stays, Route::Spreads].map(honest));
    }
    fleet.callers.push(Callers::new(LOGIN, 10, 30, Route::Spreads));
    // Only one member gives the last unit to a check that does not wait, so the caller must reach all.
    fleet.callers.push(Callers::new(QUOTA, 10, 30 + 2 * members as u64, Route::Spreads));
    let load = weight * CAPACITY / 5;
    fleet.new_keys_per_s = load - keys * PER_MINUTE / 60;
    // The tolerated debt grows to its full size.
    fleet.run_for(240);

    let abusers = [Route::Stays, Route::Spreads, Route::ReadsRemaining];
    fleet.callers.extend(abusers.map(|route| Callers::new(PER_KEY, keys, 10 * PER_MINUTE, route)));
    fleet.new_keys_per_s = load - 4 * keys * PER_MINUTE / 60;
    // They use up their burst and that debt.
    fleet.run_for(150);
    let before: Vec<_> = fleet.callers.iter().map(|it| it.admitted).collect();
    let (debt_before, deltas_before) = (fleet.tolerated_debt(), fleet.deltas(0));
    fleet.run_for(MEASURED_S);
    let deltas = (fleet.deltas(0) - deltas_before) / MEASURED_S;
    let weights = fleet.weights();
    assert!(deltas <= CAPACITY / 3, "{deltas} deltas a second with {weights:?}");

    // Their first bursts have raised the weight and the debt for a while. What that shrinks, they repay.
    let due = keys * (PER_MINUTE * MEASURED_S / 60 + fleet.tolerated_debt() - debt_before);
    for (callers, before) in fleet.callers.iter().zip(before).rev().take(abusers.len()) {
        let per_mille = (callers.admitted - before) * 1_000 / due;
        assert!((950..=1_050).contains(&per_mille), "{members} members: {per_mille}, {callers:?}");
    }
    let [half_here, half_spread, most_here, most_spread, logins, quota, ..] = &fleet.callers[..]
    else {
        unreachable!("these callers were added");
    };
    assert_eq!((half_here.denied(), half_spread.denied()), (0, 0), "{members} members");
    for callers in [most_here, most_spread] {
        assert!(callers.denied() * 100 < callers.sent, "{members} members: {callers:?}");
    }
    assert_eq!(logins.admitted, logins.keys * LOGINS, "{members} members");
    assert_eq!(quota.admitted, quota.keys * QUOTA_UNITS, "{members} members");
}

#[test]
fn a_load_that_the_members_bear_is_counted_exactly() {
    let mut fleet = Fleet::new(3, Vec::new());
    fleet.new_keys_per_s = CAPACITY * 9 / 10;
    for _ in 0..30 {
        fleet.run_for(1);
        assert_eq!(fleet.weights(), [1; 3]);
    }
}

#[test]
fn four_times_the_flood_hardly_adds_deltas() {
    let mut fleet = Fleet::sampling(5, Vec::new());
    let [once, four_times] = [2, 8].map(|times| {
        fleet.new_keys_per_s = times * CAPACITY;
        fleet.run_for(10);
        let before = fleet.deltas(0);
        fleet.run_for(10);
        (fleet.deltas(0) - before) / 10
    });
    assert!(four_times * 10 <= once * 13, "{once} and {four_times} deltas a second");
    assert!(
        four_times * 2 < CAPACITY,
        "{four_times} deltas a second leave too little to the checks"
    );
}

#[test]
fn sampling_ends_with_the_flood_and_keys_at_half_their_rate_repay_unharmed() {
    let mut fleet = Fleet::sampling(5, Vec::new());
    fleet.callers = [Route::Stays, Route::Spreads]
        .map(|route| Callers::new(PER_KEY, 100, PER_MINUTE / 2, route))
        .into();
    fleet.new_keys_per_s = 8 * CAPACITY;
    fleet.run_for(40);
    assert!(fleet.weights().iter().all(|it| *it >= 20), "{:?}", fleet.weights());

    fleet.new_keys_per_s = 0;
    fleet.run_for(120);
    assert_eq!(fleet.weights(), [1; 5]);
    assert!(fleet.tolerated_debt() > 0);
    // A quarter of the refill repays the largest debt of five members, which is four bursts.
    fleet.run_for(4 * 4 * 60);
    assert!(fleet.statuses().all(|it| !it.tolerates_debt));
    fleet.run_for(30);
    assert!(fleet.callers.iter().all(|it| it.denied() == 0), "{:?}", fleet.callers);
}

#[test]
fn the_members_agree_while_one_is_slow_dead_or_joining() {
    let at_ns = |seconds| (FORMED_S + ONSET_S + seconds) * SECOND;
    let script = vec![(at_ns(30), ScriptAction::Crash(4)), (at_ns(45), ScriptAction::Boot(4, 0))];
    let mut fleet = Fleet::sampling(5, script);
    fleet.new_keys_per_s = 2 * CAPACITY;
    fleet.run_for(10);
    let usual = fleet.weights()[0];

    // The samples take a fifth of its time, so it falls behind only if it is over five times as slow.
    fleet.delta_ns[1] *= 8;
    let mut is_apart = false;
    for second in 10..80 {
        fleet.run_for(1);
        let weights = fleet.weights();
        let (least, most) = (weights.iter().min().unwrap(), weights.iter().max().unwrap());
        // The members notice a change in different sync rounds.
        let was_apart = std::mem::replace(&mut is_apart, *most > 2 * least);
        assert!(!(was_apart && is_apart), "second {second}: {weights:?}");
        assert!(*most > 1, "second {second}");
    }
    assert!(fleet.weights().iter().all(|it| *it > usual), "{usual}, {:?}", fleet.weights());
}

/// How the checks of a key find their member.
#[derive(Clone, Copy, Debug)]
enum Route {
    Stays,
    Spreads,
    /// It peeks at two members, and checks where more is left. It thus avoids a member that has just drawn a sample.
    ReadsRemaining,
}

/// Keys that each send evenly, at the same rate.
#[derive(Debug)]
struct Callers {
    limit: usize,
    keys: u64,
    per_minute: u64,
    route: Route,
    sent: u64,
    admitted: u64,
    ticks: u64,
}

impl Callers {
    fn new(limit: usize, keys: u64, per_minute: u64, route: Route) -> Self {
        Self { limit, keys, per_minute, route, sent: 0, admitted: 0, ticks: 0 }
    }

    fn denied(&self) -> u64 {
        self.sent - self.admitted
    }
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

struct Fleet {
    simulation: Simulation,
    rng: Rng,
    /// The time that each member takes for a delta.
    delta_ns: Vec<u64>,
    work: Vec<Work>,
    callers: Vec<Callers>,
    new_keys_per_s: u64,
    next_key: usize,
}

impl Fleet {
    /// The callers' keys are below this, and each kind has its own million.
    const FIRST_NEW_KEY: usize = 1 << 30;

    fn new(members: usize, script: Vec<(u64, ScriptAction)>) -> Self {
        let per_key = LimitSpec::balanced(PER_MINUTE, PER_MINUTE, 60 * SECOND);
        let limits = vec![
            per_key.with_overdraft(8, WhenLate::Allow),
            LimitSpec::balanced(LOGINS, LOGINS, 86_400 * SECOND).with_overdraft(1, WhenLate::Deny),
            LimitSpec::balanced(QUOTA_UNITS, QUOTA_UNITS, 86_400 * SECOND)
                .by(SimAlgorithm::FixedWindow),
        ];
        let scenario = Scenario {
            versions: vec![limits.clone()],
            truth: limits,
            keys: Vec::new(),
            entries_min: 1_000_000,
            warm_up_ns: 0,
            inspect_every_ns: 3_600 * SECOND,
            script,
            ..Scenario::new(members, per_key, members as u64)
        };
        let mut simulation = Simulation::new(scenario).unwrap();
        simulation.run_to(FORMED_S * SECOND);
        Self {
            simulation,
            rng: Rng::new(members as u64).fork(41),
            delta_ns: vec![SECOND / CAPACITY; members],
            work: vec![Work::default(); members],
            callers: Vec::new(),
            new_keys_per_s: 0,
            next_key: Self::FIRST_NEW_KEY,
        }
    }

    /// Returns members that have just begun to sample.
    fn sampling(members: usize, script: Vec<(u64, ScriptAction)>) -> Self {
        let mut fleet = Self::new(members, script);
        fleet.new_keys_per_s = 2 * CAPACITY;
        fleet.run_for(ONSET_S);
        assert!(fleet.weights().iter().all(|it| *it > 1), "{:?}", fleet.weights());
        fleet
    }

    fn run_for(&mut self, seconds: u64) {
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
            let key = usize::try_from(number % keys).unwrap();
            let request = KeyRequest::new(limit, kind << 20 | key);
            let node = match route {
                Route::Stays => key % self.work.len(),
                Route::Spreads => self.any_member(),
                Route::ReadsRemaining => {
                    let some = [self.any_member(), self.any_member()].into_iter();
                    some.max_by_key(|node| self.decide(*node, &request, Op::Peek).remaining)
                        .unwrap()
                }
            };
            let is_admitted = self.decide(node, &request, Op::Check).allowed;
            self.callers[kind].sent += 1;
            self.callers[kind].admitted += u64::from(is_admitted);
        }
    }

    fn decide(&self, node: usize, key: &KeyRequest, op: Op) -> Verdict<'_> {
        let (process, local_ns) = self.simulation.running(node);
        process.limiter.decide(local_ns, &key.costing(1).with_op(op)).unwrap().verdict
    }

    fn report_busy_time(&mut self, node: usize) {
        let deltas = self.deltas(node);
        let Work { paid, busy_ns, queue_ns } = &mut self.work[node];
        // A member that has restarted counts from zero.
        let work_ns = deltas.saturating_sub(std::mem::replace(paid, deltas)) * self.delta_ns[node];
        *busy_ns += work_ns;
        *queue_ns = (*queue_ns + work_ns).saturating_sub(TICK_NS).min(2 * LATE_NS);
        let local_ns = self.simulation.running(node).1;
        let process = self.simulation.nodes[node].process.as_mut().unwrap();
        process.cluster.report_work(local_ns, *busy_ns, *queue_ns > LATE_NS);
    }

    fn deltas(&self, node: usize) -> u64 {
        let counts = self.simulation.running(node).0.cluster.counts();
        counts.deltas_sent + counts.deltas_received
    }

    fn any_member(&mut self) -> usize {
        self.simulation.accepting_from(self.rng.index(self.work.len())).unwrap()
    }

    fn running(&self) -> Vec<usize> {
        (0..self.work.len()).filter(|node| self.simulation.nodes[*node].process.is_some()).collect()
    }

    fn statuses(&self) -> impl Iterator<Item = cluster::Status> {
        let processes = self.running().into_iter().map(|node| self.simulation.running(node));
        processes.map(|(process, local_ns)| process.cluster.status(local_ns))
    }

    fn weights(&self) -> Vec<u64> {
        self.statuses().map(|it| it.sampling_weight).collect()
    }

    /// The units that the first member tolerates.
    fn tolerated_debt(&self) -> u64 {
        let (process, local_ns) = self.simulation.running(0);
        let why = process.limiter.why(local_ns, &KeyRequest::new(PER_KEY, 0).costing(1)).unwrap();
        match why.limits[PER_KEY].applied.as_ref().unwrap().counted {
            Counted::Bucket(id, _) => process.limiter.tolerated_debt(local_ns, id),
            other => panic!("{other:?}"),
        }
    }
}
