//! Tests counting by outcome and the application's own refusal, in process. `tests/daemon` covers nodes,
//! and `tests/contract` a member.

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes, HttpBody, to_bytes};
use axum::extract::Path;
use axum::http::{Request, Response, StatusCode};
use axum::routing::get;
use http_body::Frame;
use rlnode_tower::client::{Address, Client, OnSilence, Options};
use rlnode_tower::limiter::{Limit, Plan, Quota, Selector, Unmatched};
use rlnode_tower::{Outcome, Rate, RateLimitLayer};
use tower::ServiceExt;

const PEER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 1);

/// A body without a known length, which never ends.
struct Chunks(VecDeque<io::Result<&'static str>>);

impl HttpBody for Chunks {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let Some(chunk) = self.0.pop_front() else { return Poll::Pending };
        Poll::Ready(Some(chunk.map(|text| Frame::data(text.into()))))
    }
}

fn routes() -> Router {
    let stream = |chunk| Body::new(Chunks([chunk].into()));
    let status = async |Path(code)| (StatusCode::from_u16(code).expect("a status"), "text");
    Router::new()
        .route("/{status}", get(status))
        .route("/{status}/a:b", get(status))
        .route("/stream", get(async move || stream(Ok("four"))))
        .route("/sized", get(async move || ([("content-length", "4")], stream(Ok("four")))))
        .route("/broken", get(async move || stream(Err(io::ErrorKind::Other.into()))))
        .route("/panic", get(async || -> () { panic!("the handler fails") }))
        .route("/slow", get(std::future::pending::<()>))
}

fn layer_of(limits: Vec<Limit>) -> RateLimitLayer {
    let plan = Plan::compile(limits, Unmatched::Allow).expect("limits");
    RateLimitLayer::from_plan(plan).key_header("x-api-key")
}

/// Allows 100 requests, 10 failures, one error and one request at a time.
fn layer() -> RateLimitLayer {
    layer_of(vec![
        Limit::new("all", Rate::per_day(100).into()),
        Limit::new("login", Rate::per_day(10).into()).with_unit("failures"),
        Limit::new("errors", Rate::per_day(1).into()).with_unit("errors"),
        Limit::new("slots", Quota::Concurrency { limit: 1, lease_ns: 60_000_000_000 }),
    ])
}

fn login(layer: &RateLimitLayer) -> Router {
    routes().layer(layer.clone().outcome(Outcome::failures([401])))
}

async fn send(app: &Router, request: &str) -> Response<Body> {
    let (method, path) = request.split_once(' ').expect("a method and a path");
    let request = Request::builder().method(method).uri(path).extension(PEER).body(Body::empty());
    let Ok(response) = app.clone().oneshot(request.expect("a valid request")).await;
    response
}

async fn text(response: Response<Body>) -> Bytes {
    to_bytes(response.into_body(), usize::MAX).await.expect("a body")
}

/// Returns the requests and the failures that [`layer`] has counted. Its slot must be free.
async fn counted(layer: &RateLimitLayer) -> [u64; 2] {
    let peek = layer.clone().adjust(|_, check| check.cost = 0);
    let response = send(&routes().layer(peek), "GET /200").await;
    let header = response.headers()["ratelimit"].to_str().expect("ASCII");
    let left = |name: &str| -> u64 {
        let (_, rest) = header.split_once(&format!("\"{name}\";r=")).expect("the limit");
        rest.split([';', ',']).next().and_then(|it| it.parse().ok()).expect("a number")
    };
    assert_eq!(left("slots"), 1);
    [100 - left("all"), 10 - left("login")]
}

#[tokio::test]
async fn only_failures_use_up_their_limit() {
    let layer = layer();
    for request in ["GET /200", "GET /401", "GET /404", "GET /200/a%3Ab", "GET /401/a:b"] {
        text(send(&login(&layer), request).await).await;
    }
    assert_eq!(counted(&layer).await, [5, 2]);
}

