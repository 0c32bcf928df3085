//! What a member asks of the leader about exact limits, and what the leader answers.

use super::decision::{Reason, Wait};
use super::delta::When;
use super::owner::BucketOwner;
use super::quota::Quota;
use super::saved::SavedUsage;

/// The most units of an exact sliding log. Every admitted check replicates the whole log.
pub const EXACT_LOG_MAX: u64 = 100;
/// The most buckets in one take. A request with more is denied.
pub const TAKE_BUCKETS_MAX: usize = 512;
/// A stored take, or one whose outcome is unknown, is given up after a week.
pub const TAKE_AGE_NS_MAX: u64 = 7 * 86_400 * 1_000_000_000;

/// One request to the leader. A check passes in all of its enforced buckets, or in none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Take {
    /// What to do.
    pub op: TakeOp,
    /// The buckets, each of them once.
    pub buckets: Vec<TakeBucket>,
    /// What else the leader must know of those buckets.
    pub notes: Vec<TakeNote>,
}

impl Take {
    /// A take without notes.
    pub fn new(op: TakeOp, buckets: Vec<TakeBucket>) -> Self {
        Self { op, buckets, notes: Vec::new() }
    }
}

/// An addition to a [`Take`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TakeNote {
    /// The sender's quota of each bucket, with the hash of its unit. A leader that lacks a limit
    /// decides by these.
    Quotas(Vec<(Quota, u64)>),
    /// The return comes from the node that made the reservation. No other keeper can repeat it once
    /// that node has told its peers.
    FirstKeeper,
    /// The debit takes back a return with this mark.
    Undoes(u64),
}

/// What a [`Take`] does with its buckets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TakeOp {
    /// As [`crate::Op::Check`].
    Check,
    /// As [`crate::Op::Peek`].
    Peek,
    /// As [`crate::Op::Debit`].
    Debit,
    /// As [`crate::Op::Refund`]. The largest cost resets the bucket.
    Refund,
    /// Returns units of a reservation, as far as they still count.
    Return {
        /// Where the units count, on the sender's clock.
        when: When,
        /// Names the reservation in this bucket. The leader returns its units only once.
        mark: u64,
        /// How long another keeper might return them again.
        mark_ns: u64,
    },
    /// Takes back what a leader has granted at this time to checks that no longer waited for it.
    Withdraw(LeaderTime),
}

impl TakeOp {
    /// Returns whether the leader can deny it. Every other operation records what has happened.
    pub fn can_be_denied(self) -> bool {
        matches!(self, Self::Check | Self::Peek)
    }
}

/// When a leader has decided some takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderTime {
    /// The leader's epoch. The times of one epoch come from one clock.
    pub epoch: u64,
    /// The Unix time on that clock, in nanoseconds.
    pub unix_ns: u64,
}

/// Takes that went to a leader in one message, and whose answer has not come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DoubtedTakes {
    /// The row of the voters' table in which the leader puts the message's voucher.
    pub row: u64,
    /// The id of the message.
    pub id: u64,
    /// When it was sent, on the limiter's clock.
    pub sent_ns: u64,
    /// The takes, in the order of the message.
    pub takes: Vec<Take>,
}

/// What a process that ends has yet to settle with the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwedTakes {
    /// The takes that no leader has applied, oldest first.
    pub unsent: Vec<Take>,
    /// The messages that a leader may have applied.
    pub doubted: Vec<DoubtedTakes>,
}

impl OwedTakes {
    /// Returns the number of takes that can change a bucket.
    pub fn count(&self) -> usize {
        let doubted = self.doubted.iter().flat_map(|it| &it.takes);
        self.unsent.len() + doubted.filter(|it| it.op != TakeOp::Peek).count()
    }
}

/// One bucket of a [`Take`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TakeBucket {
    /// [`crate::internals::Rule::id`] of the limit.
    pub rule: u64,
    /// [`crate::internals::BucketId::hash`] of the bucket.
    pub hash: u64,
    /// The units.
    pub cost: u64,
    /// A check passes with fewer units, down to these, if no more are left.
    pub least: u64,
    /// Whether a denial here lets the check pass in the other buckets.
    pub is_shadow: bool,
}

