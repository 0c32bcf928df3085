//! Runs every algorithm through every listener, and compares the answers with those of an
//! in-process reference limiter.

use std::time::Duration;

use client::blocking::Client;
use client::{Address, Options};
use limiter::internals::{DEFAULT_UNIT, unknown_variant};
use limiter::{
    Limit, Limiter, Op, Plan, Reason, Request, StoreConfig, Unmatched, Verdict, Wait, WhenFull,
};
use rng::Rng;
use serving::host::clock::{boot_ns, unix_ns};
use testkit::algorithm::Algorithm;
use testkit::http::percent_encoded;
use testkit::{Config, HttpConnection, Listener, Node, NodeClient, Stopwatch, check, pause};

const NS_PER_MS: u64 = 1_000_000;
/// The units per [`PERIOD`]. The period is so long that nothing refills during a test, and a window
/// ends in only one run in a million.
const LIMIT: u64 = 20;
const PERIOD: &str = "30d";
const PERIOD_NS: u64 = 30 * 86_400 * 1_000 * NS_PER_MS;
const KEYS: [&str; 3] = ["alice", "bob", "carol"];
/// The tolerance for rounding, and for a wall clock that the node samples once a second.
const ROUNDING_MS: u64 = 5;

/// A decision as one API reported it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Reported {
    allowed: bool,
    limit: Option<u64>,
    remaining: Option<u64>,
    /// `/v1/auth` reports the limit's name only in denials, and never the reason.
    limit_name: Option<String>,
    reason: Option<String>,
    times: Durations,
}

/// The durations of a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Durations {
    // Milliseconds. `None` means never.
    Exact {
        retry_after: Option<u64>,
        reset_after: Option<u64>,
        delay: Option<u64>,
    },
    /// `Retry-After`, in seconds. `None` means allowed, or denied for ever.
    Headers {
        retry_after_s: Option<u64>,
    },
}

/// A way to send a check.
enum Api {
    Native(Listener, NodeClient),
    Auth(HttpConnection),
    /// The client library.
    Library(Box<Client>),
}

impl Api {
    fn all(node: &Node) -> Vec<Self> {
        let listeners = Listener::ALL.map(|it| Self::Native(it, node.client(it)));
        let client = |address| {
            let options = Options { timeout: Duration::from_secs(5), ..Options::default() };
            let client = Client::new(address, options).expect("valid options");
            Self::Library(Box::new(client))
        };
        let udp = Address::Udp { host: node.udp().ip().to_string(), port: node.udp().port() };
        let mut apis = Vec::from(listeners);
        apis.push(Self::Auth(node.connection()));
        apis.extend([udp, Address::Stream(node.stream_path())].map(client));
        apis
    }

    fn name(&self) -> String {
        match self {
            Self::Native(listener, _) => format!("{listener:?}"),
            Self::Auth(_) => "GET /v1/auth".to_owned(),
            Self::Library(_) => "the client library".to_owned(),
        }
    }

    /// `/v1/auth` supports only checks.
    fn supports(&self, op: Op) -> bool {
        !matches!(self, Self::Auth(_)) || op == Op::Check
    }

    #[track_caller]
    #[deny(clippy::wildcard_enum_match_arm)]
    fn decide(&mut self, request: &Request<'_>) -> Reported {
        match self {
            Self::Native(_, client) => {
                let answer = client.decide(request);
                Reported {
                    allowed: answer.allowed,
                    limit: answer.limit,
                    remaining: answer.remaining,
                    limit_name: Some(answer.limit_name),
                    reason: Some(answer.reason),
                    times: Durations::Exact {
                        retry_after: answer.retry_after_ms,
                        reset_after: answer.reset_after_ms,
                        delay: answer.delay_ms,
                    },
                }
            }
            Self::Auth(connection) => {
                let (_, cost) = request.costs.iter().next().expect("a cost is named");
                let target = format!(
                    "/v1/auth?key={}&endpoint={}&cost={cost}",
                    percent_encoded(request.key),
                    percent_encoded(request.endpoint),
                );
                let answer = connection.get(&target);
                assert!([200, 429].contains(&answer.status), "{answer:?}");
                let allowed = answer.status == 200;
                let retry_after_s =
                    answer.header("Retry-After").map(|it| it.parse().expect("whole seconds"));
                let name = |it: serde_json::Value| it["limit_name"].as_str().map(str::to_owned);
                Reported {
                    allowed,
                    limit: Some(answer.number("X-RateLimit-Limit")),
                    remaining: Some(answer.number("X-RateLimit-Remaining")),
                    limit_name: if allowed { None } else { name(answer.json()) },
                    reason: None,
                    times: Durations::Headers { retry_after_s },
                }
            }
            Self::Library(client) => {
                let answer = match request.op {
                    Op::Check => client.check(request),
                    Op::Peek => client.peek(request),
                    Op::Debit => client.debit(request),
                    Op::Refund => client.refund(request),
                    Op::Reset => panic!("clients cannot reset"),
                    _ => unknown_variant(),
                };
                let answer = answer.expect("a decision");
                let ms = |it: Option<Duration>| it.map(|it| rounded_up_ms(it.as_nanos()));
                Reported {
                    allowed: answer.allowed,
                    limit: answer.limit,
                    remaining: answer.remaining,
                    limit_name: Some(answer.limit_name),
                    reason: answer.reason.map(|it| it.as_str().to_owned()),
                    times: Durations::Exact {
                        retry_after: ms(answer.retry_after),
                        reset_after: ms(answer.reset_after),
                        delay: ms(answer.delay),
                    },
                }
            }
        }
    }
}

