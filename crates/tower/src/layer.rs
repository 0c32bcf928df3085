//! The layer and its options.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
#[cfg(feature = "member")]
use std::time::Duration;

use client::{Addresses, AddressesError, Answer, Client, LocalLimiter, Options};
use http::request::Parts;
use http::{HeaderName, Response};
use limiter::{Limiter, Network, Plan, Quota};
use tower_layer::Layer;

use crate::backend::{LimitBackend, RemoteNode, Ruling};
use crate::caller::{CallerKey, TrustedProxies};
use crate::check::HttpCheck;
use crate::cors::PreflightMemory;
use crate::response;
use crate::service::RateLimit;

/// Limits the requests to a service. It answers a denied request with 429, or the limit's `status`, and
/// `application/problem+json`, and adds rate limit headers to every response.
///
/// Clones count together, so one layer can cover several routers.
#[derive(Clone)]
pub struct RateLimitLayer {
    pub(crate) backend: Arc<LimitBackend>,
    pub(crate) preflights: Arc<PreflightMemory>,
    pub(crate) key: CallerKey,
    pub(crate) proxies: Option<TrustedProxies>,
    pub(crate) adjust: Option<Arc<AdjustFunction>>,
    on_denied: Option<Arc<DenialFunction>>,
    pub(crate) has_headers: bool,
}

type AdjustFunction = dyn Fn(&Parts, &mut HttpCheck) + Send + Sync;
type DenialFunction = dyn Fn(&Parts, &Answer) -> Response<String> + Send + Sync;

/// # What decides
impl RateLimitLayer {
    /// Allows each key `quota` in this process, such as `Rate::per_minute(100)`. The limit is named
    /// `per-key`.
    ///
    /// # Panics
    /// Panics if `quota` is out of range, for example a rate of zero. [`Plan::compile`] reports
    /// that as an error.
    #[track_caller]
    pub fn new(quota: impl Into<Quota>) -> Self {
        match LocalLimiter::new(quota) {
            Ok(local) => Self::from_backend(LimitBackend::InProcess(local)),
            Err(error) => panic!("{error}"),
        }
    }

    /// Enforces several limits in this process. Their tables grow to at most 64 MiB, and further
    /// keys share one bucket.
    ///
    /// # Panics
    /// Panics if the system provides no random bytes.
    pub fn from_plan(plan: Plan) -> Self {
        Self::from_backend(LimitBackend::InProcess(LocalLimiter::from_plan(plan)))
    }

    /// Decides with `limiter`, which the layer also sweeps. Any other user of the limiter must pass
    /// the time of `CLOCK_BOOTTIME`, as the layer does. On macOS, that is `CLOCK_MONOTONIC`.
    pub fn from_limiter(limiter: Arc<Limiter>) -> Self {
        Self::from_backend(LimitBackend::InProcess(LocalLimiter::from_limiter(limiter)))
    }

    /// Decides as a member of a cluster, whose limiter the layer also sweeps. Requests get 503
    /// until the member is [ready](member::Member::ready). A deferred check gets the
    /// [wait that the cluster needs](member::Member::wait_needed), up to one second.
    #[cfg(feature = "member")]
    pub fn from_member(member: member::Member) -> Self {
        Self::from_member_with_max_wait(member, crate::backend::MAX_WAIT_MAX)
    }

    /// Like [`Self::from_member`], but no check waits longer than `max_wait` for the peers. Below
    /// one round trip, bursts and large costs are denied although units are left.
    #[cfg(feature = "member")]
    pub fn from_member_with_max_wait(member: member::Member, max_wait: Duration) -> Self {
        Self::from_backend(LimitBackend::Member(
            member,
            max_wait,
            limiter::internals::SweepTimer::default(),
        ))
    }

    /// Asks the node in `RLNODE_ADDR`, or else the one on this host. Requests pass while it is
    /// silent.
    ///
    /// # Errors
    /// Fails if the variable is not a valid list of addresses, or if a TCP address needs
    /// [credentials](client::Credentials::from_environment) that are unusable.
    ///
    /// # Panics
    /// Panics outside a tokio runtime with I/O and timers enabled.
    pub fn from_node() -> Result<Self, AddressesError> {
        let client = Client::with_failover(Addresses::from_environment()?, Options::default());
        Ok(Self::from_client(client.expect("the default options are valid")))
    }

    /// Asks a node through `client`. While the node is silent, the client's
    /// [`OnSilence`](client::OnSilence) applies: `Unset` and `Open` pass requests, `Closed` answers 503, and
    /// `Local` passes them or answers 429. The same holds after a [refusal](client::Refusal) of
    /// credentials.
    pub fn from_client(client: Client) -> Self {
        Self::from_backend(LimitBackend::Node(RemoteNode::new(client)))
    }

    /// Returns how many checks the client's policy has decided after a [refusal](client::Refusal)
    /// of credentials. Clones of the layer count together.
    pub fn credential_errors(&self) -> u64 {
        match &*self.backend {
            LimitBackend::Node(node) => node.warnings.refusals(),
            _ => 0,
        }
    }

