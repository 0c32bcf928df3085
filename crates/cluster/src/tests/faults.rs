//! Seeded faults under load with refunds: partitions, broken connections, pauses and restarts. At
//! the end, every node must have counted all usage exactly once, under every algorithm.

use compact::SortedMap;
use limiter::{Limit, Operation, OperationError, Quota, Rate, Request, Window};
use rng::Rng;

use super::network::{Network, config};
use crate::NodeSettings;
use crate::config::{MS, SECOND};

const NAMES: [&str; 4] = ["a", "b", "c", "d"];
const KEYS: u8 = 7;
const BURST: u64 = 10_000;
const HOUR: u64 = 3_600 * SECOND;
/// How far ahead the wall clock of each node is, in milliseconds.
const RIGHT: [i64; 4] = [0; 4];
const APART: [i64; 4] = [0, 100, -100, 5_000];

/// Returns a quota for each algorithm. Their period is an hour, so no usage expires in a test.
fn quotas() -> [Quota; 5] {
    let (limit, burst) = (BURST, BURST);
    let rate = Rate { count: 1, period_ns: HOUR };
    [
        Quota::TokenBucket { rate, burst },
        Quota::LeakyBucket { rate, burst, queue: true },
        Quota::FixedWindow { limit, window: Window::Period(HOUR) },
        Quota::SlidingWindow { limit, period_ns: HOUR },
        Quota::SlidingLog { limit, period_ns: HOUR },
    ]
}

struct FaultRun {
    net: Network,
    rng: Rng,
    quota: Quota,
    /// The admitted units, by key and by the period on the admitting node's wall clock.
    spent: SortedMap<(u8, u64), u64>,
    period_ms: u64,
    seed: u64,
    /// Whether operators reset keys and grant units.
    has_operators: bool,
    /// Units that operators gave back, by key.
    granted: SortedMap<u8, u64>,
}

impl FaultRun {
    fn new(seed: u64, forget_after_ns: u64, quota: Quota, walls: [i64; 4]) -> Self {
        let mut net = Network::new();
        net.walls.extend(NAMES.into_iter().zip(walls));
        for name in NAMES {
            let config = NodeSettings { forget_after_ns, ..config(name, 4) };
            net.start(name, config, vec![Limit::new("l", quota.clone())]);
        }
        net.run(1_500 * MS);
        let period_ms = match quota {
            Quota::SlidingWindow { period_ns, .. } => period_ns / MS,
            _ => HOUR / MS,
        };
        let (spent, granted) = (SortedMap::new(), SortedMap::new());
        let rng = Rng::new(seed);
        Self { net, rng, quota, spent, period_ms, seed, has_operators: false, granted }
    }

    fn random_key(&mut self) -> u8 {
        u8::try_from(self.rng.below(u64::from(KEYS))).unwrap()
    }

    fn spend(&mut self, name: &'static str, key: u8, calls: usize) {
        let period = self.net.unix_ms(name) / self.period_ms;
        let mut spent = self.net.spend_key(name, &[key], calls) as u64;
        if spent > 0 && self.rng.below(3) == 0 {
            self.net.refund(name, &[key]);
            spent -= 1;
        }
        *self.spent.entry((key, period)).or_default() += spent;
    }

    fn spent(&self, key: u8) -> u64 {
        let of_key = self.spent.iter().filter(|((of, _), _)| *of == key);
        of_key.map(|(_, spent)| spent).sum()
    }

    /// Spends for a while, on all nodes that run.
    fn load(&mut self, ms: u64) {
        for _ in 0..ms / 5 {
            let (name, key) = (self.rng.one_of(&NAMES), self.random_key());
            let calls = self.rng.index(4);
            let is_ready = self.net.node(name).cluster.readiness() == crate::Readiness::Ready;
            if !self.net.node(name).paused && is_ready {
                self.spend(name, key, calls);
                if self.has_operators && self.rng.below(10) == 0 {
                    self.operate(name, key);
                }
            }
            self.net.run(5 * MS);
        }
    }

