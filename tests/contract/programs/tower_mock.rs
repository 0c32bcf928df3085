//! An application's own test, of release 0.3.0, in which axum's `MockConnectInfo` names the caller.

use std::net::SocketAddr;

use axum::Router;
use axum::body::Body;
use axum::extract::connect_info::MockConnectInfo;
use http::Request;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use rlnode_tower::{Rate, RateLimitLayer};

use crate::promise::Promises;

#[tokio::test]
async fn each_mocked_address_has_its_own_bucket() {
    let _promise = Promises::new("the tests of applications on axum");
    let app = Router::new().fallback(async || "").layer(RateLimitLayer::new(Rate::per_hour(1)));
    for (host, status) in [(1, 200), (1, 429), (2, 200)] {
        let app = app.clone().layer(MockConnectInfo(SocketAddr::from(([192, 0, 2, host], 9))));
        let Ok(response) = TowerToHyperService::new(app).call(Request::new(Body::empty())).await;
        assert_eq!(response.status(), status, "host {host}");
    }
}
