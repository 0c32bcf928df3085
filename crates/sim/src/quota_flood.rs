//! Made-up keys flood a monthly quota, on members that each have little CPU, and one of them crashes.
//!
//! A member pays for each delta and merged entry, and its replication handles nothing meanwhile.

use compact::SortedMap;
use limiter::Op;
use rng::Rng;

use crate::clock::{MS, SECOND};
use crate::process::KeyRequest;
use crate::scenario::{LimitSpec, Scenario, SimAlgorithm};
use crate::simulation::Simulation;

const MEMBERS: usize = 5;
const TICK_NS: u64 = 10 * MS;
/// It includes the delta's row of history, and its record in the journal.
const DELTA_NS: u64 = 200_001;
/// The made-up keys of each tick. Their deltas would take about twice the CPU that a member has.
const FLOOD_KEYS: usize = 100;
/// Checks are late behind this much replication.
const LATE_NS: u64 = 50 * MS;

const QUOTA: u64 = 1_000;
/// The table lists the first keys. As many honest callers follow, who begin during the flood.
const CUSTOMERS: usize = 40;
const FORMED_NS: u64 = 20 * SECOND;
const FLOOD_NS: u64 = 12 * SECOND;
/// Without a flood, a crash loses the usage since the last sync round.
const UNSENT_NS: u64 = 250 * MS;

#[test]
fn customers_lose_only_what_a_crash_loses_and_nobody_is_overcharged() {
    run(0);
}

#[test]
#[ignore = "many seeds: scripts/long variants"]
fn they_do_with_many_more_seeds() {
    (1..40).for_each(run);
}

#[test]
#[ignore = "slow; run `scripts/long variants`"]
fn members_that_do_not_sample_lose_more() {
    let flood = QuotaFlood::run(0, false);
    assert!((0..CUSTOMERS).any(|key| flood.counted(0, key) < flood.sure(key)));
}

fn run(seed: u64) {
    let flood = QuotaFlood::run(seed, true);
    for node in 0..MEMBERS {
        for key in 0..CUSTOMERS {
            let (counted, due) = (flood.counted(node, key), flood.sure(key)..=flood.admitted(key));
            assert!(due.contains(&counted), "seed {seed}, key {key}: {counted} instead of {due:?}");
        }
        let mut uncounted = 0;
        for key in CUSTOMERS..2 * CUSTOMERS {
            let (counted, admitted) = (flood.counted(node, key), flood.admitted(key));
            assert!(counted <= admitted, "seed {seed}, key {key}: {counted} of {admitted}");
            uncounted += admitted - counted;
        }
        let price = CUSTOMERS as u64 * QUOTA / 10;
        assert!((1..=price).contains(&uncounted), "seed {seed}: {uncounted} units");
    }
}

struct QuotaFlood {
    simulation: Simulation,
    rng: Rng,
    reports_work: bool,
    /// The CPU time that each member's replication has taken.
    worked_ns: [u64; MEMBERS],
    /// The node and the time of each admitted unit, for each honest key.
    answers: SortedMap<usize, Vec<(usize, u64)>>,
    /// The node that crashes, and when.
    crash: (usize, u64),
}

impl QuotaFlood {
    /// Returns the members once they have caught up. Unless one `reports_work`, it never samples.
    fn run(seed: u64, reports_work: bool) -> Self {
        let spec = LimitSpec::balanced(QUOTA, QUOTA, 30 * 86_400 * SECOND);
        let scenario = Scenario {
            keys: Vec::new(),
            customers: CUSTOMERS,
            entries_min: 1_000_000,
            warm_up_ns: 0,
            inspect_every_ns: 3_600 * SECOND,
            ..Scenario::new(MEMBERS, spec.by(SimAlgorithm::FixedWindow), seed)
        };
        let (mut simulation, mut rng) =
            (Simulation::new(scenario).unwrap(), Rng::new(seed).fork(43));
        simulation.run_to(FORMED_NS);
        let crash = (rng.index(MEMBERS), FORMED_NS + rng.between(800, 1_100) * TICK_NS);
        let (worked_ns, answers) = ([0; MEMBERS], SortedMap::new());
        let mut flood = Self { simulation, rng, reports_work, worked_ns, answers, crash };
        while flood.simulation.now_ns < FORMED_NS + FLOOD_NS {
            flood.tick();
        }
        flood.simulation.run_to(FORMED_NS + FLOOD_NS + 20 * SECOND);
        flood
    }

