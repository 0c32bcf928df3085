//! The Envoy listener, tested with a plain gRPC client.

use std::time::Duration;

use testkit::node_limit::{BUSY_NODE, make_room};
use testkit::{Config, Listener, Node, check, wait_until};

use crate::grpc::{Descriptor, GrpcClient, Reply, call};

const LIMITS: &str = "[[limit]]\nname = \"per-address\"\nkey = \"{ip}\"\nrate = \"5/h\"\n\
                      [[limit]]\nname = \"user\"\nendpoint = \"user\"\nrate = \"60/h\"\n\
                      [[envoy]]\ndomain = \"edge\"\n\
                      descriptor = [\"generic_key=user\", \"user\"]\n\
                      key = \"{user}\"\nendpoint = \"user\"\n";

fn node() -> Node {
    Node::start(&Config::new(LIMITS).listen("envoy = \"127.0.0.1:0\"\n"))
}

fn address(ip: &str) -> Descriptor {
    Descriptor::of(&[("remote_address", ip)])
}

fn user(name: &str) -> Descriptor {
    Descriptor::of(&[("generic_key", "user"), ("user", name)])
}

/// Whether each descriptor is over its limit.
fn over(reply: &Reply) -> Vec<bool> {
    reply.statuses.iter().map(|status| status.is_over).collect()
}

#[test]
fn calls_are_counted_and_denials_have_headers_and_a_body() {
    let node = node();
    let mut client = GrpcClient::connect(&node);
    for left in (0..5).rev() {
        let reply = client.check(&call("edge", &[address("192.0.2.7")])).expect("an answer");
        assert!(!reply.is_over && reply.headers.is_empty() && reply.body.is_empty());
        let status = &reply.statuses[0];
        assert_eq!((status.remaining, status.name.as_str()), (left, "per-address"));
        assert_eq!((status.requests_per_unit, status.unit), (5, 3), "five an hour");
        assert_eq!(status.reset_s, Some(720 * (5 - i64::from(left))));
    }
    let denied = client.check(&call("edge", &[address("192.0.2.7")])).expect("an answer");
    assert!(denied.is_over && denied.statuses[0].is_over);
    assert_eq!(denied.statuses[0].remaining, 0);
    let names: Vec<_> = denied.headers.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["content-type", "retry-after"]);
    assert!(denied.body.contains("\"limit_name\":\"per-address\""), "{}", denied.body);
    let other = client.check(&call("edge", &[address("192.0.2.8")])).expect("an answer");
    assert!(!other.is_over);
    let checks = |outcome: &str| {
        node.metrics().sum("rlnode_checks_total", &[("door", "envoy"), ("outcome", outcome)])
    };
    assert_eq!((checks("allowed"), checks("denied")), (6, 1));
}

/// PR-14: the node does not merge descriptors, and returns their statuses in order. If it denies
/// one, it charges none.
#[test]
fn descriptors_are_decided_together_and_reported_separately() {
    let node = node();
    let mut client = GrpcClient::connect(&node);
    let all = [user("alice"), address("192.0.2.7"), Descriptor::of(&[("unheard", "of")])];
    for _ in 0..5 {
        let reply = client.check(&call("edge", &all)).expect("an answer");
        assert_eq!((reply.is_over, over(&reply)), (false, vec![false; 3]));
    }
    for _ in 0..3 {
        let reply = client.check(&call("edge", &all)).expect("an answer");
        assert_eq!((reply.is_over, over(&reply)), (true, vec![false, true, false]));
        assert_eq!(reply.statuses[0].remaining, 55, "a denied call counts nowhere");
        assert_eq!(reply.statuses[2].name, "");
    }
    // The mapping does not match if its entries are in separate descriptors.
    let apart = [Descriptor::of(&[("generic_key", "user")]), Descriptor::of(&[("user", "alice")])];
    let reply = client.check(&call("edge", &apart)).expect("an answer");
    assert_eq!(over(&reply), [false, false]);
    assert_eq!(reply.statuses[1].name, "", "no limit applies");
    // The mapping applies only to its own domain.
    let elsewhere = client.check(&call("other", &[user("alice")])).expect("an answer");
    assert_eq!(elsewhere.statuses[0].name, "user", "the default mapping applies");
    let unknown = Descriptor::of(&[("unknown", "entry")]);
    assert!(!client.check(&call("unknown", &[unknown])).expect("an answer").is_over);
    for wrong in [call("", &[user("alice")]), call("edge", &[])] {
        assert_eq!(client.check(&wrong).expect_err("refused").code(), 3, "INVALID_ARGUMENT");
    }
    let many = vec![user("alice"); 65];
    assert_eq!(client.check(&call("edge", &many)).expect_err("refused").code(), 3);
}

