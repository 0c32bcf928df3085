//! Credentials show only as masks, and values that the file does not name show nowhere.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use rustix::process::Signal;
use serde_json::Value;
use testkit::fleet::await_connected;
use testkit::time::PATIENCE;
use testkit::{Config, Fixture, Fleet, HttpConnection, Node, run_in, wait_until};

use super::customers::command;
use super::why::forward;

const REQUEST: &str = r#"
[request]
key = "header:Authorization"
attributes = { session = "cookie:sid" }
"#;
const LIMITS: &str = r#"
[storage]
dir = "kept/{node}"
[audit]
dir = "kept/{node}.audit"
[[limit]]
name = "per-key"
present = "key"
endpoint = "/api"
rate = "100/30d"
  [[limit.override]]
  name = "staff"
  attributes = { session = "PLANTED-staff" }
  unlimited = true
[[limit]]
name = "per-session"
present = "session"
endpoint = "/api"
key = "{host}:{session}"
rate = "100/30d"
"#;
const HEADERS: [(&str, &str); 3] = [
    ("Authorization", "Bearer PLANTED-token"),
    ("Cookie", "other=PLANTED-cookie; sid=PLANTED-session"),
    ("X-Other", "PLANTED-header"),
];

/// Runs a command, whose output must have no planted value.
#[track_caller]
fn output(node: &Node, words: &str) -> String {
    let text = command(node, words, 0).stdout;
    assert!(!text.contains("PLANTED"), "{words}: {text}");
    text
}

fn masks_in(text: &str) -> BTreeSet<&str> {
    text.match_indices("masked-").map(|(at, prefix)| &text[at..at + prefix.len() + 16]).collect()
}

fn contents(path: &Path) -> String {
    match fs::read_dir(path) {
        Ok(entries) => entries.map(|it| contents(&it.expect("an entry").path())).collect(),
        Err(_) => String::from_utf8_lossy(&fs::read(path).expect("a file")).into_owned(),
    }
}

#[test]
fn a_cluster_neither_shows_nor_keeps_planted_values() {
    let fleet = Fleet::waiting(&["a", "b"], &format!("{REQUEST}{LIMITS}"));
    let file = fleet.folder().join("cluster.toml");
    fs::write(&file, format!("show_keys = true\nunmatched = \"deny\"\n{}", contents(&file)))
        .expect("a file");
    let nodes = ["a", "b"].map(|name| {
        let fixture = fleet.fixture(name);
        let mut command = fixture.command();
        command.args(["--log", "info,rlnode=trace"]);
        Node::spawn_unready(fixture, command)
    });
    let nodes = nodes.map(Node::await_ready);
    await_connected(&nodes);
    let [a, b] = &nodes;
    let status = |node| forward(node, "/api?q=PLANTED-query", &HEADERS);
    assert_eq!([status(a), status(b), forward(b, "/unmatched", &HEADERS)], [200, 200, 429]);

    let words = "why /api -H Authorization:PLANTED-token -b sid=PLANTED-session -e PLANTED --json";
    let why = output(a, words);
    assert_eq!(masks_in(&why).len(), 2, "{why}");
    assert_eq!(masks_in(&output(b, words)), masks_in(&why));
    assert_eq!(masks_in(&output(a, "top --json")), masks_in(&why));
    let why: Value = serde_json::from_str(&why).expect("JSON");
    let mask = why["request"]["readings"][0]["values"]["key"].as_str().expect("a key");

    for [ban, unban] in [["PLANTED-token", mask], [mask, "PLANTED-token"]] {
        output(a, &format!("key ban {ban}"));
        wait_until("the ban", PATIENCE, || output(b, "key bans").contains(mask));
        assert_eq!(status(b), 429);
        output(b, &format!("key unban {unban}"));
        wait_until("its end", PATIENCE, || !output(a, "key bans").contains(mask));
        assert_eq!(status(b), 200);
    }
    assert!(command(a, &format!("key reset {mask}"), 1).stderr.contains("give the real value"));
    let address = a.http_path().display().to_string();
    let raw = run_in(fleet.folder(), &["key", "ban", "Bearer PLANTED-token", "--addr", &address]);
    assert!(raw.code == Some(1) && raw.stderr.contains("begins with a scheme"), "{raw:?}");
    let reset = output(a, "key reset PLANTED-token --limit per-key --json");
    assert_ne!(serde_json::from_str::<Value>(&reset).expect("JSON")["units"], 0);
    output(a, "key override example.com:PLANTED-session --limit per-session --deny");
    assert_eq!(status(a), 429);
    for words in ["key overrides", "top"] {
        assert!(output(a, words).contains("masked-"));
    }
    output(a, "status --json");

    let mut traces = Vec::new();
    for mut node in nodes {
        assert!(!node.metrics().text().contains("PLANTED"));
        node.signal(Signal::TERM);
        assert!(node.wait(PATIENCE).success());
        traces.push(node.log().whole_text());
    }
    traces.push(contents(&fleet.folder().join("kept")));
    for text in traces {
        assert!(text.contains(mask) && !text.contains("PLANTED"), "{text}");
    }
}

