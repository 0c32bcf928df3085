//! The application of tests/node/clients/middleware.rs, which describes its routes. It takes the
//! address of a node, its own address and the folder of its files.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, Request};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn};
use axum::routing::{any, get, post};
use rlnode_tower::RateLimitLayer;
use rlnode_tower::client::{Client, Options};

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
        .route("/twice", get(run).layer(limit.clone()))
        .route("/{*path}", get(file))
        .layer(limit)
        .layer(from_fn(slow))
        .route("/runs", get(|| async { RUNS.load(Ordering::SeqCst).to_string() }))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let [_, node, address, files] = &std::env::args().collect::<Vec<_>>()[..] else {
        return Err("usage: shop NODE ADDRESS FOLDER".into());
    };
    let options = Options { timeout: Duration::from_secs(10), ..Options::default() };
    let limit = RateLimitLayer::from_client(Client::with_failover(node.parse()?, options)?)
        .key_header("x-api-key")
        .trust_proxies("x-forwarded-for", ["127.0.0.1".parse()?]);
    let app = shop(limit, files.into()).into_make_service_with_connect_info::<SocketAddr>();
    Ok(axum::serve(tokio::net::TcpListener::bind(address).await?, app).await?)
}