/// 0 means one hit on a call, but a peek on a descriptor. Large values do not wrap.
#[test]
fn hits_addend_works_on_calls_and_descriptors() {
    let node = node();
    let mut client = GrpcClient::connect(&node);
    let mut check_with = |hits: u32, of_descriptor: Option<u64>| {
        let mut descriptor = user("alice");
        descriptor.hits = of_descriptor;
        let mut request = call("edge", &[descriptor]);
        request.hits = hits;
        let reply = client.check(&request).expect("an answer");
        (reply.is_over, reply.statuses[0].remaining)
    };
    assert_eq!(check_with(0, None), (false, 59));
    assert_eq!(check_with(3, None), (false, 56));
    assert_eq!(check_with(3, Some(6)), (false, 50));
    assert_eq!(check_with(3, Some(0)), (false, 50), "a peek");
    assert_eq!(check_with(u32::MAX, None), (true, 50));
    assert_eq!(check_with(0, Some(u64::MAX)), (true, 50));
    assert_eq!(check_with(1, None), (false, 49));
}

/// PR-15: concurrent calls, cancellations and pings do not close the connection.
#[test]
fn many_calls_of_one_connection_are_answered() {
    make_room(BUSY_NODE);
    let node = node();
    let mut client = GrpcClient::connect(&node);
    let request = call("edge", &[user("alice")]);
    let replies = client.check_concurrently(&request, 2_000);
    let failed = replies.iter().find(|reply| reply.is_err());
    assert!(failed.is_none(), "{failed:?}");
    let passed = replies.iter().flatten().filter(|reply| !reply.is_over).count();
    assert_eq!((replies.len(), passed), (2_000, 60));
    client.cancel(&request, 10_000);
    for _ in 0..20 {
        client.ping().expect("a pong");
    }
    let reply = client.check(&call("edge", &[user("bob")])).expect("the same connection");
    assert_eq!(reply.statuses[0].remaining, 59);
    let connections = || node.metrics().sum("rlnode_connections", &[("door", "envoy")]);
    assert_eq!(connections(), 1);
    drop(client);
    wait_until("the connection is gone", Duration::from_secs(10), || connections() == 0);
}

#[test]
fn unknown_services_and_other_protocols_are_refused() {
    let node = node();
    let mut client = GrpcClient::connect(&node);
    assert_eq!(client.health("unknown").expect_err("unknown").code(), 5, "NOT_FOUND");
    assert_eq!(client.method("/envoy.service.ratelimit.v2.RateLimitService/ShouldRateLimit"), 12);
    // Not HTTP/2.
    let answered = GrpcClient::send_garbage(&node, b"GET / HTTP/1.1\r\nHost: x\r\n\r\n");
    assert!(!answered.starts_with(b"HTTP/1.1 200"));
    let faults =
        || node.metrics().sum("rlnode_errors_total", &[("door", "envoy"), ("kind", "malformed")]);
    wait_until("the garbage is counted", Duration::from_secs(10), || faults() >= 2);
    assert!(client.check(&call("edge", &[user("alice")])).is_ok());
}

#[test]
fn the_unix_socket_shares_the_same_buckets() {
    let node = Node::start(&Config::new(LIMITS).listen("envoy = true\n"));
    let path = node.stream_path().with_extension("envoy");
    let mut client = GrpcClient::unix(&path);
    assert_eq!(
        client.check(&call("edge", &[user("alice")])).expect("an answer").statuses[0].remaining,
        59
    );
    let peek = check("user", "alice").with_op(limiter::Op::Peek);
    assert_eq!(node.client(Listener::Stream).decide(&peek).remaining, Some(59), "one bucket");
}

/// The node refuses and counts each malformed message separately.
#[test]
fn garbage_is_refused_and_the_connection_stays_open() {
    let node = node();
    let mut client = GrpcClient::connect(&node);
    let framed = |message: &[u8]| {
        let length = u32::try_from(message.len()).expect("short").to_be_bytes();
        [&[0], &length[..], message].concat()
    };
    let too_long = framed(&vec![0; 4 * 1024 * 1024 + 1]);
    // Half a million empty descriptors, each of which would allocate.
    let too_many = framed(&b"\x12\x00".repeat(500_000));
    // Wrong lengths, invalid wire types, invalid UTF-8, and an unterminated group.
    let messages: [&[u8]; 6] = [
        b"\x0a\xff\xff\xff\xff\x0f",
        b"\x0f",
        b"\x0a\x01\xff",
        b"\x0b\x0b",
        b"\x12\x02\x0a",
        b"\x00",
    ];
    let mut refused = 0;
    for body in messages.into_iter().map(framed).chain([
        too_long,
        too_many,
        vec![1, 0, 0, 0, 0],
        vec![0; 3],
    ]) {
        let code = client.raw(body.clone());
        assert!([3, 8, 11, 12, 13].contains(&code), "{code}: {:02x?}", body.get(..16));
        refused += 1;
    }
    // An empty message decodes, but lacks a domain.
    assert_eq!(client.raw(framed(b"")), 3);
    let reply = client.check(&call("edge", &[user("alice")])).expect("the connection is open");
    assert_eq!(reply.statuses[0].remaining, 59);
    let kinds = [("door", "envoy"), ("kind", "malformed")];
    assert_eq!(node.metrics().sum("rlnode_errors_total", &kinds), refused + 1);
}

