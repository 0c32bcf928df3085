//! Costs that are zero, unaffordable, above the capacity or malformed.

use std::time::Duration;

use limiter::Op;
use testkit::http::percent_encoded;
use testkit::process::run;
use testkit::resp::{RespClient, Value, command};
use testkit::{Answer, Config, Fixture, Listener, Node, Stopwatch, check, pause, run_in};

fn auth_target(key: &str, cost: u64) -> String {
    format!("/v1/auth?key={}&cost={cost}", percent_encoded(key.as_bytes()))
}

fn outcome(answer: &Answer) -> (bool, Option<u64>, Option<u64>) {
    (answer.allowed, answer.remaining, answer.retry_after_ms)
}

/// CO-01: the denial has no retry time, because waiting cannot help.
#[test]
fn a_cost_above_the_capacity_never_passes_and_charges_nothing() {
    let node = Node::start(&Config::of_rate("3/2s"));
    for listener in Listener::ALL {
        let mut client = node.client(listener);
        let key = format!("{listener:?}");
        let request = check("GET /", &key);
        let denied = client.decide(&request.clone().with_cost(4));
        assert_eq!(outcome(&denied), (false, Some(3), None), "{listener:?}");
        assert_eq!(denied.reason, "limit");
        let allowed = client.decide(&request.with_cost(3));
        assert_eq!(outcome(&allowed), (true, Some(0), Some(0)), "{listener:?}");
    }
    let denied = node.connection().get(&auth_target("auth", 4));
    assert_eq!((denied.status, denied.header("Retry-After")), (429, None));
    assert_eq!(node.connection().get(&auth_target("auth", 3)).status, 200);
}

/// CO-03: a denied call leaves the level unchanged.
#[test]
fn a_denied_cost_takes_nothing() {
    let node = Node::start(&Config::of_rate("10/h"));
    for listener in Listener::ALL {
        let key = format!("{listener:?}");
        let request = check("GET /", &key);
        let requests = [8, 5, 1_000_000, 1].map(|cost| request.clone().with_cost(cost));
        let answers = node.client(listener).decide_all(&requests);
        let answers: Vec<_> = answers.into_iter().map(|it| it.expect("a decision")).collect();
        let actual: Vec<_> = answers.iter().map(outcome).collect();
        let expected = [
            (true, Some(2), Some(0)),
            (false, Some(2), Some(3 * 360_000)),
            (false, Some(2), None),
            (true, Some(1), Some(0)),
        ];
        assert_eq!(actual, expected, "{listener:?}");
    }
}

/// CO-04: a check of cost 0 passes even if the bucket is empty.
#[test]
fn cost_0_spends_nothing_and_makes_no_entry() {
    let node = Node::start(&Config::of_rate("5/h"));
    for listener in Listener::ALL {
        let key = format!("{listener:?}");
        let mut client = node.client(listener);
        let nothing = check("GET /", &key).with_cost(0);
        let fresh = client.decide(&nothing);
        assert_eq!(outcome(&fresh), (true, Some(5), Some(0)), "{listener:?}");
        assert_eq!(fresh.reset_after_ms, Some(0));
    }
    assert_eq!(node.metrics().sum("rlnode_entries", &[]), 0);

    let mut client = node.client(Listener::Stream);
    let keys: Vec<String> = (0..10_000).map(|number| format!("unseen-{number}")).collect();
    for keys in keys.chunks(256) {
        let peeks: Vec<_> = keys.iter().map(|key| check("", key).with_op(Op::Peek)).collect();
        assert!(client.decide_all(&peeks).iter().all(|it| it.as_ref().is_ok_and(|it| it.allowed)));
    }
    assert_eq!(node.metrics().sum("rlnode_entries", &[]), 0);

    for listener in Listener::ALL {
        let key = format!("{listener:?}");
        let mut client = node.client(listener);
        for _ in 0..5 {
            assert!(client.decide(&check("GET /", &key)).allowed);
        }
        let empty = client.decide(&check("GET /", &key).with_cost(0));
        assert_eq!(outcome(&empty), (true, Some(0), Some(0)), "{listener:?}");
        assert!(empty.reset_after_ms.is_some_and(|wait_ms| wait_ms > 3_590_000), "{empty:?}");
        let peeked = client.decide(&check("GET /", &key).with_op(Op::Peek));
        assert_eq!((peeked.allowed, peeked.remaining), (false, Some(0)), "{listener:?}");
    }
    assert_eq!(node.connection().get(&auth_target("Udp", 0)).status, 200);
}

