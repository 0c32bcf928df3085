//! Notes what the checks carry, so that the daemon can find the rules that lack something.
//!
//! It inspects at most a few checks in each second. Any other check only reads flags, unless
//! a value that a rule needs is still awaited.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use arrayvec::ArrayVec;
use limiter::internals::{DEFAULT_UNIT, KEY_FIELD, Readings, UNIT_BYTES_MAX, forwarded_addresses};
use limiter::{Op, Request};
use parking_lot::Mutex;
use wire::forwarded::{MiddlewareRequest, RawRequest, RequestReader};

use super::awaited::AwaitedValues;
use super::labels::ListenerKind;

/// Fewer checks may be an operator's trials.
pub const CHECKS_MIN: u64 = 10;
/// The checks that are inspected in a second. Health checks are fewer.
const SAMPLE_LEN: usize = 8;
/// Health checks ask for at most this many targets, such as for readiness, liveness and metrics.
const PROBED_TARGETS_MAX: usize = 3;
/// The targets are forgotten after this many seconds, because visitors may have brought them.
const PROBED_FOR_S: u64 = 60;

/// Words that mark the path of a health check.
const HEALTH_WORDS: [&str; 6] = ["health", "ready", "live", "ping", "status", "metrics"];
/// The start of an endpoint is enough to tell which rules it concerns.
const ENDPOINT_BYTES_MAX: usize = 256;

/// What the checks reveal about the gateway's setup, for the daemon's diagnosis.
#[derive(Debug, Default)]
pub struct Evidence {
    has_endpoints: AtomicBool,
    probes: Mutex<Probes>,
    is_sample_full: AtomicBool,
    sample: Mutex<RequestSample>,
    pub(super) awaited: AwaitedValues,
}

/// Counts of one second's first checks.
#[derive(Clone, Debug, Default)]
pub struct RequestSample {
    checks: Vec<SampledCheck>,
    /// The unit of each cost that they stated.
    pub units: Vec<Vec<u8>>,
    /// Those that were forwarded requests.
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

/// One check of a [`RequestSample`].
#[derive(Clone, Debug)]
pub struct SampledCheck {
    /// The method and the path, or a name.
    pub endpoint: String,
    /// Whether it is a forwarded request.
    pub is_forwarded: bool,
    /// Whether it reads one of this minute's first few targets, as any health check does at night.
    pub is_repeated: bool,
}

impl SampledCheck {
    /// Whether its path is a usual one for health checks, such as `/healthz` or `/api/ping`.
    pub fn is_health_check(&self) -> bool {
        let last = self.endpoint.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
        let last = last.trim_start_matches(['_', '.']);
        only_reads(self.endpoint.as_bytes()) && HEALTH_WORDS.iter().any(|it| last.starts_with(it))
    }
}

impl RequestSample {
    /// Estimates how many of that second's `checks` are like the sampled ones that `count`.
    pub fn estimate(&self, checks: u64, counts: impl Fn(&SampledCheck) -> bool) -> u64 {
        let counting = self.checks.iter().filter(|check| counts(check)).count();
        if counting == self.checks.len() {
            checks
        } else if self.is_full() {
            checks.saturating_mul(counting as u64) / SAMPLE_LEN as u64
        } else {
            checks.min(counting as u64)
        }
    }

