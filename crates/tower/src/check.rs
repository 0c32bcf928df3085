//! The check that stands for one HTTP request.

use http::request::Parts;
use http::{Method, Uri};
use limiter::Request;
use limiter::internals::{DEFAULT_UNIT, NO_KEY};

use crate::caller::CallerAddress;

/// The check for one HTTP request. [`RateLimitLayer::adjust`](crate::RateLimitLayer::adjust) can
/// change it.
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
    pub(crate) fn new(request: &Parts, key: Vec<u8>, address: Option<CallerAddress>) -> Self {
        let ip = address.map(|address| ("ip".to_owned(), address.to_attribute()));
        Self {
            key,
            endpoint: endpoint(request, original_uri(request).path().as_bytes()),
            attributes: ip.into_iter().collect(),
            cost: 1,
            other_costs: Vec::new(),
            is_skipped: false,
        }
    }

    /// Returns this check with the path as a file server reads it, if that differs. An endpoint that
    /// the application has chosen has no other reading.
    pub(crate) fn decoded_reading(&self, request: &Parts) -> Option<Self> {
        let path = original_uri(request).path();
        let decoded = decode_reserved(path)?;
        (self.endpoint == endpoint(request, path.as_bytes()))
            .then(|| Self { endpoint: endpoint(request, &decoded), ..self.clone() })
    }

    /// Returns this check with a cost of one in each of `units`. If an outer layer has paid the usual
    /// costs, they are left out.
    pub(crate) fn to_estimate<'u>(
        &self,
        units: impl Iterator<Item = &'u str>,
        is_paid: bool,
    ) -> Self {
        let mut estimate = self.clone();
        if is_paid {
            estimate.cost = 0;
            estimate.other_costs.clear();
        }
        for unit in units {
            estimate.other_costs.retain(|(other, _)| other != unit);
            estimate.other_costs.push((unit.to_owned(), 1));
        }
        estimate
    }

    /// Returns `None` if there are too many attributes or costs.
    pub(crate) fn to_request(&self) -> Option<Request<'_>> {
        let key = if self.key.is_empty() { NO_KEY } else { &self.key };
        let mut request = Request::check(&self.endpoint, key).with_details(true);
        for (name, value) in &self.attributes {
            request.attributes.try_push((name.as_bytes(), value)).ok()?;
        }
        let other_costs = self.other_costs.iter().map(|(unit, cost)| (unit.as_str(), *cost));
        for (unit, cost) in other_costs.chain([(DEFAULT_UNIT, self.cost)]) {
            request.costs.try_push((unit.as_bytes(), cost)).ok()?;
        }
        Some(request)
    }
}

/// Whether the path has a segment `.` or `..`. Routers match those literally, and file servers
/// resolve them. Under either reading, some path would escape its limit.
pub(crate) fn has_dot_segment(request: &Parts) -> bool {
    const SPELLINGS: [&[u8]; 6] = [b".", b"..", b"%2e", b".%2e", b"%2e.", b"%2e%2e"];
    let path = original_uri(request).path();
    let decoded = decode_reserved(path);
    let mut segments = decoded.as_deref().unwrap_or(path.as_bytes()).split(|byte| *byte == b'/');
    segments.any(|segment| SPELLINGS.iter().any(|dots| segment.eq_ignore_ascii_case(dots)))
}

fn endpoint(request: &Parts, path: &[u8]) -> Vec<u8> {
    let method = if request.method == Method::HEAD { "GET" } else { request.method.as_str() };
    [method.as_bytes(), b" ", &wire::path::normal(path)].concat()
}

/// Decodes the reserved characters that a path may also have unescaped, if it has any escaped.
fn decode_reserved(path: &str) -> Option<Vec<u8>> {
    const RESERVED: &[u8] = b"!$&'()*+,/:;=@[]";
    let (first, rest) = path.split_once('%')?;
    let mut decoded = first.as_bytes().to_vec();
    for piece in rest.split('%') {
        let byte = piece.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok());
        match byte.filter(|byte| RESERVED.contains(byte)) {
            Some(byte) => decoded.extend([byte].iter().chain(&piece.as_bytes()[2..])),
            None => decoded.extend(b"%".iter().chain(piece.as_bytes())),
        }
    }
    (decoded.len() < path.len()).then_some(decoded)
}

/// The URI that the client sent. A nested router of axum strips its prefix from the request's.
pub(crate) fn original_uri(request: &Parts) -> &Uri {
    #[cfg(feature = "axum")]
    if let Some(axum::extract::OriginalUri(uri)) = request.extensions.get() {
        return uri;
    }
    &request.uri
}
