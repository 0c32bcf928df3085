//! Notes what the checks carry, so that the daemon can find the rules that lack something.
//!
//! It inspects only the first few forwarded requests of each second. Any other check pays one read
//! of a flag.

use std::sync::atomic::{AtomicBool, Ordering};

use arrayvec::ArrayVec;
use limiter::Request;
use parking_lot::Mutex;
use wire::forwarded::{RawRequest, RequestReader};

/// The size of a full sample. Health checks alone do not fill one in a second.
const SAMPLE_LEN: u64 = 8;
/// Health checks ask for at most this many paths, such as for readiness, liveness and metrics.
const PROBED_PATHS_MAX: usize = 3;

#[derive(Debug, Default)]
pub(crate) struct Evidence {
    has_endpoints: AtomicBool,
    is_sample_full: AtomicBool,
    inspected: Mutex<Inspected>,
}

#[derive(Debug, Default)]
struct Inspected {
    sample: RequestSample,
    probed_paths: ArrayVec<Vec<u8>, PROBED_PATHS_MAX>,
    has_visitors: bool,
}

/// Counts of some forwarded requests.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RequestSample {
    pub(crate) requests: u64,
    /// Their `X-Forwarded-For` names another caller than the counted one.
    pub(crate) relayed: u64,
    /// The gateway has added their key.
    pub(crate) with_added_key: u64,
}

impl Evidence {
    /// Notes checks that are no forwarded requests.
    #[inline]
    pub(super) fn note_checks(&self, checks: &[Request<'_>]) {
        if !self.has_endpoints() && checks.iter().any(|it| !it.endpoint.is_empty()) {
            self.has_endpoints.store(true, Ordering::Relaxed);
        }
    }

    #[inline]
    pub(super) fn note_forwarded(&self, reader: &RequestReader, request: &RawRequest<'_>) {
        if !self.is_sample_full.load(Ordering::Relaxed) {
            self.inspect(reader, request);
        }
    }

    /// Whether any check since the start has had an endpoint.
    pub(crate) fn has_endpoints(&self) -> bool {
        self.has_endpoints.load(Ordering::Relaxed)
    }

    /// Whether the forwarded requests since the start cannot all have been health checks.
    pub(crate) fn has_visitors(&self) -> bool {
        self.inspected.lock().has_visitors
    }

    /// Returns the sample, and begins the next. The daemon calls this once a second.
    pub(crate) fn take_sample(&self) -> RequestSample {
        let mut inspected = self.inspected.lock();
        self.is_sample_full.store(false, Ordering::Relaxed);
        std::mem::take(&mut inspected.sample)
    }

    #[cold]
    fn inspect(&self, reader: &RequestReader, request: &RawRequest<'_>) {
        self.has_endpoints.store(true, Ordering::Relaxed);
        let is_relayed = reader.trusted_proxies.hides_caller(request);
        let mut inspected = self.inspected.lock();
        inspected.sample.requests += 1;
        inspected.sample.relayed += u64::from(is_relayed);
        inspected.sample.with_added_key += u64::from(request.has_added_key());
        let is_full = inspected.sample.requests >= SAMPLE_LEN;
        self.is_sample_full.store(is_full, Ordering::Relaxed);
        if !inspected.has_visitors {
            inspected.has_visitors = is_full || !inspected.add_probe(request);
        }
    }
}

impl Inspected {
    /// Returns `false` if `request` cannot be one more health check.
    fn add_probe(&mut self, request: &RawRequest<'_>) -> bool {
        if !matches!(request.method, b"GET" | b"HEAD" | b"OPTIONS") {
            return false;
        }
        let path = request.path().to_vec();
        self.probed_paths.contains(&path) || self.probed_paths.try_push(path).is_ok()
    }
}
