//! What an operator sees of the callers.

use std::fs;

use testkit::resp::RespClient;
use testkit::time::PATIENCE;
use testkit::{check, frame_of};

use super::*;

fn requests<const N: usize>(node: &Node, callers: [&str; N]) -> [u64; N] {
    let metrics = node.metrics();
    callers.map(|it| metrics.sum("rlnode_caller_requests_total", &[("caller", it)]))
}

#[test]
fn requests_are_counted_by_caller_while_everybody_may_still_check() {
    let (node, _) = start(&format!("{CALLERS}[access]\nanonymous = \"check\""));
    let mut http = https(&node, None);
    for owner in ["shop", "typo", "typo"] {
        assert_eq!(status(&mut http, owner), 200);
    }
    assert_eq!(http.request("POST", "/v1/check", &[], br#"{"key":"k"}"#).status, 200);
    assert_eq!(http.request("GET", "/readyz", &[], b"").status, 200);
    let mut redis = RespClient::connect(&node);
    for line in [&format!("auth {}", token("billing")), "rl.check k e", "ping"] {
        redis.line(line);
    }
    let mut frames = connect(&node, "tcp", Some("shop"));
    assert_eq!(greet(&mut frames, ""), None);
    frames.write_all(&frame_of(1, &[check("", "k")])).expect("it is sent");
    read_frame(&mut frames).expect("an answer");
    assert_eq!(requests(&node, ["shop", "billing", "(wrong)", "(anonymous)"]), [3, 2, 2, 1]);
    assert!(node.log().wait_for("a client has a wrong credential", PATIENCE));

    let file = node.fixture().config_path();
    let text = fs::read_to_string(&file).expect("a file");
    write_private(&file, &text.replace("name = \"shop\"", "name = \"store\""));
    reload(&node);
    assert_eq!(requests(&node, ["store", "billing"]), [0, 2]);
}

#[test]
fn the_fleet_names_a_refused_caller() {
    let (node, _) = start(CALLERS);
    let mut http = https(&node, None);
    assert_eq!([status(&mut http, "monitor"), status(&mut http, "typo")], [401; 2]);
    let socket = node.http_path().display().to_string();
    let text = testkit::run(&["status", "--fleet", "--addr", &socket]).stdout;
    for notice in [
        "`http` has refused the caller `monitor` from 127.0.0.1: the caller lacks the right `check`",
        "`http` has refused a client from 127.0.0.1: the node has no caller with this token",
    ] {
        assert!(text.contains(notice), "{text}");
    }
}
