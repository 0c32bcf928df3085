//! The memory that a bucket takes, and what a shard may hold.

use std::ops::{Add, Sub};

use crate::model::BucketId;

/// Memory is measured in cells. A cell is what a level takes in a table at its maximum load.
pub(crate) const CELL_BYTES: usize = 25;
/// The cells of a window or log, without the times of a log. Most windows take only one, but
/// each must be able to outgrow its entry.
pub(crate) const COUNT_CELLS: u32 = 4;
/// The hot states of a shard may take its free cells, and this much more. They last only seconds,
/// so they never deny a bucket its cells.
const HOT_BYTES: usize = 80 << 10;
/// About the [`Footprint::hot_bytes`] of a bucket with an earmark.
const EARMARKED_BYTES: usize = 400;

/// The capacity of one shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Space {
    pub(crate) entries: u32,
    pub(crate) cells: u32,
}

/// The resources that one bucket takes, or all buckets of a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Footprint {
    /// Buckets that store a level or a count.
    pub(crate) entries: u32,
    pub(crate) cells: u32,
    /// Memory of variable size, which takes further cells.
    pub(crate) heap_bytes: u32,
    /// What hot states take beyond their rows, mostly for earmarks.
    pub(crate) hot_bytes: u32,
    /// Hot buckets.
    pub(crate) hot: u16,
    /// Buckets with unreplicated usage.
    pub(crate) unreplicated: u16,
}

impl Footprint {
    pub(crate) const NONE: Self =
        Self { entries: 0, cells: 0, heap_bytes: 0, hot_bytes: 0, hot: 0, unreplicated: 0 };
    pub(crate) const LEVEL: Self = Self { entries: 1, cells: 1, ..Self::NONE };
    pub(crate) const COUNT: Self = Self { entries: 1, cells: COUNT_CELLS, ..Self::NONE };
    pub(crate) const UNREPLICATED: Self = Self { unreplicated: 1, ..Self::NONE };

    /// A peer can claim any size. Beyond a gibibyte it fits no shard, so the value stops there.
    #[expect(clippy::cast_possible_truncation, reason = "the value is capped")]
    pub(crate) fn heap(bytes: usize) -> Self {
        Self { heap_bytes: bytes.min(1 << 30) as u32, ..Self::NONE }
    }

    /// A hot state with `bytes` of variable size.
    pub(crate) fn hot(bytes: usize) -> Self {
        Self { hot: 1, hot_bytes: Self::heap(bytes).heap_bytes, ..Self::NONE }
    }

    /// The memory that this takes beyond `other`.
    pub(crate) fn beyond(self, other: Self) -> Self {
        Self {
            entries: self.entries.saturating_sub(other.entries),
            cells: self.cells.saturating_sub(other.cells),
            heap_bytes: self.heap_bytes.saturating_sub(other.heap_bytes),
            ..Self::NONE
        }
    }

    pub(crate) fn fits(self, space: Space) -> bool {
        self.entries <= space.entries && self.bytes() <= space.cells as usize * CELL_BYTES
    }

    /// The memory that counts against the cells of a shard.
    pub(crate) fn bytes(self) -> usize {
        self.cells as usize * CELL_BYTES + self.heap_bytes as usize
    }

    /// How many more hot states fit beside it, if each has an earmark.
    pub(crate) fn hot_room(self, space: Space) -> usize {
        let free = (space.cells as usize * CELL_BYTES).saturating_sub(self.bytes());
        (HOT_BYTES + free).saturating_sub(self.hot_bytes as usize) / EARMARKED_BYTES
    }

    /// The memory that must be free for a [`Self::hot_room`] of `rows`.
    pub(crate) fn borrowed_for(self, rows: usize) -> Self {
        Self::heap((self.hot_bytes as usize + rows * EARMARKED_BYTES).saturating_sub(HOT_BYTES))
    }

    /// Whether [`Self::hot_room`] is surely above an eighth of a shard's rows.
    #[inline(always)]
    pub(crate) fn has_few_hot_bytes(self) -> bool {
        (self.hot_bytes as usize) < HOT_BYTES / 2
    }

    /// Its cells, including those that its memory of variable size takes.
    pub(crate) fn all_cells(self) -> u64 {
        u64::from(self.cells) + u64::from(self.heap_bytes).div_ceil(CELL_BYTES as u64)
    }

    /// How many more levels fit beside it.
    pub(crate) fn room(self, space: Space) -> u64 {
        let entries = space.entries.saturating_sub(self.entries);
        u64::from(space.cells).saturating_sub(self.all_cells()).min(entries.into())
    }
}

impl Add for Footprint {
    type Output = Self;

    #[inline]
    fn add(self, other: Self) -> Self {
        Self {
            entries: self.entries + other.entries,
            cells: self.cells + other.cells,
            heap_bytes: self.heap_bytes + other.heap_bytes,
            hot_bytes: self.hot_bytes + other.hot_bytes,
            hot: self.hot + other.hot,
            unreplicated: self.unreplicated + other.unreplicated,
        }
    }
}

impl Sub for Footprint {
    type Output = Self;

    #[inline]
    fn sub(self, other: Self) -> Self {
        Self {
            entries: self.entries - other.entries,
            cells: self.cells - other.cells,
            heap_bytes: self.heap_bytes - other.heap_bytes,
            hot_bytes: self.hot_bytes - other.hot_bytes,
            hot: self.hot - other.hot,
            unreplicated: self.unreplicated - other.unreplicated,
        }
    }
}

/// What one bucket needs to know of its shard before it grows.
#[derive(Clone, Copy)]
pub(crate) struct Headroom<'a> {
    pub(crate) space: &'a Space,
    /// The footprint of the shard.
    pub(crate) used: &'a Footprint,
    /// The part of `used` that is booked for this bucket.
    pub(crate) booked: &'a Footprint,
    /// `None` means that the bucket may take whatever is free.
    pub(crate) rationing: Option<&'a dyn Rationing>,
}

impl Headroom<'_> {
    /// The footprint of the shard's other buckets.
    pub(super) fn others(self) -> Footprint {
        *self.used - *self.booked
    }
}

/// Divides the last room of a shard among the owners of its buckets, which only the store knows.
pub(crate) trait Rationing {
    /// Whether the bucket `id` may take the shard's footprint from `before` to `after`.
    fn grants(&self, id: BucketId, before: Footprint, after: Footprint) -> bool;

    /// Whether it may have one of the `free` rows of `kind`, of which `taken` are in use.
    fn grants_row(&self, id: BucketId, kind: RowKind, taken: usize, free: usize) -> bool;
}

/// The replication state that a member has a bounded number of rows for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RowKind {
    Hot,
    Unreplicated,
}
