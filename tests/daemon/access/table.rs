//! Every route, command, method and operation, against the manual's table of rights.
//!
//! The node itself lists what it has, so anything new fails these tests until it has a row.

use std::collections::BTreeSet;

use limiter::Op;
use testkit::resp::{RespClient, Value};
use testkit::spop::SpopClient;
use testkit::{Listener, Response, check, frame_of};

use super::table_clients::Need::{self, Any, Check, Nothing, Operate, Read, Refund};
use super::table_clients::{Way, for_all};
use super::*;
use crate::grpc::{Descriptor, GrpcClient, call};

const GATEWAY_ROUTES: [&str; 2] = ["/v1/auth", "/v1/request"];

#[rustfmt::skip]
const ROUTES: [(Need, &[&str]); 5] = [
    (Nothing, &["/", "/livez", "/readyz", "/voterz", "/v1/openapi.json"]),
    (Check, &GATEWAY_ROUTES),
    (Check, &["/v1/check", "/v1/reserve", "/v1/commit", "/v1/release", "/v1/renew"]),
    (Read, &["/metrics", "/v1/fleet", "/v1/status", "/v1/why"]),
    (Operate, &[
        "/v1/keys/ban", "/v1/keys/bans", "/v1/keys/end-blocks", "/v1/keys/end-override",
        "/v1/keys/grant", "/v1/keys/override", "/v1/keys/overrides", "/v1/keys/peek",
        "/v1/keys/refund", "/v1/keys/reset", "/v1/keys/unban", "/v1/limits", "/v1/diff",
        "/v1/nodes/{name}/forget", "/v1/reload", "/v1/restart", "/v1/top", "/v1/usage",
        "/v1/denials",
    ]),
];

const JSON_OPERATIONS: [(Need, &[&str]); 2] =
    [(Check, &["check", "peek", "debit"]), (Refund, &["refund"])];

#[rustfmt::skip]
const COMMANDS: [(Need, &[&str]); 5] = [
    (Any, &[
        "client id", "command count", "echo a", "info", "multi", "discard", "exec", "ping",
        "select 0", "unwatch", "watch k",
    ]),
    (Check, &[
        "cl.throttle k 1 1 1", "throttle k 1 1 1", "rl.check k e", "rl.peek k e", "rl.debit k e",
        "rl.reserve k e", "rl.commit 0", "rl.release 0", "rl.renew 0",
    ]),
    (Refund, &["rl.refund k e"]),
    (Operate, &[
        "rl.ban key b", "rl.unban key b", "rl.grant k e 1", "rl.reset k e",
        "rl.override b e a deny", "rl.endoverride b e a",
    ]),
    (Nothing, &["hello", "auth x", "reset", "quit"]),
];

/// Each method after its service, with what a descriptor with negative hits needs.
const METHODS: [(&str, &str, Need, Option<Need>); 8] = [
    ("envoy.service.ext_proc.v3.ExternalProcessor", "Process", Check, None),
    (ENVOY, "ShouldRateLimit", Check, Some(Refund)),
    (KUADRANT, "CheckRateLimit", Check, Some(Check)),
    (KUADRANT, "Report", Check, Some(Refund)),
    (KUADRANT, "Reserve", Check, None),
    (KUADRANT, "Commit", Check, None),
    ("grpc.health.v1.Health", "Check", Nothing, None),
    ("grpc.health.v1.Health", "Watch", Nothing, None),
];
const ENVOY: &str = "envoy.service.ratelimit.v3.RateLimitService";
const KUADRANT: &str = "kuadrant.service.ratelimit.v1.RateLimitService";

/// The operations of frames, from number 1 on.
const OPERATIONS: [Need; 11] =
    [Check, Check, Check, Refund, Check, Check, Check, Check, Check, Check, Check];

