//! One bucket: its state, and the operations on it. Nothing here knows tables or locks.
//!
//! A [`BucketRecord`] owns everything that a node stores about a bucket. Three views operate on it:
//!
//! | view | used when | operations |
//! |---|---|---|
//! | [`LocalBucket`] | this node counts alone | `test`, `commit`, `read` |
//! | [`ReplicatedBucket`] | peers count too | the same, and `publish`, `acknowledge`, `receive` |
//! | [`BareBucket`] | the record is only usage, and no share matters | `test`, `spend`, `read` |
//!
//! Amounts are in *units* where callers see them, and in *ticks* inside. A tick is the fraction of
//! a unit in which an algorithm is exact.

mod bare;
pub mod bound;
mod correction;
mod demand;
mod denials;
mod earmark;
mod footprint;
mod group;
mod hot;
mod local;
mod merge;
mod parameters;
mod peer_parameters;
mod peers;
mod quota_changes;
mod recent;
mod record;
mod remembered;
mod replicated;
mod reserved;
mod saved;
mod share;
mod spent;
mod sync_state;
mod tally;
mod ticks;
mod unreplicated;

pub(crate) use bare::{BareBucket, BareLevel, BareUsage, BareWindow};
pub(crate) use earmark::{CheckTurn, PlaceId};
pub(crate) use footprint::{
    CELL_BYTES, COUNT_CELLS, Footprint, Headroom, Rationing, RowKind, Space,
};
pub(crate) use group::GroupView;
pub(crate) use hot::HotState;
pub(crate) use local::{BucketDenial, BucketReading, Committed, LocalBucket};
pub(crate) use merge::{MergeSide, PublishedUsage};
pub(crate) use parameters::{Allowance, Parameters};
pub(crate) use peers::ShardPeers;
pub use quota_changes::{QuotaChanges, RequotedBuckets};
pub(crate) use record::{BucketRecord, BucketUsage};
pub(crate) use remembered::{REMEMBERED, RememberedUsage};
pub(crate) use replicated::{Flush, RefusedCheck, ReplicatedBucket, level_excess};
pub(crate) use reserved::{ReservedBuckets, ReservedGuard};
pub(crate) use saved::UsageParts;
pub(crate) use share::{Share, has_plenty};
pub(crate) use spent::Spent;
pub(crate) use sync_state::SyncEvent;
pub use sync_state::SyncState;
pub(crate) use tally::Tally;
pub(crate) use ticks::saturated;
pub(crate) use unreplicated::Unreplicated;
