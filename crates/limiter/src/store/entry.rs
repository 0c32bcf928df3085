//! The 18 bytes that a bucket has in its table.

use super::pool::RowIndex;
use super::pools::RecordShape;
use super::windows::{PACKED_BITS, PackedWindow};
use crate::model::{BucketId, RuleNumber};

/// Where a record is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordPlace {
    /// It is only this [`crate::bucket::Spent::Level`].
    Level(u64),
    /// It is only this window.
    Window(PackedWindow),
    Pooled(RecordShape, RowIndex),
    /// The holder of the shard's lock has taken it out.
    Taken,
}

/// A [`BucketId`] and a [`RecordPlace`].
#[derive(Clone, Copy, Debug)]
#[repr(C, packed(2))]
pub(super) struct TableEntry {
    /// A level, or from the lowest bit: the rule number, [`IS_WINDOW`] and the payload. That is a
    /// packed window, or a shape (8 bits) and a row.
    word: u64,
    pub(super) hash: u64,
    /// The rule number of a level, or [`NO_LEVEL`].
    tag: RuleNumber,
}

/// The levels of the rule with this number are always pooled.
pub(super) const NO_LEVEL: RuleNumber = RuleNumber::MAX;
const IS_WINDOW: u64 = 1 << RuleNumber::BITS;
const PAYLOAD_SHIFT: u32 = RuleNumber::BITS + 1;
const _: () = assert!(PAYLOAD_SHIFT + PACKED_BITS <= u64::BITS);

impl TableEntry {
    #[inline(always)]
    pub(super) fn new(BucketId { rule_number, hash }: BucketId, place: RecordPlace) -> Self {
        let (flag, payload) = match place {
            RecordPlace::Level(word) => return Self { word, hash, tag: rule_number },
            RecordPlace::Window(PackedWindow(bits)) => (IS_WINDOW, bits),
            RecordPlace::Pooled(shape, row) => (0, u64::from(row) << 8 | shape as u64),
            RecordPlace::Taken => (0, RecordShape::ALL.len() as u64),
        };
        Self { word: payload << PAYLOAD_SHIFT | flag | u64::from(rule_number), hash, tag: NO_LEVEL }
    }

    #[inline(always)]
    pub(super) fn id(&self) -> BucketId {
        let rule_number =
            if self.tag == NO_LEVEL { (self.word & 0xffff) as RuleNumber } else { self.tag };
        BucketId { rule_number, hash: self.hash }
    }

    #[inline(always)]
    pub(super) fn place(&self) -> RecordPlace {
        if self.tag != NO_LEVEL {
            return RecordPlace::Level(self.word);
        }
        let payload = self.word >> PAYLOAD_SHIFT;
        if self.word & IS_WINDOW != 0 {
            return RecordPlace::Window(PackedWindow(payload));
        }
        RecordShape::ALL.get((payload & 0xff) as usize).map_or(RecordPlace::Taken, |shape| {
            RecordPlace::Pooled(*shape, (payload >> 8 & 0xffff_ffff) as RowIndex)
        })
    }

    /// Changes an entry that is a [`RecordPlace::Level`].
    #[inline(always)]
    pub(super) fn set_level(&mut self, full_at: u64) {
        self.word = full_at;
    }
}
