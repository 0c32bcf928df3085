//! `GET /v1/request`: takes a caller's request from a gateway to the node, which reads it.
//!
//! All headers but `X-Forwarded-*` are the caller's, so only the route's own query can add values.
//! A queue delays nothing here: a gateway would take a late answer for a failure of the node.

use std::time::Duration;

use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use config::wait::DEFAULT_MAX_WAIT;
use wire::forwarded::{Pair, RawRequest};
use wire::problem::MEDIA_TYPE;

use super::check::InvalidHttpRequest;
use super::forwarded::{
    METHOD, SentHeader, Text, URI, parse_header_name, parse_max_wait, percent_decoded, query_pairs,
};
use super::problem::ProblemDetails;
use super::response_headers::add_rate_limit_headers;
use super::routes::{LOG_TARGET, measured, refuse_invalid, warn_of_refusal};
use crate::host::log::Throttle;
use crate::node::labels::ListenerKind;
use crate::node::{GatewayAnswer, Node, Submission};

const HOST: &str = "x-forwarded-host";
const ADDRESS: &str = "x-forwarded-for";

/// Whether `path` names this route. If a caller asks Caddy for `/v1/%72equest`, Caddy keeps that
/// spelling in its check, and would take a 404 for a node that is too old.
pub(super) fn is_route(path: &str) -> bool {
    *percent_decoded(path) == *b"/v1/request"
}

/// Answers a request. The response may take over the memory of `headers`.
pub(super) async fn answer(node: &Node, query: &str, headers: &mut HeaderMap) -> Response {
    measured(node, async |now_ns| {
        decide(node, now_ns, query, headers).await.unwrap_or_else(|error| {
            warn_of_refusal(node, &error);
            refuse_invalid(node, error)
        })
    })
    .await
}

async fn decide(
    node: &Node,
    now_ns: u64,
    query: &str,
    headers: &mut HeaderMap,
) -> Result<Response, InvalidHttpRequest> {
    let query = GatewayQuery::parse(query)?;
    let mut added: Vec<Pair<'_>> =
        query.added.iter().map(|(name, value)| (&**name, &**value)).collect();
    for (name, header) in &query.added_by_header {
        // The gateway's own line follows any that it has passed on.
        added.extend(headers.get_all(header).iter().next_back().map(|it| (&**name, it.as_bytes())));
    }
    let lines: Vec<Pair<'_>> =
        headers.iter().map(|(name, value)| (name.as_ref(), value.as_bytes())).collect();
    let request = to_raw_request(headers, query.ip_header.as_ref(), &lines, &added)?;
    let max_wait = query.max_wait_ms.map_or(DEFAULT_MAX_WAIT, Duration::from_millis);
    let answer = match node.submit_forwarded(now_ns, &request, ListenerKind::Http, Some(max_wait)) {
        Ok(Submission::Decided(answer)) => answer,
        Ok(Submission::Deferred(deferred)) => deferred.await,
        // A limit may answer 503, so a starting node looks like one that a proxy cannot reach.
        Err(undecided) => {
            let detail = undecided.to_string();
            return Ok(ProblemDetails::new(StatusCode::BAD_GATEWAY, detail).into_response());
        }
    };
    if !answer.report.is_empty() {
        warn_of_missing_report(now_ns);
    }
    Ok(to_response(&answer, std::mem::take(headers)))
}

/// The query of the route, which only the gateway writes.
#[derive(Default)]
struct GatewayQuery<'r> {
    ip_header: Option<HeaderName>,
    max_wait_ms: Option<u64>,
    /// The added values that the gateway sends in headers, because it cannot escape them for a query.
    added_by_header: Vec<(Vec<u8>, HeaderName)>,
    /// All other parameters. The node judges them alike for every gateway.
    added: Vec<(Text<'r>, Text<'r>)>,
}

impl<'r> GatewayQuery<'r> {
    fn parse(text: &'r str) -> Result<Self, InvalidHttpRequest> {
        let mut query = Self::default();
        for (name, value) in query_pairs(text) {
            let is_repeated = match &*name {
                b"ip_header" => query.ip_header.replace(parse_header_name(&value)?).is_some(),
                b"max_wait_ms" => query.max_wait_ms.replace(parse_max_wait(&value)?).is_some(),
                _ if let Some(added) = name.strip_prefix(b"header.") => {
                    query.added_by_header.push((added.to_vec(), parse_header_name(&value)?));
                    continue;
                }
                _ => {
                    query.added.push((name, value));
                    continue;
                }
            };
            if is_repeated {
                let why = format!("`{}` appears twice; send it once", name.escape_ascii());
                return Err(InvalidHttpRequest::new(why));
            }
        }
        Ok(query)
    }
}

fn to_raw_request<'r>(
    headers: &'r HeaderMap,
    ip_header: Option<&HeaderName>,
    lines: &'r [Pair<'r>],
    added: &'r [Pair<'r>],
) -> Result<RawRequest<'r>, InvalidHttpRequest> {
    let [mut method, mut target, mut host]: [SentHeader<'r>; 3] = Default::default();
    let mut connected: &[u8] = b"";
    let mut named: &[u8] = b"";
    for (name, value) in headers {
        match name.as_str() {
            METHOD => method.add(value),
            URI => target.add(value),
            HOST => host.add(value),
            // Proxies append addresses, so the caller may have written any line but the last.
            ADDRESS => connected = value.as_bytes(),
            _ if Some(name) == ip_header => named = value.as_bytes(),
            _ => {}
        }
    }
    Ok(RawRequest {
        method: method.single(METHOD)?.ok_or_else(|| missing(METHOD))?,
        target: target.single(URI)?.ok_or_else(|| missing(URI))?,
        // A caller can make a proxy drop a header, by naming it in `Connection`.
        address: if named.is_empty() { connected } else { named },
        host: host.single(HOST)?.unwrap_or_default(),
        headers: lines,
        added,
        wants_statuses: false,
    })
}

fn missing(header: &str) -> InvalidHttpRequest {
    InvalidHttpRequest::new(format!("the header `{header}` is missing; make the gateway set it"))
}

fn warn_of_missing_report(now_ns: u64) {
    static THROTTLE: Throttle = Throttle::new();
    if let Some(held_back) = THROTTLE.pass(now_ns) {
        tracing::warn!(
            target: LOG_TARGET,
            held_back,
            "a limit with `count` has missed a response, because a gateway that calls \
             `/v1/request` cannot report any; count requests instead, or use nginx's module, \
             Traefik's plugin, HAProxy with SPOE or Envoy's `ext_proc`"
        );
    }
}

/// Hyper parses the next request into the response's map, so reusing `headers` saves an allocation.
fn to_response(answer: &GatewayAnswer<'_>, mut headers: HeaderMap) -> Response {
    let mut response = Response::default();
    *response.status_mut() = StatusCode::from_u16(answer.status).expect("a standard status");
    headers.clear();
    add_rate_limit_headers(&mut headers, &answer.headers);
    if !answer.is_allowed() {
        headers.insert(header::CONTENT_TYPE, const { HeaderValue::from_static(MEDIA_TYPE) });
        *response.body_mut() = answer.body().into();
    }
    *response.headers_mut() = headers;
    response
}
