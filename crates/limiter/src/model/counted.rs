//! What a limit can count in place of its checks.

use super::selector::Selector;

/// An event that follows a check. See [`crate::Limit::with_count`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "a limit has one at most")]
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
    /// The units that this `part` of a response with `status` costs.
    pub fn cost_of_response(&self, status: u16, part: ResponsePart) -> u64 {
        let Self::Response { statuses, by_bytes, .. } = self else { return 0 };
        if !statuses.is_empty() && !statuses.contains(&status) {
            return 0;
        }
        match part {
            ResponsePart::Body { bytes } | ResponsePart::Whole { bytes } if *by_bytes => bytes,
            ResponsePart::Head | ResponsePart::Whole { .. } if !*by_bytes => 1,
            _ => 0,
        }
    }
}

/// What a report covers. A caller who knows the status can put off the end of the response, so a
/// gateway that measures the body reports the head first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponsePart {
    /// It counts in the limits on responses.
    Head,
    /// It counts in the limits on bytes.
    Body {
        /// The size of the body.
        bytes: u64,
    },
    /// It counts in both.
    Whole {
        /// The size of the body.
        bytes: u64,
    },
}
