//! The names that earlier releases had at the top of this crate, and for some of its methods.
#![expect(missing_docs, reason = "each name is hidden, and its note names the new one")]

use crate::limiter::Limiter;
use crate::model::{BucketId, Quota};
use crate::plan::Rule;
pub use crate::replication::{
    Booking, BookingStage, BucketHold, Closing, Delta, HOLDS_MAX, LedgerHandle, LedgerPart,
    LedgerReader, LoadCounts, LoadMode, Loss, MEMBERS_MAX, Members, Replica, ReservationExpiry,
    ReservationRecord, SaveScope, SavedBucket, SavedUsage, Saver, Sender, ShareConfig, ShareCounts,
    SlotRestoration, StorePart, SyncState, View, ViewMember, When, member_id, rendezvous,
};
use crate::replication::{
    CommandEffect, CommandTarget, KeyParameters, OperatorCommand, SnapshotEntry, TickParameters,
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

#[doc(hidden)]
impl Limiter {
    #[deprecated(note = "use `set_bucket_quota`")]
    pub fn set_numbers(
        &self,
        now_ns: u64,
        bucket: BucketId,
        quota: Option<&Quota>,
    ) -> Result<(), String> {
        self.set_bucket_quota(now_ns, bucket, quota)
    }

    #[deprecated(note = "use `command_changes`")]
    pub fn act_changes(&self) -> u64 {
        self.command_changes()
    }

    #[deprecated(note = "use `commands_since`")]
    pub fn acts_since(&self, now_ns: u64, since: u64, max: usize) -> (Vec<OperatorCommand>, u64) {
        self.commands_since(now_ns, since, max)
    }

    #[deprecated(note = "use `merge_commands`")]
    pub fn take_acts(&self, now_ns: u64, commands: Vec<OperatorCommand>) -> usize {
        self.merge_commands(now_ns, commands)
    }
}

#[doc(hidden)]
impl Rule {
    #[deprecated(note = "use `rule_number`")]
    pub fn slot(&self) -> u16 {
        self.rule_number()
    }

    #[deprecated(note = "use `tick_parameters`")]
    pub fn numbers(&self) -> Option<TickParameters> {
        self.tick_parameters()
    }
}
