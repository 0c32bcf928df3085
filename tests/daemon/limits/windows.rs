//! Fixed windows follow the wall clock, report their end, and never admit more than their limit.

use std::collections::BTreeSet;
use std::time::Duration;

use testkit::time::unix_ms;
use testkit::{Config, Listener, Node, Stopwatch, check, pause};

use crate::listeners::headers::allowed_and_denied;

/// A configuration with one fixed-window limit.
fn windows(limit: &str) -> Config {
    Config::new(&format!(
        "[[limit]]\nname = \"windows\"\nalgorithm = \"fixed-window\"\nlimit = \"{limit}\"\n"
    ))
}

const DAY_MS: u64 = 86_400_000;
/// A window so long that it ends during only one test run in a million.
const LONG_MS: u64 = 30 * DAY_MS;
/// The tolerance for one second of wall clock drift, and for rounding.
const ROUNDING_MS: u64 = 5;

/// The end of the window that contains `unix_ms`. Windows are aligned to the Unix epoch.
fn end_of_window(unix_ms: u64, length_ms: u64) -> u64 {
    (unix_ms / length_ms + 1) * length_ms
}

/// HD-01: both allowed and denied responses carry all rate limit headers.
#[test]
fn every_response_reports_the_end_of_the_window() {
    let node = Node::start(&windows("5 per 30d"));
    let mut connection = node.connection();
    let end_s = end_of_window(unix_ms(), LONG_MS) / 1_000;
    for call in 0..6_u64 {
        let response = connection.get("/v1/auth?key=alice");
        let sent_at_s = unix_ms() / 1_000;
        assert_eq!(response.status, if call < 5 { 200 } else { 429 });
        assert_eq!(response.number("X-RateLimit-Limit"), 5);
        assert_eq!(response.number("X-RateLimit-Remaining"), 4_u64.saturating_sub(call));
        let reset_s = response.number("X-RateLimit-Reset");
        assert!((end_s..=end_s + 1).contains(&reset_s), "{reset_s}, and the end is {end_s}");
        assert_eq!(response.header("RateLimit-Policy"), Some("\"windows\";q=5;w=2592000"));
        let left = response.header("RateLimit").expect("the header");
        let start = format!("\"windows\";r={};t=", 4_u64.saturating_sub(call));
        let t: u64 = left.strip_prefix(&start).expect(left).parse().expect("whole seconds");
        assert!(t.abs_diff(end_s - sent_at_s) <= 1, "{left}, asked at {sent_at_s}");
        let retry_after = response.header("Retry-After");
        assert_eq!(retry_after, (call == 5).then(|| t.to_string()).as_deref());
    }
}

/// HD-02: every listener reports the window's end as a timestamp and as a duration, and a check
/// passes at that time.
#[test]
fn windows_are_aligned_to_the_epoch_at_every_listener() {
    let limit = |name: &str, limit: &str| {
        format!(
            "[[limit]]\nname = \"{name}\"\nendpoint = \"{name}\"\nalgorithm = \"fixed-window\"\n\
             limit = \"{limit}\"\n"
        )
    };
    let limits = [("second", "1 per 1s"), ("minute", "1 per min"), ("month", "1 per 30d")];
    let limits: String = limits.iter().map(|(name, it)| limit(name, it)).collect();
    let node = Node::start(&Config::new(&limits));
    for (name, length_ms) in [("second", 1_000), ("minute", 60_000), ("month", LONG_MS)] {
        for listener in Listener::ALL {
            let key = format!("{listener:?}");
            let mut client = node.client(listener);
            let before_ms = unix_ms();
            let answer = client.decide(&check(name, &key));
            let after_ms = unix_ms();
            assert!(answer.allowed, "{listener:?}: {answer:?}");
            let reset_at_ms = answer.reset_at_ms.expect("a date");
            let ends = [before_ms, after_ms].map(|at| end_of_window(at, length_ms));
            let ends = ends[0] - ROUNDING_MS..=ends[1] + ROUNDING_MS;
            assert!(ends.contains(&reset_at_ms), "{listener:?}, {name}: {reset_at_ms}, {ends:?}");
            let reset_after_ms = answer.reset_after_ms.expect("a time");
            let expected = reset_at_ms - after_ms.min(reset_at_ms)..=reset_at_ms - before_ms;
            let slack = expected.start().saturating_sub(ROUNDING_MS)..=expected.end() + ROUNDING_MS;
            assert!(slack.contains(&reset_after_ms), "{listener:?}, {name}: {reset_after_ms}");
        }
    }
    // A second check in the same window is denied, and passes once the window ends.
    let mut client = node.client(Listener::Udp);
    loop {
        let first = client.decide(&check("second", "true"));
        let second = client.decide(&check("second", "true"));
        if first.allowed && !second.allowed {
            assert!(second.retry_after_ms.is_some_and(|it| (1..=1_000).contains(&it)));
            assert_eq!(second.reset_at_ms, first.reset_at_ms);
            pause(Duration::from_millis(second.retry_after_ms.expect("a finite retry time")));
            assert!(client.decide(&check("second", "true")).allowed);
            return;
        }
        // A window ended between the two.
        assert!(!first.allowed || second.reset_at_ms > first.reset_at_ms, "{first:?}, {second:?}");
        pause(Duration::from_millis(first.retry_after_ms.unwrap_or(0)));
    }
}

