//! The state of one key on one node, read between two events.

use limiter::internals::{BucketId, BucketState};

use crate::process::SimProcess;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ObservedBucket {
    /// The level that all nodes should agree on, in ticks. It is negative in debt.
    pub(crate) level: i128,
    /// The unreplicated usage, in ticks.
    pub(crate) unreplicated: i128,
    /// The units that some peer may not have received, minus refunds. It can be negative.
    pub(crate) unknown: i64,
    /// The units that some peer may not have received, ignoring refunds.
    pub(crate) unacknowledged: i64,
    /// The units in flight that count against the share. A refund lowers them until it is in a
    /// batch.
    pub(crate) flying: i64,
    /// The units, used or not, that peers may regard as earmarked by this node.
    pub(crate) earmarked: i64,
    /// Batches that are not acknowledged by all.
    pub(crate) open_batches: u16,
    /// The node's share: the units that may be in flight, excluding earmarks.
    pub(crate) allowance: i64,
    /// Whether the node recently used earmarked units, which need no share.
    has_spent_earmarked: bool,
}

impl ObservedBucket {
    /// Reads `bucket` on `process` at its own time `local_ns`.
    pub(crate) fn of(process: &SimProcess, bucket: BucketId, local_ns: u64) -> Self {
        let state: BucketState = process.limiter.bucket_state(local_ns, bucket).unwrap_or_default();
        let in_flight = state.in_flight.saturating_add(state.returned);
        let of_earmarks = state.unpublished + in_flight - state.flying;
        let skipped = process.cluster.skipped_units(bucket);
        Self {
            level: state.level,
            unreplicated: i128::from(state.unreplicated),
            unknown: state.unpublished.saturating_add(state.in_flight),
            unacknowledged: state.unpublished.max(0).saturating_add(in_flight) + skipped,
            flying: state.flying,
            earmarked: of_earmarks.saturating_add_unsigned(state.earmarked),
            open_batches: state.open_batches,
            allowance: state.allowance,
            has_spent_earmarked: of_earmarks > 0,
        }
    }

    /// Describes the violation if the units in flight exceed the share. A limit with `when_late` may
    /// have the `late` units in flight instead.
    pub(crate) fn beyond_allowance(&self, late: Option<u64>) -> Option<String> {
        let flying = self.flying;
        (flying > late.map_or(self.allowance, u64::cast_signed) && !self.has_spent_earmarked)
            .then(|| format!("has {flying} units in flight, but its share is {}", self.allowance))
    }
}
