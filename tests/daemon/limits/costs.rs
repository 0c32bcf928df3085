//! Malformed costs, and batches of mixed operations. `algorithms` sends valid costs of every size.

use limiter::Op;
use testkit::http::percent_encoded;
use testkit::process::run;
use testkit::resp::{RespClient, Value, command};
use testkit::{Answer, Config, Fixture, Listener, Node, check, run_in};

fn auth_target(key: &str, cost: u64) -> String {
    format!("/v1/auth?key={}&cost={cost}", percent_encoded(key.as_bytes()))
}

fn outcome(answer: &Answer) -> (bool, Option<u64>, Option<u64>) {
    (answer.allowed, answer.remaining, answer.retry_after_ms)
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

/// A debit is never denied, and may create debt. A refund never exceeds the capacity.
#[test]
fn debits_and_refunds_are_the_same_at_every_listener() {
    let node = Node::start(&Config::of_rate("10/h").with_refunds());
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
