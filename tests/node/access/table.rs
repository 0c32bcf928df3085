//! Every route, command, method and operation, against every kind of client.
//!
//! The node itself lists what it has, so anything new fails these tests until it has a row.

use std::collections::BTreeSet;

use limiter::Op;
use testkit::resp::{RespClient, Value};
use testkit::spop::SpopClient;
use testkit::{Listener, check, frame_of};

use self::Need::{Any, Check, Nothing, Operate, Read, Refund};
use super::*;
use crate::grpc::{Descriptor, GrpcClient, call};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Need {
    Nothing,
    Any,
    Check,
    Refund,
    Read,
    Operate,
}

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
const OPERATIONS: [Need; 10] =
    [Check, Check, Check, Refund, Check, Check, Check, Check, Check, Check];

/// Each kind of client: the owner of its token, its certificate, and the rights that these have.
const CLIENTS: [(Option<&str>, Option<&str>, &[Need]); 10] = [
    (None, None, &[]),
    (Some("nobody"), None, &[]),
    (None, Some("stranger"), &[]),
    (Some("shop"), None, &[Check]),
    (None, Some("shop"), &[Check]),
    (Some("nobody"), Some("shop"), &[Check]),
    (Some("monitor"), Some("shop"), &[Check, Read]),
    (Some("billing"), None, &[Check, Refund]),
    (Some("monitor"), None, &[Read]),
    (Some("admin"), None, &[Check, Refund, Read, Operate]),
];

#[derive(Debug)]
struct Client {
    token: Option<String>,
    certificate: Option<&'static str>,
    is_known: bool,
    rights: Vec<Need>,
}

impl Client {
    fn may(&self, need: Need) -> bool {
        need == Nothing || self.rights.iter().any(|right| [Any, *right].contains(&need))
    }

    /// The refusal to expect, out of those for an unknown and for a known client.
    fn refusal<T: Copy>(&self, need: Need, refusals: [T; 2]) -> Option<T> {
        (!self.may(need)).then(|| refusals[usize::from(self.is_known)])
    }
}

/// Runs `test` for each client of a closed node, a half open one and one without callers.
fn for_all(test: impl Fn(&Node, &Client)) {
    let half_open = format!("{CALLERS}[access]\nanonymous = [\"check\"]");
    for (tables, anonymous) in
        [(CALLERS, &[][..]), (&half_open, &[Check]), ("", &[Check, Refund, Read])]
    {
        let (node, _) = start(tables);
        for (owner, certificate, own) in CLIENTS {
            let rights = [own, anonymous].concat();
            test(
                &node,
                &Client { token: owner.map(token), certificate, is_known: !own.is_empty(), rights },
            );
        }
        assert_eq!(node.log().count(SECRET), 0);
    }
}

