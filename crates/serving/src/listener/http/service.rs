//! The entry of every HTTP request.
//!
//! Callers send `GET /v1/request`, `GET /v1/auth` or `POST /v1/check` for each request of their own,
//! so those routes bypass the router, whose layers and extractors clone and allocate. A rule that all
//! routes must obey therefore belongs in [`HttpService::answer`], and not in a layer.

use std::sync::Arc;

use axum::body::{Bytes, HttpBody};
use axum::http::{HeaderMap, Method, Request, StatusCode, Version, header};
use axum::response::{IntoResponse, Response};
use axum::{BoxError, Router};
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;

use super::browser::Port;
use super::guard::{self, HttpClient};
use super::problem::ProblemDetails;
use super::routes::{self, MoreRoutes, add_common_headers, router};
use super::{auth, request};
use crate::listener::strangers::Standing;
use crate::node::Node;
use crate::node::access::ClientOrigin;
use crate::node::labels::{ListenerFault, ListenerKind};

/// All that the listener `metrics` offers.
const MONITORING_PATHS: [&str; 4] = ["/metrics", "/livez", "/readyz", "/voterz"];

/// Answers the requests of one connection.
#[derive(Clone)]
pub struct HttpService {
    pub(super) node: Arc<Node>,
    router: TowerToHyperService<Router>,
    pub(super) listener: ListenerKind,
    port: Port,
    origin: Arc<ClientOrigin>,
    standing: Standing,
}

impl HttpService {
    /// The service for a client whose connection proves nothing.
    pub fn new(node: Arc<Node>, more_routes: MoreRoutes) -> Self {
        let origin = Arc::new(ClientOrigin::Network { address: None, names: None });
        let router = TowerToHyperService::new(router(Arc::clone(&node), more_routes));
        Self {
            node,
            router,
            listener: ListenerKind::Http,
            port: Port::Other,
            origin,
            standing: Standing::CALLER,
        }
    }

    pub(super) fn for_client(
        &self,
        listener: ListenerKind,
        port: Port,
        origin: ClientOrigin,
        standing: Standing,
    ) -> Self {
        Self { listener, port, origin: Arc::new(origin), standing, ..self.clone() }
    }

    pub(super) fn review_standing(&self, headers: &HeaderMap) {
        self.standing
            .review(|| self.node.access().grant(&self.origin, guard::tokens(headers)).rights);
    }

    /// A long response stays in memory if its client does not read, and the socket never sees it.
    pub(super) fn charge_stranger(&self, response: &Response) {
        if self.standing.is_stranger() {
            let length = response.body().size_hint().lower();
            self.standing.record_traffic(length.try_into().expect("the body is in memory"));
        }
    }

    /// Answers one request.
    pub async fn answer<B>(&self, mut request: Request<B>) -> Response
    where
        B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        if let Some(refusal) = self.refusal(&request).or_else(|| self.browser_refusal(&request)) {
            return refusal;
        }
        let mut response = if let Some(route) = GatewayRoute::of(&request) {
            self.answer_gateway(route, request).await
        } else {
            let client =
                HttpClient::new(&self.node, self.listener, &self.origin, request.headers());
            if let Some(refusal) = self.client_refusal(&client, &request) {
                refusal
            } else if request.method() == Method::POST && request.uri().path() == "/v1/check" {
                // The box keeps this large future out of the one that every request moves.
                Box::pin(routes::check(&self.node, &client, request)).await
            } else {
                request.extensions_mut().insert(client);
                let Ok(response) = self.router.call(request).await;
                return response;
            }
        };
        add_common_headers(&self.node, response.headers_mut());
        // Hyper would add the length too, but at another place among the headers than the router.
        if let Some(length @ 1..) = response.body().size_hint().exact() {
            response.headers_mut().insert(header::CONTENT_LENGTH, length.into());
        }
        response
    }

    async fn answer_gateway<B>(&self, route: GatewayRoute, mut request: Request<B>) -> Response {
        let uri = std::mem::take(request.uri_mut());
        let mut headers = std::mem::take(request.headers_mut());
        // Hyper skips a body only once nobody can read it.
        drop(request);
        if let Some(refusal) = guard::gateway_refusal(&self.node, &self.origin, &headers) {
            return refusal;
        }
        let query = uri.query().unwrap_or_default();
        match route {
            GatewayRoute::Auth => auth::answer(&self.node, query, &mut headers).await,
            GatewayRoute::Request => request::answer(&self.node, query, &mut headers).await,
        }
    }

    /// Returns the response if `client` may not send `request`.
    fn client_refusal<B>(&self, client: &HttpClient, request: &Request<B>) -> Option<Response> {
        let right = guard::right_for(request.uri().path());
        match right.and_then(|right| client.refusal(&self.node, right)) {
            None if !request.method().is_safe() => {
                guard::cross_site_refusal(&self.node, request.headers())
            }
            refusal => refusal,
        }
    }

    /// Returns the response if a web page may be behind `request`. Probes need no right, and a link
    /// from any site may lead to the live page.
    fn browser_refusal<B>(&self, request: &Request<B>) -> Option<Response> {
        guard::right_for(request.uri().path())?;
        let Self { node, listener, port, origin, .. } = self;
        guard::browser_refusal(node, *listener, *port, origin, request.headers())
    }

    /// Answers a request that must reach no route.
    ///
    /// HTTP/1.1 requires exactly one `Host` header. Otherwise a proxy in front may have routed by a
    /// different host.
    fn refusal<B>(&self, request: &Request<B>) -> Option<Response> {
        if self.listener == ListenerKind::Metrics
            && !MONITORING_PATHS.contains(&request.uri().path())
        {
            let paths = MONITORING_PATHS.join(", ");
            let detail = format!("this listener has only {paths}; use `http` in [listen]");
            return Some(ProblemDetails::new(StatusCode::NOT_FOUND, detail).into_response());
        }
        let hosts = request.headers().get_all(header::HOST).iter().count();
        if hosts == 1 || (hosts == 0 && request.version() < Version::HTTP_11) {
            return None;
        }
        self.node.counters().count_fault(self.listener, ListenerFault::Malformed);
        let problem = ProblemDetails::new(
            StatusCode::BAD_REQUEST,
            "an HTTP/1.1 request must have exactly one `Host` header",
        );
        Some(([(header::CONNECTION, "close")], problem).into_response())
    }
}

