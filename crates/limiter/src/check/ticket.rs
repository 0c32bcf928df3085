//! What the caller keeps of a deferred check.

use super::exact::LeaderQuestion;
use super::intent::{Intent, RuleMatch};
use crate::bucket::PlaceId;
use crate::denials::PartHashes;
use crate::model::{BucketId, Decision, RuleNumber, Terms};
use crate::plan::{KeyText, Plan, Rule};
use crate::uplink::PendingReply;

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
pub struct Ticket(pub(crate) Box<TicketState>);

impl Ticket {
    /// Returns the bucket whose acknowledgement may let the check pass.
    #[doc(hidden)]
    pub fn bucket(&self) -> BucketId {
        self.0.waits_for
    }

    /// Tells the last retry that too many checks were waiting for this one to join them.
    #[doc(hidden)]
    pub fn refuse_place(&mut self) {
        self.0.intent.has_no_place = true;
    }

    /// Returns the answer that the check waits for instead, if it has asked the leader of an exact
    /// limit. The next retry then decides it.
    #[doc(hidden)]
    pub fn leader_reply(&self) -> Option<&PendingReply> {
        self.0.question.as_ref().map(|it| &it.reply)
    }
}

#[derive(Debug)]
pub(crate) struct TicketState {
    pub(crate) intent: Intent,
    pub(super) matches: Vec<TicketMatch>,
    pub(super) waits_for: BucketId,
    pub(super) question: Option<LeaderQuestion>,
}

/// A [`RuleMatch`] that can outlive its plan.
#[derive(Debug)]
pub(super) struct TicketMatch {
    pub(super) rule_number: RuleNumber,
    /// A reload may give the rule number to another rule.
    pub(super) rule_id: u64,
    pub(super) hash: Option<u64>,
    pub(super) cost: u64,
    pub(super) place: Option<PlaceId>,
    /// The request's own parameters, if the ticket covers several requests.
    pub(super) terms: Option<Terms>,
    /// The key for the heavy hitters. It is empty if the limiter keeps none.
    pub(super) key: KeyText<'static>,
    /// The hashes of the key's values, for the history of denials.
    pub(super) parts: PartHashes,
}

impl TicketMatch {
    pub(super) fn without_key(RuleMatch { rule, hash, cost, place }: RuleMatch<'_>) -> Self {
        let Rule { rule_number, id: rule_id, .. } = *rule;
        Self {
            rule_number,
            rule_id,
            hash,
            cost,
            place,
            terms: None,
            key: KeyText::default(),
            parts: PartHashes::new(),
        }
    }
}

/// Finds a ticket's rule in `plan`. A rule that a reload has removed no longer applies.
pub(super) fn rematch<'p>(plan: &'p Plan, matched: &TicketMatch) -> Option<RuleMatch<'p>> {
    let TicketMatch { rule_number, rule_id, hash, cost, place, .. } = *matched;
    let rule = plan.rule(rule_number).filter(|rule| rule.id == rule_id)?;
    let hash = hash.filter(|_| rule.parameters().is_some() || rule.is_carried());
    Some(RuleMatch { rule, hash, cost, place })
}
