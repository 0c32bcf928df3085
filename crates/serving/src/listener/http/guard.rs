//! Decides whether a request may reach its route.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use config::Right;
use limiter::Op;

use super::browser::{self, Port};
use super::problem::ProblemDetails;
use crate::listener::bearer_tokens;
use crate::node::Node;
use crate::node::access::{AccessRefusal, Audience, ClientOrigin, Grant, TokenDigest};
use crate::node::labels::{ListenerFault, ListenerKind};

/// A gateway's token has a header of its own, because `Authorization` belongs to its user.
pub(super) const TOKEN: HeaderName = HeaderName::from_static("rlnode-token");

/// The client of a request. Every request that reaches the router has it as an extension.
#[derive(Clone, Debug)]
pub struct HttpClient {
    listener: ListenerKind,
    pub(super) origin: Arc<ClientOrigin>,
    pub(super) grant: Grant,
}

impl HttpClient {
    pub(super) fn new(
        node: &Node,
        listener: ListenerKind,
        origin: &Arc<ClientOrigin>,
        headers: &HeaderMap,
    ) -> Self {
        let grant = node.access().grant(origin, tokens(headers));
        Self { listener, origin: Arc::clone(origin), grant }
    }

    /// The node's own user, as a layer for a router under test.
    #[cfg(feature = "scripted")]
    pub fn operator() -> Extension<Self> {
        let origin = Arc::new(ClientOrigin::Owner);
        Extension(Self { listener: ListenerKind::Http, origin, grant: Grant::OPERATOR })
    }

    /// Counts the request. Returns the response if the client lacks `right`.
    pub(super) fn refusal(&self, node: &Node, right: Right) -> Option<Response> {
        node.admit(self.listener, &self.origin, self.grant, right).err().map(to_response)
    }

    /// Tests whether an admitted request may have a check with `op`.
    pub(super) fn admit(&self, node: &Node, op: Op) -> Result<(), AccessRefusal> {
        if op == Op::Refund {
            node.admit_refund(self.listener, &self.origin, self.grant)
        } else {
            Ok(())
        }
    }

    /// How much of a report this client may see.
    pub fn audience(&self) -> Audience {
        if self.grant.rights.has(Right::Operate) { Audience::Operator } else { Audience::Public }
    }
}

/// The right that any request for `path` needs. Refunds and operator commands need a further one.
pub(super) fn right_for(path: &str) -> Option<Right> {
    match path {
        "/" | "/livez" | "/readyz" | "/voterz" | "/v1/openapi.json" => None,
        "/v1/status" | "/v1/fleet" | "/v1/why" | "/metrics" => Some(Right::Read),
        _ => Some(Right::Check),
    }
}

/// Returns the response if a gateway may not use `/v1/request` or `/v1/auth`. It is never 403, which
/// gateways take for a denial.
pub(super) fn gateway_refusal(
    node: &Node,
    origin: &ClientOrigin,
    headers: &HeaderMap,
) -> Option<Response> {
    let grant = node.access().grant(origin, own_tokens(headers));
    let refusal = node.admit(ListenerKind::Http, origin, grant, Right::Check).err()?;
    Some(challenge(&format!("{refusal}; a gateway sends `Rlnode-Token: TOKEN`")))
}

pub(super) fn tokens(headers: &HeaderMap) -> impl Iterator<Item = TokenDigest> {
    own_tokens(headers).chain(bearer_tokens(headers))
}

fn own_tokens(headers: &HeaderMap) -> impl Iterator<Item = TokenDigest> {
    headers.get_all(TOKEN).into_iter().map(|it| TokenDigest::of(it.as_bytes()))
}

/// Admits the node's user and root on the unix socket, and any client with the admin token.
pub async fn require_operator(
    State(node): State<Arc<Node>>,
    Extension(client): Extension<HttpClient>,
    request: Request,
    next: Next,
) -> Response {
    if client.audience() == Audience::Operator {
        return next.run(request).await;
    }
    node.counters().count_fault(ListenerKind::Http, ListenerFault::Forbidden);
    if node.has_admin_token() {
        return challenge("operator commands need the admin token: `Authorization: Bearer TOKEN`");
    }
    forbidden(
        "operator commands are restricted to the node's user and root at its unix socket; \
         `[admin]` with a `token_file` also admits clients that send the token",
    )
}

/// Returns the response if a web page may have sent this request to a listener on loopback, which
/// serves strangers because it takes them for programs of this host.
pub(super) fn browser_refusal(
    node: &Node,
    listener: ListenerKind,
    port: Port,
    origin: &ClientOrigin,
    headers: &HeaderMap,
) -> Option<Response> {
    let refusal = browser::objection(port, headers)?;
    // No foreign page knows a token.
    if tokens(headers).any(|token| node.access().accepts(token)) {
        return None;
    }
    node.report_refusal(listener, origin, refusal);
    Some(to_response(refusal))
}

/// Returns the response if a page of another site has made a browser send this write.
pub(super) fn cross_site_refusal(node: &Node, headers: &HeaderMap) -> Option<Response> {
    browser::is_cross_site(headers).then(|| {
        node.counters().count_fault(ListenerKind::Http, ListenerFault::Forbidden);
        forbidden("a page of another site may not write here; send the request from a server")
    })
}

pub(super) fn to_response(refusal: AccessRefusal) -> Response {
    match refusal {
        AccessRefusal::NoRight(..) | AccessRefusal::CrossSite | AccessRefusal::ForeignHost => {
            forbidden(&refusal.to_string())
        }
        _ => challenge(&format!("{refusal}; send `Authorization: Bearer TOKEN`")),
    }
}

fn challenge(detail: &str) -> Response {
    let problem = ProblemDetails::new(StatusCode::UNAUTHORIZED, detail);
    ([(header::WWW_AUTHENTICATE, "Bearer")], problem).into_response()
}

fn forbidden(detail: &str) -> Response {
    ProblemDetails::new(StatusCode::FORBIDDEN, detail).into_response()
}