    /// Resets the key or grants it a few units. Only one node does so for each key, because
    /// concurrent resets would restore the units twice.
    fn operate(&mut self, name: &'static str, key: u8) {
        if NAMES[usize::from(key) % NAMES.len()] != name {
            return;
        }
        let (key_bytes, limit) = ([key], Some("l"));
        let request = Request::check(b"", &key_bytes);
        let operation = match self.rng.below(2) {
            0 => Operation::Reset { request, limit },
            _ => Operation::Grant { request, limit, units: 1 + self.rng.below(9) },
        };
        match self.net.operate(name, &operation) {
            Ok(operated) => *self.granted.entry(key).or_default() += operated.units,
            // The node is rejoining.
            Err(error) => assert_eq!(error, OperationError::Starting),
        }
    }

    fn inject_fault(&mut self) {
        let (one, other) = (self.rng.one_of(&NAMES), self.rng.one_of(&NAMES));
        let ms = 50 + self.rng.below(1_500);
        match self.rng.below(5) {
            _ if one == other => self.load(ms),
            0 => {
                self.net.partition(one, other);
                self.load(ms);
                self.net.reconnect();
            }
            1 => {
                for name in NAMES.into_iter().filter(|name| *name != one) {
                    self.net.partition(one, name);
                }
                self.load(ms);
                self.net.reconnect();
            }
            2 => {
                self.net.partition(one, other);
                self.load(ms / 2);
                self.net.partition(self.rng.one_of(&NAMES), self.rng.one_of(&NAMES));
                self.load(ms / 2);
                self.net.reconnect();
            }
            3 => {
                self.net.node(one).paused = true;
                self.load(ms);
                self.net.node(one).paused = false;
            }
            _ => {
                if self.net.is_linked(one, other) {
                    self.net.sever(one, other);
                }
                self.load(ms / 10);
            }
        }
    }

    /// Separates one node for so long that the others may forget it.
    fn absence(&mut self) {
        let one = self.rng.one_of(&NAMES);
        let ms = 1_000 + self.rng.below(5_000);
        let is_paused = self.rng.below(3) == 0;
        if is_paused {
            self.net.node(one).paused = true;
        } else {
            for name in NAMES.into_iter().filter(|name| *name != one) {
                self.net.partition(one, name);
            }
        }
        self.load(ms);
        self.net.node(one).paused = false;
        self.net.reconnect();
        self.load(2_000);
    }

    /// Lets one node leave and restart.
    fn restart(&mut self) {
        let name = self.rng.one_of(&NAMES);
        let now_ns = self.net.now_ns;
        self.net.node(name).cluster.leave(now_ns);
        self.net.run(1_100 * MS);
        self.net.crash(name);
        let ms = self.rng.below(1_000);
        self.load_without(name, ms);
        let limit = Limit::new("l", self.quota.clone());
        self.net.start(name, config(name, 4), vec![limit]);
        self.load(1_000);
    }

    fn load_without(&mut self, name: &'static str, ms: u64) {
        for _ in 0..ms / 5 {
            let (at, key) = (self.rng.one_of(&NAMES), self.random_key());
            if at != name {
                self.spend(at, key, 2);
                if self.has_operators && self.rng.below(10) == 0 {
                    self.operate(at, key);
                }
            }
            self.net.run(5 * MS);
        }
    }

    /// Asserts that every node has all usage.
    fn check(&mut self) {
        let seed = format!("{} of {:?}", self.seed, self.quota);
        self.net.run(3 * SECOND);
        assert!((0..KEYS).all(|key| self.spent(key) > 20), "seed {seed}: {:?}", self.spent);
        for name in NAMES {
            assert_eq!(self.net.members(name), (4, 4), "seed {seed}: {name}");
            assert_eq!(self.net.status(name).log_batches, 0, "seed {seed}: {name}");
            assert!(self.net.status(name).peers.iter().all(|it| !it.owed), "seed {seed}: {name}");
        }
        for key in 0..KEYS {
            let left = NAMES.map(|name| match self.has_operators {
                // A reset also returns the fraction of a unit that has refilled.
                true => self.net.level_key(name, &[key]),
                false => self.net.remaining_key(name, &[key]),
            });
            let expected = BURST - self.spent(key) + self.granted.get(&key).unwrap_or(&0);
            assert_eq!(left, [expected; 4], "seed {seed}: key {key}");
        }
    }