fn rounded_up_ms(ns: u128) -> u64 {
    u64::try_from(ns.div_ceil(u128::from(NS_PER_MS))).expect("a time of this century")
}

/// An in-process limiter with the node's limits, synchronised to these clock readings.
fn reference_limiter((now_ns, unix_ns): (u64, u64)) -> Limiter {
    let limits = Algorithm::ALL.map(|it| {
        let mut limit = Limit::new(it.name(), it.quota(LIMIT, PERIOD_NS));
        limit = limit.with_selector(limiter::Selector::default().with_endpoints([it.name()]));
        limit
    });
    let plan = Plan::compile(limits.into(), Unmatched::Allow).expect("valid limits");
    let when_full = WhenFull::Overflow;
    let store = StoreConfig::new(1 << 24, [3; 16]).with_when_full(when_full);
    let limiter = Limiter::new(plan, store);
    limiter.set_wall(now_ns, unix_ns);
    limiter
}

fn decide<'l>(limiter: &'l Limiter, now_ns: u64, request: &Request<'_>) -> Verdict<'l> {
    limiter.decide(now_ns, request).expect("a request within the bounds").verdict
}

/// Draws an operation, usually a check, and a cost, which may be 0 or exceed the limit.
fn random_request(rng: &mut Rng) -> (Op, u64) {
    let op = match rng.index(20) {
        0..=13 => Op::Check,
        14..=16 => Op::Peek,
        17 => Op::Debit,
        _ => Op::Refund,
    };
    let costs = [1, 1, 2, 3, 5, 8, LIMIT, LIMIT + 1, 1 << 31, 1 << 32, 1 << 63, u64::MAX];
    let cost = match op {
        Op::Check | Op::Peek if rng.index(10) == 0 => 0,
        Op::Check | Op::Peek => costs[rng.index(costs.len())],
        _ => 1 + rng.below(4),
    };
    (op, cost)
}

/// Asserts that `actual` matches `verdict`, with durations within `slack_ms`.
#[track_caller]
fn assert_same(actual: &Reported, verdict: &Verdict<'_>, slack_ms: u64, what: &str) {
    let known = (actual.allowed, actual.limit, actual.remaining);
    assert_eq!(known, (verdict.allowed, verdict.limit, verdict.remaining), "{what}");
    if let Some(name) = &actual.limit_name {
        assert_eq!(name, verdict.limit_name, "{what}");
    }
    if let Some(reason) = &actual.reason {
        assert_eq!(reason, verdict.reason.as_str(), "{what}");
    }
    let near = |actual: Option<u64>, wait: Wait, field: &str| {
        let is_near = match (actual, wait.to_ms()) {
            (Some(actual), Some(expected)) => actual.abs_diff(expected) <= slack_ms,
            (actual, expected) => actual == expected,
        };
        assert!(is_near, "{what}: {field} is {actual:?}, expected {:?}", wait.to_ms());
    };
    match actual.times {
        Durations::Exact { retry_after, reset_after, delay } => {
            near(retry_after, verdict.retry_after, "retry_after");
            near(reset_after, verdict.reset_after, "reset_after");
            near(delay, verdict.delay, "delay");
        }
        Durations::Headers { retry_after_s } => {
            let expected = if verdict.allowed { None } else { verdict.retry_after.to_ms() };
            assert_eq!(retry_after_s.is_some(), expected.is_some(), "{what}: Retry-After");
            if let (Some(actual_s), Some(expected_ms)) = (retry_after_s, expected) {
                let least_s = expected_ms.saturating_sub(slack_ms).div_ceil(1_000).max(1);
                let most_s = (expected_ms + slack_ms).div_ceil(1_000);
                assert!((least_s..=most_s).contains(&actual_s), "{what}: {actual_s} s");
            }
        }
    }
}

