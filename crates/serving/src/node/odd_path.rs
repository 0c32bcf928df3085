//! Gives the checks of `/v1/auth` and Envoy's descriptors the readings of a forwarded path.
//!
//! Such a check counts once in each bucket that any spelling of its path selects.

use std::time::Duration;

use limiter::internals::{
    ATTRIBUTE_VALUE_BYTES_MAX, ATTRIBUTES_MAX, Ambiguity, ENDPOINT_BYTES_MAX, PATH_IGNORES,
};
use limiter::{Decision, Op, Request};
use wire::forwarded::{RawRequest, Spellings};

use super::Node;
use super::ambiguous::Cause;
use super::labels::{CheckOutcome, ListenerKind};

/// The spellings of a check's endpoint, in the form that the limiter reads.
#[derive(Debug)]
pub(crate) struct OddPath {
    /// The most reduced one, which `{endpoint}` in a key uses.
    endpoint: Vec<u8>,
    /// The value of [`PATH_IGNORES`] with the others, if the request has room for it.
    ignores: Option<Vec<u8>>,
    ambiguity: Option<Ambiguity>,
    /// The least reduced path, for the status.
    example: Vec<u8>,
}

impl OddPath {
    #[cold]
    pub(crate) fn new(request: &Request<'_>, spellings: Spellings) -> Self {
        let least_reduced = spellings.endpoints.last().expect("a path has a spelling");
        let method_bytes = least_reduced.iter().position(|byte| *byte == b'/').unwrap_or(0);
        let example = least_reduced[method_bytes..].to_vec();
        let mut endpoints = spellings.endpoints.into_iter();
        let mut endpoint = endpoints.next().expect("a path has a spelling");
        endpoint.truncate(ENDPOINT_BYTES_MAX);
        let sent = ignored_by(request);
        let lines: Vec<_> =
            [sent.unwrap_or_default().to_vec()].into_iter().chain(endpoints).collect();
        let has_room = sent.is_some() || request.attributes.len() < ATTRIBUTES_MAX;
        let ignores =
            Some(lines.join(&b'\n')).filter(|it| has_room && it.len() <= ATTRIBUTE_VALUE_BYTES_MAX);
        // The gateway has parsed the request, so even a malformed path matters only to rules that read it.
        let is_ambiguous = spellings.ambiguity.is_some() || ignores.is_none();
        let ambiguity = is_ambiguous.then_some(Ambiguity::Path);
        Self { endpoint, ignores, ambiguity, example }
    }

    /// Puts the spellings into the `request` that they were made for.
    pub(crate) fn apply<'r>(&'r self, request: &mut Request<'r>) {
        request.endpoint = &self.endpoint;
        if let Some(ignores) = &self.ignores {
            request.attributes.retain(|(name, _)| *name != PATH_IGNORES.as_bytes());
            request.attributes.push((PATH_IGNORES.as_bytes(), ignores));
        }
    }
}

/// What the gateway says that its application's router ignores.
fn ignored_by<'r>(request: &Request<'r>) -> Option<&'r [u8]> {
    let attribute = request.attributes.iter().find(|(name, _)| *name == PATH_IGNORES.as_bytes());
    attribute.map(|(_, value)| *value)
}

impl Node {
    /// The denial of a `request` with the spellings of `path`, if a forwarded one would be refused.
    /// It is no error, because a gateway that fails open would let the request pass.
    #[cold]
    pub(crate) fn refuse_path(
        &self,
        request: &Request<'_>,
        path: &OddPath,
        listener: ListenerKind,
    ) -> Option<Decision<'_>> {
        if !matches!(request.op, Op::Check | Op::Peek) {
            return None;
        }
        let now_ns = self.clock().now_ns();
        let (denial, objection) = self.limiter().refuse_endpoints(now_ns, request, path.ambiguity);
        if let Some(objection) = objection {
            self.note_path(now_ns, Cause::Objection(objection), request, path);
        }
        let denial = denial?;
        self.count(
            listener,
            CheckOutcome::new(request, &denial),
            &denial,
            request.key,
            Duration::ZERO,
        );
        Some(denial)
    }

    /// Tells the status if `decision` denies `counted` only for another reading of its `path`.
    /// `sent` are the checks that the path would have made without those readings.
    #[cold]
    pub(crate) fn note_other_reading<'r>(
        &self,
        decision: &Decision<'_>,
        sent: impl IntoIterator<Item = Request<'r>>,
        counted: &Request<'_>,
        path: &OddPath,
    ) {
        if !decision.verdict.allowed && self.denies_other_reading(decision, sent, Some(counted)) {
            self.note_path(self.clock().now_ns(), Cause::OtherPath, counted, path);
        }
    }

    fn note_path(&self, now_ns: u64, cause: Cause, request: &Request<'_>, path: &OddPath) {
        let ip = request.attributes.iter().find(|(name, _)| *name == b"ip");
        let address = ip.map_or(&b""[..], |(_, value)| value);
        let example = RawRequest { target: &path.example, address, ..RawRequest::default() };
        self.ambiguous.add(now_ns, cause, &example);
    }
}
