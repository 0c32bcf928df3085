//! `POST /v1/diff`: previews a reload with the file in the request.
//!
//! The request brings its lists and tables, so that the admin token gives no access to the disk.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use config::diff::Baseline;
use config::{Bundle, Config};
use serde::Deserialize;
use tokio::runtime::Handle;

use super::check::{JsonObject, parse_json};
use super::problem::ProblemDetails;
use super::routes::{read_body_within, refuse_invalid};
use crate::host::credentials::{secret_file, secret_in};
use crate::node::Node;
use crate::node::reloads::{Rehearsal, ReloadError};
use crate::report::diff::{DiffJson, REQUEST_BYTES_MAX};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DiffBody {
    toml: String,
    #[serde(default)]
    files: BTreeMap<PathBuf, String>,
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