/// The leader's answer for one bucket of a [`Take`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TakenBucket {
    /// [`Reason::Ok`], or why this bucket denies.
    pub reason: Reason,
    /// For a check or peek, the cost that was tested, even if nothing was spent. Otherwise the units
    /// that were debited or returned.
    pub units: u64,
    /// As [`crate::Verdict::limit`].
    pub limit: u64,
    /// As [`crate::Verdict::remaining`].
    pub remaining: u64,
    /// As [`crate::Verdict::reset_after`].
    pub reset_after: Wait,
    /// As [`crate::Verdict::retry_after`].
    pub retry_after: Wait,
    /// As [`crate::Verdict::delay`]. If a limit with a lockout denies, this is the time since its
    /// bucket last changed.
    pub delay: Wait,
    /// As [`crate::Verdict::window`].
    pub window: Wait,
    /// Where the units of an admitted check count, on the sender's clock.
    pub when: When,
    /// The usage of the bucket afterwards.
    pub usage: ExactUsage,
}

impl TakenBucket {
    /// Returns the units that `op` has moved. `None` means that the leader has not applied it.
    pub fn applied(&self, op: TakeOp) -> Option<u64> {
        let is_applied =
            if op.can_be_denied() { self.when != When::Untimed } else { self.reason == Reason::Ok };
        is_applied.then_some(self.units)
    }
}

/// The usage of an exact bucket. A log has its ages in nanoseconds, because every check saves it
/// again, and rounding would add up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExactUsage(pub SavedUsage);

impl ExactUsage {
    /// The usage of a full bucket.
    pub const NOTHING: Self = Self(SavedUsage::Nothing);

    /// Returns whether this is a fixed or sliding window.
    pub fn is_window(&self) -> bool {
        matches!(self.0, SavedUsage::Window { .. })
    }

    /// Returns the memory that a table needs for this usage, with its key and its times.
    pub fn table_bytes(&self) -> usize {
        const ROW_BYTES: usize = 160;
        let times = if let SavedUsage::Log(times) = &self.0 { times.as_slice() } else { &[] };
        ROW_BYTES + size_of_val(times)
    }

    /// Returns by how much one more check can raise that.
    pub fn growth(&self) -> usize {
        if let SavedUsage::Log(_) = self.0 { size_of::<(u64, u64)>() } else { 0 }
    }
}

/// The part of the voters' table that only listed keys may use.
pub const EXACT_LISTED_PERCENT: u64 = 5;

/// The usage on which the leader decides.
pub trait ExactTable {
    /// Returns the usage under `hash`, with its age in nanoseconds. The age is negative if a leader
    /// with a faster clock wrote it.
    fn read(&self, hash: u64) -> Option<(&ExactUsage, i64)>;

    /// Returns the most time that can have passed since `time`, unless the clocks have gone back.
    fn age_ns_max(&self, time: LeaderTime) -> Option<u64>;

    /// Whether the row of `hash` must be written again to last for `life_ns` from now, as after a
    /// change to a slower limit, or after the clocks have gone back.
    fn is_misdated(&self, hash: u64, life_ns: u64) -> bool;

    /// Returns whether the bucket `hash` of `owner` may get more usage.
    fn has_room(&mut self, hash: u64, owner: BucketOwner) -> bool;

    /// Returns whether a new `mark` fits. That of a [`TakeNote::FirstKeeper`] `is_brief`.
    fn has_room_for_mark(&mut self, mark: u64, is_brief: bool) -> bool;

    /// Returns for how much longer the row of `hash` was meant to count.
    fn life_ns(&self, hash: u64) -> u64;

    /// Stores `usage` under `hash` for `life_ns`.
    fn write(&mut self, hash: u64, usage: ExactUsage, life_ns: u64);
}
