//! `RL.RESERVE`, `RL.COMMIT`, `RL.RELEASE` and `RL.RENEW`.

use testkit::fleet::HUNDRED_PER_HOUR;
use testkit::resp::{RespClient, Value};
use testkit::{Config, Fleet, Node};

use super::http::{TOKENS_AND_SLOTS, tokens_left};

fn node() -> Node {
    Node::start(&Config::new(TOKENS_AND_SLOTS).listen("redis = \"127.0.0.1:0\""))
}

fn bulk(text: &str) -> Value {
    Value::Bulk(text.into())
}

/// The field `name` of a map in either version of the protocol.
#[track_caller]
fn field(map: &Value, name: &str) -> Value {
    map.clone().pairs().remove(name).unwrap_or_else(|| panic!("no `{name}` in {map:?}"))
}

#[track_caller]
fn id_of(reserved: &Value) -> String {
    String::from_utf8(field(&field(reserved, "reservation"), "id").bulk()).expect("text")
}

#[test]
fn a_reservation_outlives_its_connection() {
    let node = node();
    let id = id_of(&RespClient::connect(&node).line("RL.RESERVE alice / UNIT tokens 300"));
    assert_eq!(tokens_left(&node), 700);
    let released = RespClient::connect(&node).line(&format!("RL.RELEASE {id}"));
    assert_eq!((field(&released, "outcome"), tokens_left(&node)), (bulk("ok"), 1_000.into()));
}

#[test]
fn pipelines_and_transactions_take_effect_in_order() {
    const RESERVE: &str = "RL.RESERVE alice \"POST /chat\"";
    const CHECK: &str = "RL.CHECK alice \"POST /chat\"";
    for is_transaction in [false, true] {
        let node = node();
        let mut client = RespClient::connect(&node);
        let release = format!("RL.RELEASE {}", id_of(&client.line(RESERVE)));
        let commands = [CHECK, RESERVE, CHECK, RESERVE, &release, CHECK, RESERVE, RESERVE];
        let lines = commands.map(|command| format!("{command}\r\n")).concat();
        let replies = if is_transaction {
            let lines = format!("MULTI\r\n{lines}EXEC\r\n");
            client.pipeline(lines.as_bytes(), commands.len() + 2)[commands.len() + 1]
                .array()
                .to_vec()
        } else {
            client.pipeline(lines.as_bytes(), commands.len())
        };
        // The first field is `allowed`, or the `outcome` of the release.
        let firsts: Vec<_> = replies.iter().map(|reply| &reply.array()[1]).collect();
        let (yes, no) = (&Value::Integer(1), &Value::Integer(0));
        assert_eq!(firsts, [yes, yes, no, no, &bulk("ok"), yes, yes, no]);
    }
}

#[test]
fn deferred_reserves_keep_their_places_in_a_pipeline() {
    let limits = format!("[node.a.listen]\nredis = \"127.0.0.1:0\"\n{HUNDRED_PER_HOUR}");
    let nodes = Fleet::new(&["a", "b"], &limits).start();
    // Each cost is above the share of one node.
    let lines = "RL.RESERVE a / COST 80 MAXWAIT 1000\r\nRL.RESERVE b / COST 80 MAXWAIT 0\r\n\
                 RL.RESERVE c / COST 90 MAXWAIT 1000\r\nPING\r\n";
    let replies = RespClient::connect(&nodes[0]).pipeline(lines.as_bytes(), 4);
    let granted = |reply| field(&field(&field(reply, "reservation"), "granted"), "requests");
    assert_eq!((granted(&replies[0]).integer(), granted(&replies[2]).integer()), (80, 90));
    assert_eq!(field(&replies[1], "reason"), bulk("share"));
    assert_eq!(replies[3], Value::Word("PONG".to_owned()));
}

