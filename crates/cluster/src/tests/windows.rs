//! Windows and logs on several nodes: boundaries, clock skew, snapshots, resyncs and expiry.

use limiter::{Limit, Quota, Rate, Request, Window};

use super::network::{Network, START_UNIX_MS, config};
use crate::config::{MS, SECOND};

const MINUTE_MS: u64 = 60_000;
const LIMIT: u64 = 300;
const THREE: [&str; 3] = ["a", "b", "c"];

fn fixed() -> Quota {
    Quota::FixedWindow { limit: LIMIT, window: Window::Period(60 * SECOND) }
}

fn sliding() -> Quota {
    Quota::SlidingWindow { limit: LIMIT, period_ns: 60 * SECOND }
}

fn log(limit: u64, period_ns: u64) -> Quota {
    Quota::SlidingLog { limit, period_ns }
}

/// Forms three nodes whose wall clocks are ahead by `walls` milliseconds. It returns 1.5 s after a
/// full minute.
fn three(quota: &Quota, walls: [i64; 3]) -> Network {
    let mut net = Network::new();
    net.walls.extend(THREE.into_iter().zip(walls));
    for name in THREE {
        net.start(name, config(name, 3), vec![Limit::new("l", quota.clone())]);
    }
    net.run(1_500 * MS);
    net
}

/// Runs until `ms` milliseconds after the start of the test.
fn run_to(net: &mut Network, ms: u64) {
    let now_ms = net.now_ns / MS - super::network::START_NS / MS;
    net.run((ms - now_ms) * MS);
}

/// The usage per minute of the admitting node's wall clock, from the minute before the test on.
#[derive(Default)]
struct Tally([u64; 4]);

impl Tally {
    fn minute(net: &Network, name: &str) -> usize {
        let minute = net.unix_ms(name) / MINUTE_MS + 1 - START_UNIX_MS / MINUTE_MS;
        usize::try_from(minute).unwrap()
    }

    fn spend(&mut self, net: &mut Network, name: &str, calls: usize) {
        let passed = net.spend(name, calls);
        assert!(passed > 0, "{name} has no share at {} ms", net.unix_ms(name));
        self.0[Self::minute(net, name)] += passed as u64;
    }

    /// Returns the remaining units that `name` should report.
    fn left(&self, net: &Network, name: &str, quota: &Quota) -> u64 {
        let minute = Self::minute(net, name);
        let (current, previous) = (self.0[minute], self.0[minute - 1]);
        if matches!(quota, Quota::FixedWindow { .. }) {
            return LIMIT - current;
        }
        let rest_ms = MINUTE_MS - net.unix_ms(name) % MINUTE_MS;
        LIMIT - current - previous * rest_ms / MINUTE_MS
    }

    #[track_caller]
    fn check(&self, net: &Network, names: &[&str], quota: &Quota, what: &str) {
        for name in names {
            let left = net.remaining(name);
            assert_eq!(left, self.left(net, name, quota), "{what}: {name} of {quota:?}");
        }
    }
}

const WALLS: [[i64; 3]; 4] = [[0, 0, 0], [0, 100, -100], [0, 5_000, -5_000], [5_000, 0, 100]];

#[test]
fn usage_counts_in_the_window_of_the_admitting_node_despite_skew() {
    for quota in [fixed(), sliding()] {
        for walls in WALLS {
            let mut net = three(&quota, walls);
            let mut tally = Tally::default();
            // Near the boundary, the clocks are in different minutes.
            for ms in [2_000, 30_000, 54_000, 57_000, 59_900, 60_050, 62_000, 64_000, 66_000] {
                run_to(&mut net, ms);
                for name in THREE {
                    tally.spend(&mut net, name, 3);
                }
            }
            assert!(tally.0[1] >= 30 && tally.0[2] >= 30, "{:?}", tally.0);
            for ms in [70_000, 90_000, 119_900 - 5_000] {
                run_to(&mut net, ms);
                tally.check(&net, &THREE, &quota, &format!("{walls:?} at {ms} ms"));
            }
            run_to(&mut net, 126_000);
            tally.check(&net, &THREE, &quota, &format!("{walls:?}, a minute later"));
        }
    }
}

