//! A refund of a client that may only check.

use std::fs;

use limiter::Op;
use serde_json::json;
use testkit::resp::{RespClient, Value};
use testkit::{Listener, check};

use super::*;
use crate::grpc::{Descriptor, GrpcClient, call};

/// A node whose file says nothing about access, and at which `ann` has spent 5 of 10 units.
fn node_with_usage() -> Node {
    let listen = "redis = '127.0.0.1:0'\nenvoy = '127.0.0.1:0'";
    let mapping =
        "[[envoy]]\ndescriptor = ['user']\nkey = '{user}'\n[[limit]]\nname = 'a'\nrate = '10/day'";
    let node = Node::start(&Config::new(mapping).listen(listen));
    let mut owner = node.client(Listener::Stream);
    (0..5).for_each(|_| assert!(owner.decide(&check("", "ann")).allowed));
    node
}

fn left(node: &Node, key: &str) -> Option<u64> {
    node.client(Listener::Stream).decide(&check("", key).with_op(Op::Peek)).remaining
}

/// Any process of the host could lift a limit. And a call that is refused as a whole would leave its
/// checks to the client's failure mode.
#[test]
fn it_fails_alone_and_the_rest_of_its_call_is_decided() {
    let node = node_with_usage();
    let refund = check("", "ann").with_op(Op::Refund);
    let batch = [refund.clone(), check("", "bob"), refund, check("", "bob")];
    for listener in [Listener::Udp, Listener::Http] {
        let answers = node.client(listener).decide_all(&batch);
        let decided: Vec<_> = answers.iter().map(Result::is_ok).collect();
        assert_eq!(decided, [false, true, false, true], "{listener:?}");
    }

    let transaction = b"multi\r\nrl.refund ann e\r\nrl.check bob e\r\nexec\r\n";
    let replies = RespClient::connect(&node).pipeline(transaction, 4);
    let [Value::Error(refusal), Value::Array(_)] = replies[3].array() else {
        panic!("{replies:?}")
    };
    assert!(refusal.starts_with("NOPERM"), "{refusal}");

    let mut refund = Descriptor::of(&[("user", "ann")]);
    refund.is_negative = true;
    let mixed = call("edge", &[refund, Descriptor::of(&[("user", "bob")])]);
    let mut envoy = GrpcClient::connect(&node);
    for path in [
        "/envoy.service.ratelimit.v3.RateLimitService/ShouldRateLimit",
        "/kuadrant.service.ratelimit.v1.RateLimitService/Report",
    ] {
        let reply = envoy.check_at(path, &mixed).expect("an answer");
        assert_eq!((reply.is_over, reply.statuses.len()), (false, 2), "{path}");
    }
    assert_eq!([left(&node, "ann"), left(&node, "bob")], [Some(5), Some(3)]);
}

#[test]
fn the_status_names_the_line_that_allows_it_until_the_file_has_that() {
    let node = node_with_usage();
    let socket = node.http_path().display().to_string();
    let fleet = || testkit::run(&["status", "--fleet", "--addr", &socket]);
    assert_eq!(fleet().code, Some(0));
    let refund = check("", "ann").with_op(Op::Refund);
    let mut client = node.client(Listener::Udp);
    for _ in 0..30 {
        assert!(client.try_decide(&refund).is_err());
    }

    let line = r#"anonymous = ["check", "refund", "read"]"#;
    assert_eq!(fleet().code, Some(1));
    assert!(testkit::run(&["status", "--addr", &socket]).stdout.contains(line));
    let problems = node.connection().get("/v1/fleet").json()["attention"].take();
    assert_eq!((&problems[0]["kind"], &problems[1]), (&json!("refund"), &json!(null)));
    assert!(problems[0]["problem"].as_str().expect("text").contains(line), "{problems}");

    let file = node.fixture().config_path();
    let text = fs::read_to_string(&file).expect("a file");
    fs::write(&file, format!("{text}\n[access]\n{line}\n")).expect("a file");
    assert_eq!(reload(&node), "[]");
    assert_eq!((client.decide(&refund).remaining, fleet().code), (Some(6), Some(0)));
}

#[test]
fn a_port_that_a_flag_opens_to_other_hosts_takes_checks_but_no_refund() {
    let folder = tempfile::tempdir().expect("a folder");
    let written = testkit::run_in(folder.path(), &["init", "--http", "0.0.0.0:7480"]);
    assert_eq!(written.code, Some(0), "{written:?}");
    let file = fs::read_to_string(folder.path().join("cluster.toml")).expect("a file");
    assert!(file.contains("[access]\nanonymous = [\"check\", \"read\"]"), "{file}");
    assert_eq!(testkit::run_in(folder.path(), &["validate", "cluster.toml"]).code, Some(0));
}
