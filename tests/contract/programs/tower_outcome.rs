//! Web applications of release 0.4.0 that count failed logins, and refuse in their own words.

use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::routing::get;
use http::request::Parts;
use http::{HeaderMap, Request, Response, StatusCode};
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use rlnode_tower::client::{self, Client, Options, ReserveOptions};
use rlnode_tower::limiter::{Limit, Plan, StoreConfig, Unmatched};
use rlnode_tower::member::{Clock, Member};
use rlnode_tower::{
    Answer, Outcome, OutcomeBody, OutcomeLayer, OutcomeLimit, Rate, RateLimitLayer,
};
use testkit::members::MemberFleet;
use testkit::time::PATIENCE;

use crate::node::start;
use crate::promise::Promises;

/// What users lose if it fails.
const LOSS: &str = "applications on axum and tower that protect a login";

fn plan(unit: &str) -> Plan {
    let limit = Limit::new("login", Rate::per_day(2).into()).with_unit(unit);
    Plan::compile(vec![limit], Unmatched::Allow).expect("a limit")
}

async fn assert_allows_two_failures(layer: RateLimitLayer, outcome: Outcome) {
    let refuse = |_: &Parts, answer: &Answer| {
        Response::builder().status(418).body(answer.limit_name.clone()).expect("a response")
    };
    let layer: OutcomeLayer =
        layer.key_header("x-api-key").on_denied(refuse).headers(false).outcome(outcome);
    let app = Router::new().route("/right", get("welcome")).fallback(StatusCode::UNAUTHORIZED);
    let app = TowerToHyperService::new(app.layer(layer));
    for (path, status) in
        [("/wrong", 401), ("/right", 200), ("/right", 200), ("/wrong", 401), ("/right", 418)]
    {
        let peer = std::net::SocketAddr::from(([10, 0, 0, 1], 9));
        let request = Request::get(path).extension(peer).body(Body::empty()).expect("a request");
        let Ok(response) = app.call(request).await;
        assert_eq!(response.status(), status);
        assert_eq!(response.headers().contains_key("retry-after"), status == 418);
        assert!(!response.headers().keys().any(|name| name.as_str().contains("ratelimit")));
        to_bytes(response.into_body(), usize::MAX).await.expect("a body");
    }
}

#[tokio::test]
async fn a_process_counts_failures() {
    let _promise = Promises::new(LOSS);
    let _: (Outcome, Option<OutcomeLimit<Router>>, OutcomeBody<Body>) =
        (Outcome::slots(), None, String::new().into());
    let _: fn(Outcome, &str) -> Outcome = Outcome::error_unit;
    let outcome = Outcome::failures_with(|status: StatusCode, _: &HeaderMap| status == 401);
    let outcome = outcome.unit("guesses").ttl(Duration::from_secs(30));
    assert_allows_two_failures(RateLimitLayer::from_plan(plan("guesses")), outcome).await;
}

#[tokio::test]
async fn a_member_counts_failures() {
    let _promise = Promises::new(LOSS);
    let fleet = MemberFleet::new(&["a"]);
    let store = StoreConfig::new(16 << 20, [0; 16]);
    let member = Member::start(fleet.settings("a"), plan("failures"), store, Clock::SYSTEM);
    let member = member.expect("a member");
    member.ready().await;
    assert_allows_two_failures(RateLimitLayer::from_member(member), Outcome::failures([401])).await;
}

#[tokio::test]
async fn a_node_counts_failures() {
    let _promise = Promises::new(LOSS);
    let node = start("{listen}\n[[limit]]\nname = 'login'\nunit = 'failures'\nrate = '2/d'\n");
    let address = node.stream_path().display().to_string().parse().expect("an address");
    let options = Options { timeout: PATIENCE, ..Options::default() };
    let client = Client::with_failover(address, options).expect("valid options");

    let request = client::Request::check(b"", b"alice").with_unit_cost(b"failures", 1);
    let reserved = client.reserve_with_headers(&request, &ReserveOptions::default()).await;
    let (answer, fields, guard) = reserved.expect("a valid request");
    assert!(answer.allowed && guard.is_some());
    assert!(fields.state.starts_with("\"login\";r=1"), "{fields:?}");

    assert_allows_two_failures(RateLimitLayer::from_client(client), Outcome::failures([401])).await;
}