fn rows<'t>(table: &'t [(Need, &[&'t str])]) -> impl Iterator<Item = (Need, &'t str)> {
    table.iter().flat_map(|(need, names)| names.iter().map(|name| (*need, *name)))
}

/// A unit test of the server ensures that the OpenAPI file has all routes.
#[test]
fn every_route_needs_its_right() {
    for_all(|node, client| {
        if client.way == Way::Udp {
            return;
        }
        let paths = node.connection().get("/v1/openapi.json").json()["paths"].take();
        let served: BTreeSet<_> =
            paths.as_object().expect("paths").keys().map(String::as_str).collect();
        assert_eq!(served, rows(&ROUTES).map(|row| row.1).collect());
        let send_to = |listener: &str, method: &str, path: &str, body: &str| {
            let (name, scheme) = if GATEWAY_ROUTES.contains(&path) {
                ("Rlnode-Token", "")
            } else {
                ("Authorization", "Bearer ")
            };
            let value = client.token.as_ref().map(|token| format!("{scheme}{token}"));
            let header = value.as_deref().map(|value| (name, value));
            let mut http = HttpConnection::over(client.connect(node, listener)?).expect("a socket");
            Some(http.request(method, path, header.as_slice(), body.as_bytes()))
        };
        let send = |method: &str, path: &str, body: &str| {
            send_to("http", method, path, body).expect("every way but UDP leads to HTTP")
        };
        let refusal =
            |response: &Response| Some(response.status).filter(|it| [401, 403].contains(it));
        if let Some(response) = send_to("metrics", "GET", "/metrics", "") {
            assert_eq!(refusal(&response), client.refusal(Read, [401, 403]), "{client:?}");
        }
        // Other tests restart a node.
        for (need, path) in rows(&ROUTES).filter(|it| it.1 != "/v1/restart" || !client.may(it.0)) {
            let is_challenged =
                GATEWAY_ROUTES.contains(&path) || (need == Operate && client.may(Check));
            let expected = client.refusal(need, [401, if is_challenged { 401 } else { 403 }]);
            for method in paths[path].as_object().expect("methods").keys() {
                let found = send(&method.to_uppercase(), &path.replace(['{', '}'], ""), "");
                assert_eq!(refusal(&found), expected, "{path} {client:?}");
            }
        }
        for (need, op) in rows(&JSON_OPERATIONS) {
            let one = format!(r#"{{"key":"k","op":"{op}"}}"#);
            let alone = send("POST", "/v1/check", &one);
            assert_eq!(refusal(&alone), client.refusal(need, [401, 403]), "{op} {client:?}");
            let batch =
                send("POST", "/v1/check", &format!(r#"{{"checks":[{{"key":"k"}},{one}]}}"#));
            assert_eq!(refusal(&batch), client.refusal(Check, [401, 403]), "{op} {client:?}");
            let is_decided = batch.json()["decisions"][1]["allowed"].is_boolean();
            assert_eq!(is_decided, client.may(need), "{op} {client:?}");
        }
    });
}

#[test]
fn every_redis_command_needs_its_right() {
    for_all(|node, client| {
        let mut local =
            RespClient::over(UnixStream::connect(node.path("redis")).expect("a socket"));
        let served = BTreeSet::from_iter(local.line("command list").array().to_vec());
        let names = rows(&COMMANDS).filter_map(|row| row.1.split(' ').next());
        assert_eq!(served, names.map(|name| Value::Bulk(name.into())).collect());
        let Some(mut redis) = client.connect(node, "redis").map(RespClient::over) else { return };
        client.token.iter().for_each(|token| drop(redis.line(&format!("auth {token}"))));
        let is_refusal = |reply: &Value| matches!(reply, Value::Error(it) if it.starts_with("NOAUTH") || it.starts_with("NOPERM"));
        let in_pipeline = redis.pipeline(b"rl.check k e\r\nrl.refund k e\r\n", 2);
        let in_transaction = redis.pipeline(b"multi\r\nrl.refund k e\r\nexec\r\n", 3);
        let executed =
            if client.may(Check) { &in_transaction[2].array()[0] } else { &in_transaction[1] };
        for reply in [&in_pipeline[1], executed] {
            assert_eq!(is_refusal(reply), !client.may(Refund), "{reply:?} {client:?}");
        }
        for (need, line) in rows(&COMMANDS) {
            assert_eq!(is_refusal(&redis.line(line)), !client.may(need), "{line} {client:?}");
        }
    });
}

#[test]
fn every_grpc_method_needs_its_right() {
    let source = include_str!("../../../crates/serving/src/listener/envoy/mod.rs");
    let served = source.split("_SERVICE, \"").skip(1).filter_map(|rest| rest.split('"').next());
    assert_eq!(served.collect::<Vec<_>>(), METHODS.map(|row| row.1));
    let mut descriptor = Descriptor::of(&[("user", "k")]);
    descriptor.is_negative = true;
    let refund = call("edge", &[descriptor]);
    for_all(|node, client| {
        let Some(stream) = client.connect(node, "envoy") else { return };
        stream.set_nonblocking(true).expect("an option");
        let mut grpc = GrpcClient::over(async { tokio::net::UnixStream::from_std(stream) });
        for (service, method, need, if_negative) in METHODS {
            for (need, call) in
                [(need, None)].into_iter().chain(if_negative.map(|it| (it, Some(&refund))))
            {
                let status = grpc.early_status(
                    &format!("/{service}/{method}"),
                    client.token.as_deref(),
                    call,
                );
                // These are UNAUTHENTICATED and PERMISSION_DENIED.
                let codes = [16, 7];
                assert_eq!(
                    status.filter(|it| codes.contains(it)),
                    client.refusal(need, codes),
                    "{method} {client:?}"
                );
            }
        }
    });
}

#[test]
fn a_message_of_haproxy_needs_the_right_to_check() {
    for_all(|node, client| {
        let Some(mut agent) = client.connect(node, "spoe").map(SpopClient::over) else { return };
        let token = client.token.as_deref().map(|token| ("token", token));
        let refusals = node.metrics().errors("spoe", "forbidden");
        assert_eq!(
            agent.check(&[&[("target", "/")], token.as_slice()].concat()).values.is_empty(),
            !client.may(Check),
            "{client:?}"
        );
        let refusals = node.metrics().errors("spoe", "forbidden") - refusals;
        assert_eq!(refusals, u64::from(!client.may(Check)), "{client:?}");
    });
}

/// Sends each possible operation through `exchange`.
fn verify_operations(may_refund: bool, mut exchange: impl FnMut(&[u8]) -> Vec<u8>) {
    // The operation of a request and the status of a reply have this offset.
    const AT: usize = wire::HEADER_BYTES + 2;
    let mut frame = frame_of(1, &[check("", "k")]);
    for number in 1..=u8::MAX {
        frame[AT] = number;
        let status = wire::Status::from_u8(exchange(&frame)[AT]);
        let need = OPERATIONS.get(usize::from(number) - 1);
        assert_eq!(status == Some(wire::Status::UnsupportedOp), need.is_none(), "{number}");
        assert_eq!(
            status == Some(wire::Status::Forbidden),
            need == Some(&Refund) && !may_refund,
            "{number}"
        );
    }
}

#[test]
fn every_operation_of_frames_needs_its_right() {
    for_all(|node, client| {
        let listeners = match client.way {
            Way::Tls(_) | Way::Tcp => &[][..],
            Way::Udp => &[Listener::Udp],
            Way::SocketOfOwner | Way::SocketOfOtherUser => &[Listener::Stream, Listener::Seqpacket],
        };
        for listener in listeners {
            let mut local = client.open(|| node.client(*listener));
            verify_operations(client.may_refund_without_credential(), |it| {
                local.send(it).and_then(|()| local.receive()).expect("a reply")
            });
        }
        let Some(mut stream) = client.connect(node, "tcp") else { return };
        let code = greet(&mut stream, client.token.as_deref().unwrap_or_default());
        let unknown = if client.shows_credential() { 9 } else { 8 };
        assert_eq!(code, client.refusal(Check, [unknown, 10]), "{client:?}");
        if code.is_none() {
            verify_operations(client.may(Refund), |it| {
                stream.write_all(it).and_then(|()| read_frame(&mut stream)).expect("a reply")
            });
        }
    });
}

#[test]
fn a_refused_request_changes_nothing_and_is_counted_and_logged() {
    let (node, _) = start(CALLERS);
    let refund = br#"{"key":"k","op":"refund"}"#;
    assert_eq!(https(&node, Some("shop")).request("POST", "/v1/check", &[], refund).status, 403);
    let mut plain = HttpConnection::tcp(node.http()).expect("a connection");
    let of_user = [("Authorization", &*format!("Bearer {}", token("shop")))];
    assert_eq!(plain.request("GET", "/v1/auth?key=k&cost=9999", &of_user, b"").status, 401);
    let peeked = node.client(Listener::Stream).decide(&check("", "k").with_op(Op::Peek));
    assert_eq!((peeked.remaining, node.metrics().errors("http", "forbidden")), (Some(100_000), 2));
    assert!(node.log().wait_for("lacks the right `refund`", testkit::time::PATIENCE));
}