/// A route whose requests have the headers of a gateway's caller.
#[derive(Clone, Copy)]
enum GatewayRoute {
    Auth,
    Request,
}

impl GatewayRoute {
    fn of<B>(request: &Request<B>) -> Option<Self> {
        match (request.method(), request.uri().path()) {
            (&Method::GET, "/v1/auth") => Some(Self::Auth),
            // nginx's `auth_request` reads no body, and would close its connection after each denial.
            (&Method::GET | &Method::HEAD, path) if request::is_route(path) => Some(Self::Request),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use config::{Dialect, Dialects, LiveSettings};
    use futures_util::future::poll_immediate;

    use super::*;
    use crate::node::NodeReadiness;
    use crate::node::labels::CheckOutcome;
    use crate::node::scripted::Scripted;

    const HTTP: ListenerKind = ListenerKind::Http;

    async fn get(node: &Arc<Node>, target: &str) -> Response {
        let request = Request::get(target).header("host", "x").header("cookie", "secret");
        let service = HttpService::new(Arc::clone(node), |_| Router::new());
        service.answer(request.body(Body::empty()).expect("a request")).await
    }

    #[tokio::test]
    async fn every_response_has_the_common_headers_and_none_of_its_request() {
        for readiness in [NodeReadiness::Ready, NodeReadiness::Stopping] {
            let node = Node::with_burst(1);
            node.set_readiness(readiness);
            for (target, status) in [
                ("/v1/auth?key=a", 200),
                ("/v1/auth?key=a", 429),
                ("/v1/auth?key=a&deny=403", 403),
                ("/v1/auth?key=", 400),
                ("/v1/auth", 400),
                ("/v1/auth/?key=a", 404),
                ("/v1/Auth?key=a", 404),
                ("/v1/check", 405),
                ("/livez", 200),
            ] {
                let response = get(&node, target).await;
                let header = |name| response.headers().get(name).and_then(|it| it.to_str().ok());
                let connection = (readiness == NodeReadiness::Stopping).then_some("close");
                assert_eq!(response.status(), status, "{target}");
                assert_eq!(
                    ["cache-control", "connection", "host", "cookie"].map(header),
                    [Some("no-store"), connection, None, None],
                    "{target}"
                );
            }
        }
    }

    #[tokio::test]
    async fn auth_counts_requests_outcomes_faults_and_durations() {
        let node = Node::with_burst(1);
        for query in ["key=a", "key=a", "key=a&deny=403", "key=", "kye=a"] {
            get(&node, &format!("/v1/auth?{query}")).await;
        }
        let counters = node.counters();
        let outcomes = [CheckOutcome::Allowed, CheckOutcome::Denied, CheckOutcome::Error];
        let faults = [ListenerFault::BadCheck, ListenerFault::Malformed];
        assert_eq!(counters.frames(HTTP), 5);
        assert_eq!(outcomes.map(|it| counters.checks(HTTP, it)), [1, 2, 1]);
        assert_eq!(faults.map(|it| counters.faults(HTTP, it)), [1, 1]);
        assert_eq!(counters.durations(HTTP).count(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_deferred_auth_gets_the_headers_of_its_dialects() {
        for (dialect, policy) in
            [(Dialect::RateLimit, "\"per-key\";q=10;w=36000"), (Dialect::RateLimit06, "10;w=36000")]
        {
            let (node, peer) = Scripted::node(10);
            node.apply(LiveSettings {
                headers: Dialects::NONE.with(dialect),
                ..Default::default()
            });
            peer.spend_share(node.clock().now_ns(), b"a");
            let mut response = Box::pin(get(&node, "/v1/auth?key=a"));
            assert!(poll_immediate(&mut response).await.is_none());
            peer.acknowledge();
            let response = response.await;
            assert_eq!(response.status(), 200);
            assert_eq!(response.headers()["ratelimit-policy"], policy);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_deferred_auth_counts_a_client_that_leaves() {
        let (node, peer) = Scripted::node(10);
        peer.spend_share(node.clock().now_ns(), b"a");
        assert!(poll_immediate(get(&node, "/v1/auth?key=a")).await.is_none());
        assert_eq!(node.counters().faults(HTTP, ListenerFault::Gone), 1);
    }
}
