//! `POST /v1/diff`: previews a reload with the file in the request.
//!
//! The request brings its lists and tables, so that the admin token gives no access to the disk.

use std::path::PathBuf;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use compact::SortedMap;
use config::diff::Baseline;
use config::{Bundle, Config};
use serde::Deserialize;
use serving::host::credentials::{secret_file, secret_in};
use serving::listener::http::check::{JsonObject, parse_json};
use serving::listener::http::problem::ProblemDetails;
use serving::listener::http::routes::{read_body_within, refuse_invalid};
use serving::node::Node;
use serving::node::reloads::{Rehearsal, ReloadError};
use tokio::runtime::Handle;

use crate::report::diff::{DiffJson, REQUEST_BYTES_MAX};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DiffBody {
    toml: String,
    #[serde(default)]
    files: SortedMap<PathBuf, String>,
    #[serde(default)]
    show_keys: bool,
}

pub(super) async fn preview(State(node): State<Arc<Node>>, request: Request) -> Response {
    let turn = Arc::clone(&node.reloads().previewing).lock_owned().await;
    let remedy = "compare two files with `rlnode diff OLD NEW`";
    let body = match read_body_within(&node, request, REQUEST_BYTES_MAX, remedy).await {
        Ok(body) => body,
        Err(problem) => return (*problem).into_response(),
    };
    // A large file would block the checks of a worker thread.
    let task = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        answer(&node, &body)
    });
    task.await.unwrap_or_else(|_| refuse(&ReloadError::Stopping))
}

fn answer(node: &Node, body: &[u8]) -> Response {
    let DiffBody { toml, files, show_keys } = match parse_json(body) {
        Ok(JsonObject(body)) => body,
        Err(error) => return refuse_invalid(node, error),
    };
    match &Handle::current().block_on(node.reloads().rehearse(Bundle { text: toml, files })) {
        Ok(Rehearsal { new, plan, live, active, started }) => {
            let has_other_secret = names_other_secret(node, new);
            let old = Baseline { plan, live, active, started, has_other_secret };
            Json(DiffJson::between(old, new, show_keys)).into_response()
        }
        Err(error) => refuse(error),
    }
}

/// An unusable file does not count, because a reload would keep the node's credentials.
fn names_other_secret(node: &Node, new: &Config) -> bool {
    let Some(member) = node.member() else { return false };
    let Some(secret) = secret_file(new).and_then(secret_in) else { return false };
    secret != *member.credentials().secret()
}

fn refuse(error: &ReloadError) -> Response {
    ProblemDetails::new(StatusCode::CONFLICT, error.to_string()).into_response()
}
