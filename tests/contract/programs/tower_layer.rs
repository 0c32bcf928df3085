//! Web applications of release 0.2.0 behind `rlnode-tower`: every public item, and the responses.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::ConnectInfo;
use axum::{Extension, Router};
use http::request::Parts;
use http::{Request, Response};
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use rlnode_tower::client::{AddressesError, Client, OnSilence, Options};
use rlnode_tower::limiter::{Limit, Limiter, Plan, StoreConfig, Unmatched};
use rlnode_tower::member::Member;
use rlnode_tower::{Answer, HttpCheck, Network, Rate, RateLimit, RateLimitLayer};

use crate::pattern;
use crate::promise::Promises;

/// What users lose if it fails.
const LOSS: &str = "applications on axum and tower, and the callers that read their responses";

/// Sends a request from `10.0.0.1` to an application that responds with the deciding limit.
pub(super) async fn get(
    layer: &RateLimitLayer,
    path: &str,
    headers: &[(&str, &str)],
) -> Response<String> {
    let limit = async |answer: Option<Extension<Answer>>| {
        answer.map(|it| it.0.limit_name).unwrap_or_default()
    };
    let app = Router::new().fallback(limit).layer(layer.clone());
    let mut request =
        Request::get(path).extension(ConnectInfo(SocketAddr::from(([10, 0, 0, 1], 9))));
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(Body::empty()).expect("a request");
    let Ok(response) = TowerToHyperService::new(app).call(request).await;
    let (parts, body) = response.into_parts();
    let body = to_bytes(body, usize::MAX).await.expect("a body");
    Response::from_parts(parts, String::from_utf8_lossy(&body).into_owned())
}

fn plan() -> Plan {
    let limit = Limit::new("own", Rate::per_hour(1).with_burst(2));
    Plan::compile(vec![limit], Unmatched::Allow).expect("a limit")
}

#[tokio::test]
async fn callers_get_the_responses_that_they_got() {
    let mut promises = Promises::new(LOSS);
    let layer = RateLimitLayer::new(Rate::per_hour(1));
    let allowed = get(&layer, "/", &[]).await;
    assert_eq!((allowed.status().as_u16(), allowed.body().as_str()), (200, "per-key"));
    let headers = allowed.headers();
    assert_eq!([&headers["x-ratelimit-limit"], &headers["x-ratelimit-remaining"]], ["1", "0"]);
    assert!(headers.contains_key("x-ratelimit-reset"));
    assert_eq!(headers["ratelimit"], r#""per-key";r=0;t=3600"#);
    assert_eq!(headers["ratelimit-policy"], r#""per-key";q=1;w=3600"#);

    let denied = get(&layer, "/", &[]).await;
    assert_eq!(denied.status(), 429);
    assert_eq!(denied.headers()["content-type"], "application/problem+json");
    assert!(denied.headers().contains_key("retry-after"));
    let problem = r#"{"type": "https://iana.org/assignments/http-problem-types#quota-exceeded",
        "title": "<text>", "status": 429, "detail": "<text>", "violated-policies": ["per-key"],
        "limit_name": "per-key", "limit": 1, "remaining": 0, "reason": "limit",
        "reset_after_ms": "<3500000..3600000>", "retry_after_ms": "<3500000..3600000>"}"#;
    promises.check("the body of a denial", &pattern::faults_of_text(problem, denied.body()));
    assert_eq!(get(&layer, "/a/..;/b", &[]).await.status(), 400);
    promises.assert_kept();
}

#[tokio::test]
async fn checks_are_built_as_they_were() {
    let _promise = Promises::new(LOSS);
    let proxies: Network = "10.0.0.0/8".parse().expect("a network");
    let adjust = |request: &Parts, check: &mut HttpCheck| {
        let HttpCheck { key, endpoint, attributes, cost, other_costs, is_skipped, .. } = check;
        assert_eq!((&key[..], &endpoint[..]), (&b"alice"[..], &b"GET /login"[..]));
        assert_eq!(*attributes, [("ip".to_owned(), b"192.0.2.7".to_vec())]);
        assert_eq!((*cost, other_costs.len(), *is_skipped), (1_u64, 0, false));
        other_costs.push(("bytes".to_owned(), 5_u64));
        (*cost, *is_skipped) = (2, request.uri.query().is_some());
    };
    let layer = RateLimitLayer::from_plan(plan()).key_header("x-api-key");
    let layer = layer.trust_proxies("x-forwarded-for", [proxies]).adjust(adjust);
    let headers = [("x-api-key", "alice"), ("x-forwarded-for", "192.0.2.6, 192.0.2.7")];
    for (path, status) in [("//%6cogin", 200), ("/login", 429), ("/login?free", 200)] {
        assert_eq!(get(&layer, path, &headers).await.status(), status, "{path}");
    }
}

#[tokio::test]
async fn a_limiter_or_a_node_decides_as_it_did() {
    fn is_shareable<T: Clone + Send + Sync + std::fmt::Debug>() {}
    let _promise = Promises::new(LOSS);
    is_shareable::<(RateLimitLayer, RateLimit<Router>, Member)>();
    let _: fn() -> Result<RateLimitLayer, AddressesError> = RateLimitLayer::from_node;
    let limiter = Arc::new(Limiter::new(plan(), StoreConfig::new(16 << 20, [0; 16])));
    assert_eq!(get(&RateLimitLayer::from_limiter(limiter), "/", &[]).await.body(), "own");

    let node = super::node();
    let layer = |extension, on_silence| {
        let address = node.path(extension).display().to_string().parse().expect("an address");
        let options = Options { timeout: Duration::from_secs(5), on_silence, ..Options::default() };
        RateLimitLayer::from_client(Client::new(address, options).expect("a client"))
    };
    let response = get(&layer("sock", OnSilence::Closed), "/", &[]).await;
    assert_eq!(response.headers()["ratelimit"], r#""per-key";r=99;t=36"#);
    assert_eq!(get(&layer("absent.sock", OnSilence::Open), "/", &[]).await.status(), 200);
    assert_eq!(get(&layer("absent.sock", OnSilence::Closed), "/", &[]).await.status(), 503);
}

#[tokio::test]
async fn a_layer_of_0_6_0_refuses_two_different_keys() {
    let _promise = Promises::new(LOSS);
    let layer = RateLimitLayer::new(Rate::per_hour(9)).key_header("key");
    assert_eq!(get(&layer, "/", &[("key", "a"), ("key", "a")]).await.status(), 200);
    assert_eq!(get(&layer, "/", &[("key", "a"), ("key", "b")]).await.status(), 400);
}
