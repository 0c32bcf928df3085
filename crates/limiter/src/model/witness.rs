//! The hook through which the audit observes local usage.

use std::fmt;

/// An observer of local usage.
///
/// The limiter calls it after each change, on the same thread and with no bucket locked. It must
/// not block, because the decision is returned only afterwards.
pub trait Witness: fmt::Debug + Send + Sync {
    /// Handles one change to a bucket.
    fn handle_spend(&self, spend: Spend);
}

/// The operation that changed a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpendKind {
    /// A check, at the moment of its admission.
    Check,
    /// The part of a debit that was applied.
    Debit,
    /// The part of a refund or reset that fitted in the bucket.
    Refund,
}

/// Units that one request took from one bucket, or gave back to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Spend {
    /// Time at which the bucket changed, in nanoseconds of the limiter's clock.
    pub at_ns: u64,
    /// The rule's [`crate::internals::Rule::rule_number`].
    pub rule_number: u16,
    /// The bucket's identity: see [`crate::Limiter::fingerprint`].
    pub hash: u64,
    /// The operation, which determines whether the units were taken or returned.
    pub kind: SpendKind,
    /// The number of units, at least 1. A check reports its full cost. If a refund fills the bucket
    /// with a fraction of a unit, that fraction is rounded up.
    pub units: u64,
}
