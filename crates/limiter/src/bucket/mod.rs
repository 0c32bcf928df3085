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
//! The cluster hands all buckets its [`conditions`], and they report their [`events`]. No feature is
//! known here: features react to those reports in modules above this one.
//!
//! Amounts are in *units* where callers see them, and in *ticks* inside. A tick is the fraction of
//! a unit in which an algorithm is exact.

mod bare;
pub mod bound;
mod conditions;
mod correction;
mod demand;
mod earmark;
mod events;
mod flush_queue;
mod footprint;
mod group;
mod held;
mod hot;
mod local;
mod merge;
mod parameters;
mod peer_parameters;
mod peers;
mod record;
mod replicated;
mod sampling;
mod saved;
mod share;
mod spent;
mod sync_state;
mod tally;
mod ticks;
mod turns;
mod unreplicated;

pub(crate) use bare::{BareBucket, BareLevel, BareUsage, BareWindow};
pub use conditions::{Conditions, SharedConditions};
pub(crate) use correction::level_excess;
pub(crate) use earmark::{CheckTurn, PlaceId};
pub(crate) use events::{BucketEvent, BucketObserver, SyncEvent};
pub use flush_queue::FlushQueue;
pub(crate) use footprint::{
    CELL_BYTES, COUNT_CELLS, Footprint, Headroom, Rationing, RowKind, Space,
};
pub(crate) use group::GroupView;
pub(crate) use held::{BareShare, FreshShare};
pub(crate) use hot::HotState;
pub(crate) use local::{BucketDenial, BucketReading, Committed, LocalBucket};
pub(crate) use merge::{MergeSide, PublishedUsage, Sides};
pub(crate) use parameters::{Allowance, MISSING_TICKS_MAX, Parameters};
pub(crate) use peers::ShardPeers;
pub(crate) use record::{BucketRecord, BucketUsage};
pub(crate) use replicated::{Flush, Freed, RefusedCheck, ReplicatedBucket};
pub(crate) use sampling::{CommonWeight, LevelSampling, SampledAs};
pub use sampling::{SampledGroup, Sampler, WEIGHT_MAX, WEIGHT_MIN};
pub(crate) use saved::UsageParts;
pub(crate) use share::{Share, has_plenty};
pub(crate) use spent::Spent;
pub use sync_state::SyncState;
pub(crate) use tally::Tally;
pub(crate) use ticks::saturated;
pub(crate) use turns::QueueOffer;
pub(crate) use unreplicated::Unreplicated;