/// A caller must not be able to bypass a limit by choosing the length of a value.
#[test]
fn long_and_empty_values_are_limited_too() {
    let node = node();
    let mut client = GrpcClient::connect(&node);
    let long = "x".repeat(60 * 1024);
    for value in ["", &long, "y"] {
        let descriptor = user(value);
        let with_path =
            Descriptor::of(&[("remote_address", "192.0.2.7"), ("path", value), ("user", value)]);
        let request = call("edge", &[descriptor, with_path]);
        let reply = client.check(&request).expect("an answer");
        assert_eq!(reply.statuses[0].name, "user", "{}", value.len());
        assert_eq!(reply.statuses[1].name, "per-address");
        assert_eq!(reply.statuses[0].remaining, 59, "a bucket of its own");
    }
}

/// Envoy copies the raw bytes of a header into the call.
#[test]
fn non_utf8_values_get_separate_buckets() {
    let node = Node::start(&Config::of_rate("2/h").listen("envoy = \"127.0.0.1:0\"\n"));
    let mut client = GrpcClient::connect(&node);
    for value in [&b"\xff"[..], b"\xfe", b"caf\xe9", "\u{fffd}".as_bytes()] {
        let request = call("edge", &[Descriptor::of_bytes("user", value)]);
        let over = [(); 3].map(|()| client.check(&request).expect("an answer").is_over);
        assert_eq!(over, [false, false, true], "{value:02x?}");
    }
    assert_eq!(node.metrics().errors("envoy", "malformed"), 0);
}

/// Each call has the maximum number of descriptors, with the largest header that Envoy accepts. The
/// test sends more such calls than the node reads concurrently.
#[test]
fn a_long_token_on_a_route_with_many_descriptors_is_limited() {
    make_room(BUSY_NODE);
    let node = node();
    let mut client = GrpcClient::connect(&node);
    let token = "t".repeat(60 * 1024);
    let mut descriptors = vec![Descriptor::of(&[("token", &token)]); 63];
    descriptors.push(address("192.0.2.7"));
    let replies = client.check_concurrently(&call("edge", &descriptors), 12);
    let failed = replies.iter().find(|reply| reply.is_err());
    assert!(failed.is_none(), "{failed:?}");
    assert_eq!(replies.iter().flatten().filter(|reply| !reply.is_over).count(), 5);
}

/// Two spellings of such a key are two callers.
#[test]
fn a_key_that_looks_like_a_path_is_not_normalised() {
    let limits = "[ban]\nkeys = [\"/O=Example Inc/CN=mallory\"]\n\
                  [[limit]]\nname = \"per-key\"\nrate = \"2/h\"\n\
                  [[limit.override]]\nname = \"vip\"\nkeys = [\"/O=Example Inc/CN=vip\"]\nrate = \"9/h\"\n\
                  [[limit]]\nname = \"attribute\"\nattributes = { user = \"/a//b\" }\nrate = \"1/h\"\n\
                  [[envoy]]\ndescriptor = [\"route=/login\", \"user\"]\nkey = \"{user}\"\n\
                  endpoint = \"{route}\"\nattributes = { user = \"{user}\" }\n";
    for route in [&[][..], &[("route", "/login?x")]] {
        let node = Node::start(&Config::new(limits).listen("envoy = \"127.0.0.1:0\"\n"));
        let mut client = GrpcClient::connect(&node);
        let mut passed = |user| {
            let request = call("edge", &[Descriptor::of(&[route, &[("user", user)]].concat())]);
            let replies = (0..10).map(|_| client.check(&request).expect("an answer"));
            replies.filter(|reply| !reply.is_over).count()
        };
        assert_eq!(passed("/O=Example Inc/CN=mallory"), 0, "banned");
        assert_eq!(passed("/O=Example Inc/CN=vip"), 9, "its override");
        assert_eq!(passed("/a//b"), 1, "its attribute");
        assert_eq!(["/t?a", "/t?b"].map(passed), [2, 2], "a bucket for each");
    }
}
