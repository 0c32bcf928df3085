//! What the layer's options add to a request, and the record that carries both to the limiter.

use http::header::HOST;
use http::request::Parts;
use http::{HeaderValue, Method, Uri};
use limiter::Request;
use limiter::internals::DEFAULT_UNIT;
use wire::forwarded::{MiddlewareRequest, Mode};

/// The check for one HTTP request. [`RateLimitLayer::adjust`](crate::RateLimitLayer::adjust) can
/// change it. A changed value beats the one that the node would read from the request.
/// An unchanged address does not, so use [`key_with`](crate::RateLimitLayer::key_with) to force that key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HttpCheck {
    /// The caller. An empty key is sent as `-`, which counts under the attribute `ip`.
    pub key: Vec<u8>,
    /// The method and the normalised path, such as `POST /login`. `HEAD` counts as `GET`, because
    /// routers give it to the same handler.
    pub endpoint: Vec<u8>,
    /// Up to 16 names and values for limits to match. `ip` has the client's address, if known.
    pub attributes: Vec<(String, Vec<u8>)>,
    /// The cost in the unit `requests`; 1 by default.
    pub cost: u64,
    /// The costs in up to three other units.
    pub other_costs: Vec<(String, u64)>,
    /// Whether the request passes without a check.
    pub is_skipped: bool,
}

impl HttpCheck {
    /// A check that adds only `key`, unless that is empty too.
    pub(crate) fn adding(key: Vec<u8>) -> Self {
        Self {
            key,
            endpoint: Vec::new(),
            attributes: Vec::new(),
            cost: 1,
            other_costs: Vec::new(),
            is_skipped: false,
        }
    }

    /// Returns the record for `request`, without its headers. It costs one more in each of the
    /// `reserved_units`. Returns `None` if there are too many attributes or costs.
    pub(crate) fn to_record<'r>(
        &'r self,
        request: &'r Parts,
        address: &'r [u8],
        reserved_units: &[&'r str],
    ) -> Option<MiddlewareRequest<'r>> {
        let mut added = Request::check(&self.endpoint, &self.key).with_details(true);
        for (name, value) in &self.attributes {
            added.attributes.try_push((name.as_bytes(), value)).ok()?;
        }
        let other_costs = self.other_costs.iter().map(|(unit, cost)| (unit.as_str(), *cost));
        let other_costs = other_costs.filter(|(unit, _)| !reserved_units.contains(unit));
        let reserved = reserved_units.iter().map(|unit| (*unit, 1));
        for (unit, cost) in other_costs.chain(reserved).chain([(DEFAULT_UNIT, self.cost)]) {
            added.costs.try_push((unit.as_bytes(), cost)).ok()?;
        }
        let uri = original_uri(request);
        let authority = uri.authority().map(|it| it.as_str().as_bytes());
        let host = authority.or_else(|| request.headers.get(HOST).map(HeaderValue::as_bytes));
        Some(MiddlewareRequest {
            added,
            mode: Mode::Check,
            list_id: 0,
            method: request.method.as_str().as_bytes(),
            target: uri.path_and_query().map_or("/", |it| it.as_str()).as_bytes(),
            address,
            host: host.unwrap_or_default(),
            key_header: b"",
            notes: Vec::new(),
            headers: Vec::new(),
        })
    }
}

/// The endpoint that the application's function sees, and that counts while no node answers.
pub(crate) fn usual_endpoint(request: &Parts) -> Vec<u8> {
    let method = if request.method == Method::HEAD { "GET" } else { request.method.as_str() };
    let path = wire::path::normal(original_uri(request).path().as_bytes());
    [method.as_bytes(), b" ", &path].concat()
}

/// The URI that the client sent. A nested router of axum strips its prefix from the request's.
pub(crate) fn original_uri(request: &Parts) -> &Uri {
    #[cfg(feature = "axum")]
    if let Some(axum::extract::OriginalUri(uri)) = request.extensions.get() {
        return uri;
    }
    &request.uri
}
