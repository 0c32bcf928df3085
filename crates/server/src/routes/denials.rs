//! `POST /v1/denials`: a caller's denials of the last week. The router admits only operators. The
//! key travels in the body, where no access log sees it.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use serving::listener::http::check::{InvalidHttpRequest, JsonObject, parse_json};
use serving::listener::http::routes::{read_body, refuse_invalid};
use serving::node::Node;

use crate::report::denial_search::DenialSearch;
use crate::report::denials::DenialsJson;

pub(super) async fn denials(State(node): State<Arc<Node>>, request: Request) -> Response {
    let body = match read_body(&node, request).await {
        Ok(body) => body,
        Err(problem) => return (*problem).into_response(),
    };
    let mut search: DenialSearch = match parse_json(&body) {
        Ok(JsonObject(search)) => search,
        Err(error) => return refuse_invalid(&node, error),
    };
    search.unmask(&node).await;
    match DenialsJson::of_fleet(&node, search).await {
        Ok(denials) => Json(denials).into_response(),
        Err(error) => refuse_invalid(&node, InvalidHttpRequest::new(error.to_string())),
    }
}
