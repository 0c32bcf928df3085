//! The application of tests/daemon/integrations/middleware.rs, which describes its routes. It listens on
//! `$PORT`, asks the node at `$RLNODE_ADDR`, and serves the folder `$FILES`. `$SHOP_MODE` selects the
//! variants of tests/daemon/integrations/outcomes.rs.

use std::collections::HashMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{Path, Query, Request};
use axum::http::{HeaderMap, HeaderValue, Response, StatusCode};
use axum::middleware::{Next, from_fn};
use axum::routing::{any, get, post};
use futures_util::{StreamExt, stream};
use rlnode_tower::client::{Addresses, Client, Options};
use rlnode_tower::{Outcome, RateLimitLayer};

const ALLOW_ORIGIN: &str = "access-control-allow-origin";
const SHOP: (&str, &str) = (ALLOW_ORIGIN, "https://shop.example");

static RUNS: AtomicU64 = AtomicU64::new(0);

fn ran() -> &'static str {
    RUNS.fetch_add(1, Ordering::SeqCst);
    "ran"
}

fn shop(limit: RateLimitLayer, files: PathBuf) -> Router {
    let run = || async { ran() };
    let run_with = |header| move || async move { ([header], ran()) };
    let preflight = [SHOP, ("access-control-allow-headers", "x-api-key")];
    let file = |Path(path): Path<String>| async move {
        std::fs::read(files.join(path.trim_start_matches('/'))).or(Err(StatusCode::NOT_FOUND))
    };
    let keys = |headers: HeaderMap| async move {
        Vec::from_iter(headers.get_all("x-api-key").iter().map(HeaderValue::as_bytes)).join(&b'\n')
    };
    let slow = |request: Request, next: Next| async {
        if request.uri().path() == "/forgot" {
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
        next.run(request).await
    };
    Router::new()
        .route("/login", post(run))
        .route("/resetPassword", post(run))
        .route("/orders/", post(run))
        .route("/forgot", post(run))
        .route("/users/{id}", get(run))
        .route("/any", any(run_with((ALLOW_ORIGIN, "*"))))
        .route("/relay", get(run_with(("x-ratelimit-remaining", "4999"))))
        .route("/api", get(run_with(SHOP)).options((StatusCode::NO_CONTENT, preflight)))
        .route("/keys", get(keys))
        .route("/twice", get(run).layer(limit.clone()))
        .route("/{*path}", get(file))
        .layer(limit)
        .layer(from_fn(slow))
        .route("/runs", get(|| async { RUNS.load(Ordering::SeqCst).to_string() }))
}

fn login_shop(limit: RateLimitLayer) -> Router {
    type Parameters = Query<HashMap<String, String>>;
    let work = |query: &Parameters| {
        tokio::time::sleep(Duration::from_millis(query["ms"].parse().expect("a number")))
    };
    let login = move |query: Parameters| async move {
        work(&query).await;
        match query["password"].as_str() {
            "right" => (StatusCode::OK, "welcome"),
            "crash" => panic!("the login has crashed"),
            _ => (StatusCode::UNAUTHORIZED, "wrong password"),
        }
    };
    let chunks = move |query: Parameters| async move {
        let last = stream::once(work(&query)).map(|()| "last");
        Body::from_stream(stream::iter(["first"]).chain(last).map(Ok::<_, Infallible>))
    };
    Router::new()
        .route("/login", post(login))
        .route("/stream", get(chunks))
        .layer(limit.outcome(Outcome::failures([401, 403])))
}

/// The application of tests/daemon/integrations/policy.
async fn as_asked(headers: HeaderMap, _body: Bytes) -> Response<String> {
    let values = |name| headers.get_all(name).iter().filter_map(|it| it.to_str().ok());
    let mut response = Response::builder().status(values("answer-status").next().unwrap_or("200"));
    for (name, value) in values("answer-header").filter_map(|it| it.split_once(':')) {
        response = response.header(name, value.trim());
    }
    let size = values("answer-bytes").find_map(|it| it.parse().ok());
    response.body(size.map_or("application".into(), |it| "x".repeat(it))).expect("a valid head")
}

fn slow_down() -> Response<String> {
    Response::builder().status(418).body("slow down".to_owned()).expect("a valid status")
}

#[expect(clippy::disallowed_methods, reason = "the shop's only read of the environment")]
fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_default()
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mode = variable("SHOP_MODE");
    let timeout =
        if mode == "login" { Options::default().timeout } else { Duration::from_secs(10) };
    let options = Options { timeout, ..Options::default() };
    let client = Client::with_failover(Addresses::from_environment()?, options)?;
    let header = variable("SHOP_KEY_HEADER");
    let limit = RateLimitLayer::from_client(client.clone())
        .key_header(if header.is_empty() { "x-api-key" } else { &header })
        .trust_proxies("x-forwarded-for", ["127.0.0.1".parse()?]);
    let files = variable("FILES").into();
    let app = match mode.as_str() {
        "login" => login_shop(limit),
        "policy" => Router::new().fallback(as_asked).layer(RateLimitLayer::from_client(client)),
        "own" => shop(limit.headers(false).on_denied(|_, _| slow_down()), files),
        _ => shop(limit, files),
    };
    let listener = tokio::net::TcpListener::bind(format!("127.0.0.1:{}", variable("PORT"))).await?;
    Ok(axum::serve(listener, app.into_make_service_with_connect_info::<SocketAddr>()).await?)
}
