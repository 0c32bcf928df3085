//! Plays a gateway that forwards requests and reports responses, on virtual time.

use std::collections::BTreeSet;
use std::time::Duration;

use limiter::internals::ResponsePart;
use limiter::{Answer, Limiter, StoreConfig, WhenFull};
use wire::forwarded::{RawRequest, RequestReader};

use crate::{COOKBOOK, START_NS, parse_config};

/// The cookbook's whole policy with this marker.
pub(crate) fn policy(name: &str) -> &'static str {
    markers::block(COOKBOOK, "toml", name)
}

/// A request, and the response that it gets if it passes.
#[derive(Clone, Debug)]
pub(crate) struct Visit {
    address: String,
    line: String,
    headers: Vec<(&'static str, String)>,
    status: u16,
    bytes: u64,
}

impl Visit {
    pub(crate) fn new(address: &str, line: &str, status: u16) -> Self {
        let headers = Vec::new();
        Self { address: address.into(), line: line.into(), headers, status, bytes: 1_000 }
    }

    pub(crate) fn with(mut self, name: &'static str, value: &str) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    pub(crate) fn with_bytes(self, bytes: u64) -> Self {
        Self { bytes, ..self }
    }
}

/// The limit that has denied a request, and the seconds of `Retry-After`.
pub(crate) type Refusal<'s> = (&'s str, Option<u64>);

/// A node with one of the cookbook's policies.
pub(crate) struct Site {
    title: &'static str,
    reader: RequestReader,
    limiter: Limiter,
    now_ns: u64,
}

impl Site {
    pub(crate) fn new(title: &'static str) -> Self {
        let config = parse_config(policy(title)).expect(title);
        let when_full = WhenFull::Overflow;
        let store = StoreConfig::new(1 << 24, [7; 16]).with_when_full(when_full);
        let limiter = Limiter::new(config.plan, store);
        Self { title, reader: config.live.request, limiter, now_ns: START_NS }
    }

    pub(crate) fn wait(&mut self, time: Duration) {
        self.now_ns += u64::try_from(time.as_nanos()).expect("the time is short");
    }

    /// Checks the request, and returns the token for its report.
    pub(crate) fn check(&self, visit: &Visit) -> Result<Vec<u8>, Refusal<'_>> {
        let (method, target) = visit.line.split_once(' ').expect("a method and a target");
        let headers: Vec<_> =
            visit.headers.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes())).collect();
        let request = RawRequest {
            method: method.as_bytes(),
            target: target.as_bytes(),
            address: visit.address.as_bytes(),
            headers: &headers,
            ..RawRequest::default()
        };
        let readings = self.reader.read(&request);
        let checked = self.limiter.check_readings(self.now_ns, &readings, false);
        let checked = checked.expect("the request is clear");
        let Answer::Decided(decision) = checked.answer else { panic!("the check may not wait") };
        let verdict = decision.verdict;
        if verdict.allowed {
            Ok(checked.report.token)
        } else {
            Err((verdict.limit_name, verdict.retry_after.to_secs()))
        }
    }

    pub(crate) fn report(&self, visit: &Visit, token: &[u8]) {
        if !token.is_empty() {
            let part = ResponsePart::Whole { bytes: visit.bytes };
            let reported = self.limiter.report(self.now_ns, token, visit.status, part);
            reported.expect("the token is intact");
        }
    }

    pub(crate) fn send(&self, visit: &Visit) -> Result<(), Refusal<'_>> {
        self.check(visit).map(|token| self.report(visit, &token))
    }

    #[track_caller]
    pub(crate) fn assert_serves(&self, visit: &Visit) {
        assert_eq!(self.send(visit), Ok(()), "{}: {visit:?}", self.title);
    }

    /// Sends `count` visits in turn. Returns how many pass, and the limits that deny the others.
    pub(crate) fn flood(&self, count: usize, visit: impl Fn(usize) -> Visit) -> (usize, Vec<&str>) {
        let refusals: Vec<_> = (0..count).filter_map(|it| self.send(&visit(it)).err()).collect();
        let limits: BTreeSet<_> = refusals.iter().map(|(limit, _)| *limit).collect();
        (count - refusals.len(), limits.into_iter().collect())
    }
}