/// CO-05: a negative cost must not act as a refund. The connection stays open.
#[test]
fn a_negative_cost_is_refused_and_gives_nothing_back() {
    let node = Node::start(&Config::of_rate("1/h"));
    let mut connection = node.connection();
    assert_eq!(connection.get(&auth_target("drained", 1)).status, 200);
    for cost in ["-1", "-9223372036854775808", "1.5", "1e3", "18446744073709551616"] {
        let body = format!("{{\"key\":\"drained\",\"cost\":{cost}}}");
        let refused = connection.request("POST", "/v1/check", &[], body.as_bytes());
        assert_eq!(refused.status, 400, "{cost}: {refused:?}");
        assert!(refused.text().contains("whole number"), "{refused:?}");
        let refused = connection.get(&format!("/v1/auth?key=drained&cost={cost}"));
        assert_eq!(refused.status, 400, "{cost}: {refused:?}");
        assert_eq!(connection.get(&auth_target("drained", 1)).status, 429, "{cost}");
    }
    // Costs in frames are unsigned, so these bit patterns exceed any capacity.
    for listener in Listener::FRAMES {
        let mut client = node.client(listener);
        for cost in [u64::MAX, i64::MIN.unsigned_abs()] {
            let denied = client.decide(&check("", "drained").with_cost(cost));
            assert_eq!(outcome(&denied), (false, Some(0), None), "{listener:?}");
        }
        assert!(!client.decide(&check("", "drained")).allowed, "{listener:?}");
    }
}

/// AR-06: no cost is so large that it wraps and passes.
#[test]
fn huge_costs_are_denied_and_wrap_nothing() {
    let node = Node::start(&Config::of_rate("1/86400s"));
    for listener in Listener::ALL {
        let key = format!("{listener:?}");
        let mut client = node.client(listener);
        for cost in [1 << 31, 1 << 32, (1 << 63) - 1, 1 << 63, u64::MAX] {
            let denied = client.decide(&check("", &key).with_cost(cost));
            assert_eq!(outcome(&denied), (false, Some(1), None), "{listener:?} {cost}");
        }
        assert!(client.decide(&check("", &key)).allowed, "{listener:?}");
        assert!(!client.decide(&check("", &key)).allowed, "{listener:?}");
    }
    for cost in [1 << 31, u64::MAX] {
        assert_eq!(node.connection().get(&auth_target("auth", cost)).status, 429);
    }
    assert_eq!(node.connection().get(&auth_target("auth", 1)).status, 200);
}

/// AR-07: `remaining` never underflows.
#[test]
fn remaining_counts_down_to_0_and_stays_there() {
    let node = Node::start(&Config::of_rate("3/h"));
    let expected = [2, 1, 0, 0, 0, 0];
    for listener in Listener::ALL {
        let key = format!("{listener:?}");
        let mut client = node.client(listener);
        let actual = expected.map(|_| client.decide(&check("", &key)).remaining);
        assert_eq!(actual, expected.map(Some), "{listener:?}");
    }
    let mut connection = node.connection();
    let actual =
        expected.map(|_| connection.get(&auth_target("auth", 1)).number("X-RateLimit-Remaining"));
    assert_eq!(actual, expected);
}

/// AR-09: a wait is rounded up, to the millisecond in JSON and frames, to the second in headers.
#[test]
fn waits_are_rounded_up() {
    let node =
        Node::start(&Config::new("[[limit]]\nname = \"slow\"\nrate = \"2/3s\"\nburst = 1\n"));
    for listener in Listener::ALL {
        let key = format!("{listener:?}");
        let mut client = node.client(listener);
        let stopwatch = Stopwatch::start();
        assert!(client.decide(&check("", &key)).allowed);
        let wait_ms = client.decide(&check("", &key)).retry_after_ms.expect("a finite retry time");
        let least_ms = 1_500_u64.saturating_sub(stopwatch.elapsed_ms());
        assert!((least_ms..=1_500).contains(&wait_ms), "{listener:?}: {wait_ms}");
        // No time passes between two checks in one batch.
        let both = format!("{key}, both");
        let answers = client.decide_all(&[check("", &both), check("", &both)]);
        let denied = answers[1].as_ref().expect("a decision");
        assert_eq!(outcome(denied), (false, Some(0), Some(1_500)), "{listener:?}");
    }
    let mut connection = node.connection();
    let stopwatch = Stopwatch::start();
    connection.get(&auth_target("auth", 1));
    let denied = connection.get(&auth_target("auth", 1));
    let wait_s = denied.number("Retry-After");
    let least_s = 1_500_u64.saturating_sub(stopwatch.elapsed_ms()).div_ceil(1_000).max(1);
    assert!((least_s..=2).contains(&wait_s), "{wait_s}");
}

