//! Notes what the checks carry, so that the daemon can find the rules that lack something.
//!
//! It inspects at most a few checks in each second. Any other check only reads flags, unless
//! an undeclared attribute is still awaited.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use arrayvec::ArrayVec;
use compact::SortedMap;
use limiter::Request;
use limiter::internals::forwarded_addresses;
use parking_lot::Mutex;
use wire::forwarded::{MiddlewareRequest, RawRequest, RequestReader};

use super::awaited::AwaitedAttributes;
use super::labels::ListenerKind;

/// The forwarded requests that are inspected in a second.
const SAMPLE_LEN: usize = 8;
/// Health checks are fewer than this in any second.
const PROBES_PER_SECOND_MAX: u64 = SAMPLE_LEN as u64;
/// They ask for at most this many targets, such as for readiness, liveness and metrics.
const PROBED_TARGETS_MAX: usize = 3;
/// Fewer other checks may be those of a scanner at night.
const VISITS_MIN: u64 = 50;

/// What the checks reveal about the gateway's setup, for the daemon's diagnosis.
#[derive(Debug, Default)]
pub struct Evidence {
    has_endpoints: AtomicBool,
    /// The checks since the start cannot all have been health checks.
    has_visitors: AtomicBool,
    probes: Mutex<Probes>,
    is_sample_full: AtomicBool,
    sample: Mutex<RequestSample>,
    awaited: AwaitedAttributes,
}

/// Counts of one second's first forwarded requests.
#[derive(Clone, Debug, Default)]
pub struct RequestSample {
    /// How many were inspected.
    pub requests: u64,
    /// Their `X-Forwarded-For` names another caller than the counted one.
    pub relayed: ArrayVec<Relayed, SAMPLE_LEN>,
    /// The gateway has added their key.
    pub with_added_key: u64,
    /// Further requests, which were refused because Envoy sent no address.
    pub without_address: u64,
    /// All of that second's requests whose answer Envoy ignores.
    pub ignored_answers: u64,
}

/// A request whose `X-Forwarded-For` begins with another address than the counted one.
#[derive(Clone, Copy, Debug)]
pub struct Relayed {
    /// The address that the limits count.
    pub counted: IpAddr,
    /// The first address in that header.
    pub named: IpAddr,
    /// The counted address is not in that header, but in another, such as `CF-Connecting-IP`.
    pub has_own_header: bool,
}

impl Relayed {
    fn of(reader: &RequestReader, request: &RawRequest<'_>) -> Option<Self> {
        let address = reader.address_of(request);
        // A gateway on a unix socket has no address for its callers, so they share one.
        let counted = forwarded_addresses(&address).next().flatten().or(request.claimed_address());
        let counted = counted.unwrap_or(IpAddr::from([0; 4]));
        let is_named = |name: &[u8], wanted: &str| name.eq_ignore_ascii_case(wanted.as_bytes());
        let lines = request.headers.iter().filter(|it| is_named(it.0, "x-forwarded-for"));
        let named = lines.filter_map(|it| forwarded_addresses(it.1).flatten().last()).next()?;
        let mut others = request.headers.iter().filter(|it| !is_named(it.0, "host"));
        let has_own_header = !request.is_address_forwarded()
            && others.any(|it| forwarded_addresses(it.1).next() == Some(Some(counted)));
        Some(Self { counted, named, has_own_header })
    }
}

/// The checks so far, while they may be health checks.
#[derive(Debug, Default)]
struct Probes {
    targets: ArrayVec<Vec<u8>, PROBED_TARGETS_MAX>,
    checks_this_second: u64,
    /// The checks that were certainly none.
    visits: u64,
}

