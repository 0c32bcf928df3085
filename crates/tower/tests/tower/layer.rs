//! Tests the layer in front of an axum router. `tests/daemon` covers real nodes and members.

use std::convert::Infallible;
use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::connect_info::{ConnectInfo, MockConnectInfo};
use axum::http::{HeaderMap, Request, Response};
use axum::routing::any;
use axum::{Extension, Router};
use rlnode_tower::client::{Client, OnSilence, Options};
use rlnode_tower::limiter::{Limit, Plan, Quota, Unmatched};
use rlnode_tower::{Answer, HttpCheck, Rate, RateLimitLayer};
use serde_json::{Value, json};
use tower::limit::ConcurrencyLimit;
use tower::{Layer, ServiceExt};

/// The status, headers and body of a response.
struct Received(u16, HeaderMap, String);

impl Received {
    fn header(&self, name: &str) -> String {
        let values = self.1.get_all(name).iter().map(|value| value.to_str().expect("ASCII"));
        values.collect::<Vec<_>>().join(", ")
    }

    fn problem(&self) -> Value {
        assert_eq!(self.header("content-type"), "application/problem+json");
        serde_json::from_str(&self.2).expect("JSON")
    }
}

/// An application that responds with the units that the caller has left.
fn app(layer: RateLimitLayer) -> Router {
    let remaining = |answer: Option<Extension<Answer>>| async move {
        format!("{:?}", answer.and_then(|answer| answer.remaining))
    };
    Router::new().fallback(remaining).layer(layer)
}

async fn send(app: &Router, peer: &str, path: &str, headers: &[(&str, &str)]) -> Received {
    let mut request = Request::get(path);
    if let Ok(peer) = peer.parse::<SocketAddr>() {
        request = request.extension(ConnectInfo(peer));
    }
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(Body::empty()).expect("a valid request");
    let Ok(response) = app.clone().oneshot(request).await;
    let (parts, body) = response.into_parts();
    let body = to_bytes(body, usize::MAX).await.expect("a body");
    Received(parts.status.as_u16(), parts.headers, String::from_utf8_lossy(&body).into_owned())
}

async fn get(app: &Router) -> Received {
    send(app, "192.0.2.1:5000", "/", &[]).await
}

/// The check that `layer` builds for a request.
async fn check_of(layer: &RateLimitLayer, peer: &str, headers: &[(&str, &str)]) -> HttpCheck {
    let seen = Arc::new(Mutex::new(None));
    let writer = Arc::clone(&seen);
    let record = move |_: &_, check: &mut HttpCheck| {
        *writer.lock().expect("no panic") = Some(check.clone());
    };
    send(&app(layer.clone().adjust(record)), peer, "/", headers).await;
    seen.lock().expect("no panic").take().expect("a check")
}

fn per_hour(count: u64) -> RateLimitLayer {
    RateLimitLayer::new(Rate::per_hour(count))
}

fn only(limit: Limit) -> RateLimitLayer {
    RateLimitLayer::from_plan(Plan::compile(vec![limit], Unmatched::Allow).expect("a valid limit"))
}

fn login(count: u64) -> RateLimitLayer {
    let selector = limiter::Selector::default().with_endpoints(["GET /api/login"]);
    only(Limit::new("login", Rate::per_hour(count).into()).with_selector(selector))
}