    /// Returns how many checks were decided without a node, for any cause. Clones of the layer count
    /// together.
    pub fn fallbacks(&self) -> u64 {
        match &*self.backend {
            LimitBackend::Node(node) => node.warnings.fallbacks(),
            _ => 0,
        }
    }

    fn from_backend(backend: LimitBackend) -> Self {
        Self {
            backend: Arc::new(backend),
            preflights: Arc::default(),
            key: CallerKey::Address,
            proxies: None,
            adjust: None,
            on_denied: None,
            has_headers: true,
        }
    }
}

/// # The check
///
/// By default, the key comes from `[request]` in the node's file, or else is the client's address, or
/// its /64 network for IPv6. Whatever the key, the server must put its peer's `SocketAddr` or axum's
/// `ConnectInfo` in the request's extensions, or the layer answers 500.
///
/// On a unix socket, the extension is a [`tokio::net::unix::SocketAddr`]. Such a peer is a local proxy,
/// and without [`Self::trust_proxies`], so is one on loopback. The last entry of `X-Forwarded-For`, or
/// of that method's header, then selects the bucket.
impl RateLimitLayer {
    /// Takes the key from the header `name` as a gateway does, so `Bearer KEY` in `Authorization`
    /// is `KEY`. A request with two different keys gets 400, except that the first line of
    /// `Forwarded` or `X-Forwarded-For` counts.
    ///
    /// # Panics
    /// Panics if `name` is not a valid header name.
    #[must_use]
    #[track_caller]
    pub fn key_header(self, name: &str) -> Self {
        Self { key: CallerKey::Header(header_name(name)), ..self }
    }

    /// Takes the key from `function`, for example from the user that an outer layer has verified.
    #[must_use]
    pub fn key_with<K: Into<Vec<u8>>>(
        self,
        function: impl Fn(&Parts) -> Option<K> + Send + Sync + 'static,
    ) -> Self {
        let function = Arc::new(move |request: &Parts| function(request).map(Into::into));
        Self { key: CallerKey::Function(function), ..self }
    }

    /// Takes the client's address from `header` if the peer is in one of `networks`. The header
    /// may be `x-forwarded-for`, `forwarded`, or one with a single address such as `x-real-ip`.
    ///
    /// The client is the last address in the header that is not in `networks`.
    ///
    /// # Panics
    /// Panics if `header` is not a valid header name.
    #[must_use]
    #[track_caller]
    pub fn trust_proxies(self, header: &str, networks: impl IntoIterator<Item = Network>) -> Self {
        let (header, networks) = (header_name(header), networks.into_iter().collect());
        Self { proxies: Some(TrustedProxies { header, networks }), ..self }
    }

    /// Lets `function` change each check: add attributes, set a cost, or skip the request.
    #[must_use]
    pub fn adjust(self, function: impl Fn(&Parts, &mut HttpCheck) + Send + Sync + 'static) -> Self {
        Self { adjust: Some(Arc::new(function)), ..self }
    }
}

/// # The response
impl RateLimitLayer {
    /// Lets `function` build the response that replaces the layer's denial, including its status. The
    /// layer adds the headers that it lacks. If `function` panics, the request gets the usual denial.
    #[must_use]
    pub fn on_denied(
        self,
        function: impl Fn(&Parts, &Answer) -> Response<String> + Send + Sync + 'static,
    ) -> Self {
        Self { on_denied: Some(Arc::new(function)), ..self }
    }

    /// With `false`, responses lack `RateLimit`, `RateLimit-Policy` and `X-RateLimit-*`. A refusal
    /// keeps `Retry-After`.
    #[must_use]
    pub fn headers(self, has_headers: bool) -> Self {
        Self { has_headers, ..self }
    }

    pub(crate) fn deny(&self, request: &Parts, ruling: Ruling) -> Response<String> {
        let Ruling { answer, status, lines, .. } = ruling;
        // The panic hook has reported the cause.
        let own = self.on_denied.as_ref().and_then(|function| {
            catch_unwind(AssertUnwindSafe(|| function(request, &answer))).ok()
        });
        let mut denial = response::denial(&answer, status, own);
        if self.has_headers {
            response::add_headers(denial.headers_mut(), lines);
        }
        denial
    }
}

impl<S> Layer<S> for RateLimitLayer {
    type Service = RateLimit<S>;

    fn layer(&self, inner: S) -> RateLimit<S> {
        RateLimit { inner, layer: Arc::new(self.clone()) }
    }
}

impl fmt::Debug for RateLimitLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RateLimitLayer")
            .field("key", &self.key)
            .field("proxies", &self.proxies)
            .finish_non_exhaustive()
    }
}

#[track_caller]
fn header_name(name: &str) -> HeaderName {
    match name.parse() {
        Ok(name) => name,
        Err(_) => panic!("`{name}` is not a valid header name"),
    }
}
