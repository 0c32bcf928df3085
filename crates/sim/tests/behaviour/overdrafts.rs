//! With an overdraft, honest keys get local answers, and an attacker gets no more than its price.

use limiter::WhenLate;
use limiter::internals::Leeway;
use rng::Rng;
use sim::attack::finds::AttackFinds;
use sim::attack::{AttackSearch, BurstScale, Effort, Family};
use sim::clock::{MS, SECOND};
use sim::fleet::LAN_NS;
use sim::network::{LinkMatrix, Partition};
use sim::scenario::all_nodes;
use sim::search::{self, Class};
use sim::workload::{NodeSpread, PoissonLoad, WorkloadBuilder};
use sim::{LimitSpec, RunRecord, Scenario, ScriptAction, SimAlgorithm, Simulation, gateway};

use crate::{quick_or_all, run_checked};

/// A limit for logins and two for pages, as `rlnode init` writes them, with the default wait.
fn limits() -> [LimitSpec; 3] {
    let limit = |count, period_s| {
        LimitSpec::balanced(count, count, period_s * SECOND).with_max_wait(8 * MS)
    };
    [
        limit(5, 900).with_overdraft(1, WhenLate::Deny),
        limit(10, 1).with_overdraft(8, WhenLate::Allow),
        limit(100, 60).with_overdraft(8, WhenLate::Allow),
    ]
}

fn on_a_lan(nodes: usize, limit: LimitSpec) -> Scenario {
    let mut scenario = Scenario::new(nodes, limit, 1);
    scenario.links = LinkMatrix::even(nodes, LAN_NS / 2);
    scenario.inspect_every_ns = SECOND;
    scenario
}

fn admitted(record: &RunRecord) -> u64 {
    record.outcomes.iter().filter(|it| it.allowed).count() as u64
}

const HONEST_S: u64 = 2;

/// New users who log in once, or load a page of four or six calls. Each kind makes a third of the
/// checks, and each member gets 36 a second.
fn honest_traffic(nodes: usize) -> Scenario {
    let [login, second, minute] = limits();
    let mut scenario = on_a_lan(nodes, login);
    scenario.add_limit(second);
    scenario.add_limit(minute);
    let mut workload = WorkloadBuilder::new(1);
    for (limit, calls) in [1, 4, 6].into_iter().enumerate() {
        for _ in 0..12 * HONEST_S * nodes as u64 / calls {
            let node = workload.rng().index(nodes);
            let at_ns = workload.rng().below(HONEST_S * SECOND);
            workload.burst(node, scenario.keys.len(), calls, at_ns, 10 * MS);
            scenario.keys.push(limit);
        }
    }
    scenario.arrivals = workload.done();
    scenario.inspect_every_ns = u64::MAX / 2;
    scenario.quiet_ns = SECOND;
    scenario
}

/// Stops every member for 30 ms of every 100, each at its own time.
fn throttled(mut scenario: Scenario) -> Scenario {
    for node in 0..scenario.nodes {
        let first_ns = 100 * MS * node as u64 / scenario.nodes as u64;
        for from_ns in (0..10 * HONEST_S).map(|round| first_ns + round * 100 * MS) {
            scenario.script.push((from_ns, ScriptAction::Pause(node, from_ns + 30 * MS)));
        }
    }
    scenario.script.sort_by_key(|(at_ns, _)| *at_ns);
    scenario
}

#[test]
fn honest_checks_do_not_wait_and_cause_only_advisory_flushes() {
    assert_honest_checks_are_local(&[3, 16]);
}

#[test]
#[ignore = "slow; run `scripts/long variants`"]
fn sixty_four_members_answer_locally_and_limit_a_flood() {
    assert_honest_checks_are_local(&[64]);
    assert_floods_are_limited(&[64]);
}

fn assert_honest_checks_are_local(sizes: &[usize]) {
    for &nodes in sizes {
        for scenario in [honest_traffic(nodes), throttled(honest_traffic(nodes))] {
            let (record, _) = run_checked(&scenario);
            assert!(record.outcomes.iter().all(|it| it.allowed && !it.deferred), "N = {nodes}");
            let most = record.batches.values().max().unwrap();
            // A node gets three pages of four calls and two of six a second, and keeps to its budget.
            let advisory = 10.min(100 / (nodes as u64 - 1) + 1);
            assert!(*most <= 6 + advisory, "N = {nodes}: {most} batches in a second");
        }
    }
}

#[test]
fn without_an_overdraft_the_same_checks_wait_and_are_denied() {
    let (record, _) = run_checked(&throttled(honest_traffic(16)).with_overdraft(0, WhenLate::Deny));
    let checks = record.outcomes.len();
    assert!(record.outcomes.iter().filter(|it| it.deferred).count() > checks / 10);
    assert!(record.outcomes.iter().filter(|it| !it.allowed).count() > checks / 100);
}

#[test]
fn a_flood_gets_what_an_exact_limiter_gives_and_the_overdrafts() {
    assert_floods_are_limited(&[3, 16]);
}

