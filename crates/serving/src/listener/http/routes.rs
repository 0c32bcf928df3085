//! The router, the handlers of checks and probes, and what all handlers share.

use std::fmt::Display;
use std::future::poll_fn;
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Bytes, HttpBody};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::map_response_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get};
use axum::{Json, Router};
use futures_util::future::join_all;
use limiter::Decision;
use serde::Serialize;

use super::check::{CHECKS_MAX, CheckBody, InvalidHttpRequest, ParsedCheck, parse_body};
use super::decision::DecisionJson;
use super::guard::{self, HttpClient};
use super::problem::ProblemDetails;
use super::{hang_up, reservations};
use crate::host::log::Throttle;
use crate::listener::timed;
use crate::node::labels::{ListenerFault, ListenerKind};
use crate::node::{Node, NodeReadiness, Submission, Undecided};

/// The target of what any route logs.
pub const LOG_TARGET: &str = "rlnode::endpoint::http::routes";

/// The longest body, in bytes: the size of the longest frame, rounded up.
pub const BODY_BYTES_MAX: usize = 64 * 1024;
/// Most decisions without details take fewer bytes as JSON.
const DECISION_BYTES: usize = 256;
/// A body must be complete this long after its header.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

const _: () = assert!(CHECKS_MAX <= BODY_BYTES_MAX / r#"{"key":"k"},"#.len());

/// Builds the routes of reports and operator commands, which the crate above this one has.
pub type MoreRoutes = fn(&Arc<Node>) -> Router<Arc<Node>>;

/// The router for everything that `service.rs` does not answer itself.
pub fn router(node: Arc<Node>, more_routes: MoreRoutes) -> Router {
    more_routes(&node)
        .merge(reservations::router())
        // `service.rs` answers these three. HEAD is refused too, because it would charge the check.
        .route("/v1/check", any(|| refuse_all_but("POST")))
        .route("/v1/auth", any(|| refuse_all_but("GET")))
        .route("/v1/request", any(|| refuse_all_but("GET")))
        .route("/livez", get(livez))
        .route("/readyz", get(readyz))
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
pub fn submit<'n>(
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
pub async fn await_decision<'n>(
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

async fn livez() -> &'static str {
    "alive\n"
}

/// Tells a load balancer whether to send requests.
pub async fn readyz(State(node): State<Arc<Node>>) -> (StatusCode, String) {
    let readiness = node.readiness();
    let status = match readiness {
        NodeReadiness::Ready => StatusCode::OK,
        NodeReadiness::Starting | NodeReadiness::Stopping => StatusCode::SERVICE_UNAVAILABLE,
    };
    (status, format!("{}\n", readiness.as_str()))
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

/// Reads the whole body, within [`BODY_BYTES_MAX`] and `BODY_TIMEOUT`.
pub async fn read_body(
    node: &Node,
    request: Request<impl HttpBody<Data = Bytes>>,
) -> Result<Vec<u8>, Box<ProblemDetails<'static>>> {
    read_body_within(node, request, BODY_BYTES_MAX, "send fewer checks at once").await
}

/// Like [`read_body`], with another bound and the `remedy` for a longer body.
pub async fn read_body_within(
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

/// Counts an invalid request, and responds with 400.
pub fn refuse_invalid(node: &Node, error: InvalidHttpRequest) -> Response {
    let fault =
        if error.is_too_many { ListenerFault::TooManyChecks } else { ListenerFault::Malformed };
    node.counters().count_fault(ListenerKind::Http, fault);
    ProblemDetails::new(StatusCode::BAD_REQUEST, error.message).into_response()
}

/// A starting node responds with 503, so that clients treat it like a node that is down.
pub fn refuse_undecided(undecided: Undecided) -> Response {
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
