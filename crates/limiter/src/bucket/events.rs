//! The way out: a bucket says what has happened, and does not know who reacts.
//!
//! What it has denied or spent is the result of `test` and `commit`. Everything else can happen
//! deep inside any operation, and is an event.

use super::parameters::Parameters;
use crate::algorithm::Now;
use crate::model::BucketId;

/// Something that has happened to a member's bucket.
#[derive(Clone, Copy, Debug)]
pub(crate) enum BucketEvent {
    /// This node returns units to it.
    Returned,
    /// A peer has returned more than it counted. Its usage then depends on the order of the
    /// batches, so another node may count less.
    ReturnCut,
    /// It has gained usage that no delta carries.
    Raised,
    /// It has lost usage, or has not got it, for want of room.
    Dropped,
    /// The same, but its limit has chosen it to make room.
    Evicted,
    /// A peer's delta has left its level below zero.
    InDebt { ticks: u128 },
    /// This matters only to the statistics.
    Counted(SyncEvent),
}

/// The events that [`ShareCounts`](crate::model::ShareCounts) reports.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SyncEvent {
    RowsFull,
    Untracked,
    Dropped,
    Clipped,
    ShareDenied,
    PassedLate,
    Deferred,
    Earmarked,
    Released,
    LevelCorrection,
}

impl SyncEvent {
    pub(crate) const COUNT: usize = 10;
}

/// Receives the events of all buckets. It runs under the lock of a shard, and must lock no other.
pub(crate) trait BucketObserver: std::fmt::Debug + Send + Sync {
    fn handle(&self, id: BucketId, parameters: &Parameters, now: Now, event: BucketEvent);
}
