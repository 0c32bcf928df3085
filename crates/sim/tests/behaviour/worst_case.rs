//! No flood beats the line `worst case` of `rlnode explain`, under the default settings and while hosts
//! pause without losing a link.

use std::ops::Range;
use std::path::Path;

use config::HostContext;
use limiter::internals::Leeway;
use limiter::internals::bound::hidden_max;
use rng::Rng;
use sim::attack::{Attack, AttackFault, Move};
use sim::{SimAlgorithm, Simulation};

/// The most checks of a flood that one member gets. Larger bursts take larger costs.
const CHECKS_MAX: u64 = 150;
/// A link with traffic may be silent for longer.
const PAUSE_US_MAX: u64 = 200_000;
/// The wait of a caller that does not ask for another.
const DEFAULT_WAIT_MS: u64 = 8;

/// What a key got at once in one run, and what it should not exceed.
#[derive(Debug)]
struct Outcome {
    got: u64,
    at_most: u64,
    /// The worst that the attacks without pauses have found.
    without_pauses: u64,
}

/// A member that neither reads nor writes its links for a while.
#[derive(Clone, Copy, Debug)]
struct Pause {
    node: usize,
    from_us: u64,
    to_us: u64,
    /// Whether it answers checks meanwhile, as when only its replication lacks the CPU.
    keeps_serving: bool,
}

impl Pause {
    /// The links resume last, so that the member answers its waiting checks from a stale level.
    fn faults(&self) -> Vec<AttackFault> {
        let Self { node, from_us, to_us, keeps_serving } = *self;
        let nodes = 1 << node;
        let links = AttackFault::Partition { from_us, to_us: to_us + 1_000, nodes, one_way: false };
        if keeps_serving {
            return vec![links];
        }
        vec![links, AttackFault::Pause { from_us, to_us, node }]
    }
}

#[test]
fn no_flood_with_short_pauses_beats_the_line_at_most() {
    let outcomes = run_all(0..120);
    assert!(
        outcomes.iter().any(|it| it.got > it.without_pauses),
        "the floods are too weak to test the line"
    );
}

/// A smaller figure would be wrong, so the line is the smallest that holds.
#[test]
fn floods_reach_the_line_at_most_of_a_login() {
    let config = parse("", 5, "rate = '5/15m'");
    let leeway = config.plan.rules()[0].leeway();
    let got = |seed| {
        let attack = draw_attack(&mut Rng::new(seed), seed, 5, (5, 900), leeway);
        5 + Simulation::run(attack.scenario()).unwrap().overshoot[0].units()
    };
    assert_eq!(((0..200).map(got).max(), line_at_most(&config)), (Some(9), 9));
}

#[test]
#[ignore = "slow; run `scripts/long variants`"]
fn nor_does_one_of_many_more_floods() {
    run_all(120..3_000);
}

#[test]
fn a_window_gives_at_most_what_the_nodes_can_hide() {
    use SimAlgorithm::{FixedWindow, SlidingLog, SlidingWindow};
    let mut has_excess = false;
    for seed in 0..60 {
        let mut rng = Rng::new(seed);
        let (nodes, units) = (rng.one_of(&[2, 3, 5, 9]), rng.one_of(&[1, 5, 100, 1_000]));
        let algorithm = rng.one_of(&[FixedWindow, SlidingWindow, SlidingLog]);
        let limit = format!("algorithm = '{}'\nlimit = '{units} per 1h'", algorithm.as_str());
        let leeway = parse("", nodes, &limit).plan.rules()[0].leeway();
        let attack = draw_attack(&mut rng, seed, nodes, (units, 3_600), leeway);
        let record = Simulation::run(attack.scenario().by(algorithm)).unwrap();
        let got = units + record.overshoot[0].units();
        assert!(
            got <= units + hidden_max(nodes, units, leeway),
            "seed {seed}: {got} for {limit}: {attack}"
        );
        has_excess |= got > units;
    }
    assert!(has_excess, "the floods are too weak to test the bound");
}

fn run_all(seeds: Range<u64>) -> Vec<Outcome> {
    seeds.map(run).collect()
}

fn run(seed: u64) -> Outcome {
    let mut rng = Rng::new(seed);
    let nodes = rng.one_of(&[2, 3, 3, 4, 5, 5, 7, 9, 16]);
    let burst = rng.one_of(&[1, 2, 5, 5, 10, 20, 100, 100, 1_000, 1_000, 10_000]);
    let window_s = rng.one_of(&[1, 10, 60, 900, 3_600]);
    let algorithm = rng.one_of(&[SimAlgorithm::TokenBucket, SimAlgorithm::LeakyBucket]);
    let top = rng.one_of(&["", "", "fit_limits = false"]);
    let guard = rng.one_of(&["", "endpoint = '/login'", "key = '*'"]);
    let name = algorithm.as_str();
    let limit = format!("algorithm = '{name}'\nrate = '{burst}/{window_s}s'\n{guard}");
    let config = parse(top, nodes, &limit);
    let leeway = config.plan.rules()[0].leeway();

    let attack = draw_attack(&mut rng, seed, nodes, (burst, window_s), leeway);
    let record = Simulation::run(attack.scenario().by(algorithm)).unwrap();
    assert_eq!(record.violations, [], "seed {seed}: {attack}");
    assert_eq!(record.changes, 0, "seed {seed} has lost a link: {attack}");

    let [found, _] = config::worst_overshoot(nodes, burst);
    let outcome = Outcome {
        got: burst + record.overshoot[0].units(),
        at_most: line_at_most(&config),
        without_pauses: (burst + found + leeway.price(nodes, burst)).min(burst * nodes as u64),
    };
    assert!(outcome.got <= outcome.at_most, "seed {seed}: {outcome:?} for {limit}: {attack}");
    // The manual guarantees at most one burst per node.
    assert!(outcome.at_most <= burst * nodes as u64, "seed {seed}: {outcome:?} for {limit}");
    outcome
}

