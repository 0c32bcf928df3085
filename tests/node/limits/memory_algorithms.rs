//! Memory use and eviction with every algorithm.

use std::time::Duration;

use testkit::algorithm::Algorithm;
use testkit::process::memory_kib;
use testkit::{Answer, Config, Listener, Node, NodeClient, check, pause, wait_until};

/// Checks `count` distinct keys at `endpoint`, in as few frames as possible.
fn check_each(client: &mut NodeClient, endpoint: &str, name: &str, count: usize) -> Vec<Answer> {
    let keys: Vec<_> = (0..count).map(|number| format!("{name}-{number}")).collect();
    let mut answers = Vec::with_capacity(count);
    for keys in keys.chunks(wire::CHECKS_MAX) {
        let checks: Vec<_> = keys.iter().map(|key| check(endpoint, key)).collect();
        answers.extend(client.decide_all(&checks).into_iter().map(|it| it.expect("a decision")));
    }
    answers
}

/// ME-02: a drained key stays denied, whether its last check came before or during the flood.
#[test]
fn a_flood_of_keys_frees_no_drained_one_of_any_algorithm() {
    const FLOOD: usize = 8_000;
    let memory = "[memory]\nmax_entries = 1000\n";
    for algorithm in Algorithm::ALL {
        let limit = algorithm.lines(10, "30d");
        let limit = format!("{memory}[[limit]]\nname = \"per-key\"\n{limit}");
        let node = Node::start(&Config::new(&limit));
        let mut client = node.client(Listener::Stream);
        for victim in ["before", "during"] {
            let drained = client.decide_all(&vec![check("", victim); 11]);
            let allowed = drained.iter().filter(|it| it.as_ref().is_ok_and(|it| it.allowed));
            assert_eq!(allowed.count(), 10, "{algorithm:?}");
        }
        for round in 0..4 {
            check_each(&mut client, "", &format!("round {round}"), FLOOD / 4);
            assert!(!client.decide(&check("", "during")).allowed, "{algorithm:?}");
        }
        for victim in ["before", "during"] {
            let denied = client.decide(&check("", victim));
            let actual = (denied.allowed, denied.remaining, denied.limit);
            assert_eq!(actual, (false, Some(0), Some(10)), "{algorithm:?}, {victim}");
            assert!(denied.retry_after_ms.is_some_and(|it| it > 0), "{algorithm:?}");
        }
        let metrics = node.metrics();
        assert!(metrics.sum("rlnode_entries", &[]) <= 1_000, "{algorithm:?}");
        assert!(metrics.sum("rlnode_full_total", &[]) > 0, "{algorithm:?}: the table never filled");
    }
}

/// ME-01, ME-04: the node removes idle entries even if it denies all current traffic.
#[test]
fn entries_of_every_algorithm_are_swept_while_one_key_is_denied() {
    const KEYS: usize = 2_000;
    let quick = Algorithm::limit_of_each(1, "100ms");
    let slow = "[[limit]]\nname = \"slow\"\nendpoint = \"slow\"\nrate = \"1/h\"\n";
    let node = Node::start(&Config::new(&format!("{quick}{slow}")));
    let mut client = node.client(Listener::Stream);
    for algorithm in Algorithm::ALL {
        check_each(&mut client, algorithm.name(), "once", KEYS);
    }
    assert!(client.decide(&check("slow", "busy")).allowed);
    let entries = || node.metrics().sum("rlnode_entries", &[]);
    let made = entries();
    // Later keys may have replaced earlier ones that were already idle.
    assert!(made > 1_000, "{made}");
    // A full sweep takes ten seconds. Half of one proves that it runs in the background.
    wait_until("half of the entries gone", Duration::from_secs(9), || {
        assert!(!client.decide(&check("slow", "busy")).allowed);
        entries() < made / 2
    });
}

/// ME-08: a log takes at most 16 bytes per recorded unit, whatever its limit, and frees them when
/// the units expire.
#[test]
fn a_sliding_log_uses_memory_in_proportion_to_its_usage() {
    const LOG_MAX: u64 = 10_000;
    let limit = |name: &str, period: &str| {
        let lines = Algorithm::SlidingLog.lines(LOG_MAX, period);
        format!("[[limit]]\nname = \"{name}\"\nendpoint = \"{name}\"\n{lines}")
    };
    let limits = format!("{}{}", limit("hour", "1h"), limit("short", "2s"));
    let node = Node::start(&Config::new(&limits));
    let bytes = || node.metrics().sum("rlnode_table_bytes", &[]);
    let mut client = node.client(Listener::Stream);

    let memory_before_kib = memory_kib(node.id());
    check_each(&mut client, "hour", "key", 10_000);
    let grown_kib = memory_kib(node.id()).saturating_sub(memory_before_kib);
    assert!(grown_kib < 20 * 1024, "{grown_kib} KiB for ten thousand keys of one unit each");
    assert!(bytes() < 4 << 20, "{} bytes of tables", bytes());

    let before = bytes();
    let full = vec![check("short", "full"); wire::CHECKS_MAX];
    let mut passed = 0;
    while passed < LOG_MAX {
        let answers = client.decide_all(&full);
        let allowed = answers.iter().filter(|it| it.as_ref().is_ok_and(|it| it.allowed)).count();
        passed += u64::try_from(allowed).expect("few");
        if allowed < full.len() {
            break;
        }
    }
    assert_eq!(passed, LOG_MAX, "the machine took longer than the period");
    let log = bytes() - before;
    assert!((8 * LOG_MAX..=16 * LOG_MAX).contains(&log), "{log} bytes for a full log");
    pause(Duration::from_millis(2_100));
    // The next check finds that all units have expired.
    assert_eq!(client.decide(&check("short", "full")).remaining, Some(LOG_MAX - 1));
    assert!(bytes() <= before + LOG_MAX, "{} bytes after the period, {before} before", bytes());
}
