//! The HTTP routes and their handlers.

use std::fmt::Display;
use std::future::poll_fn;
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Bytes, HttpBody};
use axum::extract::{Path, RawQuery, Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::{from_fn_with_state, map_response_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get, post};
use axum::{Extension, Json, Router};
use futures_util::future::join_all;
use limiter::{Decision, Replaced};
use member::ForgetFailure;
use serde::Serialize;

use super::check::{
    CHECKS_MAX, CheckBody, InvalidHttpRequest, JsonObject, ParsedCheck, parse_body, parse_json,
};
use super::forwarded::parse_why;
use super::guard::{self, HttpClient};
use super::problem::ProblemDetails;
use super::{diff, fleet, hang_up, operations, reservations};
use crate::host::log::Throttle;
use crate::listener::timed;
use crate::node::labels::{ListenerFault, ListenerKind};
use crate::node::reloads::Reloaded;
use crate::node::{Node, NodeReadiness, Submission, Undecided};
use crate::report::decision::DecisionJson;
use crate::report::exact::voter_readiness;
use crate::report::metrics;
use crate::report::status::NodeStatusJson;
use crate::report::why::WhyJson;

pub(super) const LOG_TARGET: &str = "rlnode::endpoint::http::routes";

/// The longest body, in bytes: the size of the longest frame, rounded up.
const BODY_BYTES_MAX: usize = 64 * 1024;
/// Most decisions without details take fewer bytes as JSON.
const DECISION_BYTES: usize = 256;
/// A body must be complete this long after its header.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

const _: () = assert!(CHECKS_MAX <= BODY_BYTES_MAX / r#"{"key":"k"},"#.len());

pub(super) fn router(node: Arc<Node>) -> Router {
    let require_operator = from_fn_with_state(Arc::clone(&node), guard::require_operator);
    Router::new()
        .route("/v1/nodes/{name}/forget", post(forget).route_layer(require_operator.clone()))
        .route("/v1/restart", post(restart).route_layer(require_operator.clone()))
        .route("/v1/diff", post(diff::preview).route_layer(require_operator.clone()))
        .route("/v1/reload", post(reload).route_layer(require_operator))
        .merge(operations::router(&node))
        .merge(reservations::router())
        .merge(fleet::router(&node))
        // `service.rs` answers these three. HEAD is refused too, because it would charge the check.
        .route("/v1/check", any(|| refuse_all_but("POST")))
        .route("/v1/auth", any(|| refuse_all_but("GET")))
        .route("/v1/request", any(|| refuse_all_but("GET")))
        .route("/v1/status", get(status))
        .route("/v1/why", get(why).post(why_forwarded))
        .route("/v1/openapi.json", get(openapi))
        .route("/livez", get(livez))
        .route("/readyz", get(readyz))
        .route("/voterz", get(voterz))
        .route("/metrics", get(show_metrics))
        .fallback(refuse_path)
        .method_not_allowed_fallback(refuse_method)
        .layer(map_response_with_state(Arc::clone(&node), with_common_headers))
        .with_state(node)
}

/// Forbids caching of every response, and closes the connection while the node stops.
pub(super) fn add_common_headers(node: &Node, headers: &mut HeaderMap) {
    headers.insert(header::CACHE_CONTROL, const { HeaderValue::from_static("no-store") });
    if node.readiness() == NodeReadiness::Stopping {
        headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
}

async fn with_common_headers(State(node): State<Arc<Node>>, mut response: Response) -> Response {
    add_common_headers(&node, response.headers_mut());
    response
}

#[derive(Serialize)]
#[serde(untagged)]
enum BatchElementJson<'d> {
    Decision(DecisionJson<'d>),
    Error { error: String },
}

pub(super) async fn check(
    node: &Node,
    client: &HttpClient,
    request: Request<impl HttpBody<Data = Bytes>>,
) -> Response {
    let body = match read_body(node, request).await {
        Ok(body) => body,
        Err(problem) => return (*problem).into_response(),
    };
    measured(node, async |now_ns| match parse_body(&body) {
        Ok(CheckBody::One(check)) => match client.admit(node, check.op) {
            Ok(()) => answer_one(node, now_ns, &check).await,
            Err(refusal) => guard::to_response(refusal),
        },
        Ok(CheckBody::Many(checks)) => answer_many(node, now_ns, client, checks).await,
        Err(error) => refuse_invalid(node, error),
    })
    .await
}

async fn answer_one(node: &Node, now_ns: u64, check: &ParsedCheck) -> Response {
    match await_decision(node, submit(node, now_ns, check, node.wait_needed())).await {
        (at_ns, Ok(decision)) => {
            // `Json` would grow a smaller buffer, and write to it through two adapters.
            let mut body = Vec::with_capacity(DECISION_BYTES);
            let json = DecisionJson::new(&decision, check.details, node.clock(), at_ns);
            serde_json::to_writer(&mut body, &json).expect("a decision has only text keys");
            let mut response = Response::new(body.into());
            let content_type = const { HeaderValue::from_static("application/json") };
            response.headers_mut().insert(header::CONTENT_TYPE, content_type);
            response
        }
        (_, Err(undecided)) => refuse_undecided(undecided),
    }
}

async fn answer_many(
    node: &Node,
    now_ns: u64,
    client: &HttpClient,
    mut checks: Vec<ParsedCheck>,
) -> Response {
    #[derive(Serialize)]
    struct Batch<'d> {
        decisions: Vec<BatchElementJson<'d>>,
    }

    let mut refusals = Vec::new();
    let mut positions = 0..;
    checks.retain(|check| {
        let position = positions.next().expect("the range has no end");
        client.admit(node, check.op).map_err(|refusal| refusals.push((position, refusal))).is_ok()
    });
    // Submit all checks before awaiting any, so that their waits overlap.
    let submitted = submit_all(node, now_ns, &checks);
    let decided =
        join_all(submitted.into_iter().map(|submitted| await_decision(node, submitted))).await;
    if let [(_, Err(Undecided::Starting)), ..] = decided[..] {
        return refuse_undecided(Undecided::Starting);
    }
    let elements = checks.iter().zip(&decided).map(|(check, decided)| match decided {
        (at_ns, Ok(decision)) => BatchElementJson::Decision(DecisionJson::new(
            decision,
            check.details,
            node.clock(),
            *at_ns,
        )),
        (_, Err(undecided)) => BatchElementJson::Error { error: undecided.to_string() },
    });
    let mut decisions: Vec<_> = elements.collect();
    for (position, refusal) in refusals {
        decisions.insert(position, BatchElementJson::Error { error: refusal.to_string() });
    }
    Json(Batch { decisions }).into_response()
}

pub(super) type SubmittedAt<'n> = (u64, Result<Submission<'n, Decision<'n>>, Undecided>);

/// Submits `check`, which may wait for `default_wait` unless it sets its own `max_wait_ms`.
pub(super) fn submit<'n>(
    node: &'n Node,
    now_ns: u64,
    check: &ParsedCheck,
    default_wait: Duration,
) -> SubmittedAt<'n> {
    let max_wait = Some(check.max_wait_or(default_wait));
    (now_ns, node.submit(now_ns, &check.to_request(), ListenerKind::Http, max_wait))
}

