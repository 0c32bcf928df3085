//! What a limit can count in place of its checks.

use super::selector::Selector;

/// An event that follows a check. See [`crate::Plan::with_count`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CountedEvent {
    /// A response that a gateway reports.
    Response {
        /// The requests whose responses count, among those of the limit.
        selector: Selector,
        /// The statuses that count. Without any, all do.
        statuses: Vec<u16>,
        /// Whether a response costs its bytes instead of one unit.
        by_bytes: bool,
    },
    /// A check that exceeds another limit.
    Refusal {
        /// The name of that limit.
        limit: String,
    },
}

impl CountedEvent {
    /// The units that a response with `status` and `bytes` costs.
    pub(crate) fn cost_of_response(&self, status: u16, bytes: u64) -> u64 {
        match self {
            Self::Response { statuses, by_bytes, .. }
                if statuses.is_empty() || statuses.contains(&status) =>
            {
                if *by_bytes {
                    bytes
                } else {
                    1
                }
            }
            _ => 0,
        }
    }
}