    /// Whether the second had more checks than a load balancer's probes explain.
    pub fn is_full(&self) -> bool {
        self.checks.len() >= SAMPLE_LEN
    }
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

/// The targets that health checks may have.
#[derive(Debug, Default)]
struct Probes {
    targets: ArrayVec<Vec<u8>, PROBED_TARGETS_MAX>,
    age_s: u64,
}

impl Probes {
    /// Whether a request may be a health check. `target` begins with the method.
    fn covers(&mut self, target: &[u8]) -> bool {
        let is_known = self.targets.iter().any(|it| it == target);
        is_known || (only_reads(target) && self.targets.try_push(target.to_vec()).is_ok())
    }
}

impl Evidence {
    /// Notes checks that are no forwarded requests. A peek proves nothing, since operators send them.
    #[inline]
    pub(super) fn note_checks(&self, checks: &[Request<'_>]) {
        let spending = || checks.iter().filter(|check| check.op != Op::Peek);
        if !self.has_endpoints() && spending().any(|check| !check.endpoint.is_empty()) {
            self.has_endpoints.store(true, Ordering::Relaxed);
        }
        if !self.is_sample_full.load(Ordering::Relaxed) {
            // A check with its own terms counts in no limit of the file.
            for check in spending().filter(|check| check.terms.is_none()).take(SAMPLE_LEN) {
                self.add_to_sample(check.endpoint, false, &check.costs, |_| {});
            }
        }
        self.awaited.note(false, |name| spending().any(|check| has_value(check, name)));
    }

    #[inline]
    pub(super) fn note_forwarded(
        &self,
        reader: &RequestReader,
        request: &RawRequest<'_>,
        readings: &Readings<'_>,
        middleware: Option<&MiddlewareRequest<'_>>,
        listener: ListenerKind,
    ) {
        if !self.is_sample_full.load(Ordering::Relaxed) {
            let has_key = request.has_added_key()
                || middleware
                    .is_some_and(|it| !it.added.key.is_empty() || !it.key_header.is_empty());
            self.inspect(reader, request, &readings.costs, has_key, listener);
        }
        self.awaited.note(true, |name| {
            let fields = readings.fields().filter(|field| field.name == name);
            fields.flat_map(|field| field.values()).any(|value| !value.is_empty())
        });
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

    /// Returns the sample, and begins the next. The daemon calls this once a second.
    pub fn take_sample(&self) -> RequestSample {
        let mut sample = self.sample.lock();
        let mut probes = self.probes.lock();
        probes.age_s += 1;
        if probes.age_s == PROBED_FOR_S {
            *probes = Probes::default();
        }
        self.is_sample_full.store(false, Ordering::Relaxed);
        std::mem::take(&mut sample)
    }

    #[cold]
    fn inspect(
        &self,
        reader: &RequestReader,
        request: &RawRequest<'_>,
        costs: &[(&[u8], u64)],
        has_added_key: bool,
        listener: ListenerKind,
    ) {
        self.has_endpoints.store(true, Ordering::Relaxed);
        // Over HTTP, only `ip_header` gives an address that `X-Forwarded-For` lacks. The gateway has
        // then replaced that header with the address of the proxy, which is no evidence.
        let is_named_elsewhere = listener == ListenerKind::Http && !request.is_address_forwarded();
        let is_relayed = !is_named_elsewhere && reader.trusted_proxies.hides_caller(request);
        let relayed = if is_relayed { Relayed::of(reader, request) } else { None };
        self.add_to_sample(&[request.method, request.target].join(&b' '), true, costs, |sample| {
            sample.requests += 1;
            sample.relayed.extend(relayed);
            sample.with_added_key += u64::from(has_added_key);
        });
    }

    /// Adds a check to the sample, and lets `add_details` complete it.
    #[cold]
    fn add_to_sample(
        &self,
        target: &[u8],
        is_forwarded: bool,
        costs: &[(&[u8], u64)],
        add_details: impl FnOnce(&mut RequestSample),
    ) {
        let mut sample = self.sample.lock();
        // Other threads may have filled the sample meanwhile.
        if sample.is_full() {
            return;
        }
        let path = target.split(|byte| *byte == b'?').next().unwrap_or_default();
        sample.checks.push(SampledCheck {
            endpoint: String::from_utf8_lossy(&path[..path.len().min(ENDPOINT_BYTES_MAX)]).into(),
            is_forwarded,
            is_repeated: self.probes.lock().covers(target),
        });
        for &(unit, cost) in costs {
            let unit = if unit.is_empty() { DEFAULT_UNIT.as_bytes() } else { unit };
            // Some clients spell out the default cost. A longer unit makes the check fail.
            let default_cost = u64::from(unit == DEFAULT_UNIT.as_bytes());
            if cost > default_cost && unit.len() <= UNIT_BYTES_MAX {
                sample.units.push(unit.to_vec());
            }
        }
        add_details(&mut sample);
        self.is_sample_full.store(sample.is_full(), Ordering::Relaxed);
    }
}

fn only_reads(target: &[u8]) -> bool {
    ["GET ", "HEAD ", "OPTIONS "].iter().any(|method| target.starts_with(method.as_bytes()))
}

fn has_value(check: &Request<'_>, name: &str) -> bool {
    let mut attributes = check.attributes.iter();
    name == KEY_FIELD || attributes.any(|(it, value)| *it == name.as_bytes() && !value.is_empty())
}
