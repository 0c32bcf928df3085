//! A node and the replay of its gateway's log count the same callers.

use std::collections::BTreeMap;
use std::fs;

use rng::Rng;
use serde_json::{Value, json};
use testkit::{Config, Node, run_in};

const PROXIES: &str = "request.trusted_proxies = ['10.0.0.0/24', '2001:db8:ff::/48']";
/// Each caller passes once, so all its further requests are denials that name it.
const LIMIT: &str = "[[limit]]\nname = 'a'\nrate = '1/d'\n";
const REQUESTS: usize = 200;

/// The address that has connected to the gateway, and the entries of `X-Forwarded-For`.
struct Request {
    peer: String,
    entries: Vec<String>,
}

/// The replay believed the first entry, refused lines without the header, and split IPv6 networks.
#[test]
fn a_node_and_the_replay_of_its_log_name_the_same_callers() {
    for seed in 0..4 {
        let mut rng = Rng::new(seed);
        // Without the list, the gateway has no proxy in front.
        let has_proxies = seed > 0;
        let node = Node::start(&Config::new(LIMIT).top(if has_proxies { PROXIES } else { "" }));
        let requests: Vec<_> = (0..REQUESTS).map(|_| draw(&mut rng, has_proxies)).collect();
        let denied = requests.iter().filter(|it| !is_allowed(&node, it)).count();
        let by_node = named_by_node(&node);
        assert_eq!(by_node.values().sum::<u64>(), denied as u64, "seed {seed}");
        assert!(by_node.len() >= 5, "seed {seed}: {by_node:?}");

        let named: [&[&str]; 3] = [&[], &["--address=x_forwarded_for"], &["--key=x_forwarded_for"]];
        for to_line in [as_text, as_json] {
            let log: String = requests.iter().map(to_line).collect();
            for options in if has_proxies { &named[..] } else { &named[..1] } {
                let by_replay = named_by_replay(&node, &log, options);
                assert_eq!(by_replay, by_node, "seed {seed} with {options:?}:\n{log}");
            }
        }
    }
}

fn draw(rng: &mut Rng, has_proxies: bool) -> Request {
    let forged = ["198.51.100.1", "192.168.1.7", "10.0.0.9", "2001:db8:9::9", "unknown", "a b"];
    let mut entries: Vec<String> = (0..rng.below(3)).map(|_| rng.one_of(&forged).into()).collect();
    let mut peer = match rng.below(5) {
        0 => format!("2001:db8:{}::{:x}", rng.between(1, 3), rng.between(1, 999)),
        1 => format!("::ffff:192.0.2.{}", rng.between(1, 4)),
        // A balancer checks the gateway's health.
        2 if has_proxies => return Request { peer: "10.0.0.1".into(), entries: Vec::new() },
        _ => format!("192.0.2.{}", rng.between(1, 4)),
    };
    let hops = if has_proxies { rng.below(4) } else { 0 };
    for _ in 0..hops {
        entries.push(match rng.below(5) {
            0 if peer.contains(':') => format!("[{peer}]:4711"),
            0 => format!("{peer}:4711"),
            _ => peer,
        });
        peer = rng.one_of(&["10.0.0.1", "10.0.0.2", "2001:db8:ff::1"]).into();
    }
    Request { peer, entries }
}

/// Asks as a gateway does, which appends its peer to the header.
fn is_allowed(node: &Node, request: &Request) -> bool {
    let list = [&request.entries[..], std::slice::from_ref(&request.peer)].concat().join(", ");
    let headers =
        [("X-Forwarded-Method", "GET"), ("X-Forwarded-Uri", "/"), ("X-Forwarded-For", &list)];
    node.connection().request("GET", "/v1/request", &headers, b"").status == 200
}

fn as_text(Request { peer, entries }: &Request) -> String {
    let header = if entries.is_empty() { "-".into() } else { entries.join(", ") };
    format!(
        "{peer} - - [01/Dec/2026:00:00:00 +0000] \"GET / HTTP/1.1\" 200 5 \"-\" \"curl\" \"{header}\"\n"
    )
}

fn as_json(Request { peer, entries }: &Request) -> String {
    let mut line = json!({"time": 1, "remote_addr": peer, "request": "GET / HTTP/1.1"});
    if !entries.is_empty() {
        line["x_forwarded_for"] = entries.join(",").into();
    }
    format!("{line}\n")
}

fn named_by_node(node: &Node) -> BTreeMap<String, u64> {
    let top = json_of(
        node,
        &["top", "--json", "--count=20", "--addr", &node.http_path().to_string_lossy()],
    );
    counts(&top["limits"][0]["denials"]["keys"], "count")
}

fn named_by_replay(node: &Node, log: &str, options: &[&str]) -> BTreeMap<String, u64> {
    let fixture = node.fixture();
    fs::write(fixture.folder().join("access.log"), log).expect("a writable folder");
    let config = format!("--config={}", fixture.config_path().display());
    let arguments = ["compare", &config, "--trace=access.log", "--top=1000", "--json"];
    let report = json_of(node, &[&arguments, options].concat());
    counts(&report["limits"][0]["most_denied"], "denied")
}

fn json_of(node: &Node, arguments: &[&str]) -> Value {
    let ended = run_in(node.fixture().folder(), arguments);
    serde_json::from_str(&ended.stdout).unwrap_or_else(|_| panic!("{ended:?}"))
}

fn counts(keys: &Value, field: &str) -> BTreeMap<String, u64> {
    let to_pair = |it: &Value| {
        (it["key"].as_str().expect("a key").to_owned(), it[field].as_u64().expect("a count"))
    };
    keys.as_array().expect("a list").iter().map(to_pair).collect()
}