#[tokio::test]
async fn passes_with_headers_and_then_answers_429() {
    let app = app(per_hour(1));
    let passed = get(&app).await;
    assert_eq!((passed.0, &*passed.2), (200, "Some(0)"));
    let names = ["x-ratelimit-limit", "x-ratelimit-remaining", "ratelimit-policy", "retry-after"];
    assert_eq!(names.map(|name| passed.header(name)), ["1", "0", r#""per-key";q=1;w=3600"#, ""]);
    assert_eq!(passed.header("ratelimit"), r#""per-key";r=0;t=3600"#);
    assert!(passed.header("x-ratelimit-reset").parse::<u64>().unwrap() > 1_700_000_000);

    let denied = get(&app).await;
    assert_eq!((denied.0, &*denied.header("x-ratelimit-remaining")), (429, "0"));
    assert!((3_500..=3_600).contains(&denied.header("retry-after").parse::<u64>().unwrap()));
    assert_eq!(denied.problem()["violated-policies"], json!(["per-key"]));
}

#[tokio::test]
async fn a_denial_that_no_wait_ends_has_no_retry_after() {
    let denied = get(&app(RateLimitLayer::new(Quota::Deny))).await;
    assert_eq!((denied.0, &*denied.header("retry-after")), (429, ""));
    assert_eq!(denied.problem()["detail"], "denied by `per-key` (deny); no wait helps");
}

#[tokio::test]
async fn an_ipv6_network_is_one_caller() {
    for (peer, key) in [
        ("192.0.2.1:1", "192.0.2.1"),
        ("[::ffff:192.0.2.1]:2", "192.0.2.1"),
        ("[2001:db8:1:2:3::4]:1", "2001:db8:1:2::/64"),
    ] {
        assert_eq!(check_of(&per_hour(1), peer, &[]).await.key, key.as_bytes(), "{peer}");
    }
}

#[tokio::test]
async fn a_missing_address_is_an_error_instead_of_one_bucket_for_all() {
    let failed = send(&app(per_hour(1)), "", "/", &[]).await;
    assert_eq!(failed.0, 500);
    assert!(failed.problem()["detail"].as_str().unwrap().contains("with_connect_info"));
    let by_key = app(per_hour(1).key_header("x-key"));
    assert_eq!(send(&by_key, "", "/", &[("x-key", "ann")]).await.0, 500);
}

#[tokio::test]
async fn only_trusted_proxies_name_the_client() {
    const PROXY: &str = "10.0.0.1:1";
    for (header, peer, lines, client) in [
        ("x-forwarded-for", PROXY, &["192.0.2.7"][..], "192.0.2.7"),
        ("x-forwarded-for", "198.51.100.9:1", &["192.0.2.7"], "198.51.100.9"),
        ("x-forwarded-for", PROXY, &["203.0.113.1, 192.0.2.7, 10.0.0.2"], "192.0.2.7"),
        ("x-forwarded-for", PROXY, &["203.0.113.1", "192.0.2.7:443", "10.0.0.2"], "192.0.2.7"),
        ("x-forwarded-for", PROXY, &["203.0.113.1, unknown"], "10.0.0.1"),
        ("x-forwarded-for", "[::ffff:10.0.0.1]:1", &[], "10.0.0.1"),
        (
            "forwarded",
            PROXY,
            &[r#"for=203.0.113.1, for="[2001:db8::7]:1";proto=h2"#],
            "2001:db8::7",
        ),
    ] {
        let layer = per_hour(1).trust_proxies(header, ["10.0.0.0/8".parse().unwrap()]);
        let headers: Vec<_> = lines.iter().map(|line| (header, *line)).collect();
        let attributes = check_of(&layer, peer, &headers).await.attributes;
        assert_eq!(attributes, [("ip".into(), client.into())], "{peer} {lines:?}");
    }
    let ignored = check_of(&per_hour(1), PROXY, &[("x-forwarded-for", "192.0.2.7")]).await;
    assert_eq!(ignored.key, b"10.0.0.1");
}

/// Behind a local nginx, one guesser once blocked all visitors.
#[tokio::test]
async fn a_peer_on_loopback_is_a_local_proxy_unless_proxies_are_named() {
    let named = per_hour(1).trust_proxies("x-forwarded-for", ["10.0.0.0/8".parse().unwrap()]);
    for (layer, peer, line, key) in [
        (per_hour(1), "127.0.0.1:1", "10.0.0.1, 192.0.2.7", "unix:192.0.2.7"),
        (per_hour(1), "[::1]:1", "2001:db8::7", "unix:2001:db8::/64"),
        (per_hour(1), "127.0.0.1:1", "127.0.0.1", "127.0.0.1"),
        (named, "127.0.0.1:1", "192.0.2.7", "127.0.0.1"),
    ] {
        assert_eq!(check_of(&layer, peer, &[("x-forwarded-for", line)]).await.key, key.as_bytes());
    }
}

#[tokio::test]
async fn a_missing_key_and_an_empty_one_share_a_bucket() {
    let by_function =
        per_hour(1).key_with(|request| Some(request.headers.get("key")?.as_bytes().to_vec()));
    for app in [per_hour(1).key_header("Key"), by_function].map(app) {
        let mut statuses = Vec::new();
        for headers in [&[("key", "a")][..], &[("key", "b")], &[("key", "a")], &[], &[("key", "")]]
        {
            statuses.push(send(&app, "192.0.2.1:1", "/", headers).await.0);
        }
        assert_eq!(statuses, [200, 200, 429, 200, 429]);
    }
}

#[tokio::test]
async fn a_caller_without_a_key_counts_under_its_address() {
    let app = app(per_hour(1).key_header("key"));
    assert_eq!(send(&app, "192.0.2.2:1", "/", &[("key", "192.0.2.1")]).await.0, 200);
    for (peer, status) in [("192.0.2.1:1", 200), ("192.0.2.1:2", 429), ("192.0.2.2:1", 200)] {
        assert_eq!(send(&app, peer, "/", &[]).await.0, status, "{peer}");
    }
}

/// The cases of a file in `clients/conformance`, each with the bytes of its lines.
fn vectors(text: &str) -> Vec<(Value, Vec<Vec<u8>>)> {
    let vectors: Value = serde_json::from_str(text).expect("JSON");
    let lines =
        |case: &Value| case["lines"].as_array().expect("a list").iter().map(latin1).collect();
    vectors["cases"].as_array().expect("a list").iter().map(|it| (it.clone(), lines(it))).collect()
}

fn latin1(text: &Value) -> Vec<u8> {
    text.as_str().unwrap_or_default().chars().map(|it| u8::try_from(it).expect("Latin-1")).collect()
}

/// The check of a request that arrives on a unix socket, unless the layer refuses it.
async fn check_on_unix(
    layer: RateLimitLayer,
    name: &str,
    lines: Vec<Vec<u8>>,
) -> Option<HttpCheck> {
    let seen = Arc::new(Mutex::new(None));
    let writer = Arc::clone(&seen);
    let app = app(layer.adjust(move |_, check| {
        *writer.lock().expect("no panic") = Some(check.clone());
    }));
    let (socket, _) = tokio::net::UnixStream::pair().expect("a socket");
    let request = Request::get("/").extension(socket.peer_addr().expect("an address"));
    let request = lines.into_iter().fold(request, |request, line| request.header(name, line));
    let Ok(response) = app.oneshot(request.body(Body::empty()).expect("a valid request")).await;
    seen.lock().expect("no panic").take().filter(|_| response.status() != 400)
}

#[tokio::test]
async fn a_header_gives_the_keys_of_the_shared_vectors() {
    for (case, lines) in vectors(include_str!("../../../../clients/conformance/header_keys.json")) {
        let name = case["header"].as_str().unwrap();
        let key = check_on_unix(per_hour(1).key_header(name), name, lines).await.map(|it| it.key);
        assert_eq!(key, (case["is_refused"] != true).then(|| latin1(&case["key"])), "{case}");
    }
}

#[tokio::test]
async fn a_peer_on_a_unix_socket_forwards_the_addresses_of_the_shared_vectors() {
    for (case, lines) in vectors(include_str!("../../../../clients/conformance/unix_peers.json")) {
        let check = check_on_unix(per_hour(1), "x-forwarded-for", lines).await.unwrap();
        let ip = Vec::from_iter(case["ip"].as_str().map(|it| ("ip".to_owned(), Vec::from(it))));
        assert_eq!((check.key, check.attributes), (latin1(&case["ip"]), ip), "{case}");
    }
}

#[tokio::test]
async fn only_a_list_may_repeat_as_the_key_header() {
    for (name, statuses) in [("X-Api-Key", [400, 200]), ("X-Forwarded-For", [200, 429])] {
        let app = app(per_hour(1).key_header(name));
        let repeated = send(&app, "192.0.2.1:1", "/", &[(name, "first"), (name, "second")]).await;
        let single = send(&app, "192.0.2.1:1", "/", &[(name, "first")]).await;
        assert_eq!([repeated.0, single.0], statuses, "{name}");
    }
}

#[tokio::test]
async fn every_spelling_of_a_nested_path_counts_as_the_whole_path() {
    let inner = Router::new().route("/{*rest}", any(|| async {})).layer(login(4));
    let app = Router::new().nest("/api", inner);
    let mut remaining = Vec::new();
    for path in ["/api/login?x=1", "/api/other", "/api/%6cogin", "/api//login", "/api/LOGIN/"] {
        remaining.push(send(&app, "192.0.2.1:1", path, &[]).await.header("x-ratelimit-remaining"));
    }
    assert_eq!(remaining, ["3", "", "2", "1", "0"]);
}

#[tokio::test]
async fn a_function_sets_costs_and_skips_requests() {
    let app = app(per_hour(10).adjust(|request, check| {
        check.cost = 4;
        check.is_skipped = request.uri.path() == "/health";
    }));
    assert_eq!(send(&app, "192.0.2.1:1", "/health", &[]).await.2, "None");
    assert_eq!(get(&app).await.2, "Some(6)");
}

#[tokio::test]
async fn a_request_that_cannot_be_checked_does_not_pass() {
    for path in ["/files/../login", "/files/%2E%2e/login", "/a%00"] {
        assert_eq!(send(&app(login(1)), "192.0.2.1:1", path, &[]).await.0, 400, "{path}");
    }
    let too_long = per_hour(1).adjust(|_, check| check.key = vec![b'k'; 300_000]);
    assert_eq!(get(&app(too_long)).await.0, 431);
    let too_many = per_hour(1).adjust(|_, check| {
        check.attributes.extend((0..17).map(|n| (n.to_string(), Vec::new())));
    });
    assert_eq!(get(&app(too_many)).await.0, 500);
}

#[tokio::test]
async fn an_outer_layer_keeps_the_headers_of_an_inner_one() {
    let app = app(per_hour(1)).layer(only(Limit::new("outer", Rate::per_hour(9).into())));
    get(&app).await;
    let denied = get(&app).await;
    assert_eq!((denied.0, &*denied.header("x-ratelimit-limit")), (429, "1"));
    assert_eq!(denied.header("ratelimit-policy"), r#""per-key";q=1;w=3600, "outer";q=9;w=3600"#);
}

#[tokio::test]
async fn an_inner_layer_asks_again_if_a_header_that_counts_has_changed() {
    for (name, remaining) in [("x-request-id", "Some(8)"), ("x-http-method", "Some(7)")] {
        let layer = per_hour(9);
        let change = move |mut request: Request<Body>| {
            request.headers_mut().insert(name, "DELETE".parse().unwrap());
            request
        };
        let between = tower::util::MapRequestLayer::new(change);
        assert_eq!(get(&app(layer.clone()).layer(between).layer(layer)).await.2, remaining);
    }
}

#[tokio::test(start_paused = true)]
async fn a_queued_request_waits_for_its_turn() {
    let queue = Quota::LeakyBucket { rate: Rate::per_hour(1), burst: 2, queue: true };
    let app = app(RateLimitLayer::new(queue));
    let within = |minutes| tokio::time::timeout(Duration::from_mins(minutes), get(&app));
    assert!(within(1).await.is_ok());
    assert!(within(50).await.is_err());
}

#[tokio::test]
async fn the_policy_of_the_client_decides_while_the_node_is_silent() {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    for (on_silence, statuses) in [
        (OnSilence::Open, [200, 200]),
        (OnSilence::Closed, [503, 503]),
        (OnSilence::local(Rate::per_hour(1)).unwrap(), [200, 429]),
    ] {
        let options = Options { on_silence, ..Options::default() };
        let client = Client::new(address.parse().unwrap(), options).unwrap();
        let app = app(RateLimitLayer::from_client(client));
        for status in statuses {
            let received = get(&app).await;
            assert_eq!(received.0, status);
            assert_eq!(received.1.contains_key("retry-after"), status != 200);
            assert!(!received.1.keys().any(|name| name.as_str().contains("ratelimit")));
        }
    }
}

#[tokio::test]
async fn a_mocked_address_is_the_key() {
    let peer = SocketAddr::from(([192, 0, 2, 9], 5000));
    let app = app(RateLimitLayer::new(Rate::per_minute(5))).layer(MockConnectInfo(peer));
    assert_eq!(send(&app, "", "/", &[]).await.2, "Some(4)");
    assert_eq!(send(&app, "192.0.2.9:1", "/", &[]).await.2, "Some(3)");
}

#[tokio::test(start_paused = true)]
async fn a_queued_request_holds_no_permit_of_the_inner_service() {
    let quota = Quota::LeakyBucket { rate: Rate::per_minute(1), burst: 5, queue: true };
    let hello = tower::service_fn(|_| async { Ok::<_, Infallible>(Response::new(String::new())) });
    let service =
        RateLimitLayer::new(quota).key_header("key").layer(ConcurrencyLimit::new(hello, 1));
    let request = || Request::get("/").extension(SocketAddr::from(([192, 0, 2, 1], 1)));
    let call = |key| service.clone().oneshot(request().header("key", key).body(()).unwrap());
    call("busy").await.unwrap();
    let queued = tokio::spawn(call("busy"));
    tokio::task::yield_now().await;
    assert!(tokio::time::timeout(Duration::from_secs(1), call("other")).await.is_ok());
    assert!(!queued.is_finished());
}