/// HD-03: across about 300 window boundaries, `Retry-After` is never zero, negative or fractional,
/// and no window admits more than one call.
#[test]
fn retry_after_is_1_over_the_ends_of_hundreds_of_windows() {
    const WINDOW_MS: u64 = 10;
    let node = Node::start(&windows("1 per 10ms"));
    let started_ms = unix_ms();
    let (allowed, denied) = allowed_and_denied(&node, Duration::from_secs(3));
    let windows = unix_ms() / WINDOW_MS - started_ms / WINDOW_MS + 1;
    // The node's wall clock may differ from ours by a millisecond.
    assert!(allowed <= windows + 1, "{allowed} in {windows} windows");
    assert!(allowed > 30 && denied > 100, "{allowed} and {denied}: too few checks");
}

/// HD-06: by default, 10,000 callers that are denied in one window all get the same end time.
#[test]
fn window_waits_have_no_jitter() {
    let node = Node::start(&windows("1 per 30d"));
    let mut client = node.client(Listener::Stream);
    let end_ms = end_of_window(unix_ms(), LONG_MS);
    for chunk in 0..80 {
        let keys: Vec<String> = (0..125).map(|number| format!("{chunk}-{number}")).collect();
        let twice: Vec<_> = keys.iter().chain(&keys).map(|key| check("", key)).collect();
        let stopwatch = Stopwatch::start();
        let answers = client.decide_all(&twice);
        let elapsed_ms = stopwatch.elapsed_ms();
        let actual: Vec<_> =
            answers[125..].iter().map(|it| it.clone().expect("a decision")).collect();
        // A sweep during the frame moves the time of its later checks forward.
        let waits: BTreeSet<_> =
            actual.iter().map(|it| it.retry_after_ms.expect("a wait")).collect();
        let spread_ms = waits.last().unwrap() - waits.first().unwrap();
        assert!(spread_ms <= elapsed_ms + ROUNDING_MS, "{waits:?}");
        for answer in &actual {
            assert!(!answer.allowed);
            let reset_at_ms = answer.reset_at_ms.expect("a date");
            assert!(
                reset_at_ms.abs_diff(end_ms) <= elapsed_ms + ROUNDING_MS,
                "{reset_at_ms}, {end_ms}"
            );
        }
    }
}

/// CC-05: this holds for either order of the limits, and under concurrency.
#[test]
fn a_denial_by_one_window_charges_no_other() {
    let limit = |name: &str, key: &str, limit: u64| {
        format!(
            "[[limit]]\nname = \"{name}\"\nkey = \"{key}\"\nalgorithm = \"fixed-window\"\n\
             limit = \"{limit} per 30d\"\n"
        )
    };
    let (own, shared) = (limit("own", "{key}", 1), limit("shared", "*", 10));
    for limits in [format!("{own}{shared}"), format!("{shared}{own}")] {
        let node = Node::start(&Config::new(&limits));
        let passed: usize = std::thread::scope(|scope| {
            let threads: Vec<_> = Listener::ALL
                .into_iter()
                .cycle()
                .take(32)
                .map(|listener| {
                    let node = &node;
                    scope.spawn(move || {
                        let mut client = node.client(listener);
                        (0..20).filter(|_| client.decide(&check("GET /", "x")).allowed).count()
                    })
                })
                .collect();
            threads.into_iter().map(|thread| thread.join().expect("no panic")).sum()
        });
        assert_eq!(passed, 1);
        assert!(node.client(Listener::Udp).decide(&check("GET /", "y")).allowed);
        let units = node.metrics().sum("rlnode_units_total", &[("limit", "shared")]);
        assert_eq!(units, 2, "one for x, one for y");
    }
}
