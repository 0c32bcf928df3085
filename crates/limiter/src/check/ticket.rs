//! What the caller keeps of a deferred check.

use super::intent::Intent;
use crate::bucket::PlaceId;
use crate::model::{BucketId, Decision, RuleNumber};

/// The result of a check that may be deferred.
#[derive(Debug)]
pub enum Answer<'p> {
    /// The check is decided.
    Decided(Decision<'p>),
    /// The check is deferred. Retry it when the ticket's bucket is acknowledged, and at the
    /// deadline.
    Held(Ticket),
}

/// The state needed to retry a deferred check. It takes no units, except through an earmark.
#[derive(Debug)]
#[must_use = "a ticket may stand for an earmark: retry it or abandon it"]
pub struct Ticket(pub(super) Box<TicketState>);

impl Ticket {
    /// Returns the bucket whose acknowledgement may let the check pass.
    pub fn bucket(&self) -> BucketId {
        self.0.waits_for
    }
}

#[derive(Debug)]
pub(super) struct TicketState {
    pub(super) intent: Intent,
    pub(super) matches: Vec<TicketMatch>,
    pub(super) waits_for: BucketId,
}

/// A [`RuleMatch`](super::intent::RuleMatch) that can outlive its plan.
#[derive(Debug)]
pub(super) struct TicketMatch {
    pub(super) rule_number: RuleNumber,
    /// A reload may give the rule number to another rule.
    pub(super) rule_id: u64,
    pub(super) hash: Option<u64>,
    pub(super) cost: u64,
    pub(super) place: Option<PlaceId>,
    /// The key for the heavy hitters. It is empty if the limiter keeps none.
    pub(super) key: Box<[u8]>,
}