/// Floods a limit of `burst` in `window_s` seconds, while members pause.
fn draw_attack(
    rng: &mut Rng,
    seed: u64,
    nodes: usize,
    (burst, window_s): (u64, u64),
    leeway: Leeway,
) -> Attack {
    let pauses = draw_pauses(rng, nodes);
    Attack {
        nodes,
        seed,
        is_in_step: rng.one_of(&[false, true]),
        leeway,
        burst,
        window_ms: window_s * 1_000,
        wait_ms: rng.one_of(&[0, DEFAULT_WAIT_MS, DEFAULT_WAIT_MS, 50]),
        delay_us: rng.one_of(&[100, 250, 1_000]),
        jitter_us: rng.one_of(&[0, 200]),
        loss_ppm: 0,
        links: Vec::new(),
        moves: draw_floods(rng, nodes, burst, &pauses),
        faults: pauses.iter().flat_map(Pause::faults).collect(),
    }
}

fn parse(top: &str, nodes: usize, limit: &str) -> config::Config {
    let peers: Vec<_> = (0..nodes).map(|host| format!("edge-{host}:7401")).collect();
    let text = format!(
        "{top}\n[cluster]\nname = 'c'\nlisten = '0.0.0.0:7401'\npeers = {peers:?}\n\
         tls = {{ ca = 'ca', cert = 'cert', key = 'key' }}\n[[limit]]\nname = 'a'\n{limit}\n"
    );
    let host = HostContext { name: "edge-0".into(), environment: Default::default() };
    config::parse(text.as_bytes(), Path::new("cluster.toml"), &host).unwrap()
}

fn line_at_most(config: &config::Config) -> u64 {
    let text = config::explain(config, None).unwrap();
    let (_, line) = text.split_once("\n  worst case ").unwrap();
    line.split_whitespace().next().unwrap().parse().unwrap()
}

/// Pauses any number of the members, once each. They begin together or one after the other.
fn draw_pauses(rng: &mut Rng, nodes: usize) -> Vec<Pause> {
    let spread_us = rng.one_of(&[0, 20_000, 150_000]);
    let most = rng.one_of(&[1, nodes / 2, nodes]);
    let mut pauses = Vec::new();
    for node in 0..=rng.index(most) {
        let from_us = 500_000 + rng.between(0, spread_us);
        let to_us = from_us + rng.between(10_000, PAUSE_US_MAX);
        pauses.push(Pause { node, from_us, to_us, keeps_serving: rng.one_of(&[false, true]) });
    }
    pauses
}

/// Some members earn a share first. Then each flood begins around a pause, and asks for a burst or more.
fn draw_floods(rng: &mut Rng, nodes: usize, burst: u64, pauses: &[Pause]) -> Vec<Move> {
    let all = (1 << nodes) - 1;
    let cost = burst.div_ceil(CHECKS_MAX);
    let whole_burst = Move {
        at_us: 0,
        nodes: all,
        key: 0,
        count: burst / cost + 1,
        cost,
        within_us: 0,
        step_us: 0,
    };
    let other_traffic = Move { key: 1, count: 20, cost: 1, within_us: 1_000_000, ..whole_burst };
    let earning = Move {
        at_us: rng.between(300_000, 490_000),
        nodes: rng.below(all + 1),
        count: rng.between(0, burst / cost / 8),
        within_us: 5_000,
        ..whole_burst
    };
    let mut moves = vec![other_traffic, earning];
    for _ in 0..rng.between(1, 3) {
        let some = rng.between(1, all);
        moves.push(Move {
            at_us: rng.one_of(pauses).from_us + rng.between(0, 30_000) - 5_000,
            nodes: rng.one_of(&[all, all, some]),
            within_us: rng.one_of(&[0, 2_000, 50_000, 200_000]),
            step_us: rng.one_of(&[0, 0, 3_000, -3_000]),
            ..whole_burst
        });
    }
    // The simulator gives a suspended member no checks. A real one finds them in its socket.
    let queued = |pause: &Pause| Move { at_us: pause.to_us, nodes: 1 << pause.node, ..whole_burst };
    moves.extend(pauses.iter().map(queued));
    moves
}