#[test]
fn a_discarded_transaction_reserves_nothing() {
    let node = node();
    let lines = b"MULTI\r\nRL.RESERVE alice / UNIT tokens 300\r\nRL.RELEASE\r\nEXEC\r\n";
    let exec = RespClient::connect(&node).pipeline(lines, 4).remove(3).error();
    assert!(exec.starts_with("EXECABORT"), "{exec}");
    assert_eq!(tokens_left(&node), 1_000);
}

#[test]
fn an_invalid_command_is_refused_and_changes_nothing() {
    let node = node();
    let mut client = RespClient::connect(&node);
    let id = id_of(&client.line("RL.RESERVE alice / UNIT tokens 100"));
    let five_costs = "UNIT a 1 MIN 1 UNIT b 1 MIN 1 UNIT c 1 MIN 1 UNIT d 1 MIN 1 UNIT e 1 MIN 1";
    let refusals = [
        ("RL.RESERVE alice", "Usage: RL.RESERVE <key> <endpoint> [COST"),
        ("RL.RESERVE \"\" /", "the key is empty"),
        ("RL.RESERVE alice / MIN 1", "syntax error near 'MIN'"),
        ("RL.RESERVE alice / COST 2 MIN", "syntax error near 'MIN'"),
        ("RL.RESERVE alice / COST 2 MIN 1 MIN 1", "syntax error near 'MIN'"),
        ("RL.RESERVE alice / COST 2 TTL 9 MIN 1", "syntax error near 'MIN'"),
        ("RL.RESERVE alice / COST 2 MIN -1", "a minimum must be a whole number"),
        ("RL.RESERVE alice / COST 2 COST 2", "a cost's unit is named twice"),
        (&format!("RL.RESERVE alice / {five_costs}"), "there are more than 4 costs"),
        ("RL.RESERVE alice / TTL 1s", "TTL must be a whole number of milliseconds"),
        ("RL.CHECK alice / COST 2 MIN 1", "syntax error near 'MIN'"),
        ("RL.COMMIT", "Usage: RL.COMMIT <id>"),
        ("RL.COMMIT alice", "a reservation's id has 32 hexadecimal digits"),
        ("RL.COMMIT \"\\xff\"", "a reservation's id has 32 hexadecimal digits"),
        (&format!("RL.COMMIT {id} UNIT tokens"), "syntax error near 'UNIT'"),
        (&format!("RL.COMMIT {id} ATTR plan pro"), "syntax error near 'ATTR'"),
        (&format!("RL.COMMIT {id} COST 1 UNIT requests 1"), "a cost's unit is named twice"),
        (&format!("RL.RELEASE {id} COST 1"), "Usage: RL.RELEASE <id>"),
        (&format!("RL.RENEW {id} 5000"), "syntax error near '5000'"),
        (&format!("RL.RENEW {id} TTL +5"), "TTL must be a whole number of milliseconds"),
    ];
    for (command, want) in refusals {
        let error = client.line(command).error();
        assert!(error.starts_with(&format!("ERR {want}")), "{command}: {error}");
    }
    let errors = node.metrics().sum("rlnode_errors_total", &[("door", "redis")]);
    assert_eq!(errors, refusals.len() as u64);
    assert_eq!(tokens_left(&node), 900);
    assert_eq!(field(&client.line(&format!("RL.RELEASE {id}")), "outcome"), bulk("ok"));
}

#[test]
fn command_info_reports_the_arity_and_that_an_id_is_no_key() {
    let node = node();
    let mut client = RespClient::connect(&node);
    for (name, arity, first_key) in
        [("rl.reserve", -3, 1), ("rl.commit", -2, 0), ("rl.release", 2, 0), ("rl.renew", -2, 0)]
    {
        let infos = client.line(&format!("COMMAND INFO {name}"));
        let info = infos.array()[0].array();
        assert_eq!(
            (&info[0], info[1].integer(), info[3].integer()),
            (&bulk(name), arity, first_key)
        );
    }
}
