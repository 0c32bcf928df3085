//! The contract of docs/connect/clients.md, which every client must keep against real nodes.
//!
//! An [`Adapter`] drives one client with JSON. `rust.rs` has those of the Rust clients, and
//! `integrations/languages.rs` starts the programs that do the same for Python, Node and Go.
//! clients/conformance tests those three against a node that misbehaves on demand.
//!
//! | message | JSON |
//! |---|---|
//! | settings | `addresses`, optionally `timeout_ms`, and `on_silence`: `"allow"`, `"deny"` or `{count, period_ms}` |
//! | further settings | `token`, `token_file`, `ca_file`, `cert_file`, `key_file`, `server_name` |
//! | call | `checks`, and `concurrent`: single calls at once instead of one batch |
//! | check | `key`, and optionally `endpoint`, `op`, `attributes`, `costs`, `details` |
//! | result | `error`, or `allowed`, `silence`, `limit_name`, `limit`, `remaining`, `retry_after_ms`, `reason`, `details` |
//! | result of a refusal | `error`: `"credential"`, and `message` |

mod interruption;
mod race;
mod rust;
pub(crate) mod tls;

use std::net::SocketAddr;

use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::address::on_loopback;
use testkit::distant::DistantCluster;
use testkit::fleet::{await_left, left};
use testkit::time::PATIENCE;
use testkit::{Config, Listener, Node, wait_until};

use self::tls::Secrets;

/// One open client.
pub(crate) trait Adapter {
    /// Returns one result for each check of `call`.
    fn call(&mut self, call: &Value) -> Vec<Value>;
}

/// A client under test.
pub(crate) struct Contract<'c> {
    /// Opens a client with the given settings.
    pub(crate) open: &'c dyn Fn(&Value) -> Box<dyn Adapter>,
    /// Its transports besides TCP and TLS, which every client has.
    pub(crate) transports: &'c [Listener],
}

#[derive(Clone, Copy)]
enum Transport<'s> {
    Local(Listener),
    Tls(&'s Secrets),
}

/// No answer on a loaded machine takes this long.
const LONG_MS: u64 = 10_000;
/// The time-out of tests that wait for it to expire.
const SHORT_MS: u64 = 400;

const LIMITS: &str = r#"
[[limit]]
name = "per-key"
rate = "100/1000h"

[[limit.override]]
name = "pro"
attributes = { plan = "pro" }
absent = ["unsent"] # a long limit refuses an override by one attribute alone
rate = "1000/1000d"

[[limit]]
name = "upload"
endpoint = "PUT /files/*"
unit = "bytes"
rate = "5000/1000d"
"#;

