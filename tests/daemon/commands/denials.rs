//! `rlnode why` and `POST /v1/denials` find past denials, and say what they may lack.

mod stored;

use std::fs;

use serde_json::{Value, json};
use testkit::fleet::{HUNDRED_PER_HOUR, STEADY_CLUSTER};
use testkit::resp::RespClient;
use testkit::time::{PATIENCE, unix_ms};
use testkit::{Config, Fleet, Listener, Node, Response, check, run, wait_until};

use super::customers::command;
use super::why::forward;
use crate::grpc::{Descriptor, GrpcClient, call};
use crate::listeners::all_protocols::{self, AnyListener, Client};

fn search(node: &Node, body: &Value) -> Response {
    let mut operator = testkit::HttpConnection::unix(&node.http_path()).expect("a connection");
    operator.request("POST", "/v1/denials", &[], body.to_string().as_bytes())
}

/// These `fields` of each element of `list`, sorted.
fn rows(list: &Value, fields: &[&str]) -> Vec<String> {
    let row = |it: &Value| {
        let cells: Vec<_> = fields.iter().map(|name| it[name].to_string()).collect();
        cells.join(" ").replace('"', "")
    };
    let mut rows: Vec<_> = list.as_array().expect("a list").iter().map(row).collect();
    rows.sort();
    rows
}

fn counts(node: &Node, body: &Value) -> Vec<String> {
    rows(&search(node, body).json()["denials"], &["limit_name", "count"])
}