    fn tick(&mut self) {
        let ((victim, crash_ns), now_ns) = (self.crash, self.simulation.now_ns);
        if now_ns == crash_ns {
            self.simulation.stop(victim, false);
            self.simulation.boot(victim, 0).unwrap();
            self.worked_ns[victim] = 0;
        }
        let first = usize::try_from(now_ns / TICK_NS).unwrap() * FLOOD_KEYS;
        (first..first + FLOOD_KEYS).for_each(|key| _ = self.check(key));
        let callers = if now_ns < FORMED_NS + 3 * SECOND { CUSTOMERS } else { 2 * CUSTOMERS };
        for key in (0..callers).filter(|key| (first / FLOOD_KEYS + key).is_multiple_of(5)) {
            let node = self.check(key);
            self.answers.entry(key).or_default().push((node, now_ns));
        }
        while self.simulation.handle_next_event(now_ns + TICK_NS) {
            (0..MEMBERS).for_each(|node| self.pay(node));
        }
        if self.reports_work {
            (0..MEMBERS).for_each(|node| self.report_work(node));
        }
    }

    /// Sends a check to any member that serves, and returns that. No key reaches its quota.
    fn check(&mut self, key: usize) -> usize {
        let first = self.rng.index(MEMBERS);
        let mut nodes = (0..MEMBERS).map(|step| (first + step) % MEMBERS);
        let node = nodes.find(|node| self.simulation.running(*node).0.accepting).unwrap();
        let (process, local_ns) = self.simulation.running(node);
        let verdict = process.limiter.decide(local_ns, &KeyRequest::new(0, key).costing(1));
        assert!(verdict.unwrap().verdict.allowed || !self.reports_work, "key {key} is denied");
        node
    }

    fn pay(&mut self, node: usize) {
        let counts = self.simulation.running(node).0.cluster.counts();
        let items = counts.deltas_sent + counts.deltas_received + counts.entries_received;
        let work_ns =
            items * DELTA_NS - std::mem::replace(&mut self.worked_ns[node], items * DELTA_NS);
        if work_ns > 0 {
            let now_ns = self.simulation.now_ns;
            let until_ns = &mut self.simulation.nodes[node].paused_until_ns;
            *until_ns = now_ns.max(*until_ns) + work_ns;
        }
    }

    fn report_work(&mut self, node: usize) {
        let (now_ns, local_ns) = (self.simulation.now_ns, self.simulation.running(node).1);
        let member = &mut self.simulation.nodes[node];
        let is_late = member.paused_until_ns > now_ns + LATE_NS;
        member.process.as_mut().unwrap().cluster.report_work(
            local_ns,
            self.worked_ns[node],
            is_late,
        );
    }

    fn admitted(&self, key: usize) -> u64 {
        self.answers[&key].len() as u64
    }

    /// The admitted units that no crash may lose.
    fn sure(&self, key: usize) -> u64 {
        let (victim, crash_ns) = self.crash;
        let is_unsent = |(node, at_ns): &&(usize, u64)| {
            *node == victim && (crash_ns - UNSENT_NS..crash_ns).contains(at_ns)
        };
        self.admitted(key) - self.answers[&key].iter().filter(is_unsent).count() as u64
    }

    fn counted(&self, node: usize, key: usize) -> u64 {
        let (process, local_ns) = self.simulation.running(node);
        let key = KeyRequest::new(0, key);
        let decision = process.limiter.decide(local_ns, &key.costing(1).with_op(Op::Peek)).unwrap();
        QUOTA - decision.verdict.remaining.unwrap()
    }
}
