//! The Envoy and Redis listeners match the native ones in buckets, decisions and graceful shutdown.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Barrier, Mutex};
use std::time::Duration;

use rustix::process::Signal;
use testkit::resp::{RespClient, Value};
use testkit::{Config, Listener, Node, NodeClient, check, run, wait_until};

use crate::grpc::{Descriptor, GrpcClient, call};

/// How long a stop may take.
const GRACE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AnyListener {
    Native(Listener),
    Envoy,
    Redis,
}

impl AnyListener {
    pub(crate) fn all() -> Vec<Self> {
        Listener::ALL.map(Self::Native).into_iter().chain([Self::Envoy, Self::Redis]).collect()
    }
}

/// A client for any listener.
pub(crate) enum Client {
    Native(NodeClient),
    Envoy(Box<GrpcClient>),
    Redis(RespClient),
}

impl Client {
    #[track_caller]
    pub(crate) fn connect(node: &Node, listener: AnyListener) -> Self {
        match listener {
            AnyListener::Native(listener) => Self::Native(node.client(listener)),
            AnyListener::Envoy => Self::Envoy(Box::new(GrpcClient::connect(node))),
            AnyListener::Redis => Self::Redis(RespClient::connect(node)),
        }
    }

    /// Checks `cost` units of `key`. Returns whether they passed, and the remaining units.
    #[track_caller]
    pub(crate) fn check(&mut self, key: &str, cost: u64) -> (bool, u64) {
        match self {
            Self::Native(client) => {
                let answer = client.decide(&check("", key).with_cost(cost));
                (answer.allowed, answer.remaining.expect("a count"))
            }
            Self::Envoy(client) => {
                let mut descriptor = Descriptor::of(&[("user", key)]);
                descriptor.hits = Some(cost);
                let reply = client.check(&call("edge", &[descriptor])).expect("an answer");
                (!reply.is_over, u64::from(reply.statuses[0].remaining))
            }
            Self::Redis(client) => {
                let words = ["RL.CHECK", key, "", "COST", &cost.to_string()];
                let word = |word: &str| format!("${}\r\n{word}\r\n", word.len());
                let body: String = words.into_iter().map(word).collect();
                client.send(format!("*{}\r\n{body}", words.len()).as_bytes());
                let reply = client.receive().pairs();
                let remaining = u64::try_from(reply["remaining"].integer()).expect("a count");
                (reply["allowed"] == Value::Integer(1), remaining)
            }
        }
    }
}

pub(crate) fn node(config: Config) -> Node {
    Node::start(&config.listen("envoy = \"127.0.0.1:0\"\nredis = \"127.0.0.1:0\"\n"))
}

/// Its denials said that no wait would help.
#[test]
fn a_timed_deny_tells_every_caller_how_long_to_wait() {
    const DAY_S: u64 = 86_400;
    let node = node(Config::of_rate("100/h"));
    let address = node.stream_path().display().to_string();
    let deny = "key override ann --limit per-key --deny --for 1d --addr";
    let ended = run(&Vec::from_iter(deny.split(' ').chain([address.as_str()])));
    assert_eq!(ended.code, Some(0), "{ended:?}");
    let assert_about_a_day = |seconds: u64| assert!((DAY_S / 2..=DAY_S).contains(&seconds));
    for listener in Listener::ALL {
        let answer = node.client(listener).decide(&check("", "ann"));
        assert_about_a_day(answer.retry_after_ms.expect("a wait") / 1_000);
    }
    let reply = RespClient::connect(&node).line("RL.CHECK ann /").pairs();
    assert_about_a_day(reply["retry_after_ms"].integer().unsigned_abs() / 1_000);
    let response = node.connection().get("/v1/auth?endpoint=/&key=ann");
    assert_about_a_day(response.header("retry-after").expect("a wait").parse().expect("seconds"));
    let peek = run(&["key", "peek", "ann", "--addr", &address]).stdout;
    assert!(peek.starts_with("per-key: denied by an operator's override for "), "{peek}");
}

/// KY-07: a key's bucket does not depend on the protocol.
#[test]
fn a_key_is_the_same_bucket_for_envoy_and_redis_too() {
    const KEY: &str = "a:b c+d%2F";
    let listeners = AnyListener::all();
    let node = node(Config::of_rate(&format!("{}/h", listeners.len())));
    let everywhere = || {
        let check_at = |listener: &AnyListener| Client::connect(&node, *listener).check(KEY, 1);
        listeners.iter().map(check_at).collect::<Vec<_>>()
    };
    let left = (0..listeners.len()).rev().map(|left| (true, left as u64)).collect::<Vec<_>>();
    assert_eq!(everywhere(), left);
    assert_eq!(everywhere(), vec![(false, 0); listeners.len()]);
}

