//! What the crates `cluster`, `persist`, `member` and `exact` need to replicate and store a limiter's usage.
//!
//! A program that decides requests needs none of it, and it may change in any release.

pub use crate::bucket::{
    Conditions, FlushQueue, SampledGroup, Sampler, SharedConditions, SyncState, WEIGHT_MAX,
    WEIGHT_MIN,
};
pub use crate::history::HistoryGuard;
pub use crate::leader::{DaySweep, TakeClock};
pub use crate::model::{
    AMENDMENTS_MAX, Amendment, BatchPlace, Booking, BookingStage, BucketHold, BucketOwner,
    ChunkScope, Closing, Delta, DoubtedTakes, EXACT_LISTED_PERCENT, EXACT_LOG_MAX, ExactTable,
    ExactUsage, HOLDS_MAX, LeaderTime, LedgerPart, LedgerReader, LoadCounts, LoadMode, Loss,
    MEMBERS_MAX, Members, MergeBase, MergeChunk, ORIGINS_MAX, OriginVersion, OwedTakes, PARTS,
    PackedUsage, PartSet, ReservationExpiry, ReservationRecord, RoundTrip, SEGMENT_BITS, SaveScope,
    SavedBucket, SavedHistory, SavedUsage, Sender, ShareCounts, SnapshotEntry, StorePart,
    TAKE_AGE_NS_MAX, TAKE_BUCKETS_MAX, TailRow, Take, TakeBucket, TakeNote, TakeOp, TakenBucket,
    TickParameters, UnsentReview, VersionVector, View, ViewMember, When, member_id, part_of,
    rendezvous, segment_end, segment_start,
};
pub use crate::operator::{
    BlockedKey, CommandEffect, CommandTarget, KeyParameters, OperatorCommand,
};
pub use crate::plan::RuleGenerations;
pub use crate::repairs::{BucketSet, RepairList};
pub use crate::replica::{Replica, SampledLimits};
pub use crate::reservations::{LedgerHandle, SlotRestoration};
pub use crate::saver::Saver;
pub use crate::state::ShareConfig;
pub use crate::uplink::{CALLS_MAX, Call, LateGrants, PendingReply, Uplink, UplinkCounts};
