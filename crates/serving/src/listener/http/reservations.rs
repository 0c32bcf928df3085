//! `POST /v1/reserve`, `/v1/commit`, `/v1/release` and `/v1/renew`: reservations over HTTP.
//!
//! No route needs the admin token, because a reservation's id authorises its settlement.

use std::borrow::Cow;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};
use limiter::{Reservation, Reserved, Settled};
use serde::{Serialize, Serializer};

use super::check::{InvalidHttpRequest, OwnedCosts};
use super::decision::DecisionJson;
use super::reservation_body::{ParsedReserve, ParsedSettlement};
use super::routes::{measured, read_body, refuse_invalid, refuse_undecided};
use crate::node::labels::ListenerKind;
use crate::node::reservation::unknown_units;
use crate::node::{Node, Submission};

type SettlementParser = fn(&[u8]) -> Result<ParsedSettlement, InvalidHttpRequest>;

pub(super) fn router() -> Router<Arc<Node>> {
    let settle_route = |parse: SettlementParser| {
        post(move |node: State<Arc<Node>>, request: Request| settle(node, parse, request))
    };
    Router::new()
        .route("/v1/reserve", post(reserve))
        .route("/v1/commit", settle_route(ParsedSettlement::from_commit))
        .route("/v1/release", settle_route(ParsedSettlement::from_release))
        .route("/v1/renew", settle_route(ParsedSettlement::from_renew))
}

async fn reserve(State(node): State<Arc<Node>>, request: Request) -> Response {
    let body = match read_body(&node, request).await {
        Ok(body) => body,
        Err(problem) => return (*problem).into_response(),
    };
    measured(&node, async |now_ns| match ParsedReserve::from_body(&body) {
        Ok(reserve) => answer_reserve(&node, now_ns, &reserve).await,
        Err(error) => refuse_invalid(&node, error),
    })
    .await
}

async fn answer_reserve(node: &Node, now_ns: u64, reserve: &ParsedReserve) -> Response {
    let (check, options) = (&reserve.check, reserve.to_options());
    let max_wait = Some(check.max_wait_or(node.wait_needed()));
    let submitted =
        node.reserve(now_ns, &[check.to_request()], &options, ListenerKind::Http, max_wait);
    let (Reserved { decision, reservation, .. }, at_ns) = match submitted {
        Ok(Submission::Decided(reserved)) => (reserved, now_ns),
        Ok(Submission::Deferred(deferred)) => (deferred.await, node.clock().now_ns()),
        Err(undecided) => return refuse_undecided(undecided),
    };
    Json(ReservedJson {
        decision: DecisionJson::new(&decision, check.details, node.clock(), at_ns),
        reservation: reservation.as_ref().map(|it| ReservationJson::new(it, &check.costs)),
    })
    .into_response()
}

async fn settle(
    State(node): State<Arc<Node>>,
    parse: SettlementParser,
    request: Request,
) -> Response {
    let body = match read_body(&node, request).await {
        Ok(body) => body,
        Err(problem) => return (*problem).into_response(),
    };
    measured(&node, async |now_ns| match parse(&body) {
        Ok(parsed) => answer_settlement(&node, now_ns, &parsed),
        Err(error) => refuse_invalid(&node, error),
    })
    .await
}

fn answer_settlement(node: &Node, now_ns: u64, parsed: &ParsedSettlement) -> Response {
    let settlement = parsed.to_settlement();
    match node.settle_reservation(now_ns, parsed.id, &settlement, ListenerKind::Http) {
        Ok((Settled { outcome, ttl, .. }, unknown)) => Json(SettledJson {
            unknown_units: unknown_units(&settlement, unknown)
                .map(String::from_utf8_lossy)
                .collect(),
            outcome: outcome.as_str(),
            accepted: outcome.is_accepted(),
            ttl_ms: ttl.to_ms().expect("a time to live is finite"),
        })
        .into_response(),
        Err(undecided) => refuse_undecided(undecided),
    }
}

#[derive(Serialize)]
struct ReservedJson<'d> {
    #[serde(flatten)]
    decision: DecisionJson<'d>,
    reservation: Option<ReservationJson<'d>>,
}

#[derive(Serialize)]
struct ReservationJson<'d> {
    id: String,
    ttl_ms: u64,
    #[serde(serialize_with = "as_object")]
    granted: Vec<(&'d str, u64)>,
}

impl<'d> ReservationJson<'d> {
    /// `costs` are those of the request, which name the granted units.
    fn new(reservation: &Reservation, costs: &'d OwnedCosts) -> Self {
        let units = costs.iter().map(|(unit, _)| str::from_utf8(unit).expect("it came as JSON"));
        Self {
            id: reservation.id.to_string(),
            ttl_ms: reservation.ttl.to_ms().expect("a time to live is finite"),
            granted: units.zip(reservation.granted.iter().copied()).collect(),
        }
    }
}

fn as_object<S: Serializer>(pairs: &[(&str, u64)], to: S) -> Result<S::Ok, S::Error> {
    to.collect_map(pairs.iter().copied())
}

#[derive(Serialize)]
struct SettledJson<'u> {
    outcome: &'static str,
    accepted: bool,
    ttl_ms: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unknown_units: Vec<Cow<'u, str>>,
}

#[cfg(test)]
mod tests {
    use axum::body::{Body, to_bytes};
    use axum::http::StatusCode;
    use serde_json::{Value, json};
    use tower::ServiceExt;

    use super::*;
    use crate::node::scripted::Scripted;

    async fn send(node: Arc<Node>, path: &str, body: Value) -> (StatusCode, Value) {
        let request = Request::post(path).body(Body::from(body.to_string())).expect("a request");
        let response = router().with_state(node).oneshot(request).await.expect("an answer");
        let status = response.status();
        let body = to_bytes(response.into_body(), usize::MAX).await.expect("a body");
        (status, serde_json::from_slice(&body).expect("json"))
    }

    #[tokio::test]
    async fn a_node_that_starts_answers_503() {
        let (node, peer) = Scripted::node(10);
        peer.set_ready(false);
        let (key, id) = (json!({"key": "a"}), json!({"id": "0".repeat(32)}));
        for (path, body) in
            [("/v1/reserve", &key), ("/v1/commit", &id), ("/v1/release", &id), ("/v1/renew", &id)]
        {
            let (status, problem) = send(Arc::clone(&node), path, body.clone()).await;
            assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "{path}: {problem}");
        }
    }
}