impl Contract<'_> {
    /// Runs the scenarios that set a time-out, on every transport.
    pub(crate) fn verify(&self) {
        for &listener in self.transports {
            testkit::process::report(&format!("transport: {listener:?}"));
            self.verify_on(Transport::Local(listener));
        }
        testkit::process::report("transport: TLS");
        self.verify_on(Transport::Tls(&Secrets::new()));
        self.verify_sessions();
        self.distant_peers_cause_no_denial(Some(LONG_MS));
    }

    /// Runs the scenarios in which a first call gets 20 ms, which a busy machine exceeds.
    pub(crate) fn verify_default_time_out(&self) {
        self.the_default_time_out_outlasts_a_slow_handshake();
        self.distant_peers_cause_no_denial(None);
    }

    fn verify_on(&self, transport: Transport<'_>) {
        let node = transport.start(LIMITS);
        let client = &mut *(self.open)(&transport.settings(&[&node], LONG_MS, json!("deny")));
        operations_change_the_level(client);
        attributes_costs_and_details_arrive(client);
        a_long_batch_keeps_its_order_around_an_invalid_check(client);
        concurrent_calls_get_their_own_answers(client);
        self.a_stalled_node_gets_each_check_once(&node, transport);
        self.the_policy_answers_until_a_killed_node_is_back(node, transport);
        self.a_list_fails_over_and_back(transport);
    }

    /// Each key gets a new client, so its very first check is deferred.
    fn distant_peers_cause_no_denial(&self, timeout_ms: Option<u64>) {
        let cluster = DistantCluster::start(150);
        for (round, &transport) in self.transports.iter().enumerate() {
            cluster.assert_admits_honest_clients(&round.to_string(), |node, checks| {
                let mut settings =
                    json!({"addresses": [address(node, transport)], "on_silence": "deny"});
                if let Some(timeout_ms) = timeout_ms {
                    settings["timeout_ms"] = timeout_ms.into();
                }
                let client = &mut *(self.open)(&settings);
                // Unoptimised programs need much of a first call's 20 ms for a burst.
                if checks.len() > 1 {
                    one(client, json!({"key": "first", "op": "peek"}));
                }
                let results = client.call(&json!({"checks": checks, "concurrent": true}));
                // A stall may cost an answer, but it excuses no wrong one.
                for result in &results {
                    assert_eq!(result["allowed"], result["silence"].is_null(), "{result}");
                }
                let passed = results.iter().filter(|it| it["allowed"] == true).count();
                // A stall excuses a missing answer only under the default time-out.
                (passed == results.len() || timeout_ms.is_some()).then_some(passed)
            });
        }
    }

    fn a_stalled_node_gets_each_check_once(&self, node: &Node, transport: Transport<'_>) {
        let open = || {
            let mut client = (self.open)(&transport.settings(&[node], SHORT_MS, json!("deny")));
            await_limit(&mut *client, "per-key");
            client
        };
        let client = &mut *open();
        // A client leaves a silent TCP connection, and could then not send the debit.
        let mut other = matches!(transport, Transport::Tls(_)).then(open);
        node.suspend();
        let results =
            batch(other.as_deref_mut().unwrap_or(client), vec![json!({"key": "stalled"}); 257]);
        assert_has(&results[0], json!({"allowed": false, "silence": "timed_out"}));
        assert_has(&results[256], json!({"allowed": false, "silence": "not_asked"}));
        let debit = json!({"key": "once", "op": "debit", "costs": {"requests": 7}});
        assert_has(&one(client, debit), json!({"silence": "timed_out"}));
        node.signal(Signal::CONT);
        // The late replies arrive first, and must not pass for the answer to this peek.
        wait_until("an answer", PATIENCE, || {
            let result = one(client, json!({"key": "fresh", "op": "peek"}));
            assert!(result["remaining"].is_null() || result["remaining"] == 100, "{result}");
            result["silence"].is_null()
        });
        // A client that has reconnected may overtake its own debit.
        await_left(node, "once", 93);
    }

    fn the_policy_answers_until_a_killed_node_is_back(&self, node: Node, transport: Transport<'_>) {
        let policies = [
            (json!("allow"), [true, true, true], ""),
            (json!("deny"), [false, false, false], ""),
            (json!({"count": 2, "period_ms": 3_600_000}), [true, true, false], "local"),
        ];
        let open = |(policy, ..): &(Value, _, _)| {
            (self.open)(&transport.settings(&[&node], LONG_MS, policy.clone()))
        };
        let mut clients = policies.each_ref().map(open);
        clients.iter_mut().for_each(|client| await_limit(&mut **client, "per-key"));
        let fixture = node.fixture().clone();
        node.crash();
        for (client, (_, allowed, name)) in clients.iter_mut().zip(&policies) {
            for allowed in allowed {
                let result = one(&mut **client, json!({"key": "killed"}));
                assert_has(&result, json!({"allowed": allowed, "limit_name": name}));
                assert!(
                    ["lost", "unreachable"].iter().any(|it| result["silence"] == *it),
                    "{result}"
                );
            }
            assert!(one(&mut **client, json!({"key": ""}))["error"].is_string());
        }
        let node = fixture.start();
        clients.iter_mut().for_each(|client| await_limit(&mut **client, "per-key"));
        assert_eq!(left(&node, "killed"), 100, "no client has resent a check");
    }

    fn a_list_fails_over_and_back(&self, transport: Transport<'_>) {
        let [first, second] = ["first", "second"]
            .map(|name| format!("[[limit]]\nname = '{name}'\nrate = '100/1000h'\n"))
            .map(|limit| transport.start(&limit));
        let settings = transport.settings(&[&first, &second], 5 * SHORT_MS, json!("deny"));
        let client = &mut *(self.open)(&settings);
        let answered_by =
            |client: &mut dyn Adapter| one(client, json!({"key": "k"}))["limit_name"].take();
        assert_eq!(answered_by(client), "first");

        first.suspend();
        assert_has(&one(client, json!({"key": "stalled"})), json!({"silence": "timed_out"}));
        assert_eq!([answered_by(client), answered_by(client)], ["second"; 2]);
        assert_eq!(left(&second, "stalled"), 100, "the unanswered check was not sent again");
        first.signal(Signal::CONT);
        await_limit(client, "first");

        let fixture = first.fixture().clone();
        first.crash();
        // This frame was on its way to the dead node, so it may get the policy's answer.
        answered_by(client);
        assert_eq!([answered_by(client), answered_by(client)], ["second"; 2]);
        let late = &mut *(self.open)(&settings);
        assert_eq!(answered_by(late), "second", "a new client loses no check to a dead node");
        let _first = fixture.start();
        await_limit(client, "first");
    }
}