fn rows<'t>(table: &'t [(Need, &[&'t str])]) -> impl Iterator<Item = (Need, &'t str)> {
    table.iter().flat_map(|(need, names)| names.iter().map(|name| (*need, *name)))
}

/// A unit test of the server ensures that the OpenAPI file has all routes.
#[test]
fn every_route_needs_its_right() {
    for_all(|node, client| {
        let paths = node.connection().get("/v1/openapi.json").json()["paths"].take();
        let served: BTreeSet<_> =
            paths.as_object().expect("paths").keys().map(String::as_str).collect();
        assert_eq!(served, rows(&ROUTES).map(|row| row.1).collect());
        let send = |method: &str, path: &str, body: &str| {
            let (name, scheme) = if GATEWAY_ROUTES.contains(&path) {
                ("Rlnode-Token", "")
            } else {
                ("Authorization", "Bearer ")
            };
            let value = client.token.as_ref().map(|token| format!("{scheme}{token}"));
            let header = value.as_deref().map(|value| (name, value));
            let response = https(node, client.certificate).request(
                method,
                path,
                header.as_slice(),
                body.as_bytes(),
            );
            Some(response.status).filter(|status| [401, 403].contains(status))
        };
        // Other tests restart a node.
        for (need, path) in rows(&ROUTES).filter(|it| it.1 != "/v1/restart" || !client.may(it.0)) {
            let is_challenged =
                GATEWAY_ROUTES.contains(&path) || (need == Operate && client.may(Check));
            let expected = client.refusal(need, [401, if is_challenged { 401 } else { 403 }]);
            for method in paths[path].as_object().expect("methods").keys() {
                let found = send(&method.to_uppercase(), &path.replace(['{', '}'], ""), "");
                assert_eq!(found, expected, "{path} {client:?}");
            }
        }
        for (need, op) in rows(&JSON_OPERATIONS) {
            let one = format!(r#"{{"key":"k","op":"{op}"}}"#);
            for body in [format!(r#"{{"checks":[{{"key":"k"}},{one}]}}"#), one] {
                assert_eq!(
                    send("POST", "/v1/check", &body),
                    client.refusal(need, [401, 403]),
                    "{body} {client:?}"
                );
            }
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
        let mut redis = RespClient::over(connect(node, "redis", client.certificate));
        client.token.iter().for_each(|token| drop(redis.line(&format!("auth {token}"))));
        let is_refusal = |reply: &Value| matches!(reply, Value::Error(it) if it.starts_with("NOAUTH") || it.starts_with("NOPERM"));
        let in_pipeline = redis.pipeline(b"rl.check k e\r\nrl.refund k e\r\n", 2);
        let in_transaction = redis.pipeline(b"multi\r\nrl.refund k e\r\nexec\r\n", 3);
        for reply in [&in_pipeline[1], &in_transaction[1]] {
            assert_eq!(is_refusal(reply), !client.may(Refund), "{reply:?} {client:?}");
        }
        for (need, line) in rows(&COMMANDS) {
            assert_eq!(is_refusal(&redis.line(line)), !client.may(need), "{line} {client:?}");
        }
    });
}

#[test]
fn every_grpc_method_needs_its_right() {
    let source = include_str!("../../../crates/daemon/server/src/listener/envoy/mod.rs");
    let served = source.split("_SERVICE, \"").skip(1).filter_map(|rest| rest.split('"').next());
    assert_eq!(served.collect::<Vec<_>>(), METHODS.map(|row| row.1));
    let mut descriptor = Descriptor::of(&[("user", "k")]);
    descriptor.is_negative = true;
    let refund = call("edge", &[descriptor]);
    for_all(|node, client| {
        let stream = connect(node, "envoy", client.certificate);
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
        let mut agent = SpopClient::over(connect(node, "spoe", client.certificate));
        let token = client.token.as_deref().map(|token| ("token", token));
        let refusals = node.metrics().errors("spoe", "forbidden");
        assert_eq!(
            agent.check(token.as_slice()).values.is_empty(),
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
        let is_anonymous = client.token.is_none() && client.certificate.is_none();
        let mut stream = connect(node, "tcp", client.certificate);
        let code = greet(&mut stream, client.token.as_deref().unwrap_or_default());
        assert_eq!(
            code,
            client.refusal(Check, [if is_anonymous { 8 } else { 9 }, 10]),
            "{client:?}"
        );
        if code.is_none() {
            verify_operations(client.may(Refund), |it| {
                stream.write_all(it).and_then(|()| read_frame(&mut stream)).expect("a reply")
            });
        }
        for listener in Listener::FRAMES.into_iter().filter(|_| is_anonymous) {
            let (mut local, may_refund) =
                (node.client(listener), listener != Listener::Udp || client.may(Refund));
            verify_operations(may_refund, |it| {
                local.send(it).and_then(|()| local.receive()).expect("a reply")
            });
        }
    });
}

#[test]
fn a_refused_request_changes_nothing_and_is_counted_and_logged() {
    let (node, _) = start(CALLERS);
    let batch = br#"{"checks":[{"key":"k","cost":9999},{"key":"other","op":"refund"}]}"#;
    assert_eq!(https(&node, Some("shop")).request("POST", "/v1/check", &[], batch).status, 403);
    let mut plain = HttpConnection::tcp(node.http()).expect("a connection");
    let of_user = [("Authorization", &*format!("Bearer {}", token("shop")))];
    assert_eq!(plain.request("GET", "/v1/auth?key=k&cost=9999", &of_user, b"").status, 401);
    let peeked = node.client(Listener::Stream).decide(&check("", "k").with_op(Op::Peek));
    assert_eq!((peeked.remaining, node.metrics().errors("http", "forbidden")), (Some(100_000), 2));
    assert!(node.log().wait_for("lacks the right `refund`", testkit::time::PATIENCE));
}
