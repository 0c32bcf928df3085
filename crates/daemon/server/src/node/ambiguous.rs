//! Counts the requests that rules have objected to, and keeps the latest of each kind.
//!
//! Scanners send such requests all day, so the log does not name them. The example lets an operator
//! tell a scanner from an honest client.

use std::collections::BTreeMap;

use limiter::internals::Objection;
use parking_lot::Mutex;
use wire::forwarded::{RawRequest, address_key};

use super::Node;

/// An example's texts are cut to this length.
const TEXT_BYTES_MAX: usize = 200;

#[derive(Debug, Default)]
pub(super) struct AmbiguousLog(Mutex<BTreeMap<Objection, AmbiguousRequests>>);

/// The requests with one objection, since the start.
#[derive(Clone, Debug)]
pub(crate) struct AmbiguousRequests {
    pub(crate) count: u64,
    pub(crate) last_ns: u64,
    pub(crate) last_address: Vec<u8>,
    /// It ends at any `?`, `;` or `#`, because a key or a session may follow.
    pub(crate) last_path: Vec<u8>,
}

impl AmbiguousLog {
    pub(super) fn add(&self, now_ns: u64, objection: Objection, request: &RawRequest<'_>) {
        let cut = |text: &[u8]| text[..text.len().min(TEXT_BYTES_MAX)].to_vec();
        let last_address = cut(&address_key(request.address));
        let mut parts = request.path().split_inclusive(|byte| matches!(byte, b';' | b'#'));
        let last_path = cut(parts.next().unwrap_or_default());
        let mut all = self.0.lock();
        let count = all.get(&objection).map_or(0, |it| it.count) + 1;
        all.insert(
            objection,
            AmbiguousRequests { count, last_ns: now_ns, last_address, last_path },
        );
    }
}

impl Node {
    pub(crate) fn ambiguous_requests(&self) -> BTreeMap<Objection, AmbiguousRequests> {
        self.ambiguous.0.lock().clone()
    }
}