#[test]
fn usage_counts_once_across_a_window_boundary_in_a_partition() {
    for quota in [fixed(), sliding()] {
        for walls in WALLS {
            let mut net = three(&quota, walls);
            let mut tally = Tally::default();
            run_to(&mut net, 2_000);
            tally.spend(&mut net, "a", 10);
            run_to(&mut net, 48_000);
            net.partition("a", "c");
            net.partition("b", "c");
            for ms in [48_100, 50_000, 53_000, 57_000, 60_050, 62_000, 66_000] {
                run_to(&mut net, ms);
                for name in THREE {
                    tally.spend(&mut net, name, 4);
                }
            }
            assert_eq!((net.members("a"), net.members("c")), ((2, 3), (1, 3)));
            net.reconnect();
            run_to(&mut net, 70_000);
            assert_eq!(THREE.map(|name| net.members(name)), [(3, 3); 3]);
            tally.check(&net, &THREE, &quota, &format!("{walls:?}, resynced"));
            for name in THREE {
                tally.spend(&mut net, name, 2);
            }
            run_to(&mut net, 100_000);
            tally.check(&net, &THREE, &quota, &format!("{walls:?}, later"));
            run_to(&mut net, 126_000);
            tally.check(&net, &THREE, &quota, &format!("{walls:?}, a minute later"));
        }
    }
}

#[test]
fn a_joining_node_gets_both_windows_and_concurrent_usage() {
    for quota in [fixed(), sliding()] {
        for wall in [0, 100, -5_000] {
            let mut net = three(&quota, [0, 0, 0]);
            let mut tally = Tally::default();
            for ms in [20_000, 61_000] {
                run_to(&mut net, ms);
                tally.spend(&mut net, "a", 20);
            }
            run_to(&mut net, 70_000);
            net.walls.insert("d", wall);
            net.start("d", config("d", 3), vec![Limit::new("l", quota.clone())]);
            for _ in 0..40 {
                net.run(25 * MS);
                tally.spend(&mut net, "b", 1);
            }
            run_to(&mut net, 75_000);
            assert_eq!(net.members("d"), (4, 4));
            tally.check(&net, &["a", "b", "c", "d"], &quota, &format!("{wall} ms"));
        }
    }
}

#[test]
fn a_cluster_admits_the_limit_once_per_window() {
    let quota = fixed();
    let mut net = three(&quota, [0, 0, 0]);
    let mut passed = [0; 2];
    for step in 0..600 {
        // From 50 s to 70 s.
        run_to(&mut net, 50_000 + step * 33);
        let minute = usize::from(net.unix_ms("a") >= START_UNIX_MS + MINUTE_MS);
        for name in THREE {
            passed[minute] += net.spend(name, 5);
        }
    }
    // Each of the last units belongs to one node.
    assert!(passed.iter().all(|passed| (298..=300).contains(passed)), "{passed:?}");
}

#[test]
fn a_unit_of_a_log_is_free_again_on_every_node_a_period_later() {
    let mut net = three(&log(60, 15 * SECOND), [0; 3]);
    assert_eq!(net.spend("a", 3), 3);
    let spent_ns = net.now_ns;
    net.run(5 * SECOND);
    assert_eq!(net.spend("b", 2), 2);
    net.run(SECOND);
    assert_eq!(THREE.map(|name| net.remaining(name)), [55; 3]);
    net.run(spent_ns + 15 * SECOND - net.now_ns - MS / 4);
    assert_eq!(THREE.map(|name| net.remaining(name)), [55; 3]);
    net.run(MS / 4);
    // `a` knows the exact time. For its peers, the usage is newer by the transit time.
    assert_eq!(net.remaining("a"), 58);
    net.run(2 * MS + MS);
    assert_eq!(THREE.map(|name| net.remaining(name)), [58; 3]);
    net.run(5 * SECOND);
    assert_eq!(THREE.map(|name| net.remaining(name)), [60; 3]);
}

#[test]
fn a_joining_node_gets_a_log_with_its_times() {
    let quota = log(60, 15 * SECOND);
    let mut net = three(&quota, [0; 3]);
    let mut times = Vec::new();
    for _ in 0..20 {
        assert_eq!(net.spend("a", 1), 1);
        times.push(net.now_ns);
        net.run(100 * MS);
    }
    net.start("d", config("d", 3), vec![Limit::new("l", quota)]);
    net.run(3 * SECOND);
    assert_eq!(net.members("d"), (4, 4));
    for (freed, spent_ns) in (1..).zip(times) {
        net.run(spent_ns + 15 * SECOND - net.now_ns);
        assert_eq!((net.remaining("a"), net.remaining("d")), (40 + freed, 39 + freed));
        net.run(4 * MS);
        assert_eq!(net.remaining("d"), 40 + freed);
    }
}