#[test]
fn a_ban_outlasts_a_change_of_the_source() {
    let secret = Config::new(&format!("{REQUEST}{LIMITS}")).text();
    let plain = secret.replace("Authorization", "X-Api-Key");
    let node = Fixture::with_text(&plain).start();
    let status =
        || forward(&node, "/api", &[("Authorization", "PLANTED"), ("X-Api-Key", "PLANTED")]);
    for text in [&secret, &plain] {
        output(&node, "key ban PLANTED");
        fs::write(node.fixture().config_path(), text).expect("a file");
        output(&node, "reload");
        assert_eq!(masks_in(&output(&node, "key bans")).len(), 1);
        assert_eq!(status(), 429);
        output(&node, "key unban PLANTED");
        assert_eq!(status(), 200);
    }
}

#[test]
fn a_secret_attribute_hides_only_the_keys_that_have_it() {
    let tables = format!("{REQUEST}{LIMITS}").replace("Authorization", "X-Api-Key");
    let node = Node::start(&Config::new(&tables).top("show_keys = true"));
    output(&node, "key override example.com:PLANTED --limit per-session --deny");
    output(&node, "key override alice --limit per-key --deny");
    assert!(output(&node, "key overrides").contains("alice"));
    assert!(node.log().wait_for("alice", PATIENCE));
    assert_eq!(node.log().count("PLANTED"), 0);
}

