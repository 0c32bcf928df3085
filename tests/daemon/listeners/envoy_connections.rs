//! Connections to the Envoy listener: unusual `:authority` values, and refused calls.

use std::time::Duration;

use testkit::time::PATIENCE;
use testkit::{Config, Node, wait_until};

use crate::grpc::{Descriptor, GrpcClient, RawGrpcClient, call};

/// The log message for a call that gets no decision.
const REFUSED: &str = "a call was refused; Envoy lets its request pass";

fn node() -> Node {
    Node::start(&Config::of_rate("3/h").listen("envoy = \"127.0.0.1:0\"\n"))
}

fn user(name: &str) -> Descriptor {
    Descriptor::of(&[("user", name)])
}

/// Envoy sends the name of its cluster as `:authority`. A control plane chooses that name.
#[test]
fn a_limit_holds_whatever_the_cluster_of_envoy_is_called() {
    let node = node();
    for (number, name) in [
        "rlnode",
        "outbound|8081||ratelimit.infra.svc.cluster.local",
        "extension/projectcontour/ratelimit",
        "projectcontour/ratelimit/8081/da39a3ee5e",
        "a name with spaces, ünicode and 100 %",
        "[::1",
    ]
    .into_iter()
    .enumerate()
    {
        let mut client = RawGrpcClient::connect(&node);
        let request = call("edge", &[user(&number.to_string())]);
        let over = [(); 5].map(|()| {
            let reply = client.check(name, &[], &request);
            reply.unwrap_or_else(|failure| panic!("{name}: {failure}")).is_over
        });
        assert_eq!(over, [false, false, false, true, true], "{name}");
    }
    assert_eq!(node.metrics().errors("envoy", "malformed"), 0);
}

/// The HTTP/2 layer refuses this call before the service sees it.
#[test]
fn a_call_that_http2_refuses_is_counted_and_logged() {
    let node = node();
    let mut client = RawGrpcClient::connect(&node);
    let request = call("edge", &[user("alice")]);
    for refused in 1..=3 {
        // HTTP/2 forbids this header.
        let answer = client.check("rlnode", &[("connection", "close")], &request);
        assert!(answer.is_err(), "{answer:?}");
        wait_until("it is counted", PATIENCE, || {
            node.metrics().errors("envoy", "malformed") == refused
        });
    }
    assert!(node.log().wait_for(REFUSED, PATIENCE), "{}", node.log().text());
    assert_eq!(node.log().count(REFUSED), 1, "once a minute");
    assert_eq!(node.log().count("PROTOCOL_ERROR"), 1, "{}", node.log().text());
    let reply = client.check("rlnode", &[], &request).expect("the connection is open");
    assert!(!reply.is_over);
}

/// The log gives the same reason that the client gets.
#[test]
fn a_call_that_grpc_refuses_is_counted_and_logged() {
    for (body, reason) in [
        (vec![0, 0, 0, 0, 0], "the domain is empty"),
        (vec![1, 0, 0, 0, 0], "compress"),
        (vec![0, 0, 0, 0, 1, 0x0f], "decode"),
    ] {
        let node = node();
        let mut client = GrpcClient::connect(&node);
        assert!(client.raw(body) > 0);
        assert_eq!(node.metrics().errors("envoy", "malformed"), 1);
        assert!(node.log().wait_for(REFUSED, PATIENCE), "{}", node.log().text());
        let line = node.log().lines().into_iter().find(|line| line.contains(REFUSED));
        assert!(line.as_ref().is_some_and(|line| line.contains(reason)), "{line:?}");
    }
}

#[test]
fn a_disconnect_is_not_an_error() {
    let node = node();
    let mut client = GrpcClient::connect(&node);
    client.cancel(&call("edge", &[user("alice")]), 200);
    drop(client);
    let connections = || node.metrics().sum("rlnode_connections", &[("door", "envoy")]);
    wait_until("the connection is gone", Duration::from_secs(10), || connections() == 0);
    assert_eq!(node.metrics().errors("envoy", "malformed"), 0);
    assert_eq!(node.log().count(REFUSED), 0);
}
