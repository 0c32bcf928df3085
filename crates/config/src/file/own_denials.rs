//! Says whether the node's own denial counts in the limits on responses with the status 429.

use compact::SortedSet;
use limiter::internals::{CountedEvent, Rule};
use limiter::{Decision, Plan};

use super::live::{LiveSettings, TOO_MANY_REQUESTS, limit_of};
use crate::table::selector::has_shared_buckets;

/// What the rule needs to know of a file's limits.
#[derive(Clone, Debug, Default)]
pub struct OwnDenials {
    is_counted: bool,
    /// The limits with `count`.
    counting: SortedSet<String>,
    /// The limits in which other callers can use up a caller's bucket.
    shared: SortedSet<String>,
}

impl OwnDenials {
    pub(super) fn of(plan: &Plan) -> Self {
        let mut found = Self::default();
        for limit in plan.limits() {
            if limit.counted_event().is_some() {
                found.counting.insert(limit.name().to_owned());
            } else if has_shared_buckets(limit) || limit.ipv4_prefix() < 32 {
                found.shared.insert(limit.name().to_owned());
            }
        }
        found.is_counted = plan.rules().iter().filter_map(Rule::counted_event).any(|event| {
            matches!(event, CountedEvent::Response { statuses, .. } if statuses.contains(&TOO_MANY_REQUESTS))
        });
        found
    }

    /// Whether any limit counts the status 429. A decision then needs its details.
    pub fn are_counted(&self) -> bool {
        self.is_counted
    }
}

impl LiveSettings {
    /// Whether the answer to a forwarded request with this `decision` is a 429 for its key's own excess.
    ///
    /// A rule that forbids the request is no excess, because a hostile page can make its visitors send
    /// that. And nothing counts while a limit with `count` denies, or a ban would prolong itself.
    pub fn counts_denial(&self, decision: &Decision<'_>) -> bool {
        let OwnDenials { is_counted, counting, shared } = &self.own_denials;
        let mut denials = decision.details.iter().filter(|it| !it.allowed && !it.shadow);
        *is_counted
            && self.denial_status(decision.verdict.limit_name) == TOO_MANY_REQUESTS
            && denials.clone().all(|it| !counting.contains(limit_of(it.limit_name)))
            && denials.any(|it| it.is_own_excess() && !shared.contains(limit_of(it.limit_name)))
    }
}