fn submit_all<'n>(node: &'n Node, now_ns: u64, checks: &[ParsedCheck]) -> Vec<SubmittedAt<'n>> {
    let requests: Vec<_> = checks.iter().map(ParsedCheck::to_request).collect();
    let needed = node.wait_needed();
    let max_wait = |index: usize| Some(checks[index].max_wait_or(needed));
    let mut all = Vec::with_capacity(checks.len());
    node.submit_batch(now_ns, &requests, ListenerKind::Http, max_wait, |_, submitted| {
        all.push((now_ns, submitted.map(Submission::cloned)));
        ControlFlow::Continue(())
    });
    all
}

/// Waits for the decision if it is deferred, and returns it with the time at which it was made.
pub(super) async fn await_decision<'n>(
    node: &'n Node,
    (submitted_ns, submitted): SubmittedAt<'n>,
) -> (u64, Result<Decision<'n>, Undecided>) {
    match submitted {
        Ok(Submission::Decided(decision)) => (submitted_ns, Ok(decision)),
        Ok(Submission::Deferred(deferred)) => {
            let decision = deferred.await;
            (node.clock().now_ns(), Ok(decision))
        }
        Err(undecided) => (submitted_ns, Err(undecided)),
    }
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
    const TEXT: &str = include_str!("../../../openapi.json");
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
        Err(error) => ProblemDetails::new(StatusCode::CONFLICT, error.to_string()).into_response(),
    }
}

