//! The views of the whole fleet: `/v1/fleet`, `/v1/top`, `/v1/denials` and the live page.

use std::sync::Arc;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{StatusCode, header};
use axum::middleware::from_fn_with_state;
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use limiter::internals::TOP_MINUTES_MAX;
use serde::Deserialize;
use serving::host::random;
use serving::listener::http::check::InvalidHttpRequest;
use serving::listener::http::guard::{HttpClient, require_operator};
use serving::listener::http::problem::ProblemDetails;
use serving::listener::http::routes::refuse_invalid;
use serving::node::Node;

use super::denials::denials;
use crate::report::fleet::FleetJson;
use crate::report::query::{RankedBy, TopOptions};
use crate::report::top::{TOP_COUNT_MAX, TopJson};

pub(super) fn router(node: &Arc<Node>) -> Router<Arc<Node>> {
    let require_operator = from_fn_with_state(Arc::clone(node), require_operator);
    Router::new()
        .route("/", get(page))
        .route("/v1/fleet", get(fleet))
        .route("/v1/denials", post(denials).route_layer(require_operator.clone()))
        .route("/v1/top", get(top).route_layer(require_operator))
}

async fn fleet(
    State(node): State<Arc<Node>>,
    Extension(client): Extension<HttpClient>,
) -> Json<FleetJson> {
    Json(FleetJson::of(&node, client.audience()).await)
}

#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
struct TopQuery {
    limit: Option<String>,
    minutes: u8,
    count: u8,
    by: RankedBy,
    show_keys: bool,
}

impl Default for TopQuery {
    fn default() -> Self {
        Self {
            limit: None,
            minutes: TOP_MINUTES_MAX,
            count: 10,
            by: RankedBy::Checks,
            show_keys: false,
        }
    }
}

async fn top(
    State(node): State<Arc<Node>>,
    query: Result<Query<TopQuery>, QueryRejection>,
) -> Response {
    let is_valid = |it: &Query<TopQuery>| {
        (1..=TOP_MINUTES_MAX).contains(&it.minutes) && (1..=TOP_COUNT_MAX).contains(&it.count)
    };
    let Some(Query(TopQuery { limit, minutes, count, by, show_keys })) =
        query.ok().filter(is_valid)
    else {
        let message = format!(
            "the query may have `limit` (a name), `minutes` (1 to {TOP_MINUTES_MAX}), `count` \
             (1 to {TOP_COUNT_MAX}), `by` (`checks` or `units`) and `show_keys` (`true`), each once"
        );
        return refuse_invalid(&node, InvalidHttpRequest::new(message));
    };
    let is_known = limit.as_ref().is_none_or(|name| {
        name.is_empty() || node.limiter().plan().rules().iter().any(|it| it.limit_name() == name)
    });
    if !is_known {
        let detail = "the node has no such limit; name a limit, without its override";
        return ProblemDetails::new(StatusCode::NOT_FOUND, detail).into_response();
    }
    Json(TopJson::of_fleet(&node, TopOptions { minutes, limit, by }, count, show_keys).await)
        .into_response()
}

/// Serves the page as one document. The browser runs only the script and the styles that have this
/// response's nonce, and the script can reach only this node.
async fn page(State(node): State<Arc<Node>>) -> Response {
    const STYLES: &str = include_str!("page/page.css");
    const SCRIPT: &str = concat!(
        include_str!("page/chart.js"),
        include_str!("page/denials.js"),
        include_str!("page/page.js")
    );

    if !node.settings().has_page {
        let detail = "the live page is turned off by `page = false`";
        return ProblemDetails::new(StatusCode::NOT_FOUND, detail).into_response();
    }
    let Ok(nonce) = random::bytes() else { return StatusCode::SERVICE_UNAVAILABLE.into_response() };
    let nonce = format!("{:032x}", u128::from_le_bytes(nonce));
    let document = include_str!("page/page.html")
        .replacen("<!-- styles -->", &format!("<style nonce=\"{nonce}\">\n{STYLES}</style>"), 1)
        .replacen(
            "<!-- script -->",
            &format!("<script type=\"module\" nonce=\"{nonce}\">\n{SCRIPT}</script>"),
            1,
        );
    let policy = format!(
        "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; \
         connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; \
         frame-ancestors 'none'"
    );
    ([(header::CONTENT_SECURITY_POLICY, policy)], Html(document)).into_response()
}
