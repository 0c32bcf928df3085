//! Notes what the checks carry, so that the daemon can find the rules that lack something.
//!
//! It inspects at most a few checks in each second. Any other check only reads flags.

use std::sync::atomic::{AtomicBool, Ordering};

use arrayvec::ArrayVec;
use limiter::Request;
use parking_lot::Mutex;
use wire::forwarded::{RawRequest, RequestReader};

use super::labels::ListenerKind;

/// The forwarded requests that are inspected in a second.
const SAMPLE_LEN: u64 = 8;
/// Health checks are fewer than this in any second.
const PROBES_PER_SECOND_MAX: u64 = SAMPLE_LEN;
/// They ask for at most this many targets, such as for readiness, liveness and metrics.
const PROBED_TARGETS_MAX: usize = 3;
/// Fewer other checks may be those of a scanner at night.
const VISITS_MIN: u64 = 50;

#[derive(Debug, Default)]
pub(crate) struct Evidence {
    has_endpoints: AtomicBool,
    /// The checks since the start cannot all have been health checks.
    has_visitors: AtomicBool,
    probes: Mutex<Probes>,
    is_sample_full: AtomicBool,
    sample: Mutex<RequestSample>,
}

/// Counts of one second's first forwarded requests.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RequestSample {
    pub(crate) requests: u64,
    /// Their `X-Forwarded-For` names another caller than the counted one.
    pub(crate) relayed: u64,
    /// The gateway has added their key.
    pub(crate) with_added_key: u64,
    /// Further requests, which were refused because Envoy sent no address.
    pub(crate) without_address: u64,
    /// All of that second's requests whose answer Envoy ignores.
    pub(crate) ignored_answers: u64,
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
    }

    #[inline]
    pub(super) fn note_forwarded(
        &self,
        reader: &RequestReader,
        request: &RawRequest<'_>,
        listener: ListenerKind,
    ) {
        if !self.is_sample_full.load(Ordering::Relaxed) {
            self.inspect(reader, request, listener);
        }
    }

    pub(crate) fn note_missing_address(&self) {
        self.sample.lock().without_address += 1;
    }

    pub(crate) fn note_ignored_answer(&self) {
        self.sample.lock().ignored_answers += 1;
    }

    /// Whether any check since the start has had an endpoint.
    pub(crate) fn has_endpoints(&self) -> bool {
        self.has_endpoints.load(Ordering::Relaxed)
    }

    /// Whether the node may have had little but health checks since its start.
    pub(crate) fn has_only_health_checks(&self) -> bool {
        !self.has_visitors.load(Ordering::Relaxed) && !self.probes.lock().targets.is_empty()
    }

    /// Returns the sample, and begins the next. The daemon calls this once a second.
    pub(crate) fn take_sample(&self) -> RequestSample {
        self.probes.lock().checks_this_second = 0;
        let mut sample = self.sample.lock();
        self.is_sample_full.store(false, Ordering::Relaxed);
        std::mem::take(&mut sample)
    }

    #[cold]
    fn inspect(&self, reader: &RequestReader, request: &RawRequest<'_>, listener: ListenerKind) {
        self.has_endpoints.store(true, Ordering::Relaxed);
        self.note_target(&[request.method, request.target].join(&b' '));
        // Over HTTP, only `ip_header` gives an address that `X-Forwarded-For` lacks. The gateway has
        // then replaced that header with the address of the proxy, which is no evidence.
        let is_named_elsewhere = listener == ListenerKind::Http && !request.is_address_forwarded();
        let is_relayed = !is_named_elsewhere && reader.trusted_proxies.hides_caller(request);
        let mut sample = self.sample.lock();
        sample.requests += 1;
        sample.relayed += u64::from(is_relayed);
        sample.with_added_key += u64::from(request.has_added_key());
        self.is_sample_full.store(sample.requests >= SAMPLE_LEN, Ordering::Relaxed);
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