#[tokio::test]
async fn a_dropped_body_is_a_failure_only_if_the_caller_lacks_some_of_it() {
    for (request, frames, failures) in [
        ("GET /200", 0, 1),
        ("GET /200", 1, 0),
        ("GET /500", 0, 0),
        ("GET /503", 1, 0),
        ("GET /stream", 1, 1),
        ("GET /broken", 1, 0),
        ("GET /sized", 1, 0),
        ("HEAD /stream", 0, 0),
        ("HEAD /401", 0, 1),
        ("GET /101", 0, 0),
        ("GET /204", 0, 0),
        ("GET /303", 0, 0),
        ("GET /304", 0, 0),
    ] {
        let layer = layer();
        let mut body = send(&login(&layer), request).await.into_body();
        for _ in 0..frames {
            std::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await;
        }
        drop(body);
        assert_eq!(counted(&layer).await, [1, failures], "{request} after {frames} frames");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_handler_is_a_failure_and_a_panic_only_if_500_is_one() {
    let layer = layer();
    let app = login(&layer);
    assert!(tokio::time::timeout(Duration::from_secs(1), send(&app, "GET /slow")).await.is_err());
    assert!(tokio::spawn(async move { send(&app, "GET /panic").await }).await.is_err());
    assert_eq!(counted(&layer).await, [2, 1]);
    let app = routes().layer(layer.clone().outcome(Outcome::failures([500])));
    assert!(tokio::spawn(async move { send(&app, "GET /panic").await }).await.is_err());
    assert_eq!(counted(&layer).await, [3, 2]);
}

/// As failures, the errors of an outage got the application's users blocked.
#[tokio::test(start_paused = true)]
async fn errors_can_have_their_own_unit() {
    for (request, failures, next_status) in [
        ("GET /200", 0, 200),
        ("GET /401", 1, 200),
        ("GET /501", 1, 200),
        ("GET /slow", 1, 200),
        ("GET /500", 0, 429),
        ("GET /503", 0, 429),
        ("GET /broken", 0, 429),
        ("GET /panic", 0, 429),
    ] {
        let layer = layer();
        let outcome = Outcome::failures([501]).error_unit("errors");
        let app = login(&layer).layer(layer.clone().outcome(outcome));
        let called = app.clone();
        let call = async move { to_bytes(send(&called, request).await.into_body(), 99).await };
        drop(tokio::spawn(tokio::time::timeout(Duration::from_secs(1), call)).await);
        assert_eq!(counted(&layer).await, [1, failures], "{request}");
        assert_eq!(send(&app, "GET /200").await.status(), next_status, "{request}");
    }
}

#[tokio::test]
async fn the_error_of_a_service_costs_the_unit_of_errors() {
    let layer = layer();
    let failing = tower::service_fn(async |_: Request<Body>| Err::<Response<Body>, _>("down"));
    let limit = layer.clone().outcome(Outcome::failures([401]).error_unit("errors"));
    let service = tower::Layer::layer(&limit, failing);
    for expected in [Err("down"), Ok(429)] {
        let result = service
            .clone()
            .oneshot(Request::get("/").extension(PEER).body(Body::empty()).unwrap())
            .await;
        assert_eq!(result.map(|it| it.status().as_u16()), expected);
    }
    assert_eq!(counted(&layer).await, [1, 0]);
}

#[tokio::test]
async fn a_body_that_nobody_polls_keeps_its_slot_beyond_the_time_to_live() {
    let layer = layer();
    let ttl = Duration::from_secs(2);
    let app = routes().layer(layer.clone().outcome(Outcome::slots().ttl(ttl)));
    let open = send(&app, "GET /stream").await;
    tokio::time::sleep(ttl + ttl / 10).await;
    assert_eq!(send(&app, "GET /200").await.status(), 429);
    drop(open);
    assert_eq!(counted(&layer).await, [1, 0]);
}

#[tokio::test]
async fn an_expired_reservation_is_a_failure() {
    let layer = layer();
    let outcome = Outcome::failures([401]).ttl(Duration::from_millis(1));
    let response = send(&routes().layer(layer.clone().outcome(outcome)), "GET /200").await;
    tokio::time::sleep(Duration::from_millis(20)).await;
    text(response).await;
    assert_eq!(counted(&layer).await, [1, 1]);
}

#[tokio::test]
async fn nested_layers_count_a_request_once_and_miss_no_failure() {
    let nestings: [fn(RateLimitLayer) -> Router; 3] = [
        |it| login(&it).layer(it),
        |it| routes().layer(it.clone()).layer(it.outcome(Outcome::failures([401]))),
        |it| login(&it).layer(it.outcome(Outcome::failures([403]))),
    ];
    for (at, nest) in nestings.into_iter().enumerate() {
        let layer = layer();
        for request in ["GET /200", "GET /401"] {
            let response = send(&nest(layer.clone()), request).await;
            let lists = response.headers().get_all("ratelimit").iter();
            assert_eq!(
                lists.filter(|it| it.to_str().unwrap().contains("\"all\"")).count(),
                1,
                "{at}"
            );
            text(response).await;
        }
        assert_eq!(counted(&layer).await, [2, 1], "{at}");
    }
}

#[tokio::test]
async fn the_last_unit_passes_both_nested_layers() {
    let layer = layer_of(vec![Limit::new("all", Rate::per_day(1).into())]);
    let app = routes().layer(layer.clone().outcome(Outcome::slots())).layer(layer);
    assert_eq!(send(&app, "GET /200").await.status(), 200);
    assert_eq!(send(&app, "GET /200").await.status(), 429);
}

/// A layer whose node does not exist.
fn without_node(on_silence: OnSilence) -> RateLimitLayer {
    let address = Address::Stream(std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("none"));
    let client = Client::new(address, Options { on_silence, ..Options::default() });
    RateLimitLayer::from_client(client.expect("valid options"))
}

/// How many of ten requests from `peer` reach the application.
async fn served(app: &Router, peer: &str, path: &str) -> usize {
    let mut served = 0;
    for _ in 0..10 {
        let request = Request::get(path).extension(peer.parse::<SocketAddr>().expect("an address"));
        let Ok(response) =
            app.clone().oneshot(request.body(Body::empty()).expect("a request")).await;
        assert_ne!(response.status(), 503);
        let is_denied = response.status() == 429;
        assert_eq!(response.headers().contains_key("retry-after"), is_denied);
        served += usize::from(!is_denied);
    }
    served
}

/// Guesses were once free during an outage.
#[tokio::test]
async fn without_a_node_each_address_has_five_named_failures_at_an_endpoint() {
    let layer = without_node(Options::default().on_silence);
    let outer = layer.clone().outcome(Outcome::failures([403]));
    for app in [login(&layer), login(&layer).layer(outer)] {
        for (peer, path, expected) in [
            ("[2001:db8::1]:1", "/401", 5),
            ("[2001:db8::2]:1", "/401", 0),
            ("[2001:db8::1]:1", "/200", 10),
            ("[2001:db8::1]:1", "/500", 10),
            ("[2001:db8::1]:1", "/401/a:b", 5),
            ("[2001:db8::1]:1", "/401/a%3Ab", 0),
            ("192.0.2.1:1", "/401", 5),
        ] {
            assert_eq!(served(&app, peer, path).await, expected, "{peer} {path}");
        }
    }
}

#[tokio::test]
async fn a_policy_that_is_written_counts_no_failures() {
    assert_eq!(served(&login(&without_node(OnSilence::Open)), "192.0.2.1:1", "/401").await, 10);
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_leaves_the_queue_has_no_failure() {
    let queue = Quota::LeakyBucket { rate: Rate::per_hour(1), burst: 9, queue: true };
    let layer = layer_of(vec![
        Limit::new("queue", queue).with_selector(Selector::default().with_endpoints(["/401"])),
        Limit::new("login", Rate::per_day(2).into()).with_unit("failures"),
    ]);
    let app = login(&layer);
    text(send(&app, "GET /401").await).await;
    assert!(tokio::time::timeout(Duration::from_secs(1), send(&app, "GET /401")).await.is_err());
    assert_eq!(send(&app, "GET /200").await.status(), 200);
}

#[tokio::test]
async fn an_upgrade_is_no_failure_and_frees_its_slot() {
    let layer = layer();
    let _open = send(&login(&layer), "GET /101").await;
    assert_eq!(counted(&layer).await, [1, 0]);
}

async fn denial(configure: fn(RateLimitLayer) -> RateLimitLayer) -> Response<Body> {
    let layer = configure(layer_of(vec![Limit::new("all", Rate::per_day(1).into())]));
    let app = routes().layer(layer);
    assert_eq!(send(&app, "GET /200").await.status(), 200);
    assert_eq!(send(&app, "GET /a/..;/b").await.status(), 400);
    send(&app, "GET /200").await
}

#[tokio::test]
async fn an_own_refusal_gets_the_headers_that_it_lacks() {
    let response = denial(|layer| {
        layer.on_denied(|request, answer| {
            let own = Response::builder().status(418).header("retry-after", "7");
            own.body(format!("{} {}", request.uri, answer.limit_name)).expect("a response")
        })
    })
    .await;
    assert_eq!(response.status(), 418);
    let values = ["retry-after", "x-ratelimit-remaining"].map(|name| &response.headers()[name]);
    assert_eq!(values, ["7", "0"]);
    assert_eq!(text(response).await, "/200 all");
}

#[tokio::test]
async fn an_own_refusal_that_panics_still_refuses() {
    assert_eq!(denial(|it| it.on_denied(|_, _| panic!("no template"))).await.status(), 429);
}
