//! The bucket data that nodes replicate and report.

use super::view::View;

/// The number of a rule in its limiter. A rule keeps its number when other rules come and go.
pub(crate) type RuleNumber = u16;

/// Identifies the bucket of one rule and one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct BucketId {
    /// The rule's number on the node that refers to the bucket.
    pub rule_number: RuleNumber,
    /// The hash that identifies the bucket.
    pub hash: u64,
}

/// The time of some usage, at the precision that its algorithm needs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum When {
    /// No time, because the bucket stores only a level.
    #[default]
    Untimed,
    /// A window on the wall clock of the node that admitted the usage.
    Window {
        /// Start, in milliseconds of Unix time: the window's identity.
        start_ms: u64,
        /// Length, in milliseconds.
        length_ms: u64,
    },
    /// An instant on this node's monotonic clock. The wire format encodes it as an age.
    At {
        /// The time, in nanoseconds.
        ns: u64,
    },
}

impl When {
    /// Whether it is a window that has ended at `unix_ns`.
    pub(crate) fn has_ended(self, unix_ns: u64) -> bool {
        let Self::Window { start_ms, length_ms } = self else { return false };
        start_ms.saturating_add(length_ms) <= unix_ns / 1_000_000
    }
}

/// One node's new usage of one bucket since its previous delta.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delta {
    /// The bucket.
    pub bucket: BucketId,
    /// The units spent. The value is negative if refunds exceeded usage.
    pub spent: i64,
    /// The requested cost, admitted or not, capped at the sender's `Scale::fair`. It is measured in
    /// 1/256 of 2^`shift` units.
    pub demand: u32,
    /// See `demand`.
    pub shift: u8,
    /// The sender's new total of earmarked units. `None` means unchanged.
    pub earmarked: Option<u64>,
    /// The sender's level in ticks, if it is comparable between nodes.
    pub level: Option<i64>,
    /// The time of `spent`. Usage in two windows needs two deltas.
    pub when: When,
}

/// The peer that sent some deltas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sender {
    /// The peer's index in the member table.
    pub index: u8,
    /// Whether the reachable set has been stable for long enough to compare levels.
    pub is_calm: bool,
    /// Whether the usage in the deltas counts. If not, a merge has brought it or will bring it.
    pub adds_usage: bool,
}

/// The state of one bucket, for a merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotEntry {
    /// The bucket.
    pub bucket: BucketId,
    /// Ticks by which the common level is below full.
    pub missing: i64,
    /// The usage outside the common level in ticks, minus the sender's unpublished usage.
    pub unreplicated: i64,
    /// Demand of all nodes that the sender knows of, in 1/256 of 2^`shift` units.
    pub others: u32,
    /// See `others`.
    pub shift: u8,
    /// The time of `missing` and `unreplicated`. A window or log bucket has one entry per time, and
    /// its entries are adjacent.
    pub when: When,
}

/// The bucket parameters that another node needs to convert ticks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct TickParameters {
    /// Capacity, in units.
    pub burst: u64,
    /// Ticks per nanosecond. For windows and logs this is the length in milliseconds, or 0 for
    /// calendar windows.
    pub per_ns: u64,
    /// Ticks in a unit.
    pub per_unit: u64,
}

/// The loss of some peers in one step, with the usage that they may lack according to the logs.
#[derive(Clone, Copy, Debug)]
pub struct Loss<'a> {
    /// The members after the loss.
    pub view: &'a View,
    /// No usage in the lists is older than this many nanoseconds.
    pub age_ns_max: u64,
    /// The units per bucket that are in the common level but that the lost peers may lack. These
    /// are local batches that one of them has not acknowledged, and batches received since they
    /// may have stopped listening. Unpublished usage must not be included.
    pub fold: &'a [(BucketId, When, i64)],
    /// Like `fold`, but including usage outside the common level. It is used only if members were
    /// already missing.
    pub unknown: &'a [(BucketId, i64)],
}

/// A cursor for scanning the store incrementally.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StorePart(pub(crate) usize);

impl StorePart {
    /// The start of the store.
    pub const START: Self = Self(0);
}

/// What a node has found among the usage that waits for a sync round.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UnsentReview {
    /// The buckets whose usage has refilled, and needs no delta any more.
    pub expired: u64,
    /// Whether some shard is about to run out of hot buckets.
    pub is_crowded: bool,
    /// Where the next review begins.
    pub next: StorePart,
}

/// The share counters since startup, and the current size of the replication state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShareCounts {
    /// Hot buckets.
    pub hot_buckets: u64,
    /// Buckets with unreplicated usage.
    pub unreplicated_buckets: u64,
    /// The maximum number of hot buckets, and separately of buckets with unreplicated usage.
    pub rows_max: u64,
    /// Buckets that could not become hot because the table was full.
    pub rows_full: u64,
    /// Charges during a partition that found no room as unreplicated usage. They count against
    /// the whole limit, and not against the partition quota.
    pub untracked: u64,
    /// Received deltas that were dropped because they could not be stored.
    pub dropped: u64,
    /// Received deltas that were clamped to a bucket's maximum debt.
    pub clipped: u64,
    /// Checks denied because this node's share was exhausted, although units were left.
    pub share_denied: u64,
    /// Checks that only `when_late` has admitted, once for each such limit.
    pub passed_late: u64,
    /// Deferred checks.
    pub deferred: u64,
    /// Earmarks made.
    pub earmarked: u64,
    /// Earmarks released unused before they expired.
    pub released: u64,
    /// Level corrections.
    pub corrections: u64,
    /// Deepest debt seen in any bucket, in thousandths of its capacity.
    pub debt_permille: u64,
}

/// The state of a bucket at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BucketState {
    /// The units by which the level may be below empty, because a flood is or was counted by sampling.
    pub tolerated_debt: u64,
    /// Ticks per unit under the bucket's parameters, which may differ from its rule's.
    pub per_unit: u64,
    /// The level that all nodes should agree on, in ticks; negative in debt.
    pub level: i128,
    /// The unreplicated usage, in ticks.
    pub unreplicated: i64,
    /// Units spent here and in no batch yet; negative after a refund.
    pub unpublished: i64,
    /// Units in batches that some reachable peer has not acknowledged.
    pub in_flight: i64,
    /// The refunded units in those batches. They count negatively in `in_flight`.
    pub returned: i64,
    /// Units that this node has earmarked. They are still in the level.
    pub earmarked: u64,
    /// Units spent here that peers may not know as either usage or an earmark. `allowance`
    /// bounds this value.
    pub flying: i64,
    /// The number of this bucket's deltas in batches that some peer has not acknowledged.
    pub open_batches: u16,
    /// The units that this node may have in flight, excluding earmarks and rounded down.
    pub allowance: i64,
    /// The group's partition quota, in units. It is the full capacity unless members are missing.
    pub part: u64,
    /// Units that the group may still spend, rounded down.
    pub remaining: u64,
    /// This node's acknowledged demand over about the last second, in units.
    pub demand: u64,
    /// The demand that the peers reported, in units.
    pub demand_of_peers: u64,
    /// Whether the store has an entry, which means that the bucket was not full at its last access.
    pub has_entry: bool,
}