#[test]
fn the_backlog_of_a_log_expires_slightly_late_and_never_early() {
    let quota = log(96, 32 * SECOND);
    let mut net = three(&quota, [0; 3]);
    net.partition("a", "c");
    net.partition("b", "c");
    net.run(SECOND);
    let mut times = Vec::new();
    for _ in 0..20 {
        assert_eq!(net.spend("a", 1), 1);
        times.push(net.now_ns);
        net.run(500 * MS);
    }
    net.reconnect();
    net.run(2 * SECOND);
    assert_eq!(THREE.map(|name| net.remaining(name)), [76; 3]);
    // A backlog is grouped into sixteenths of the period, each with its newest timestamp.
    for (freed, spent_ns) in (1..).zip(times) {
        net.run(spent_ns + 32 * SECOND - net.now_ns);
        assert_eq!(net.remaining("a"), 76 + freed);
        let left = net.remaining("c");
        assert!((76 + freed - 5..76 + freed + 1).contains(&left), "{left} at {freed}");
    }
    net.run(3 * SECOND);
    assert_eq!(THREE.map(|name| net.remaining(name)), [96; 3]);
}

#[test]
fn a_joining_node_gets_the_longest_log() {
    let quota = log(limiter::internals::LOG_MAX, 3_600 * SECOND);
    let mut net = three(&quota, [0; 3]);
    let mut spent = 0;
    for _ in 0..400 {
        spent += net.spend("a", 40);
        net.run(10 * MS);
    }
    assert!(spent > 9_000, "{spent}");
    let left = limiter::internals::LOG_MAX - spent as u64;
    net.start("d", config("d", 3), vec![Limit::new("l", quota)]);
    net.run(3 * SECOND);
    assert_eq!(["a", "b", "c", "d"].map(|name| net.remaining(name)), [left; 4]);
    assert_eq!(net.counts("d").buckets_taken, 1, "a bucket, of many entries");
}

#[test]
fn many_logs_are_sent_in_chunks_that_no_bucket_straddles() {
    let quota = log(300, 3_600 * SECOND);
    let mut net = three(&quota, [0; 3]);
    for round in 0..100u64 {
        for key in 0..1_000u32 {
            assert_eq!(
                net.spend_key(THREE[usize::try_from(round % 3).unwrap()], &key.to_le_bytes(), 1),
                1
            );
        }
        net.run(20 * MS);
    }
    net.run(2 * SECOND);
    net.start("d", config("d", 3), vec![Limit::new("l", quota)]);
    net.run(4 * SECOND);
    assert_eq!(net.members("d"), (4, 4));
    assert_eq!(net.counts("d").buckets_taken, 1_000);
    for key in 0..1_000u32 {
        assert_eq!(net.remaining_key("d", &key.to_le_bytes()), 200, "{key}");
    }
}

#[test]
fn the_queue_drains_at_the_rate_of_the_cluster() {
    let rate = Rate { count: 50, period_ns: SECOND };
    let quota = Quota::LeakyBucket { rate, burst: 100, queue: true };
    let mut net = three(&quota, [0; 3]);
    let request = Request::check(b"", b"alice");
    let mut last_ns = 0;
    let mut passed = 0;
    for _ in 0..300 {
        for name in THREE {
            let (now_ns, limiter) = (net.now_ns, net.node(name).limiter.clone());
            let verdict = limiter.decide(now_ns, &request).unwrap().verdict;
            if verdict.allowed {
                passed += 1;
                last_ns = last_ns.max(now_ns + verdict.delay.to_ns());
            }
        }
        net.run(10 * MS);
    }
    // The queue fills once, and drains for three seconds.
    assert!((245..=252).contains(&passed), "{passed}");
    // The last request leaves when all earlier ones have drained.
    let drained_ns = net.now_ns + 2 * SECOND;
    assert!(last_ns <= drained_ns && last_ns + 500 * MS >= drained_ns, "{last_ns} {drained_ns}");
}

#[test]
fn nodes_with_different_fixed_windows_count_in_their_own() {
    let quotas = [
        Quota::FixedWindow { limit: 300, window: Window::Period(60 * SECOND) },
        Quota::FixedWindow { limit: 200, window: Window::Period(30 * SECOND) },
    ];
    let mut net = Network::new();
    net.walls.extend([("a", 0), ("b", 0)]);
    for (name, quota) in ["a", "b"].into_iter().zip(quotas) {
        net.start(name, config(name, 2), vec![Limit::new("l", quota)]);
    }
    net.run(1_500 * MS);
    assert_eq!(
        (net.peer("a", "b").differing_limits, net.peer("b", "a").differing_limits),
        (vec!["l".into()], vec!["l".into()])
    );
    net.spend_all("a", 20);
    net.run(SECOND);
    assert_eq!([net.remaining("a"), net.remaining("b")], [280, 200]);
    net.spend_all("b", 30);
    net.run(SECOND);
    assert_eq!([net.remaining("a"), net.remaining("b")], [280, 170]);
    // The longer window goes on.
    run_to(&mut net, 31_000);
    assert_eq!([net.remaining("a"), net.remaining("b")], [280, 200]);
}