fn operations_change_the_level(client: &mut dyn Adapter) {
    for (op, cost, allowed, remaining) in [
        ("check", 60, true, 40),
        ("peek", 1, true, 40),
        ("check", 41, false, 40),
        ("refund", 10, true, 50),
        ("debit", 50, true, 0),
    ] {
        let result = one(client, json!({"key": "änne", "op": op, "costs": {"requests": cost}}));
        let want =
            json!({"allowed": allowed, "remaining": remaining, "limit": 100, "silence": null});
        assert_has(&result, want);
    }
    let denied = one(client, json!({"key": "änne"}));
    assert_has(&denied, json!({"allowed": false, "reason": "limit", "limit_name": "per-key"}));
    let retry_after_ms = denied["retry_after_ms"].as_u64().expect("a wait");
    assert!((35_000_000..=36_000_000).contains(&retry_after_ms), "{denied}");
    let never = one(client, json!({"key": "änne", "costs": {"requests": 101}}));
    assert_has(&never, json!({"allowed": false, "retry_after_ms": null}));
}

fn attributes_costs_and_details_arrive(client: &mut dyn Adapter) {
    let upload = json!({
        "key": "bob", "endpoint": "PUT /files/a", "attributes": {"plan": "pro"},
        "costs": {"bytes": 4_000}, "details": true,
    });
    let want =
        json!({"limit_name": "upload", "remaining": 1_000, "details": ["per-key/pro", "upload"]});
    assert_has(&one(client, upload), want);
}

fn a_long_batch_keeps_its_order_around_an_invalid_check(client: &mut dyn Adapter) {
    let mut checks: Vec<_> = (0..600).map(|index| costing("batch", index)).collect();
    checks[300] = json!({"key": ""});
    checks[301] = json!({"key": "k".repeat(70_000)});
    let results = batch(client, checks);
    assert_eq!(results.len(), 600);
    for (index, result) in (0..).zip(results) {
        match index {
            300 | 301 => assert!(result["error"].is_string(), "{result}"),
            _ => assert_has(&result, json!({"remaining": 99 - index % 97})),
        }
    }
}

fn concurrent_calls_get_their_own_answers(client: &mut dyn Adapter) {
    let checks: Vec<_> = (0..64).map(|index| costing("concurrent", index)).collect();
    let results = client.call(&json!({"checks": checks, "concurrent": true}));
    let remaining = results.iter().map(|result| result["remaining"].as_u64());
    assert!(remaining.eq((0..64).map(|index| Some(99 - index))), "{results:?}");
}

/// A check of a new key, whose cost reveals `index`.
fn costing(prefix: &str, index: u64) -> Value {
    json!({"key": format!("{prefix}-{index}"), "costs": {"requests": 1 + index % 97}})
}

impl Transport<'_> {
    /// Starts a node whose address stays the same after a restart.
    fn start(self, limits: &str) -> Node {
        if let Self::Tls(secrets) = self {
            return secrets.start(limits);
        }
        let udp = SocketAddr::new(on_loopback(1)[0].ip(), 7402);
        Node::start(&Config::new(limits).with_refunds().listen(&format!("udp = \"{udp}\"")))
    }

    fn settings(self, nodes: &[&Node], timeout_ms: u64, on_silence: Value) -> Value {
        let mut settings = json!({"timeout_ms": timeout_ms, "on_silence": on_silence});
        match self {
            Self::Local(listener) => {
                settings["addresses"] = nodes.iter().map(|node| address(node, listener)).collect();
                settings
            }
            Self::Tls(secrets) => secrets.settings(nodes, settings),
        }
    }
}

fn address(node: &Node, transport: Listener) -> String {
    match transport {
        Listener::Udp => node.udp().to_string(),
        Listener::Stream => node.stream_path().display().to_string(),
        Listener::Seqpacket => node.seqpacket_path().display().to_string(),
        other => panic!("no client speaks {other:?}"),
    }
}

fn batch(client: &mut dyn Adapter, checks: Vec<Value>) -> Vec<Value> {
    client.call(&json!({"checks": checks, "concurrent": false}))
}

pub(crate) fn one(client: &mut dyn Adapter, check: Value) -> Value {
    client.call(&json!({"checks": [check], "concurrent": true})).remove(0)
}

/// Peeks until the limit `name` answers.
#[track_caller]
fn await_limit(client: &mut dyn Adapter, name: &str) {
    wait_until(&format!("an answer by `{name}`"), PATIENCE, || {
        one(client, json!({"key": "k", "op": "peek"}))["limit_name"] == name
    });
}

#[track_caller]
pub(crate) fn assert_has(result: &Value, want: Value) {
    for (name, value) in want.as_object().expect("an object") {
        assert_eq!(result.get(name), Some(value), "`{name}` of {result}");
    }
}
