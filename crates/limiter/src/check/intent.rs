//! What remains of a request after matching and hashing. It no longer refers to the request's bytes.

use smallvec::SmallVec;

use crate::bucket::{BucketDenial, BucketReading, PlaceId};
use crate::model::{Op, Request, Terms, Wait};
use crate::plan::Rule;

/// What a request wants from all of its rules.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Intent {
    pub(crate) op: Op,
    /// The request is a peek, or a check that costs nothing.
    pub(crate) is_peek: bool,
    pub(crate) details: bool,
    pub(crate) may_defer: bool,
    /// The check was deferred before, and has been counted.
    pub(crate) is_retry: bool,
    /// It could not wait, because too many checks of its limit did.
    pub(crate) has_no_place: bool,
    /// The debit belongs to a call that has passed, so it counts even if an operator denies the key.
    pub(crate) is_settlement: bool,
    /// The check is that of a reservation.
    pub(crate) is_reservation: bool,
    /// All keys of the check belong to one caller, because they are readings of one request.
    pub(crate) has_one_caller: bool,
    pub(crate) terms: Option<Terms>,
}

impl Intent {
    pub(crate) const CHECK: Self = Self {
        op: Op::Check,
        is_peek: false,
        details: false,
        may_defer: false,
        is_retry: false,
        has_no_place: false,
        is_settlement: false,
        is_reservation: false,
        has_one_caller: false,
        terms: None,
    };

    #[inline]
    pub(super) fn of(request: &Request<'_>, may_defer: bool) -> Self {
        let Request { op, details, terms, .. } = *request;
        Self { op, is_peek: request.is_peek(), details, may_defer, terms, ..Self::CHECK }
    }

    /// Debits, refunds and resets always apply.
    pub(super) fn can_be_denied(&self) -> bool {
        matches!(self.op, Op::Check | Op::Peek)
    }
}

/// One rule that applies to a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RuleMatch<'p> {
    pub(crate) rule: &'p Rule,
    /// The hash of the bucket. `None` means that the rule decides without one.
    pub(crate) hash: Option<u64>,
    /// The request's cost in the rule's unit.
    pub(crate) cost: u64,
    /// The check's place in the bucket's queue, if it was deferred.
    pub(crate) place: Option<PlaceId>,
}

/// The rules that apply to a request, in configuration order.
pub(super) type RuleMatches<'p> = SmallVec<[RuleMatch<'p>; 16]>;

/// What a request has come to in one rule.
#[derive(Clone, Copy, Debug)]
pub(super) struct RuleOutcome {
    pub(super) denial: Option<BucketDenial>,
    /// The bucket afterwards. `None` means that there is no capacity to report.
    pub(super) reading: Option<BucketReading>,
    /// A leaky bucket with a queue paces admitted calls. That is not a deferral.
    pub(super) delay: Wait,
    /// The rule lets the key use no bucket, so a debit spends nothing.
    pub(super) is_blocked: bool,
    /// See [`super::rule_check::RuleCheck::is_denied_indirectly`].
    pub(super) is_indirect: bool,
}

impl RuleOutcome {
    /// The outcome in a bucket without a queue.
    #[inline(always)]
    pub(super) fn counted(denial: Option<BucketDenial>, reading: BucketReading) -> Self {
        Self {
            denial,
            reading: Some(reading),
            delay: Wait::ZERO,
            is_blocked: false,
            is_indirect: false,
        }
    }
}

/// The problems with a request's keys. They count once the request is decided.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct KeyFaults {
    /// Rules whose key needs an attribute that the request lacks.
    pub(super) missing: u32,
    /// Rules whose key has an attribute `ip` that is not an address.
    pub(super) opaque_addresses: u32,
}