#[test]
fn usage_masks_each_page_of_a_table() {
    let limit =
        "[[limit]]\nname = \"plans\"\npresent = \"key\"\nrate = \"1/h\"\ncustomers = \"table.csv\"";
    let fixture = Fixture::new(&Config::new(&format!("{REQUEST}{limit}")));
    let rows: Vec<_> = (0..2_001).map(|it| format!("PLANTED-{it},5/h\n")).collect();
    fs::write(fixture.folder().join("table.csv"), format!("key,rate\n{}", rows.concat()))
        .expect("a table");
    let node = fixture.start();
    let listed = output(&node, "usage");
    assert_eq!([masks_in(&listed).len(), listed.matches("masked-").count()], [2_001; 2]);

    let page = |after: &str| {
        let body = format!(r#"{{"limit_name":"plans","after":"{after}"}}"#);
        let mut connection = HttpConnection::unix(&node.http_path()).expect("a socket");
        connection.request("POST", "/v1/usage", &[], body.as_bytes())
    };
    let first = page("");
    assert!(!first.text().contains("PLANTED"));
    let moved = first.json()["next"].as_str().expect("a second page").replace("1999:", "7:");
    assert_eq!(masks_in(&page(&moved).text()).len(), 1);
    assert_eq!(page("7:masked-0000000000000000").status, 400);
}

const LONG_KEY: &str = "PLANTED-0123456789";
const PER_KEY: &str = r#"
[storage]
dir = "kept/{node}"
[request]
key = "header:X-Api-Key"
[[limit]]
name = "per-key"
present = "key"
rate = "2/30d"
  [[limit.override]]
  name = "closed"
  endpoint = "/closed"
  deny = true
"#;

fn send(node: &Node, target: &str) -> u16 {
    forward(node, target, &[("X-Api-Key", LONG_KEY)])
}

/// `top`, `key bans` and the storage once had whole API keys.
#[test]
fn a_long_key_shows_as_a_mask_that_why_and_ban_accept_on_any_member() {
    let fleet = Fleet::new(&["a", "b"], PER_KEY);
    let nodes = ["a", "b"].map(|name| fleet.spawn(name)).map(Node::await_ready);
    await_connected(&nodes);
    let [a, b] = &nodes;
    assert_eq!(["/", "/", "/", "/closed"].map(|it| send(b, it)), [200, 200, 429, 429]);

    let top = output(a, "top");
    let [mask] = Vec::from_iter(masks_in(&top))[..] else { panic!("{top}") };
    assert_eq!(masks_in(&output(a, "top --json")), [mask].into());
    let whole = command(a, "top --show-keys", 0).stdout;
    assert!(whole.contains(LONG_KEY) && masks_in(&whole).is_empty(), "{whole}");
    for key in [LONG_KEY, mask] {
        let rows = output(a, &format!("top --key {key}"));
        assert_eq!(rows.matches(mask).count(), 4, "{rows}");
    }
    let mut stranger = HttpConnection::tcp(a.http()).expect("a port");
    assert_eq!(stranger.get("/v1/top?show_keys=true").status, 403);

    let json = |words: String| {
        serde_json::from_str::<Value>(&output(a, &format!("{words} --json"))).expect("JSON")
    };
    let denials = json(format!("why --key {mask}"));
    assert_eq!(denials["denials"].as_array().map(Vec::len), Some(2), "{denials}");
    for words in [format!("why / {mask}"), format!("why / -H X-Api-Key:{mask}")] {
        wait_until(&words, PATIENCE, || json(words.clone())["next"]["allowed"] == false);
    }
    assert!(output(a, "why / masked-0000000000000000").contains("give the key itself"));
    assert!(command(a, &format!("key reset {mask}"), 1).stderr.contains("give the real value"));
    assert!(command(a, &format!("key ban t1:{mask}"), 1).stderr.contains("give only the mask"));

    output(a, &format!("key reset {LONG_KEY}"));
    for [ban, unban] in [[mask, LONG_KEY], [LONG_KEY, mask]] {
        output(b, &format!("key ban {ban}"));
        assert_eq!(masks_in(&output(b, "key bans")), [mask].into());
        assert_eq!(send(b, "/"), 429);
        output(b, &format!("key unban {unban}"));
        wait_until("the reset", PATIENCE, || send(b, "/") == 200);
    }
    for mut node in nodes {
        node.signal(Signal::TERM);
        assert!(node.wait(PATIENCE).success());
    }
    let kept = contents(&fleet.folder().join("kept"));
    assert!(kept.contains(mask) && !kept.contains("PLANTED"));
}

#[test]
fn why_finds_the_denials_of_a_credential_by_its_mask_and_top_never_has_it_whole() {
    let node = Node::start(&Config::new(&PER_KEY.replace("header:X-Api-Key", "cookie:sid")));
    let send = |target| forward(&node, target, &[("Cookie", "sid=PLANTED")]);
    assert_eq!(["/", "/", "/", "/closed"].map(send), [200, 200, 429, 429]);
    let top = output(&node, "top --show-keys");
    let [mask] = Vec::from_iter(masks_in(&top))[..] else { panic!("{top}") };
    let found = output(&node, &format!("why --key {mask} --json"));
    let found: Value = serde_json::from_str(&found).expect("JSON");
    assert_eq!(found["denials"].as_array().map(Vec::len), Some(2), "{found}");
    assert_eq!(found["missing"], serde_json::json!([]));
}

#[test]
fn usage_keeps_the_long_keys_of_a_table() {
    let limit = "[[limit]]\nname = \"plans\"\nrate = \"1/h\"\ncustomers = \"table.csv\"";
    let fixture = Fixture::new(&Config::new(limit));
    fs::write(fixture.folder().join("table.csv"), format!("key,rate\n{LONG_KEY},5/h\n"))
        .expect("a table");
    assert!(command(&fixture.start(), "usage", 0).stdout.contains(LONG_KEY));
}