/// CC-01: deciding and charging are atomic across 64 connections to all listeners.
#[test]
fn exactly_100_checks_pass_across_all_protocols() {
    const CONNECTIONS: usize = 64;
    let node = node(Config::of_rate("100/h"));
    let (barrier, passed) = (Barrier::new(CONNECTIONS), Mutex::new(Vec::new()));
    std::thread::scope(|scope| {
        for listener in AnyListener::all().into_iter().cycle().take(CONNECTIONS) {
            let (node, barrier, passed) = (&node, &barrier, &passed);
            scope.spawn(move || {
                let mut client = Client::connect(node, listener);
                barrier.wait();
                for _ in 0..100 {
                    match client.check("alice", 1) {
                        (true, left) => passed.lock().expect("no panic").push(left),
                        (false, left) => assert_eq!(left, 0, "{listener:?}"),
                    }
                }
            });
        }
    });
    let mut passed = passed.into_inner().expect("no panic");
    passed.sort_unstable();
    assert_eq!(passed, (0..100).collect::<Vec<_>>());
}

/// PR-16: every protocol reports a denial as one, whatever the cost.
#[test]
fn envoy_and_redis_report_denials() {
    let node = node(Config::of_rate("5/h"));
    for (cost, expected) in [(1, 5), (2, 2), (6, 0)] {
        for listener in AnyListener::all() {
            let mut client = Client::connect(&node, listener);
            let key = format!("{listener:?} {cost}");
            let actual: Vec<bool> = (0..10).map(|_| client.check(&key, cost).0).collect();
            let pattern: Vec<bool> = (0..10).map(|call| call < expected).collect();
            assert_eq!(actual, pattern, "{listener:?}, cost {cost}");
        }
    }
    let checks = |listener: &str, outcome: &str| node.metrics().checks(listener, outcome);
    for listener in ["envoy", "redis"] {
        assert_eq!(
            (checks(listener, "allowed"), checks(listener, "denied")),
            (7, 23),
            "{listener}"
        );
    }
}

/// SD-01: under load, the node first becomes unready, and then exits with 0 in time.
#[test]
fn readiness_fails_while_envoy_and_redis_are_still_served() {
    let mut node = node(Config::with_plenty());
    let (should_stop, sent) = (AtomicBool::new(false), AtomicU64::new(0));
    std::thread::scope(|scope| {
        for listener in [AnyListener::Envoy, AnyListener::Redis] {
            let (node, should_stop, sent) = (&node, &should_stop, &sent);
            scope.spawn(move || {
                let mut client = Client::connect(node, listener);
                while !should_stop.load(Ordering::Relaxed) {
                    assert!(client.check("load", 1).0, "{listener:?}");
                    sent.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        wait_until("some load", GRACE, || sent.load(Ordering::Relaxed) > 200);
        node.signal(Signal::TERM);
        wait_until("readiness to fail", Duration::from_millis(500), || {
            node.connection().get("/readyz").status == 503
        });
        for listener in [AnyListener::Envoy, AnyListener::Redis] {
            assert!(Client::connect(&node, listener).check("late", 1).0, "{listener:?}");
        }
        should_stop.store(true, Ordering::Relaxed);
    });
    assert_eq!(node.wait(GRACE).code(), Some(0));
}

/// SD-01: a stopping node sends GOAWAY, and answers every call that it accepted before.
#[test]
fn pending_envoy_calls_are_answered_before_exit() {
    let mut node = node(Config::with_plenty());
    let mut client = GrpcClient::connect(&node);
    let request = call("edge", &[Descriptor::of(&[("user", "way")])]);
    assert!(!client.check(&request).expect("an answer").is_over);
    node.signal(Signal::TERM);
    let mut answered = 0;
    let refused = loop {
        let replies = client.check_concurrently(&request, 50);
        let (done, failed): (Vec<_>, Vec<_>) = replies.into_iter().partition(Result::is_ok);
        answered += done.len();
        if !failed.is_empty() {
            break failed;
        }
    };
    for failure in refused.into_iter().map(|it| it.expect_err("failed")) {
        assert!(failure.is_unsent(), "a call was sent and not answered: {failure}");
    }
    assert!(answered >= 50, "{answered}");
    assert_eq!(node.wait(GRACE).code(), Some(0));
}