/// The command's output, with single spaces.
fn why(node: &Node, words: &str) -> String {
    let text = command(node, &format!("why {words}"), 0).stdout;
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn each_listener_counts_its_denial_once() {
    let node = all_protocols::node(Config::new(HUNDRED_PER_HOUR));
    let before_ms = unix_ms();
    for listener in AnyListener::all() {
        assert!(!Client::connect(&node, listener).check("ann", 101).0);
    }
    RespClient::connect(&node).line("CL.THROTTLE ann 0 1 3600 2");
    assert_eq!(counts(&node, &json!({"key_b64": "YW5u"})), ["cl.throttle 1", "per-key 7"]);
    let first_ms = search(&node, &json!({"key": "ann"})).json()["denials"][0]["first_ms"].as_u64();
    assert!(first_ms.is_some_and(|ms| ms.abs_diff(before_ms) < 60_000));

    command(&node, "key ban bob", 0);
    let call = call("edge", &[Descriptor::of(&[("user", "bob")])]);
    assert!(GrpcClient::connect(&node).check(&call).expect("an answer").is_over);
    assert!(why(&node, "--key bob").contains("1 - banned n1 {key} 2"));
}

#[test]
fn why_finds_a_forwarded_request_by_any_value_after_its_limits_are_gone() {
    let request = "[request]\nattributes = { session = \"cookie:sid\" }\n";
    let limits = [("caller", "{key}"), ("net", "{ip}"), ("cart", "{session}:{endpoint}")].map(
        |(name, key)| format!("[[limit]]\nname = \"{name}\"\nkey = \"{key}\"\nrate = \"1/30d\"\n"),
    );
    let node = Node::start(&Config::new(&format!("{request}{}", limits.concat())));
    assert_eq!([(); 3].map(|()| forward(&node, "/Cart/", &[("Cookie", "sid=s")])), [200, 429, 429]);
    let file = node.fixture().config_path();
    let text = fs::read_to_string(&file).expect("the file");
    fs::write(file, text.replace(&limits.concat(), HUNDRED_PER_HOUR)).expect("the file");
    command(&node, "reload", 0);

    for (words, part) in [
        ("/cart -b sid=s", "2 cart limit n1 {session}:{endpoint}"),
        ("/cart", "give the caller's with --ip"),
        ("/ 192.0.2.1", "2 net limit n1 {ip}"),
        ("--ip 192.0.2.1", "2 caller limit n1 {key}"),
        ("--ip 192.0.2.1", "not searched: the limits that count by `session`"),
        ("--ip 192.0.2.1", "if the caller has an API key, give --key too"),
        ("--key other --attribute ip=192.0.2.1/32", "2 net limit n1 {ip}"),
        ("--key other", "too ** apart from those, the list is complete only since 2"),
        ("/cart -b sid=t --ip 192.0.2.2", "none found ** the list is complete only since 2"),
    ] {
        let text = why(&node, words);
        assert!(text.contains(part), "{words}: {text}");
    }
    let values = json!({"endpoint": "GET /Cart/", "attributes": {"session": "s"}});
    assert_eq!(counts(&node, &values), ["cart 2"]);

    let port = format!("http://{}", node.http());
    let stranger = run(&["why", "/", "192.0.2.1", "--addr", &port]);
    assert!(stranger.stdout.contains("denials of the last week: not shown"), "{stranger:?}");
}

#[test]
fn why_tells_the_denials_of_a_customer_from_those_of_crawlers() {
    let limits = "[request]
        key = 'header:Authorization'
        attributes.agent = 'header:User-Agent'
        [[limit]]
        name = 'crawlers'
        match.agent.words = ['GPTBot', 'Code']
        key = '*'
        rate = '1/30d'
        [[limit]]
        name = 'api'
        endpoint = '/api'
        present = 'key'
        ips = '192.0.2.0/24'
        rate = '1/30d'
        [[limit]]
        name = 'anonymous'
        endpoint = '/closed'
        absent = ['key']
        attributes.host = 'example.com'
        deny = true\n";
    let node = Node::start(&Config::new(limits));
    let agents = ["x (GPTBot/1.2)", "Decoder", "Code/1.9"];
    assert_eq!(agents.map(|it| forward(&node, "/", &[("User-Agent", it)])), [200, 200, 429]);
    let send = |()| forward(&node, "/api", &[("Authorization", "Bearer abc")]);
    assert_eq!([(); 3].map(send), [200, 429, 429]);
    assert_eq!(forward(&node, "/closed", &[]), 429);
    let direct = run(&["why", "/api", "Bearer abc", "--addr", &format!("http://{}", node.http())]);
    assert!(direct.stdout.contains("the whole text as its key"), "{direct:?}");
    for (words, part) in [
        ("--key 192.0.2.1 --attribute host=Example.com:443", "1 anonymous deny"),
        (
            "/ -A Firefox",
            "none found the search had no address; give the caller's with --ip ** the list is complete only since",
        ),
        ("/ -A Code/1.9", "`agent` matches the entry `Code`"),
        ("/ -A Code/1.9", "none of the caller's own all callers share these buckets"),
        ("/api -H Authorization:abc", "2 api limit"),
        ("/ -A Firefox -H Authorization:abc", "none found left out: `api` has denied other"),
    ] {
        let text = why(&node, words);
        assert!(text.contains(part), "{words}: {text}");
    }
    for key in ["abc", "Bearer abc", " authorization: bearer  abc\n"] {
        let found = search(&node, &json!({"key": key})).json();
        let found = rows(&found["denials"], &["limit_name", "count", "shared"]);
        assert_eq!(found, ["api 2 false", "crawlers 1 true"], "{key}");
    }
}

#[test]
fn why_and_the_status_show_ambiguous_requests_before_and_after_enforcement() {
    let limit = "[[limit]]\nname = 'login'\nendpoint = '/login'\nrate = '1/h'\nshadow = true\n";
    let node = Node::start(&Config::new(limit));
    let send = |()| forward(&node, "/a/../é;session=secret?token=secret", &[]);
    assert_eq!([(); 2].map(send), [200; 2]);
    let text = why(&node, "/a/../b");
    assert!(text.contains("status 200") && text.contains("it would get 400 once"), "{text}");

    let file = node.fixture().config_path();
    let text = fs::read_to_string(&file).expect("the file");
    fs::write(file, text.replace("shadow = true", "")).expect("the file");
    command(&node, "reload", 0);
    assert_eq!([(); 3].map(send), [400; 3]);
    assert_eq!(forward(&node, "/repo/./Packages", &[]), 200);

    for words in ["--ip 192.0.2.1", "/a/../b --ip 192.0.2.1"] {
        let text = why(&node, words);
        assert!(text.contains("2 - shadow_invalid (`..` or the like in the path)"), "{text}");
        assert!(text.contains("3 - invalid (`..` or the like in the path)"), "{text}");
    }
    assert!(why(&node, "--ip 192.0.2.2").contains("none found"));
    let found = search(&node, &json!({"attributes": {"ip": "192.0.2.1"}})).json();
    assert_eq!(rows(&found["denials"], &["count"]), [""; 0]);
    assert_eq!(rows(&found["ambiguous"], &["count", "reason"]), ["2 shadow_invalid", "3 invalid"]);
    for (words, part) in [
        ("status", "ambiguous: 2 requests with `..` or the like in the path would not pass"),
        ("status", "ambiguous: 3 requests with `..` or the like in the path did not pass"),
        ("status", "from 192.0.2.1, for /a/../\\xc3\\xa9;\n"),
        ("status --fleet", "were ambiguous, and did not pass"),
        ("status --fleet", "were ambiguous, and would not pass"),
    ] {
        let text = command(&node, words, 0).stdout;
        assert!(text.contains(part), "{part}: {text}");
    }
    let public =
        testkit::HttpConnection::tcp(node.http()).expect("a connection").get("/v1/status").json();
    let shown = rows(&public["ambiguous"], &["count", "last_address", "last_path"]);
    assert_eq!(shown, ["2 null null", "3 null null"]);
}

#[test]
fn a_search_that_cannot_succeed_says_why() {
    let node = Node::start(&Config::new(&format!(
        "[request]\nkey = \"cookie:sid\"\n{HUNDRED_PER_HOUR}present = 'key'"
    )));
    let many: Value = (0..17).map(|number| (number.to_string(), "v")).collect();
    let request = |target| json!({"method": "GET", "target": target});
    for (body, part) in [
        (json!({"key": ""}), "give a `key`"),
        (json!({"key": "a", "request": request("/")}), "only a `request`"),
        (json!({"key_b64": "?"}), "Base64"),
        (json!({"attributes": many}), "16 attributes"),
        (json!({"key": "masked-3f9c01d27be4a658"}), "the value itself"),
    ] {
        let response = search(&node, &body);
        assert!(response.status == 400 && response.text().contains(part), "{}", response.text());
    }
    for (words, part) in [("why", "--key"), ("why --key a -A bot", "URL")] {
        assert!(command(&node, words, 2).stderr.contains(part), "{words}");
    }
}

#[test]
fn too_many_rows_and_a_flood_are_gaps() {
    let limit = |n| format!("[[limit]]\nname = \"l{n}\"\nendpoint = \"/{n}\"\nrate = \"1/h\"\n");
    let node = Node::start(&Config::new(&(0..1_000).map(limit).collect::<String>()));
    let mut client = node.client(Listener::Stream);
    for number in 1..=201 {
        client.decide(&check(&format!("/{number}"), "ann").with_cost(2));
    }
    let keys: Vec<_> = (0..5_000).map(|number| number.to_string()).collect();
    for keys in keys.chunks(100) {
        client.decide_all(&keys.iter().map(|it| check("/0", it).with_cost(2)).collect::<Vec<_>>());
    }
    let found = search(&node, &json!({"key": "ann"})).json();
    assert_eq!(rows(&found["denials"], &["count"]), ["1"; 200]);
    let gaps = rows(&found["gaps"], &["cause", "limit"]);
    assert_eq!(gaps, ["cut null", "overwritten l0", "started null"]);
    assert!(why(&node, "--key ann").contains("n1 has overwritten denials of `l0` from"));
}

#[test]
fn any_member_finds_the_denials_of_all_and_names_one_that_is_missing() {
    let fleet = Fleet::with(&["a", "b"], STEADY_CLUSTER, HUNDRED_PER_HOUR);
    let mut nodes = fleet.start();
    for index in [0, 1, 1] {
        nodes[index].client(Listener::Stream).decide(&check("", "ann").with_cost(101));
    }
    let await_nodes = |node: &Node, names: Value| {
        let mut found = Value::Null;
        wait_until("the members' answers", 3 * PATIENCE, || {
            found = search(node, &json!({"key": "ann"})).json();
            found["nodes"] == names
        });
        found
    };
    let found = await_nodes(&nodes[0], json!(["a", "b"]));
    assert_eq!(rows(&found["denials"], &["node", "count"]), ["a 1", "b 2"]);
    assert_eq!(rows(&found["gaps"], &["node", "cause"]), ["a started", "b started"]);
    let starts = [0, 1].map(|at| found["gaps"][at]["until_ms"].as_u64());
    assert_eq!(found["complete_since_ms"].as_u64(), starts[0].max(starts[1]));

    nodes.remove(1).crash();
    let found = await_nodes(&nodes[0], json!(["a"]));
    assert_eq!(rows(&found["gaps"], &["node", "cause"]), ["a started", "b unreachable"]);
    assert_eq!(found["complete_since_ms"], Value::Null);
}
