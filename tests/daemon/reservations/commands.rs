//! `rlnode check --reserve`, `rlnode commit`, `rlnode release` and `rlnode renew`.

use std::net::UdpSocket;

use serde_json::{Value, json};
use testkit::process::{finish, rlnode};
use testkit::resp::RespClient;
use testkit::time::PATIENCE;
use testkit::{Config, Ended, Node, run};

use super::http::{TOKENS_AND_SLOTS, UNKNOWN_ID, tokens_left};

fn node() -> Node {
    Node::start(&Config::new(TOKENS_AND_SLOTS).listen("redis = \"127.0.0.1:0\""))
}

/// One address for binary frames and one for HTTP.
fn addresses(node: &Node) -> [String; 2] {
    [format!("udp://{}", node.udp()), format!("http://{}", node.http())]
}

fn run_at(address: &str, line: &str) -> Ended {
    run(&line.split(' ').chain(["--addr", address]).collect::<Vec<_>>())
}

#[track_caller]
fn json_at(address: &str, line: &str) -> Value {
    let ended = run_at(address, &format!("{line} --json"));
    serde_json::from_str(&ended.stdout).unwrap_or_else(|error| panic!("{error}: {ended:?}"))
}

/// The id is the second word of the last line.
#[track_caller]
fn id_of(ended: &Ended) -> &str {
    let line = ended.stdout.lines().last().and_then(|line| line.strip_prefix("reservation "));
    line.and_then(|line| line.split(' ').next()).unwrap_or_else(|| panic!("{ended:?}"))
}

#[track_caller]
fn assert_prints(ended: &Ended, code: i32, words: &str) {
    let output = if code == 2 { &ended.stderr } else { &ended.stdout };
    assert!(ended.code == Some(code) && output.contains(words), "`{words}`: {ended:?}");
}

#[test]
fn a_range_is_reserved_renewed_and_committed() {
    for index in 0..2 {
        let node = node();
        let at = |line: &str| run_at(&addresses(&node)[index], line);
        let reserve = "check / alice --reserve --cost 4000 --min-cost 100 --unit tokens --ttl 5m";
        let reserved = at(reserve);
        let id = id_of(&reserved);
        assert_prints(&reserved, 0, "allowed by `tokens`: 0 of 1000 left");
        assert_prints(&reserved, 0, &format!("{id} expires in 5 min; granted tokens=1000\n"));

        let denied = at(reserve);
        assert_prints(&denied, 1, "denied by `tokens`");
        assert_eq!(denied.stdout.lines().count(), 1, "{denied:?}");

        assert_prints(&at(&format!("renew {id} --ttl 10m")), 0, "ok: renewed for 10 min\n");
        assert_prints(&at(&format!("renew {id}")), 0, "ok: renewed for 10 min\n");
        let commit = format!("commit {id} --cost 400 --unit tokens");
        assert_prints(&at(&commit), 0, "ok: committed\n");
        assert_prints(&at(&commit), 1, "repeated: ");
        assert_prints(&at(&format!("release {UNKNOWN_ID}")), 1, "unknown: ");
        assert_eq!(tokens_left(&node), 600);
    }
}

#[test]
fn json_has_the_fields_of_the_http_responses() {
    let node = node();
    for address in addresses(&node) {
        let line = "check / alice --reserve --cost tokens=4000 --cost 2 --min-cost tokens=100";
        let reserved = json_at(&address, line);
        let id = reserved["reservation"]["id"].as_str().expect("an id");
        let granted = json!({"tokens": 1_000, "requests": 2});
        assert_eq!(
            reserved["reservation"],
            json!({"id": id, "ttl_ms": 60_000, "granted": granted})
        );
        assert_eq!((&reserved["allowed"], &reserved["remaining"]), (&json!(true), &json!(0)));
        assert_eq!(json_at(&address, line).get("reservation"), Some(&Value::Null));
        assert_eq!(json_at(&address, "check / bob").get("reservation"), None);
        let renewed = json_at(&address, &format!("renew {id} --ttl 90500ms"));
        assert_eq!(renewed, json!({"outcome": "ok", "accepted": true, "ttl_ms": 90_500}));
        let renewed = json_at(&address, &format!("renew {id} --ttl 365d"));
        assert_eq!(renewed["ttl_ms"], 86_400_000);
        let released = json_at(&address, &format!("release {id}"));
        assert_eq!(released, json!({"outcome": "ok", "accepted": true, "ttl_ms": 0}));
    }
}