impl Evidence {
    /// Notes checks that are no forwarded requests.
    #[inline]
    pub(super) fn note_checks(&self, checks: &[Request<'_>]) {
        if !self.has_endpoints() && checks.iter().any(|it| !it.endpoint.is_empty()) {
            self.has_endpoints.store(true, Ordering::Relaxed);
        }
        if !self.has_visitors.load(Ordering::Relaxed) {
            checks.iter().for_each(|check| self.note_target(check.endpoint));
        }
        self.awaited.note(|name| {
            let mut attributes = checks.iter().flat_map(|check| &check.attributes);
            attributes.any(|(it, value)| *it == name && !value.is_empty())
        });
    }

    #[inline]
    pub(super) fn note_forwarded(
        &self,
        reader: &RequestReader,
        request: &RawRequest<'_>,
        middleware: Option<&MiddlewareRequest<'_>>,
        listener: ListenerKind,
    ) {
        if !self.is_sample_full.load(Ordering::Relaxed) {
            let has_key = request.has_added_key()
                || middleware
                    .is_some_and(|it| !it.added.key.is_empty() || !it.key_header.is_empty());
            self.inspect(reader, request, has_key, listener);
        }
        self.awaited.note(|name| {
            if let Some(middleware) = middleware {
                let mut attributes = middleware.added.attributes.iter();
                return attributes.any(|(it, value)| *it == name && !value.is_empty());
            }
            let mut added =
                request.added.iter().filter(|(_, value)| !value.trim_ascii().is_empty());
            added.any(|(it, _)| it.strip_prefix(b"attr.") == Some(name))
        });
    }

    /// Looks for the attributes of `undeclared` from now on. The node has had `forwarded` requests.
    pub(super) fn await_attributes(&self, undeclared: &SortedMap<String, String>, forwarded: u64) {
        self.awaited.replace(undeclared.keys(), forwarded);
    }

    /// The awaited attributes that no check has carried, although the node's `forwarded` requests
    /// have grown by `requests_min` meanwhile.
    pub(crate) fn lacking_attributes(&self, forwarded: u64, requests_min: u64) -> Vec<String> {
        self.awaited.lacking(forwarded, requests_min)
    }

    /// Counts a request for which Envoy has sent no address.
    pub fn note_missing_address(&self) {
        self.sample.lock().without_address += 1;
    }

    /// Counts a request whose answer Envoy ignores.
    pub fn note_ignored_answer(&self) {
        self.sample.lock().ignored_answers += 1;
    }

    /// Whether any check since the start has had an endpoint.
    pub fn has_endpoints(&self) -> bool {
        self.has_endpoints.load(Ordering::Relaxed)
    }

    /// Whether the node may have had little but health checks since its start.
    pub fn has_only_health_checks(&self) -> bool {
        !self.has_visitors.load(Ordering::Relaxed) && !self.probes.lock().targets.is_empty()
    }

    /// Returns the sample, and begins the next. The daemon calls this once a second.
    pub fn take_sample(&self) -> RequestSample {
        self.probes.lock().checks_this_second = 0;
        let mut sample = self.sample.lock();
        self.is_sample_full.store(false, Ordering::Relaxed);
        std::mem::take(&mut sample)
    }

    #[cold]
    fn inspect(
        &self,
        reader: &RequestReader,
        request: &RawRequest<'_>,
        has_added_key: bool,
        listener: ListenerKind,
    ) {
        self.has_endpoints.store(true, Ordering::Relaxed);
        self.note_target(&[request.method, request.target].join(&b' '));
        // Over HTTP, only `ip_header` gives an address that `X-Forwarded-For` lacks. The gateway has
        // then replaced that header with the address of the proxy, which is no evidence.
        let is_named_elsewhere = listener == ListenerKind::Http && !request.is_address_forwarded();
        let is_relayed = !is_named_elsewhere && reader.trusted_proxies.hides_caller(request);
        let relayed = if is_relayed { Relayed::of(reader, request) } else { None };
        let mut sample = self.sample.lock();
        // Other threads may have filled the sample meanwhile.
        if sample.requests >= SAMPLE_LEN as u64 {
            return;
        }
        sample.requests += 1;
        sample.relayed.extend(relayed);
        sample.with_added_key += u64::from(has_added_key);
        self.is_sample_full.store(sample.requests >= SAMPLE_LEN as u64, Ordering::Relaxed);
    }

    /// `target` begins with the method.
    #[cold]
    fn note_target(&self, target: &[u8]) {
        let reads =
            ["GET ", "HEAD ", "OPTIONS "].iter().any(|it| target.starts_with(it.as_bytes()));
        let mut probes = self.probes.lock();
        let is_known = probes.targets.iter().any(|it| it == target);
        let is_probe = is_known || (reads && probes.targets.try_push(target.to_vec()).is_ok());
        probes.visits += u64::from(!is_probe);
        probes.checks_this_second += 1;
        if probes.visits >= VISITS_MIN || probes.checks_this_second >= PROBES_PER_SECOND_MAX {
            self.has_visitors.store(true, Ordering::Relaxed);
        }
    }
}