/// Replaces the process without a gap. The response leaves just before the switch.
async fn restart(State(node): State<Arc<Node>>) -> Response {
    match node.restarts().request().await {
        Ok(process) => Json(serde_json::json!({ "process": process })).into_response(),
        Err(error) => ProblemDetails::new(StatusCode::CONFLICT, error).into_response(),
    }
}

async fn livez() -> &'static str {
    "alive\n"
}

async fn readyz(State(node): State<Arc<Node>>) -> (StatusCode, String) {
    let readiness = node.readiness();
    let status = match readiness {
        NodeReadiness::Ready => StatusCode::OK,
        NodeReadiness::Starting | NodeReadiness::Stopping => StatusCode::SERVICE_UNAVAILABLE,
    };
    (status, format!("{}\n", readiness.as_str()))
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

async fn refuse_path() -> Response {
    ProblemDetails::new(
        StatusCode::NOT_FOUND,
        "unknown path; use POST /v1/check, POST /v1/reserve, POST /v1/commit, POST /v1/release, \
         POST /v1/renew, GET /v1/request, GET /v1/auth, GET /v1/status, GET /v1/fleet, GET /v1/top, \
         GET /v1/why, GET /v1/openapi.json, GET /livez, GET /readyz, GET /metrics, POST /v1/reload, \
         POST /v1/nodes/NAME/forget or the operator commands below /v1/keys",
    )
    .into_response()
}

async fn refuse_method() -> Response {
    ProblemDetails::new(
        StatusCode::METHOD_NOT_ALLOWED,
        "the header `Allow` names the method to use",
    )
    .into_response()
}

async fn refuse_all_but(method: &'static str) -> Response {
    ([(header::ALLOW, method)], refuse_method().await).into_response()
}

/// Reads the whole body, within [`BODY_BYTES_MAX`] and [`BODY_TIMEOUT`].
pub(super) async fn read_body(
    node: &Node,
    request: Request<impl HttpBody<Data = Bytes>>,
) -> Result<Vec<u8>, Box<ProblemDetails<'static>>> {
    read_body_within(node, request, BODY_BYTES_MAX, "send fewer checks at once").await
}

/// Like [`read_body`], with another bound and the `remedy` for a longer body.
pub(super) async fn read_body_within(
    node: &Node,
    request: Request<impl HttpBody<Data = Bytes>>,
    bytes_max: usize,
    remedy: &str,
) -> Result<Vec<u8>, Box<ProblemDetails<'static>>> {
    let fail = |fault, status, detail: &str| {
        node.counters().count_fault(ListenerKind::Http, fault);
        Err(Box::new(ProblemDetails::new(status, detail)))
    };
    let mut body = pin!(request.into_body());
    let read = async {
        let mut bytes = Vec::new();
        while let Some(frame) = poll_fn(|cx| body.as_mut().poll_frame(cx)).await {
            let Ok(frame) = frame else {
                let detail = "the body is incomplete";
                return fail(ListenerFault::Malformed, StatusCode::BAD_REQUEST, detail);
            };
            bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
            if bytes.len() > bytes_max {
                let detail = &format!("the body is longer than {bytes_max} bytes; {remedy}");
                return fail(ListenerFault::TooLarge, StatusCode::PAYLOAD_TOO_LARGE, detail);
            }
        }
        Ok(bytes)
    };
    tokio::time::timeout(BODY_TIMEOUT, read).await.unwrap_or_else(|_| {
        let detail = "the body was not complete in 30 seconds";
        fail(ListenerFault::Timeout, StatusCode::REQUEST_TIMEOUT, detail)
    })
}

