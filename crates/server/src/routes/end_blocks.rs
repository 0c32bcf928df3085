//! `POST /v1/keys/end-blocks`: the operator command for all blocked keys of a limit.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Request as HttpRequest, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use limiter::OperationError;
use serde::{Deserialize, Serialize};
use serving::listener::http::check::{JsonObject, parse_json};
use serving::listener::http::problem::ProblemDetails;
use serving::listener::http::routes;
use serving::node::{Node, OperateError};

use super::operations::status_of;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EndBlocksBody {
    limit_name: String,
}

#[derive(Serialize)]
struct EndedBlocks {
    changed: usize,
    remaining: usize,
}

pub(super) async fn end_blocks(State(node): State<Arc<Node>>, request: HttpRequest) -> Response {
    let body = match routes::read_body(&node, request).await {
        Ok(body) => body,
        Err(problem) => return (*problem).into_response(),
    };
    let limit = match parse_json(&body) {
        Ok(JsonObject(EndBlocksBody { limit_name })) => limit_name,
        Err(error) => return routes::refuse_invalid(&node, error),
    };
    let search = tokio::task::spawn_blocking({
        let node = Arc::clone(&node);
        let limit = limit.clone();
        move || node.blocked_keys(&limit)
    });
    let keys = match search.await {
        Ok(Ok(keys)) => keys,
        Ok(Err(error)) => return refuse(&limit, &error.into()),
        Err(_) => return StatusCode::SERVICE_UNAVAILABLE.into_response(),
    };
    let found = keys.len();
    match node.end_blocks(&limit, keys).await {
        Ok(changed) => Json(EndedBlocks { changed, remaining: found - changed }).into_response(),
        Err(error) => refuse(&limit, &error),
    }
}

fn refuse(limit: &str, error: &OperateError) -> Response {
    let status = match error {
        OperateError::Refused(error) => status_of(error),
        OperateError::NoLeader(_) => StatusCode::GATEWAY_TIMEOUT,
    };
    let detail = match error {
        OperateError::Refused(OperationError::NoLimit) => {
            format!("there is no limit `{}`; `rlnode status` lists them", limit.escape_debug())
        }
        _ => error.to_string(),
    };
    ProblemDetails::new(status, detail).into_response()
}