#[test]
fn every_listener_leads_to_the_node() {
    let node = node();
    let status = node.status();
    let listeners = status["doors"].as_array().expect("a list").iter();
    let addresses = listeners.flat_map(|it| it["addresses"].as_array().expect("a list"));
    for address in addresses.map(|it| it.as_str().expect("text")) {
        let reserved = run_at(address, "check / alice --reserve --cost tokens=300");
        assert_eq!(tokens_left(&node), 700, "{address}");
        let mut release = rlnode(&["release", id_of(&reserved)]);
        release.env("RLNODE_ADDR", address);
        assert_prints(&finish(release), 0, "ok: released\n");
        assert_eq!(tokens_left(&node), 1_000, "{address}");
    }
}

#[test]
fn an_invalid_command_line_exits_with_2_and_changes_nothing() {
    let node = node();
    for address in addresses(&node) {
        let reserved = run_at(&address, "check / alice --reserve --cost tokens=300");
        let id = id_of(&reserved);
        for (line, words) in [
            ("check / alice --ttl 5m", "--reserve"),
            ("check / alice --cost 2 --min-cost 1", "--reserve"),
            ("check / alice --reserve --op peek", "cannot be used with"),
            ("check / alice --reserve --ttl 5", "--ttl"),
            ("check / alice --reserve --cost tokens=9 --min-cost 1", "a minimum but no cost"),
            ("check / alice --reserve --cost 9 --min-cost 1 --min-cost 2", "two minimums"),
            ("check / alice --reserve --cost 1 --cost requests=2", "named twice"),
            ("commit abc", "32 hexadecimal digits"),
            (&format!("commit {id} --cost tokens=1 --cost tokens=2"), "named twice"),
            (
                &format!("commit {id} --cost a=1 --cost b=1 --cost c=1 --cost d=1 --cost e=1"),
                "4 at most",
            ),
            (&format!("commit {id} --cost tokens=-1"), "a whole number"),
            (&format!("release {id} --cost 1"), "--cost"),
        ] {
            assert_prints(&run_at(&address, line), 2, words);
        }
        assert_eq!(tokens_left(&node), 700);
        assert_prints(&run_at(&address, &format!("release {id}")), 0, "ok: released");
    }
}

#[test]
fn a_missing_answer_says_what_to_do() {
    let silent = UdpSocket::bind("127.0.0.1:0").expect("a port");
    let address = format!("udp://{}", silent.local_addr().expect("its address"));
    let reserved = run_at(&address, "check / alice --reserve --timeout 50");
    assert_prints(&reserved, 2, "a reservation may have been made, and expires by itself");
    let committed = run_at(&address, &format!("commit {UNKNOWN_ID} --timeout 50"));
    assert_prints(&committed, 2, "in time; the command is safe to repeat");

    let folder = tempfile::tempdir().expect("a folder");
    let absent = folder.path().join("absent.sock").display().to_string();
    let reserved = run_at(&absent, "check / alice --reserve");
    assert_prints(&reserved, 2, "no node listens here; nothing was reserved");
    let released = run_at(&absent, &format!("release {UNKNOWN_ID}"));
    assert_prints(&released, 2, "no node listens here; the command is safe to repeat");
}

#[test]
fn a_misspelt_unit_is_named_on_every_listener_and_counted_and_logged() {
    let node = node();
    let reserve = || {
        id_of(&run_at(&addresses(&node)[0], "check / alice --reserve --cost 100 --unit tokens"))
            .to_owned()
    };
    for address in addresses(&node) {
        let ended = run_at(&address, &format!("commit {} --cost 7 --unit tokns", reserve()));
        assert_prints(&ended, 0, "ok: committed; no limit counts `tokns`");
    }
    assert_eq!(tokens_left(&node), 800);
    let body = json!({"id": reserve(), "costs": {"tokens": 7, "tokns": 9}}).to_string();
    let answer = node.connection().request("POST", "/v1/commit", &[], body.as_bytes()).json();
    assert_eq!((&answer["unknown_units"], tokens_left(&node)), (&json!(["tokns"]), json!(793)));
    let answer = RespClient::connect(&node).line(&format!("RL.COMMIT {} UNIT tokns 7", reserve()));
    assert_eq!(answer.array().last().expect("fields").array()[0].clone().bulk(), b"tokns");

    assert_eq!(
        node.metrics().sum("rlnode_reservation_events_total", &[("event", "unknown_unit")]),
        4
    );
    assert!(node.log().wait_for("unit=tokns", PATIENCE));
    assert_eq!(node.log().count("no limit counts"), 1);
}