/// Logs a refused request, at most once per minute.
pub(super) fn warn_of_refusal(node: &Node, why: impl Display) {
    static THROTTLE: Throttle = Throttle::new();
    if let Some(held_back) = THROTTLE.pass(node.clock().now_ns()) {
        // A key with an unescaped `&` ends as the name of an unknown parameter.
        let why = why.to_string();
        let name = why.split_once("unknown parameter `").and_then(|it| it.1.split('`').next());
        let name = name.filter(|_| !node.settings().show_keys).unwrap_or_default();
        let why = config::hide_secrets(&why, |word| name.contains(word));
        tracing::warn!(
            target: LOG_TARGET,
            held_back,
            "an HTTP request was refused; a gateway that fails open did not limit it: \
             {why}"
        );
    }
}

pub(super) fn refuse_invalid(node: &Node, error: InvalidHttpRequest) -> Response {
    let fault =
        if error.is_too_many { ListenerFault::TooManyChecks } else { ListenerFault::Malformed };
    node.counters().count_fault(ListenerKind::Http, fault);
    ProblemDetails::new(StatusCode::BAD_REQUEST, error.message).into_response()
}

/// A starting node responds with 503, so that clients treat it like a node that is down.
pub(super) fn refuse_undecided(undecided: Undecided) -> Response {
    let status = match undecided {
        Undecided::Request(_) => StatusCode::BAD_REQUEST,
        Undecided::Starting => StatusCode::SERVICE_UNAVAILABLE,
    };
    ProblemDetails::new(status, undecided.to_string()).into_response()
}

/// Counts a request and runs `answer` with the current time. Records the duration for a sample of
/// the requests.
pub(super) async fn measured(node: &Node, answer: impl AsyncFnOnce(u64) -> Response) -> Response {
    let is_sampled = node.counters().count_frame(ListenerKind::Http);
    let now_ns = node.clock().now_ns();
    let answer = pin!(answer(now_ns));
    timed(node, ListenerKind::Http, is_sampled.then_some(now_ns), hang_up::or_cancel(answer)).await
}

#[cfg(test)]
mod tests {
    use axum::body::{Body, to_bytes};
    use axum::http::{Method, Request as HttpRequest};
    use serde_json::{Value, json};
    use tower::ServiceExt;

    use super::super::HttpService;
    use super::*;
    use crate::node::scripted::Scripted;

    struct Answer {
        status: StatusCode,
        headers: HeaderMap,
        body: String,
    }

    impl Answer {
        fn json(&self) -> Value {
            serde_json::from_str(&self.body).expect(&self.body)
        }

        fn header(&self, name: &str) -> Option<&str> {
            self.headers.get(name).map(|value| value.to_str().expect("text"))
        }
    }

    async fn send(node: &Arc<Node>, method: Method, path: &str, body: impl Into<Body>) -> Answer {
        let request = HttpRequest::builder().method(method).uri(path).header("host", "x");
        let service = HttpService::new(Arc::clone(node));
        let response = service.answer(request.body(body.into()).expect("a request")).await;
        let (parts, body) = response.into_parts();
        let bytes = to_bytes(body, usize::MAX).await.expect("a body");
        let body = String::from_utf8(bytes.to_vec()).expect("text");
        Answer { status: parts.status, headers: parts.headers, body }
    }

    async fn get_of(node: &Arc<Node>, path: &str) -> Answer {
        send(node, Method::GET, path, Body::empty()).await
    }

