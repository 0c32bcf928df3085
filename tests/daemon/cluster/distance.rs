//! The wait of each listener in a cluster whose nodes are far apart.

use serde_json::{Value, json};
use testkit::distant::{DistantCluster, large_check};
use testkit::fleet::await_retry;
use testkit::resp::{RespClient, Value as RespValue};
use testkit::{Listener, Node, check, run};

use crate::grpc::{Descriptor, GrpcClient, call};

const TOKENS: &str =
    "[[limit]]\nname = \"tokens\"\noverdraft = 0\nendpoint = \"tokens\"\nrate = \"10000/h\"";

fn post(node: &Node, path: &str, body: &Value) -> Value {
    node.connection().request("POST", path, &[], body.to_string().as_bytes()).json()
}

fn short_waits(node: &Node, listener: &str) -> u64 {
    node.metrics().sum("rlnode_short_wait_denials_total", &[("door", listener)])
}

#[test]
fn http_checks_and_reserves_get_the_wait_that_the_cluster_needs() {
    for round_trip_ms in [40, 150] {
        let cluster = DistantCluster::start(round_trip_ms);
        cluster.assert_admits_honest_clients("http", |node, checks| {
            let answer = post(node, "/v1/check", &json!({"checks": checks}));
            let decisions = answer["decisions"].as_array().expect("decisions");
            Some(decisions.iter().filter(|it| it["allowed"] == true).count())
        });
        for path in ["/v1/check", "/v1/reserve"] {
            assert_eq!(post(&cluster.nodes[2], path, &large_check(path))["allowed"], true);
        }
        assert!(cluster.nodes.iter().all(|node| short_waits(node, "http") == 0));
    }
}

#[test]
fn callers_that_do_not_opt_in_are_answered_at_once_and_pass_on_a_retry() {
    for round_trip_ms in [40, 150] {
        let cluster = DistantCluster::with(round_trip_ms, "redis = \"127.0.0.1:0\"", TOKENS);
        let node = &cluster.nodes[0];
        let large = |key| check("tokens", key).with_cost(4_000);
        for listener in [Listener::Udp, Listener::Stream, Listener::Seqpacket] {
            assert!(!node.client(listener).decide(&large(listener.label())).allowed);
            assert_eq!(short_waits(node, listener.label()), 1);
        }
        let auth = "/v1/auth?endpoint=tokens&key=auth&cost=4000";
        assert_eq!(node.connection().get(auth).status, 429);
        let denied = RespClient::connect(node).map("RL.CHECK redis tokens COST 4000");
        assert_eq!(denied["allowed"], RespValue::Integer(0));
        assert_eq!((short_waits(node, "http"), short_waits(node, "redis")), (1, 1));
        assert_eq!(node.cluster()["held_total"], 0);
        let mut client = node.client(Listener::Stream);
        await_retry(node, &client.decide(&large("retry")));
        assert!(client.decide(&large("retry")).allowed);
    }
}

#[test]
fn a_wait_below_the_round_trip_is_not_used() {
    let cluster = DistantCluster::start(150);
    let node = &cluster.nodes[0];
    for path in ["/v1/check", "/v1/reserve"] {
        let mut bounded = large_check(path);
        bounded["max_wait_ms"] = json!(140);
        assert_eq!(post(node, path, &bounded)["reason"], "share");
        assert_eq!(node.cluster()["held_total"], 0, "{path} has waited");
    }
}

#[test]
fn gateways_redis_clients_and_commands_opt_in() {
    let cluster = DistantCluster::with(150, "redis = \"127.0.0.1:0\"", TOKENS);
    let node = &cluster.nodes[0];
    let auth = "/v1/auth?endpoint=tokens&key=auth&cost=4000&max_wait_ms=500";
    assert_eq!(node.connection().get(auth).status, 200);
    for command in ["RL.CHECK", "RL.RESERVE"] {
        let line = format!("{command} {command} tokens COST 4000 MAXWAIT AUTO");
        assert_eq!(RespClient::connect(node).map(&line)["allowed"], RespValue::Integer(1));
    }
    for address in [format!("udp://{}", node.udp()), format!("http://{}", node.http())] {
        for flags in [&[][..], &["--reserve"]] {
            let key = format!("{address}{flags:?}");
            let words = ["check", "--addr", &address, "--cost", "4000", "tokens", &key];
            let ended = run(&[&words, flags].concat());
            assert_eq!(ended.code, Some(0), "{ended:?}");
        }
    }
}

#[test]
fn an_envoy_call_with_several_descriptors_waits_for_all_of_them() {
    let limit =
        "[[limit]]\nname = \"per-address\"\noverdraft = 0\nkey = \"{ip}\"\nrate = \"100/h\"";
    let cluster = DistantCluster::with(150, "envoy = \"127.0.0.1:0\"", limit);
    let descriptor = |(ip, hits)| Descriptor::of(&[("remote_address", ip)]).with_hits(hits);
    let both = call("edge", &[("192.0.2.7", 60), ("192.0.2.8", 70)].map(descriptor));
    let reply = GrpcClient::connect(&cluster.nodes[0]).check_within(&both, "10S").expect("a reply");
    let left: Vec<_> = reply.statuses.iter().map(|status| status.remaining).collect();
    assert_eq!((reply.is_over, left), (false, vec![40, 30]));
}