/// P7, P2, P4: all listeners and the library give the same answers, `remaining` never exceeds the
/// limit, and neither denials nor peeks affect later answers. This covers AR-06, AR-07, CO-01, CO-03
/// and CO-04 at the listeners.
#[test]
fn a_random_sequence_has_the_same_answers_at_every_listener() {
    const REQUESTS: usize = 1_500;
    for seed in [1, 2] {
        let node =
            Node::start(&Config::new(&Algorithm::limit_of_each(LIMIT, PERIOD)).with_refunds());
        let mut apis = Api::all(&node);
        let clocks = (boot_ns(), unix_ns());
        // The second limiter sees only the requests that should change state.
        let (reference, writes_only) = (reference_limiter(clocks), reference_limiter(clocks));
        let mut rng = Rng::new(seed);
        let mut slack_ms = ROUNDING_MS;
        let (mut passed, mut denied) = (0, 0);
        for number in 0..REQUESTS {
            let algorithm = Algorithm::ALL[rng.index(Algorithm::ALL.len())];
            let key = KEYS[rng.index(KEYS.len())];
            let (op, cost) = random_request(&mut rng);
            let mut request = check(algorithm.name(), key).with_op(op);
            request.costs.push((DEFAULT_UNIT.as_bytes(), cost));
            let start = rng.index(apis.len());
            let count = apis.len();
            let api = (0..count).map(|it| (start + it) % count).find(|it| apis[*it].supports(op));
            let api = &mut apis[api.expect("most APIs support every operation")];

            let before_ns = boot_ns();
            let actual = api.decide(&request);
            let took_ms = (boot_ns() - before_ns).div_ceil(NS_PER_MS);
            slack_ms = slack_ms.max(took_ms + ROUNDING_MS);
            let what = format!(
                "seed {seed}, request {number}: {op:?} of {cost} by {key} at {}: {actual:?}",
                api.name()
            );
            let expected = decide(&reference, before_ns, &request);
            assert_same(&actual, &expected, slack_ms, &format!("{what}, {}", algorithm.name()));
            assert!(actual.remaining.is_some_and(|it| it <= LIMIT), "{what}");

            let changes = actual.allowed && cost > 0 && op != Op::Peek;
            if changes {
                let writes_only = decide(&writes_only, before_ns, &request);
                assert_eq!(writes_only, expected, "{what}: a denial or a peek changed something");
            }
            *if actual.allowed { &mut passed } else { &mut denied } += 1;
        }
        assert!(passed > REQUESTS / 10 && denied > REQUESTS / 10, "{passed} and {denied}");
        assert_eq_everywhere(&mut apis, &reference, slack_ms);
    }
}

/// Asserts that every API reports the same final state for every key.
#[track_caller]
fn assert_eq_everywhere(apis: &mut [Api], reference: &Limiter, slack_ms: u64) {
    for algorithm in Algorithm::ALL {
        for key in KEYS {
            let mut request = check(algorithm.name(), key);
            request.costs.push((DEFAULT_UNIT.as_bytes(), 0));
            for api in apis.iter_mut() {
                let before_ns = boot_ns();
                let actual = api.decide(&request);
                let took_ms = (boot_ns() - before_ns).div_ceil(NS_PER_MS);
                let expected = decide(reference, before_ns, &request);
                let what = format!("{key} by {algorithm:?} at {}", api.name());
                assert_same(&actual, &expected, slack_ms.max(took_ms + ROUNDING_MS), &what);
            }
        }
    }
}

/// P3, as far as a real clock can show it. Tests on virtual time show that waiting a nanosecond
/// less fails.
#[test]
fn waiting_for_retry_after_passes_with_every_algorithm() {
    let node = Node::start(&Config::new(&Algorithm::limit_of_each(3, "150ms")));
    std::thread::scope(|scope| {
        for (algorithm, listener) in
            Algorithm::ALL.into_iter().zip(Listener::ALL.into_iter().cycle())
        {
            let node = &node;
            scope.spawn(move || {
                let mut client = node.client(listener);
                let mut waits = 0;
                while waits < 8 {
                    let answer = client.decide(&check(algorithm.name(), "alice").with_cost(2));
                    if answer.allowed {
                        continue;
                    }
                    assert_eq!(answer.reason, Reason::Limit.as_str(), "{algorithm:?}");
                    let wait_ms = answer.retry_after_ms.expect("a finite retry time");
                    assert!(wait_ms > 0, "{algorithm:?}: {answer:?}");
                    pause(Duration::from_millis(wait_ms));
                    let again = client.decide(&check(algorithm.name(), "alice").with_cost(2));
                    assert!(again.allowed, "{algorithm:?}: {again:?} after {answer:?}");
                    waits += 1;
                }
            });
        }
    });
}

/// At 3/min, a burst of 100 gets slots 20 s apart, and the next call is denied.
#[test]
fn a_queue_reports_each_delay_at_every_listener() {
    let limit = "[[limit]]\nname = \"queue\"\nalgorithm = \"leaky-bucket\"\nqueue = true\n\
                 rate = \"3/min\"\nburst = 100\n";
    let node = Node::start(&Config::new(limit));
    for listener in Listener::ALL {
        let key = format!("{listener:?}");
        let burst = vec![check("", &key); 101];
        let mut client = node.client(listener);
        let stopwatch = Stopwatch::start();
        let answers = client.decide_all(&burst);
        let answers: Vec<_> = answers.into_iter().map(|it| it.expect("a decision")).collect();
        for (ahead, answer) in (0..100).zip(&answers) {
            assert!(answer.allowed, "{listener:?}: {answer:?}");
            stopwatch.assert_rest(answer.delay_ms, ahead * 20_000);
        }
        assert_eq!((answers[100].allowed, answers[100].delay_ms), (false, Some(0)), "{listener:?}");
        stopwatch.assert_rest(answers[100].retry_after_ms, 20_000);
    }
}
