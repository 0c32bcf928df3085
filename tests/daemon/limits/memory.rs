//! The memory cap: a flood of keys neither exceeds it nor starves other keys.

use std::time::Duration;

use testkit::time::PATIENCE;
use testkit::{Answer, Config, Listener, Node, NodeClient, check, run, wait_until};

/// The log level of the message about a full table.
const WARNING: &str = " WARN ";

/// Checks each key once, in as few frames as possible.
fn check_each(client: &mut NodeClient, keys: &[String]) -> Vec<Answer> {
    let mut answers = Vec::with_capacity(keys.len());
    for keys in keys.chunks(wire::CHECKS_MAX) {
        let checks: Vec<_> = keys.iter().map(|key| check("", key)).collect();
        answers.extend(client.decide_all(&checks).into_iter().map(|it| it.expect("a decision")));
    }
    answers
}

fn keys(name: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{name}-{number}")).collect()
}

fn config(memory: &str, limit: &str) -> Config {
    Config::new(&format!("[memory]\n{memory}\n[[limit]]\nname = \"per-key\"\n{limit}\n"))
}

/// ME-01: the node answers throughout the flood, and removes the entries once they are idle.
#[test]
fn a_flood_of_keys_stays_within_the_cap_and_is_forgotten() {
    const ENTRIES_MAX: u64 = 10_000;
    let node = Node::start(&config("max_entries = 10000", "rate = \"10/s\"\nburst = 1"));
    let mut client = node.client(Listener::Stream);
    let mut peak = 0;
    for round in 0..20 {
        let answers = check_each(&mut client, &keys(&format!("round {round}"), 5_000));
        assert_eq!(answers.len(), 5_000);
        let entries = node.metrics().sum("rlnode_entries", &[]);
        assert!(entries <= ENTRIES_MAX, "{entries}");
        peak = peak.max(entries);
    }
    assert!(peak > ENTRIES_MAX / 4, "the flood never filled the table: {peak}");
    // A full sweep takes ten seconds. Half of one proves that it runs in the background.
    wait_until("half of the entries gone", Duration::from_secs(9), || {
        node.metrics().sum("rlnode_entries", &[]) < peak / 2
    });
}

/// ME-03: when no entry is idle, new keys share an overflow bucket. The node counts each such
/// check, and logs one warning.
#[test]
fn new_keys_of_a_full_table_share_one_bucket() {
    let node = Node::start(&config("max_entries = 1000", "rate = \"2/h\"\nevict = false"));
    let mut client = node.client(Listener::Stream);
    for _ in 0..2 {
        check_each(&mut client, &keys("old", 4_000));
    }
    let full_before = node.metrics().sum("rlnode_full_total", &[]);
    let new = keys("new", 500);
    let passed: usize = (0..3)
        .map(|_| check_each(&mut client, &new).iter().filter(|answer| answer.allowed).count())
        .sum();
    assert_eq!(passed, 0, "earlier keys have drained the overflow bucket");
    let metrics = node.metrics();
    assert!(metrics.sum("rlnode_entries", &[]) <= 1_000);
    assert!((16_000..400_000).contains(&metrics.sum("rlnode_table_bytes", &[])));
    assert_eq!(metrics.sum("rlnode_full_total", &[]) - full_before, 1_500);
    assert!(node.log().wait_for(WARNING, Duration::from_secs(3)), "{}", node.log().text());
    assert_eq!(node.log().count(WARNING), 1, "{}", node.log().text());
}

/// ME-03: `when_full` can allow or deny new keys instead.
#[test]
fn when_full_decides_what_new_keys_get() {
    for (when_full, allowed, reason) in [("allow", 500, "ok"), ("deny", 0, "full")] {
        let memory = format!("max_entries = 1000\nwhen_full = \"{when_full}\"");
        let node = Node::start(&config(&memory, "rate = \"2/h\"\nevict = false"));
        let mut client = node.client(Listener::Stream);
        check_each(&mut client, &keys("old", 4_000));
        let answers = check_each(&mut client, &keys("new", 500));
        assert_eq!(answers.iter().filter(|it| it.allowed).count(), allowed, "{when_full}");
        assert!(answers.iter().all(|it| it.reason == reason), "{when_full}: {:?}", answers[0]);
    }
}

/// Without its allocator options, a node retains freed tables for seconds and exceeds its cap.
#[test]
fn a_background_thread_releases_freed_memory() {
    let node = Node::start(&Config::of_rate("1/s"));
    let threads = std::fs::read_dir(format!("/proc/{}/task", node.id())).expect("it runs");
    let names = threads.map(|thread| {
        let name = thread.expect("a thread").path().join("comm");
        // The thread may have exited since the directory was listed.
        std::fs::read_to_string(name).unwrap_or_default()
    });
    let names: Vec<_> = names.collect();
    assert!(names.iter().any(|name| name.starts_with("jemalloc_bg")), "{names:?}");
}

/// A window takes four cells, so the gauge of entries stayed at a quarter.
#[test]
fn an_operator_sees_a_flood_and_ends_its_lockout_by_a_reload() {
    let limits = "algorithm = 'sliding-window'\nlimit = '1000 per 1d'\nevict = false\n\
                  [[limit.override]]\nendpoint = '/login'\nunlimited = true\n\
                  [[limit]]\nname = 'login'\nendpoint = '/login'\nrate = '5/15m'";
    let node = Node::start(&config("max = '1MiB'\nwhen_full = 'deny'", limits));
    let mut client = node.client(Listener::Stream);
    check_each(&mut client, &keys("flood", 30_000));
    assert!(!client.decide(&check("", "alice")).allowed);
    assert!(keys("user", 200).iter().all(|key| client.decide(&check("/login", key)).allowed));

    assert!(node.metrics().text().contains("rlnode_memory_used_ratio 0.9"));
    let status = run(&["status", "--fleet", "--addr", &node.stream_path().display().to_string()]);
    assert!(status.stdout.contains("the limit `per-key` holds the most"), "{status:?}");
    let status = run(&["status", "--addr", &node.stream_path().display().to_string()]).stdout;
    assert!((90..100).any(|it| status.contains(&format!("memory: {it}% full"))), "{status}");

    let file = node.fixture().config_path();
    let text = std::fs::read_to_string(&file).expect("the file");
    std::fs::write(&file, text.replace("evict = false", "")).expect("a writable file");
    wait_until("the reload", PATIENCE, || node.status()["file"]["reloads"] == 1);
    assert!(check_each(&mut client, &keys("new", 10_000)).iter().all(|it| it.allowed));
    assert!(node.metrics().sum("rlnode_usage_evicted_total", &[("limit", "per-key")]) >= 10_000);
}