/// AR-09: the reported wait is never too short.
#[test]
fn waiting_for_retry_after_passes() {
    let node =
        Node::start(&Config::new("[[limit]]\nname = \"quick\"\nrate = \"30/s\"\nburst = 1\n"));
    for listener in Listener::ALL {
        let key = format!("{listener:?}");
        let mut client = node.client(listener);
        let mut waits = 0;
        while waits < 10 {
            let answer = client.decide(&check("", &key));
            if !answer.allowed {
                pause(Duration::from_millis(answer.retry_after_ms.expect("a finite retry time")));
                assert!(client.decide(&check("", &key)).allowed, "{listener:?} after {answer:?}");
                waits += 1;
            }
        }
    }
    let mut connection = node.connection();
    while connection.get(&auth_target("auth", 1)).status == 200 {}
    pause(Duration::from_secs(1));
    assert_eq!(connection.get(&auth_target("auth", 1)).status, 200);
}

/// PR-16: all listeners deny the same checks, and report them as denied.
#[test]
fn every_listener_reports_denials() {
    let node = Node::start(&Config::of_rate("5/h"));
    for (cost, expected) in [(1, 5), (2, 2), (6, 0)] {
        let pattern: Vec<bool> = (0..10).map(|call| call < expected).collect();
        for listener in Listener::ALL {
            let key = format!("{listener:?} {cost}");
            let mut client = node.client(listener);
            let request = check("", &key).with_cost(cost);
            let actual: Vec<bool> =
                pattern.iter().map(|_| client.decide(&request).allowed).collect();
            assert_eq!(actual, pattern, "{listener:?}, cost {cost}");
        }
        for (denied, key) in [(429, "auth"), (403, "auth-403")] {
            let target = format!("{}&deny={denied}", auth_target(&format!("{key} {cost}"), cost));
            let mut connection = node.connection();
            let actual: Vec<u16> = pattern.iter().map(|_| connection.get(&target).status).collect();
            let statuses: Vec<u16> =
                pattern.iter().map(|allowed| if *allowed { 200 } else { denied }).collect();
            assert_eq!(actual, statuses, "cost {cost}");
        }
    }
}

/// A debit is never denied, and may create debt. A refund never exceeds the capacity.
#[test]
fn debits_and_refunds_are_the_same_at_every_listener() {
    let node = Node::start(&Config::of_rate("10/h"));
    for listener in Listener::ALL {
        let key = format!("{listener:?}");
        let request = |op, cost| check("", &key).with_op(op).with_cost(cost);
        let requests = [
            request(Op::Check, 8),
            request(Op::Debit, 4),
            request(Op::Check, 1),
            request(Op::Refund, 3),
            request(Op::Check, 1),
            request(Op::Refund, 1_000),
        ];
        let actual: Vec<_> = node
            .client(listener)
            .decide_all(&requests)
            .into_iter()
            .map(|it| it.map(|answer| (answer.allowed, answer.remaining)))
            .collect();
        let expected = [
            Ok((true, Some(2))),
            Ok((true, Some(0))),
            Ok((false, Some(0))),
            Ok((true, Some(1))),
            Ok((true, Some(0))),
            Ok((true, Some(10))),
        ];
        assert_eq!(actual, expected, "{listener:?}");
    }
}