    #[tokio::test]
    async fn allowed_and_denied_checks_both_get_200() {
        let node = Node::with_burst(1);
        let body = r#"{"endpoint":"GET /","key":"alice"}"#;
        let allowed = send(&node, Method::POST, "/v1/check", body).await;
        assert_eq!(
            (allowed.status, allowed.json()["allowed"].as_bool()),
            (StatusCode::OK, Some(true))
        );
        let denied = send(&node, Method::POST, "/v1/check", body).await;
        assert_eq!(denied.status, StatusCode::OK);
        let json = denied.json();
        assert_eq!(json["allowed"], false);
        assert_eq!(json["limit_name"], "per-key");
        assert_eq!(json["limit"], 1);
        assert_eq!(json["remaining"], 0);
        assert_eq!(json["reason"], "limit");
        assert_eq!(json["freshness"], "alone");
        let retry_after_ms = json["retry_after_ms"].as_u64().expect("a wait");
        assert!((3_590_000..=3_600_000).contains(&retry_after_ms), "{retry_after_ms}");
        assert!(json.get("details").is_none());
    }

    #[tokio::test]
    async fn a_batch_is_answered_in_order_and_one_bad_check_stops_no_other() {
        let node = Node::with_burst(1);
        let body = r#"{"checks":[{"key":"a"},{"key":""},{"key":"a","details":true}]}"#;
        let answer = send(&node, Method::POST, "/v1/check", body).await;
        let decisions = answer.json()["decisions"].clone();
        assert_eq!(decisions[0]["allowed"], true);
        assert!(decisions[1]["error"].as_str().is_some_and(|error| error.contains("empty")));
        assert_eq!(decisions[2]["allowed"], false);
        assert_eq!(decisions[2]["details"][0]["limit_name"], "per-key");
        assert_eq!(node.counters().frames(ListenerKind::Http), 1);
    }

