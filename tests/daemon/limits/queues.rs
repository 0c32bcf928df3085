//! A leaky bucket in queue mode, which assigns each call a delay.

use serde_json::Value;
use testkit::{Config, Listener, Node, Stopwatch, check, run};

/// One call per hour, so the queue does not advance during a test.
const QUEUE: &str = "[[limit]]\nname = \"queue\"\nalgorithm = \"leaky-bucket\"\nrate = \"1/h\"\n\
                     burst = 3\nqueue = true\n";
const HOUR_MS: u64 = 3_600_000;

/// Asserts the delay of a call with `ahead` calls before it, allowing for the elapsed time.
#[track_caller]
fn assert_turn(delay_ms: Option<u64>, ahead: u64, stopwatch: &Stopwatch) {
    stopwatch.assert_rest(delay_ms, ahead * HOUR_MS);
}

#[test]
fn every_listener_reports_delays_and_denies_when_the_queue_is_full() {
    let node = Node::start(&Config::new(QUEUE));
    for listener in Listener::ALL {
        let (key, stopwatch) = (format!("{listener:?}"), Stopwatch::start());
        let mut client = node.client(listener);
        for ahead in 0..3 {
            let answer = client.decide(&check("", &key));
            assert!(answer.allowed, "{listener:?}: {answer:?}");
            assert_turn(answer.delay_ms, ahead, &stopwatch);
        }
        let denied = client.decide(&check("", &key));
        assert_eq!((denied.allowed, denied.delay_ms), (false, Some(0)), "{listener:?}");
        assert_turn(denied.retry_after_ms, 1, &stopwatch);
    }
}

/// A gateway cannot apply a delay, so `/v1/auth` admits the same calls as a plain leaky bucket.
#[test]
fn auth_treats_a_queue_as_a_meter() {
    let node = Node::start(&Config::new(QUEUE));
    let mut connection = node.connection();
    let passed = (0..5).filter(|_| connection.get("/v1/auth?key=k").status == 200).count();
    assert_eq!(passed, 3);
}

#[test]
fn commands_report_the_delay_in_text_and_json() {
    let node = Node::start(&Config::new(QUEUE));
    let address = node.stream_path().display().to_string();
    let output = |arguments: &[&str]| {
        let ended = run(&[arguments, &["--addr", &address]].concat());
        assert_eq!(ended.code, Some(0), "{ended:?}");
        ended.stdout
    };
    let stopwatch = Stopwatch::start();
    assert!(!output(&["check", "GET /", "k"]).contains("before acting"));
    let second = output(&["check", "GET /", "k", "--details"]);
    let turns = second.matches("; wait ").count();
    assert_eq!((turns, second.matches(" before acting").count()), (2, 2), "{second}");
    let why = output(&["why", "GET /", "k"]);
    assert!(why.contains("next check: allowed by `queue`, to act in "), "{why}");
    assert!(why.contains("1 of `requests` (leaky-bucket), one bucket"), "{why}");
    let json: Value =
        serde_json::from_str(&output(&["why", "GET /", "k", "--json"])).expect("JSON");
    assert_turn(json["next"]["delay_ms"].as_u64(), 2, &stopwatch);
    let json: Value =
        serde_json::from_str(&output(&["check", "GET /", "k", "--json"])).expect("JSON");
    assert_turn(json["delay_ms"].as_u64(), 2, &stopwatch);
}
