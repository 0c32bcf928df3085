//! A check that is held: refused only because peers do not yet know of this node's demand.

use smallvec::SmallVec;

use crate::{Bucket, Decision, Terms};

/// The result of a check that may be deferred.
#[derive(Debug)]
pub enum Answer<'p> {
    /// The check is decided.
    Decided(Decision<'p>),
    /// The check is deferred. Retry it when the ticket's bucket is acknowledged, and at the
    /// deadline.
    Held(Ticket),
}

/// The state needed to retry a deferred check. It takes no units, except through a reservation.
#[derive(Debug)]
#[must_use = "a ticket may stand for a reservation: retry it or abandon it"]
pub struct Ticket {
    /// Every limit that applies: its rule, its bucket where it has one, the cost in its unit.
    pub(crate) hits: SmallVec<[TicketHit; 2]>,
    pub(crate) details: bool,
    /// The bucket whose acknowledgement it waits for.
    pub(crate) waits_for: Bucket,
}

/// One limit of a held check.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TicketHit {
    pub(crate) slot: u16,
    /// Identity of the rule: another may have the slot by now.
    pub(crate) id: u64,
    /// None where the rule counts nothing for the request.
    pub(crate) hash: Option<u64>,
    pub(crate) cost: u64,
    /// What the check carries, where that is the limit.
    pub(crate) terms: Option<Terms>,
    /// The check has reserved its cost in the bucket.
    pub(crate) is_reserved: bool,
}

impl Ticket {
    /// Returns the bucket whose acknowledgement may let the check pass.
    pub fn bucket(&self) -> Bucket {
        self.waits_for
    }
}
