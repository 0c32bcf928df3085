//! The names that earlier releases had at the top of this crate.
#![expect(missing_docs, reason = "each name is hidden, and its note names the new one")]

use crate::model::BucketId;
use crate::replication::{
    BacklogEntry, CommandEffect, CommandTarget, KeyParameters, OperatorCommand, SnapshotEntry,
    TickParameters,
};
pub use crate::replication::{
    Booking, BookingStage, BucketHold, Closing, Delta, HOLDS_MAX, LedgerHandle, LedgerPart,
    LedgerReader, LoadCounts, LoadMode, Loss, MEMBERS_MAX, Members, Replica, ReservationExpiry,
    ReservationRecord, SaveScope, SavedBucket, SavedUsage, Saver, Sender, ShareConfig, ShareCounts,
    SlotRestoration, StorePart, SyncState, View, ViewMember, When, member_id, rendezvous,
};

#[deprecated(note = "use `replication::CommandTarget`")]
pub type About = CommandTarget;
#[deprecated(note = "use `replication::OperatorCommand`")]
pub type Act = OperatorCommand;
#[deprecated(note = "use `BucketId`")]
pub type Bucket = BucketId;
#[deprecated(note = "use `replication::KeyParameters`")]
pub type Given = KeyParameters;
#[deprecated(note = "use `replication::CommandEffect`")]
pub type Holds = CommandEffect;
#[deprecated(note = "use `replication::TickParameters`")]
pub type Numbers = TickParameters;
#[deprecated(note = "use `replication::SnapshotEntry`")]
pub type Standing = SnapshotEntry;
#[deprecated(note = "use `replication::BacklogEntry`")]
pub type Sum = BacklogEntry;