    #[tokio::test]
    async fn why_predicts_the_decision_and_changes_nothing() {
        let node = Node::with_burst(2);
        node.set_readiness(NodeReadiness::Ready);
        let check = async || send(&node, Method::POST, "/v1/check", r#"{"key":"alice"}"#).await;
        check().await;
        let before = (node.limiter().counts(), node.limiter().usage());
        // The questions count as requests of their caller, and as nothing else.
        let metrics = async || {
            let text = get_of(&node, "/metrics").await.body;
            text.lines().filter(|it| !it.starts_with("rlnode_caller_requests")).collect::<String>()
        };
        let metrics_before = metrics().await;
        for key in ["alice", "bob"] {
            let explained = get_of(&node, &format!("/v1/why?endpoint=GET%20/&key={key}")).await;
            assert_eq!(explained.status, StatusCode::OK, "{}", explained.body);
            let applied = &explained.json()["limits"][0]["applied"];
            let level = if key == "alice" { 1 } else { 2 };
            assert_eq!(applied["bucket"]["level"], level, "{applied}");
            assert_eq!(applied["bucket"]["has_entry"], key == "alice");
            assert_eq!(explained.json()["next"]["allowed"], true);
        }
        assert_eq!((node.limiter().counts(), node.limiter().usage()), before);
        assert_eq!(metrics().await, metrics_before);
        check().await;
        let explained = get_of(&node, "/v1/why?key=alice").await.json();
        assert_eq!(
            (&explained["next"]["allowed"], &explained["next"]["reason"]),
            (&json!(false), &json!("limit"))
        );
        // The check comes a moment later, so its wait cannot exceed the predicted one.
        let waits_ms = |json: &Value| json["retry_after_ms"].as_u64().expect("a wait");
        let (submitted, explained) =
            (waits_ms(&check().await.json()), waits_ms(&explained["next"]));
        assert!(submitted > 0 && submitted <= explained, "{submitted} and {explained}");
    }

    #[tokio::test]
    async fn why_parses_the_gateway_query_and_explains_errors() {
        let node = Node::with_burst(1);
        node.set_readiness(NodeReadiness::Ready);
        for (query, want) in [
            ("", "there is no key"),
            ("key=", "the key is empty"),
            ("key=a&deny=403", "leave them out"),
            ("key=a&max_wait_ms=5", "leave them out"),
            ("key=a&kee=b", "unknown parameter `kee`"),
        ] {
            let answer = get_of(&node, &format!("/v1/why?{query}")).await;
            assert_eq!(answer.status, StatusCode::BAD_REQUEST, "{query}");
            assert!(answer.body.contains(want), "{query}: {}", answer.body);
        }
        let costly = get_of(&node, "/v1/why?key=a&cost=2").await.json();
        assert_eq!(costly["next"]["retry_after_ms"], Value::Null);
        assert_eq!(costly["limits"][0]["applied"]["cost"], 2);
    }

    #[tokio::test]
    async fn why_reports_deferred_checks_and_peers() {
        let (node, peer) = Scripted::node(10);
        let request = limiter::Request::check(b"GET /", b"alice");
        let now_ns = node.clock().now_ns();
        for _ in 0..5 {
            let _ = node.decide(now_ns, &request, ListenerKind::Udp);
        }
        let deferred = node.submit(now_ns, &request, ListenerKind::Udp, None);
        let Ok(Submission::Deferred(deferred)) = deferred else {
            panic!("the check must be deferred")
        };
        let explained = get_of(&node, "/v1/why?endpoint=GET%20/&key=alice").await.json();
        let bucket = &explained["limits"][0]["applied"]["bucket"];
        // The deferred check has reserved its unit, but no peer knows of that yet.
        let names = ["held", "reserved", "allowance", "in_flight", "remaining"];
        assert_eq!(names.map(|name| &bucket[name]), [1, 1, 5, 5, 5], "{bucket}");
        assert_eq!(
            (&explained["next"]["reason"], &explained["next"]["may_wait"]),
            (&json!("share"), &json!(true))
        );
        assert_eq!(explained["cluster"]["peers"][0]["unacknowledged"], 1);
        drop(deferred);
        let explained = get_of(&node, "/v1/why?endpoint=GET%20/&key=alice").await.json();
        assert_eq!(explained["limits"][0]["applied"]["bucket"]["held"], 0);
        peer.set_ready(false);
        let explained = get_of(&node, "/v1/why?key=alice").await.json();
        assert_eq!(
            (&explained["next"], &explained["readiness"]),
            (&Value::Null, &json!("starting"))
        );
    }

    #[tokio::test]
    async fn a_bad_body_is_answered_with_a_problem_and_charges_nothing() {
        let node = Node::with_burst(1);
        for body in ["", "{", r#"{"key":"a","cost":-1}"#, r#"{"key":""}"#] {
            let answer = send(&node, Method::POST, "/v1/check", body).await;
            assert_eq!(answer.status, StatusCode::BAD_REQUEST, "{body}");
            assert_eq!(answer.header("content-type"), Some("application/problem+json"));
            assert_eq!(answer.json()["status"], 400);
        }
        assert_eq!(node.counters().faults(ListenerKind::Http, ListenerFault::Malformed), 3);
        assert_eq!(node.limiter().counts().rules[0].units, 0);
    }

    #[tokio::test]
    async fn a_body_that_is_too_long_is_refused() {
        let node = Node::with_burst(1);
        let body = format!(r#"{{"key":"a"{}}}"#, " ".repeat(BODY_BYTES_MAX));
        let answer = send(&node, Method::POST, "/v1/check", body).await;
        assert_eq!(answer.status, StatusCode::PAYLOAD_TOO_LARGE);
        assert_eq!(node.counters().faults(ListenerKind::Http, ListenerFault::TooLarge), 1);
    }

    #[tokio::test]
    async fn a_gateway_gets_200_then_429_with_headers() {
        let node = Node::with_burst(1);
        let allowed = get_of(&node, "/v1/auth?key=alice&endpoint=GET%20/").await;
        assert_eq!(allowed.status, StatusCode::OK);
        assert_eq!(allowed.header("x-ratelimit-limit"), Some("1"));
        assert_eq!(allowed.header("x-ratelimit-remaining"), Some("0"));
        assert_eq!(allowed.header("ratelimit"), Some("\"per-key\";r=0;t=3600"));
        assert_eq!(allowed.header("ratelimit-policy"), Some("\"per-key\";q=1;w=3600"));
        assert_eq!(allowed.header("retry-after"), None);
        assert_eq!(allowed.header("cache-control"), Some("no-store"));

        let denied = get_of(&node, "/v1/auth?key=alice").await;
        assert_eq!(denied.status, StatusCode::TOO_MANY_REQUESTS);
        assert_eq!(denied.header("retry-after"), Some("3600"));
        assert_eq!(denied.header("content-type"), Some("application/problem+json"));
        let problem = denied.json();
        assert_eq!(
            problem["type"],
            "https://iana.org/assignments/http-problem-types#quota-exceeded"
        );
        assert_eq!(problem["violated-policies"], json!(["per-key"]));
        assert_eq!(problem["status"], 429);

        let forbidden = get_of(&node, "/v1/auth?key=alice&deny=403").await;
        assert_eq!(forbidden.status, StatusCode::FORBIDDEN);
        assert_eq!(forbidden.header("retry-after"), Some("3600"));
        assert_eq!(forbidden.body, "", "a gateway would close the connection");
    }

    #[tokio::test]
    async fn a_wrong_method_gets_405_with_the_allowed_methods() {
        let node = Node::with_burst(1);
        for (method, path, allow) in [
            (Method::GET, "/v1/check", "POST"),
            (Method::POST, "/v1/auth?key=a", "GET"),
            (Method::HEAD, "/v1/auth?key=a", "GET"),
            (Method::DELETE, "/v1/status", "GET,HEAD"),
        ] {
            let answer = send(&node, method.clone(), path, Body::empty()).await;
            assert_eq!(answer.status, StatusCode::METHOD_NOT_ALLOWED, "{method} {path}");
            assert_eq!(answer.header("allow"), Some(allow), "{method} {path}");
        }
        assert_eq!(node.limiter().counts().rules[0].units, 0);
        assert_eq!(get_of(&node, "/nowhere").await.status, StatusCode::NOT_FOUND);
    }

    #[tokio::test]
    async fn readiness_follows_the_node_and_a_stop_ends_connections() {
        let node = Node::with_burst(1);
        assert_eq!(get_of(&node, "/readyz").await.status, StatusCode::SERVICE_UNAVAILABLE);
        node.set_readiness(NodeReadiness::Ready);
        let ready = get_of(&node, "/readyz").await;
        assert_eq!((ready.status, &*ready.body), (StatusCode::OK, "ready\n"));
        assert_eq!(ready.header("connection"), None);
        node.set_readiness(NodeReadiness::Stopping);
        let stopping = get_of(&node, "/readyz").await;
        assert_eq!(stopping.status, StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(stopping.header("connection"), Some("close"));
        assert_eq!(get_of(&node, "/livez").await.status, StatusCode::OK);
    }

    #[tokio::test]
    async fn status_counts_decisions_and_deserialises() {
        let node = Node::with_burst(1);
        get_of(&node, "/v1/auth?key=alice").await;
        get_of(&node, "/v1/auth?key=alice").await;
        let answer = get_of(&node, "/v1/status").await;
        let status: NodeStatusJson = serde_json::from_str(&answer.body).expect("a status");
        assert_eq!(status.limits[0].name, "per-key");
        assert_eq!((status.limits[0].allowed, status.limits[0].denied), (1, 1));
        assert_eq!(status.store.entries, 1);
        let http =
            status.listeners.iter().find(|status| status.listener == "http").expect("the listener");
        assert_eq!((http.frames, http.checks["allowed"], http.checks["denied"]), (2, 1, 1));
    }

    #[tokio::test]
    async fn metrics_come_in_the_format_that_is_accepted() {
        let node = Node::with_burst(1);
        let answer = get_of(&node, "/metrics").await;
        assert_eq!(answer.header("content-type"), Some("text/plain; version=0.0.4; charset=utf-8"));
        assert!(answer.body.contains("rlnode_unmatched_total 0"));
    }

    #[tokio::test]
    async fn deferred_checks_of_a_body_wait_together_and_others_overtake_them() {
        let (node, peer) = Scripted::node(10);
        let many = vec![json!({"key": "bob", "max_wait_ms": 1_000}); 7];
        let body = json!({ "checks": many }).to_string();
        let submitted = tokio::spawn({
            let node = Arc::clone(&node);
            async move { send(&node, Method::POST, "/v1/check", body).await }
        });
        tokio::task::yield_now().await;
        let other = send(&node, Method::POST, "/v1/check", r#"{"key":"alice"}"#).await;
        assert_eq!(other.json()["allowed"], true);
        while !submitted.is_finished() {
            peer.acknowledge();
            tokio::task::yield_now().await;
        }
        let decisions = submitted.await.expect("no panic").json()["decisions"].clone();
        let left: Vec<_> = (0..7).map(|i| decisions[i]["remaining"].as_u64()).collect();
        assert_eq!(left, (3..10).rev().map(Some).collect::<Vec<_>>(), "{decisions}");
        assert_eq!(decisions[0]["freshness"], other.json()["freshness"]);
    }

    #[tokio::test]
    async fn a_wait_of_0_is_denied_at_once_with_the_reason_share() {
        let (node, _peer) = Scripted::node(10);
        let body = r#"{"key":"bob","cost":6,"max_wait_ms":0}"#;
        let denied = send(&node, Method::POST, "/v1/check", body).await;
        assert_eq!(denied.json()["reason"], "share");
        assert_eq!(denied.json()["remaining"], 10);
    }

    #[tokio::test]
    async fn a_node_that_starts_answers_503_and_decides_nothing() {
        let (node, peer) = Scripted::node(10);
        peer.set_ready(false);
        let answers = [
            send(&node, Method::POST, "/v1/check", r#"{"key":"a"}"#).await,
            send(&node, Method::POST, "/v1/check", r#"{"checks":[{"key":"a"},{"key":""}]}"#).await,
            get_of(&node, "/v1/auth?key=a").await,
            get_of(&node, "/readyz").await,
        ];
        for answer in &answers {
            assert_eq!(answer.status, StatusCode::SERVICE_UNAVAILABLE, "{}", answer.body);
        }
        assert!(
            answers[0].body.contains("does not have the cluster's usage"),
            "{}",
            answers[0].body
        );
        assert_eq!(answers[3].body, "starting\n");
        assert_eq!(node.counters().faults(ListenerKind::Http, ListenerFault::Starting), 4);
        assert_eq!(node.limiter().counts().rules[0].units, 0);
    }

    #[tokio::test]
    async fn only_an_operator_may_forget_and_only_in_a_cluster() {
        let node = Node::with_burst(1);
        let path = "/v1/nodes/edge-3/forget";
        let refused = send(&node, Method::POST, path, Body::empty()).await;
        assert_eq!(refused.status, StatusCode::FORBIDDEN);
        assert!(refused.body.contains("at its unix socket"), "{}", refused.body);
        assert_eq!(get_of(&node, path).await.status, StatusCode::METHOD_NOT_ALLOWED);

        let request = HttpRequest::post(path).body(Body::empty()).expect("a request");
        let response =
            router(Arc::clone(&node)).layer(HttpClient::operator()).oneshot(request).await;
        let response = response.expect("an answer");
        assert_eq!(response.status(), StatusCode::CONFLICT);
        let body = to_bytes(response.into_body(), usize::MAX).await.expect("a body");
        let body = String::from_utf8(body.to_vec()).expect("text");
        assert!(body.contains("`edge-3`: this node is in no cluster"), "{body}");
    }
}
