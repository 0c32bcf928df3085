//! `POST /v1/usage`: the usage of customers, one page at a time. It shows keys, so the router
//! admits only operators. The keys travel in the body, where no access log sees them.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use limiter::OperationError;
use serving::listener::http::check::{JsonObject, parse_json};
use serving::listener::http::problem::ProblemDetails;
use serving::listener::http::routes;
use serving::node::exact::NoLeader;
use serving::node::{Node, NodeReadiness};

use crate::report::usage::{UsageError, UsagePage, UsageQuery};

pub(super) async fn usage(State(node): State<Arc<Node>>, request: Request) -> Response {
    let body = match routes::read_body(&node, request).await {
        Ok(body) => body,
        Err(problem) => return (*problem).into_response(),
    };
    let query = match parse_json::<JsonObject<UsageQuery>>(&body) {
        Ok(JsonObject(query)) => query,
        Err(error) => return routes::refuse_invalid(&node, error),
    };
    if node.readiness() == NodeReadiness::Starting {
        let detail = OperationError::Starting.to_string();
        return ProblemDetails::new(StatusCode::SERVICE_UNAVAILABLE, detail).into_response();
    }
    let query = Arc::new(query);
    if let Err(error) = refresh_exact(&node, &query).await {
        return ProblemDetails::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
            .into_response();
    }
    let report = node.member_report().await;
    let misses_hosts =
        report.is_some_and(|it| !it.status.forgotten.is_empty() || !it.status.absent.is_empty());
    // A page takes longer than a check may wait for a worker thread.
    let read =
        tokio::task::spawn_blocking(move || match UsagePage::of(&node, &query, misses_hosts) {
            Ok(page) => Json(page).into_response(),
            Err(error) => {
                let status = match error {
                    UsageError::NoLimit | UsageError::NoTable => StatusCode::NOT_FOUND,
                    UsageError::TooManyKeys
                    | UsageError::LostPlace
                    | UsageError::NoCalendar
                    | UsageError::Key(..) => StatusCode::BAD_REQUEST,
                };
                ProblemDetails::new(status, error.to_string()).into_response()
            }
        });
    read.await.unwrap_or_else(|_| StatusCode::SERVICE_UNAVAILABLE.into_response())
}

/// Fetches the usage of the page from the leader, if the limit is exact.
async fn refresh_exact(node: &Arc<Node>, query: &Arc<UsageQuery>) -> Result<(), NoLeader> {
    if node.member().is_none() {
        return Ok(());
    }
    let (reading, query) = (Arc::clone(node), Arc::clone(query));
    let buckets = tokio::task::spawn_blocking(move || UsagePage::exact_buckets(&reading, &query));
    node.refresh_exact(&buckets.await.map_err(|_| NoLeader)?).await
}
