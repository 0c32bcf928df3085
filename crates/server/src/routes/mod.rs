//! The HTTP routes of reports, operator commands and the live page. The listener, and the routes of
//! checks and reservations, are in the crate `serving`.

mod denials;
mod diff;
mod end_blocks;
mod fleet;
mod operations;
mod usage;

use std::fmt::Display;
use std::sync::Arc;

use axum::extract::{Path, RawQuery, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use limiter::Replaced;
use member::ForgetFailure;
use serde::Serialize;
use serving::listener::http::check::{JsonObject, parse_json};
use serving::listener::http::guard::{self, HttpClient};
use serving::listener::http::parse_why;
use serving::listener::http::problem::ProblemDetails;
use serving::listener::http::routes::{
    LOG_TARGET, read_body, readyz, refuse_invalid, refuse_undecided,
};
use serving::node::Node;
use serving::node::labels::{ListenerFault, ListenerKind};
use serving::node::reloads::Reloaded;

use crate::report::exact::voter_readiness;
use crate::report::metrics;
use crate::report::status::NodeStatusJson;
use crate::report::why::WhyJson;

pub(crate) fn router(node: &Arc<Node>) -> Router<Arc<Node>> {
    let require_operator = from_fn_with_state(Arc::clone(node), guard::require_operator);
    Router::new()
        .route("/v1/nodes/{name}/forget", post(forget).route_layer(require_operator.clone()))
        .route("/v1/restart", post(restart).route_layer(require_operator.clone()))
        .route("/v1/diff", post(diff::preview).route_layer(require_operator.clone()))
        .route("/v1/reload", post(reload).route_layer(require_operator))
        .merge(operations::router(node))
        .merge(fleet::router(node))
        .route("/v1/status", get(status))
        .route("/v1/why", get(why).post(why_forwarded))
        .route("/v1/openapi.json", get(openapi))
        .route("/voterz", get(voterz))
        .route("/metrics", get(show_metrics))
}

async fn status(
    State(node): State<Arc<Node>>,
    Extension(client): Extension<HttpClient>,
) -> Json<NodeStatusJson> {
    Json(NodeStatusJson::of(&node, client.audience()).await)
}

/// Serves the OpenAPI description of this listener.
async fn openapi() -> Response {
    // This is a link to `docs/openapi.json`, so that the packaged crate contains the file.
    const TEXT: &str = include_str!("../../openapi.json");
    ([(header::CONTENT_TYPE, "application/json")], TEXT).into_response()
}

/// Explains the decision that a request would get, without counting or changing anything.
async fn why(
    State(node): State<Arc<Node>>,
    Extension(client): Extension<HttpClient>,
    RawQuery(query): RawQuery,
) -> Response {
    let check = match parse_why(query.as_deref().unwrap_or_default()) {
        Ok(check) => check.with_paths(node.settings().paths),
        Err(error) => return refuse_invalid(&node, error),
    };
    match WhyJson::of(&node, &check.to_request(), client.audience()).await {
        Ok(why) => Json(why).into_response(),
        Err(error) => {
            node.counters().count_fault(ListenerKind::Http, ListenerFault::BadCheck);
            refuse_undecided(error.into())
        }
    }
}

/// Like [`why`], for a request that a gateway would forward.
async fn why_forwarded(
    State(node): State<Arc<Node>>,
    Extension(client): Extension<HttpClient>,
    request: Request,
) -> Response {
    let body = match read_body(&node, request).await {
        Ok(body) => body,
        Err(problem) => return (*problem).into_response(),
    };
    match parse_json(&body) {
        Ok(JsonObject(sent)) => {
            Json(WhyJson::of_forwarded(&node, &sent, client.audience()).await).into_response()
        }
        Err(error) => refuse_invalid(&node, error),
    }
}

/// Removes a member that will not return from the cluster.
async fn forget(State(node): State<Arc<Node>>, Path(name): Path<String>) -> Response {
    #[derive(Serialize)]
    struct Forgotten {
        forgotten: String,
        members: usize,
    }

    let refuse = |status, why: &dyn Display| {
        ProblemDetails::new(status, format!("`{}`: {why}", name.escape_debug())).into_response()
    };
    let Some(member) = node.member() else {
        return refuse(StatusCode::CONFLICT, &"this node is in no cluster");
    };
    if let Err(error) = member.forget(&name).await {
        let is_unknown = error == ForgetFailure::Refused(cluster::ForgetError::Unknown);
        return refuse(
            if is_unknown { StatusCode::NOT_FOUND } else { StatusCode::CONFLICT },
            &error,
        );
    }
    let members = member.status_now().await.cluster.members;
    tracing::warn!(target: LOG_TARGET, name, members, "member removed by an operator");
    Json(Forgotten { forgotten: name, members }).into_response()
}

/// Reloads the configuration file.
async fn reload(State(node): State<Arc<Node>>) -> Response {
    #[derive(Serialize)]
    struct Done {
        kept: usize,
        changed: usize,
        added: usize,
        removed: usize,
        also_changed: Vec<String>,
        needs_restart: Vec<String>,
        not_renewed: Vec<String>,
        warnings: Vec<String>,
    }

    match node.reloads().request().await {
        Ok(Reloaded { limits, also_changed, needs_restart, not_renewed, warnings }) => {
            let Replaced { kept, changed, added, removed, .. } = limits;
            Json(Done {
                kept,
                changed,
                added,
                removed,
                also_changed,
                needs_restart,
                not_renewed,
                warnings,
            })
            .into_response()
        }
        Err(error) => ProblemDetails::new(StatusCode::CONFLICT, error.whole_text()).into_response(),
    }
}

/// Replaces the process without a gap. The response leaves just before the switch.
async fn restart(State(node): State<Arc<Node>>) -> Response {
    match node.restarts().request().await {
        Ok(process) => Json(serde_json::json!({ "process": process })).into_response(),
        Err(error) => ProblemDetails::new(StatusCode::CONFLICT, error).into_response(),
    }
}

async fn voterz(State(node): State<Arc<Node>>) -> (StatusCode, String) {
    match voter_readiness(&node) {
        Ok(()) => readyz(State(node)).await,
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")),
    }
}

async fn show_metrics(State(node): State<Arc<Node>>, headers: HeaderMap) -> Response {
    let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    let format = metrics::MetricsFormat::accepted_by(accept.unwrap_or_default());
    let member = node.member_report().await;
    let text = metrics::encode(&node, member, format);
    ([(header::CONTENT_TYPE, format.content_type())], text).into_response()
}

#[cfg(test)]
mod documented;
#[cfg(test)]
mod tests;
