//! Counts the requests that rules have objected to, or denied only under another reading, and keeps the latest of each kind.
//!
//! Scanners send such requests all day, so the log does not name them. The example lets an operator
//! tell a scanner from an honest client.

use compact::SortedMap;
use limiter::internals::{Objection, Rule};
use limiter::{Decision, Request};
use parking_lot::Mutex;
use wire::forwarded::{RawRequest, address_key};

use super::Node;

/// An example's texts are cut to this length.
const TEXT_BYTES_MAX: usize = 200;

#[derive(Debug, Default)]
pub(super) struct AmbiguousLog(Mutex<SortedMap<Cause, AmbiguousRequests>>);

/// Why a request did not pass, although it would have as it was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// The reader of forwarded requests has objected to it.
    Objection(Objection),
    /// A rule has denied it under another reading of its path.
    OtherPath,
    /// A rule has denied it under the method that it names in a header or in its query.
    OtherMethod,
}

/// The requests with one cause, since the start.
#[derive(Clone, Debug)]
pub struct AmbiguousRequests {
    /// How many there were.
    pub count: u64,
    /// When the last one came.
    pub last_ns: u64,
    /// The address of its caller.
    pub last_address: Vec<u8>,
    /// It ends at any `?`, `;` or `#`, because a key or a session may follow.
    pub last_path: Vec<u8>,
}

impl AmbiguousLog {
    pub(super) fn add(&self, now_ns: u64, cause: Cause, request: &RawRequest<'_>) {
        let cut = |text: &[u8]| text[..text.len().min(TEXT_BYTES_MAX)].to_vec();
        let last_address = cut(&address_key(request.address));
        let mut parts = request.path().split_inclusive(|byte| matches!(byte, b';' | b'#'));
        let last_path = cut(parts.next().unwrap_or_default());
        let mut all = self.0.lock();
        let count = all.get(&cause).map_or(0, |it| it.count) + 1;
        all.insert(cause, AmbiguousRequests { count, last_ns: now_ns, last_address, last_path });
    }
}

impl Node {
    /// The ambiguous requests since the start, by their cause.
    pub fn ambiguous_requests(&self) -> SortedMap<Cause, AmbiguousRequests> {
        self.ambiguous.0.lock().clone()
    }

    /// Whether the rule that has denied with `decision` applies to none of the requests `sent`, or
    /// has counted them in another bucket than that of `counted`.
    pub(super) fn denies_other_reading<'r>(
        &self,
        decision: &Decision<'_>,
        sent: impl IntoIterator<Item = Request<'r>>,
        counted: Option<&Request<'_>>,
    ) -> bool {
        let plan = self.limiter().plan();
        let denier = plan.rules().iter().find(|it| it.is_called(decision.verdict.limit_name));
        // Bans and `unmatched` have no rule.
        let Some(rule) = denier else { return false };
        let counted = counted.filter(|_| rule.quota().algorithm().is_some());
        !sent.into_iter().any(|sent| {
            plan.deciding_in(rule.at().limit, &sent).map(Rule::id) == Some(rule.id())
                && counted.is_none_or(|it| rule.key_text(it) == rule.key_text(&sent))
        })
    }
}