fn assert_floods_are_limited(sizes: &[usize]) {
    for (nodes, limit) in sizes.iter().flat_map(|&it| limits().map(|limit| (it, limit))) {
        let mut scenario = on_a_lan(nodes, limit);
        let mut workload = WorkloadBuilder::new(1);
        (0..nodes).for_each(|node| workload.burst(node, 0, limit.burst, 0, MS));
        workload.poisson(&NodeSpread::all(nodes), PoissonLoad::of(100.0), 0, 12 * SECOND);
        scenario.arrivals = workload.done();
        let mut exact = limit.exact(0);
        let exactly =
            scenario.arrivals.iter().filter(|it| exact.try_spend(it.at_ns, 1)).count() as u64;
        let most = exactly * 105 / 100 + u64::from(limit.leeway.overdraft) * (nodes as u64 - 1);
        let got = admitted(&run_checked(&scenario).0);
        assert!(
            (exactly * 9 / 10..=most).contains(&got),
            "N = {nodes}, {limit:?}: {got} of {exactly}"
        );
    }
}

/// Asks every member at once for all that it admits alone, `times` times and `every_ns` apart. The
/// peers are too far away for the callers' wait.
fn synchronised_attacks(nodes: usize, limit: LimitSpec, times: u64, every_ns: u64) -> Scenario {
    let mut scenario = on_a_lan(nodes, limit);
    scenario.links = LinkMatrix::even(nodes, 20 * MS);
    let mut workload = WorkloadBuilder::new(1);
    for at_ns in (0..times).map(|time| time * every_ns) {
        (0..nodes).for_each(|node| workload.burst(node, 0, limit.price(2), at_ns, MS));
    }
    scenario.arrivals = workload.done();
    scenario
}

#[test]
fn a_bucket_pays_the_price_once_and_a_window_in_every_period() {
    let bucket = LimitSpec::balanced(5, 5, 3 * SECOND).with_max_wait(8 * MS);
    let got = |limit| admitted(&run_checked(&synchronised_attacks(8, limit, 20, 3 * SECOND)).0);
    for when_late in [WhenLate::Deny, WhenLate::Allow] {
        let limit = bucket.with_overdraft(2, when_late);
        let once = admitted(&run_checked(&synchronised_attacks(8, limit, 1, 0)).0);
        assert_eq!(once, if when_late == WhenLate::Allow { 8 * 5 } else { 8 * 2 });
        assert!(got(limit) <= 20 * 5 + limit.price(8), "{when_late:?}: {}", got(limit));
    }
    assert_eq!(
        got(bucket.by(SimAlgorithm::FixedWindow).with_overdraft(2, WhenLate::Deny)),
        20 * 16
    );
}

#[test]
fn the_groups_of_a_partition_stay_within_the_price_together() {
    let limit = LimitSpec::balanced(32, 32, 3_600 * SECOND).with_overdraft(8, WhenLate::Deny);
    for drained in [0, 8, 16, 24, 31] {
        let mut scenario = on_a_lan(8, limit);
        let (a, b) = (0b1111, all_nodes(8) & !0b1111);
        scenario.links.partitions.push(Partition {
            from_ns: 0,
            to_ns: 9 * SECOND,
            a,
            b,
            one_way: false,
        });
        let mut workload = WorkloadBuilder::new(1);
        for node in [0, 4] {
            workload.burst(node, 0, drained, SECOND, SECOND);
        }
        (0..8).for_each(|node| workload.burst(node, 0, 32, 7 * SECOND, MS));
        scenario.arrivals = workload.done();
        let got = admitted(&run_checked(&scenario).0);
        assert!(got <= 32 + limit.price(8), "after {drained}: {got}");
    }
}

fn assert_no_violation(seed: u64) {
    let mut rng = Rng::new(seed);
    let scenario = search::scenario(rng.one_of(&[2, 3, 5]), rng.one_of(&Class::ALL), seed);
    let when_late = rng.one_of(&[WhenLate::Deny, WhenLate::Allow]);
    run_checked(&scenario.with_overdraft(rng.one_of(&[1, 8, 50]), when_late));
}

#[test]
fn random_scenarios_break_no_invariant() {
    (0..24).for_each(assert_no_violation);
}

#[test]
#[ignore = "slow; run `scripts/long variants`"]
fn random_scenarios_break_no_invariant_with_many_seeds() {
    (24..500).for_each(assert_no_violation);
}

#[test]
fn reservations_lose_no_unit() {
    for seed in 0..quick_or_all(4, 12) {
        let record =
            Simulation::run(gateway::scenario(seed).with_overdraft(8, WhenLate::Deny)).unwrap();
        assert!(record.violations.is_empty(), "seed {seed}: {:#?}", record.violations);
    }
}

#[test]
fn a_short_search_finds_nothing_above_the_price() {
    for when_late in [WhenLate::Deny, WhenLate::Allow] {
        let leeway = Leeway { overdraft: 8, when_late };
        let search = AttackSearch {
            sizes: vec![3],
            families: Family::ALL.to_vec(),
            scales: vec![BurstScale::Small],
            seeds: (1, 1),
            effort: Effort { draws: 12, steps: 24, burst_max: u64::MAX, is_in_step: false, leeway },
            is_from_known: true,
        };
        let mut lines = Vec::new();
        let mut finds = AttackFinds::committed().unwrap();
        let violations = search.run(&mut finds, |line| lines.push(line.to_owned())).unwrap();
        assert_eq!(violations, 0, "{lines:#?}");
        assert!(lines.iter().all(|line| line.contains(" overdraft=8:")), "{lines:#?}");
    }
}