/// A position where a client can write a number of units, with the surrounding text.
#[derive(Clone, Copy, Debug)]
enum NumberInput {
    /// An argument of a Redis command.
    Redis(&'static [&'static str], &'static [&'static str]),
    /// A command-line argument.
    Argument(&'static [&'static str]),
    /// A field in the JSON body for a route.
    Json(&'static str, &'static str, &'static str),
    /// A parameter of `/v1/auth`.
    Query(&'static str),
    /// The header of `/v1/auth`.
    Header,
}

const NUMBER_INPUTS: [NumberInput; 20] = [
    NumberInput::Redis(&["RL.CHECK", "k", "", "COST"], &[]),
    NumberInput::Redis(&["RL.DEBIT", "k", "", "UNIT", "requests"], &[]),
    NumberInput::Redis(&["RL.REFUND", "k", "", "COST"], &["MAXWAIT", "0"]),
    NumberInput::Redis(&["RL.GRANT", "k", ""], &[]),
    NumberInput::Redis(&["CL.THROTTLE", "k", "9", "9", "9"], &[]),
    NumberInput::Redis(&["CL.THROTTLE", "k"], &["9", "9", "1"]),
    NumberInput::Redis(&["CL.THROTTLE", "k", "9"], &["9"]),
    NumberInput::Redis(&["CL.THROTTLE", "k", "9", "9"], &[]),
    NumberInput::Redis(&["THROTTLE", "k", "9", "9", "9"], &[]),
    NumberInput::Argument(&["check", "/", "k", "--cost"]),
    NumberInput::Argument(&["key", "refund", "k", "--cost"]),
    NumberInput::Argument(&["key", "grant", "k", "--units"]),
    NumberInput::Argument(&[
        "key", "override", "k", "--limit", "per-key", "--rate", "9/s", "--burst",
    ]),
    NumberInput::Json("/v1/check", "{\"key\":\"k\",\"cost\":", "}"),
    NumberInput::Json("/v1/check", "{\"key\":\"k\",\"costs\":{\"requests\":", "}}"),
    NumberInput::Json("/v1/keys/refund", "{\"key\":\"k\",\"cost\":", "}"),
    NumberInput::Json("/v1/keys/grant", "{\"key\":\"k\",\"units\":", "}"),
    NumberInput::Query("cost"),
    NumberInput::Query("cost.requests"),
    NumberInput::Header,
];

impl NumberInput {
    /// Whether the node or the command accepts `number` in this position.
    fn accepts(self, node: &Node, number: &str) -> bool {
        match self {
            Self::Redis(before, after) => {
                let socket = node.stream_path().with_extension("redis");
                let socket = std::os::unix::net::UnixStream::connect(socket).expect("the socket");
                let mut client = RespClient::over(socket);
                client.send(&command(&[before, &[number], after].concat()));
                !matches!(client.receive(), Value::Error(_))
            }
            Self::Argument(arguments) => {
                let (name, before) = arguments.split_last().expect("a name");
                let address = node.stream_path().display().to_string();
                let ended =
                    run(&[before, &[&format!("{name}={number}"), "--addr", &address]].concat());
                ended.code != Some(2)
            }
            Self::Json(path, before, after) => {
                let body = format!("{before}{number}{after}");
                let answer = node.connection().request("POST", path, &[], body.as_bytes());
                answer.status == 200
            }
            Self::Query(name) => {
                let number = percent_encoded(number.as_bytes());
                let answer = node.connection().get(&format!("/v1/auth?key=k&{name}={number}"));
                matches!(answer.status, 200 | 429)
            }
            Self::Header => {
                let headers = [("X-RateLimit-Key", "k"), ("X-RateLimit-Cost", number)];
                let answer = node.connection().request("GET", "/v1/auth", &headers, b"");
                matches!(answer.status, 200 | 429)
            }
        }
    }

    /// Whether the enclosing syntax forbids this spelling, or trims its spaces.
    fn is_inexpressible(self, number: &str) -> bool {
        match self {
            Self::Json(..) => number.starts_with("00") || number.trim() != number,
            Self::Header => number.trim() != number,
            _ => false,
        }
    }
}

/// Every position accepts only decimal digits.
#[test]
fn numbers_of_units_are_written_alike_at_every_listener() {
    let node = Node::start(&Config::of_rate("9/h").listen("redis = true\n"));
    let accepted = ["1", "12", "007"];
    let refused = [
        "+5",
        "-0",
        "-1",
        " 5",
        "5 ",
        "1_000",
        "1,000",
        "5.0",
        "5e0",
        "0x5",
        "\"5\"",
        "",
        "five",
        "18446744073709551616",
    ];
    for input in NUMBER_INPUTS {
        for number in accepted.into_iter().filter(|number| !input.is_inexpressible(number)) {
            assert!(input.accepts(&node, number), "{input:?} refuses `{number}`");
        }
        for number in refused.into_iter().filter(|number| !input.is_inexpressible(number)) {
            assert!(!input.accepts(&node, number), "{input:?} takes `{number}`");
        }
    }
}

/// TOML allows spellings such as `+5`. The value must still be positive.
#[test]
fn configuration_numbers_are_toml_integers() {
    let is_accepted = |burst: &str| {
        let limit = format!("[[limit]]\nname = \"a\"\nrate = \"9/s\"\nburst = {burst}\n");
        let fixture = Fixture::new(&Config::new(&limit));
        run_in(fixture.folder(), &["validate", "cluster.toml"]).code == Some(0)
    };
    for number in ["5", "+5", "1_000"] {
        assert!(is_accepted(number), "{number}");
    }
    for number in ["-0", "+0", "-5", "5.0", "5e0", "\"5\"", "007"] {
        assert!(!is_accepted(number), "{number}");
    }
}