    /// Asserts that every node has the usage of its current and previous window.
    fn check_windows(&self) {
        for name in NAMES {
            assert_eq!(self.net.members(name), (4, 4), "seed {}: {name}", self.seed);
            let (period_ms, unix_ms) = (self.period_ms, self.net.unix_ms(name));
            let (period, rest_ms) = (unix_ms / period_ms, period_ms - unix_ms % period_ms);
            for key in 0..KEYS {
                let spent = |period| self.spent.get(&(key, period)).copied().unwrap_or(0);
                let expected = BURST - spent(period) - spent(period - 1) * rest_ms / period_ms;
                let left = self.net.remaining_key(name, &[key]);
                assert_eq!(left, expected, "seed {}: {name}, key {key} at {unix_ms}", self.seed);
            }
        }
    }
}

/// Runs `faults` under each algorithm, with and without clock skew.
fn run_all(seeds: std::ops::Range<u64>, forget_after_ns: u64, faults: impl Fn(&mut FaultRun)) {
    for quota in quotas() {
        let is_by_the_wall =
            matches!(quota, Quota::FixedWindow { .. } | Quota::SlidingWindow { .. });
        // An odd seed also sets the wall clocks apart.
        for seed in quick_or_all(seeds.start + 1..seeds.start + 2, seeds.clone()) {
            let walls = if is_by_the_wall && seed % 2 == 1 { APART } else { RIGHT };
            let mut run = FaultRun::new(seed, forget_after_ns, quota.clone(), walls);
            faults(&mut run);
            run.check();
        }
    }
}

#[test]
fn usage_counts_once_despite_faults() {
    run_all(0..4, 60 * SECOND, |run| {
        for _ in 0..12 {
            run.inject_fault();
        }
        run.net.run(12 * SECOND);
    });
}

/// A grant counts once despite lost, late and repeated frames. Usage that it did not cancel counts
/// too.
#[test]
fn grants_count_once_despite_faults() {
    run_all(300..304, 60 * SECOND, |run| {
        run.has_operators = true;
        for _ in 0..12 {
            run.inject_fault();
        }
        assert!(run.granted.values().sum::<u64>() > 100, "{:?}", run.granted);
        run.net.run(12 * SECOND);
    });
}

#[test]
fn usage_counts_once_while_members_are_forgotten() {
    run_all(200..204, 2 * SECOND, |run| {
        for _ in 0..6 {
            run.absence();
        }
        run.net.run(12 * SECOND);
    });
}

#[test]
fn grants_count_once_while_members_are_forgotten() {
    run_all(400..403, 2 * SECOND, |run| {
        run.has_operators = true;
        for _ in 0..6 {
            run.absence();
        }
        run.net.run(12 * SECOND);
    });
}

#[test]
fn grants_count_once_while_members_restart() {
    run_all(500..503, 60 * SECOND, |run| {
        run.has_operators = true;
        for _ in 0..4 {
            run.load(300);
            run.restart();
        }
    });
}

#[test]
fn usage_counts_once_while_members_restart() {
    run_all(100..104, 60 * SECOND, |run| {
        for _ in 0..4 {
            run.load(300);
            run.restart();
        }
    });
}

#[test]
fn usage_counts_once_across_window_boundaries_despite_faults() {
    let quota = Quota::SlidingWindow { limit: BURST, period_ns: 30 * SECOND };
    for seed in 600..quick_or_all(602, 604) {
        let walls = if seed % 2 == 1 { APART } else { RIGHT };
        let mut run = FaultRun::new(seed, 60 * SECOND, quota.clone(), walls);
        for round in 0..6 {
            // On a correct clock, the window ends a second later.
            let into_ms = run.net.unix_ms("a") % run.period_ms;
            run.net.run((2 * run.period_ms - 1_000 - into_ms) % run.period_ms * MS);
            match round {
                3 => run.restart(),
                _ => (0..3).for_each(|_| run.inject_fault()),
            }
            run.net.run(13 * SECOND);
            run.check_windows();
        }
    }
}

/// Returns `all` under `scripts/long variants`, and `quick` in the default run.
#[expect(clippy::disallowed_methods, reason = "a test has no other way to take an argument")]
fn quick_or_all<T>(quick: T, all: T) -> T {
    if std::env::var_os("RLNODE_TEST_VARIANTS").is_some() { all } else { quick }
}
