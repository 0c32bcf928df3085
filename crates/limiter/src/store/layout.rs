//! Divides the memory cap into shards: how many there are, and what fits in each.

use crossbeam_utils::CachePadded;
use parking_lot::Mutex;

use super::own::{OWN_CELLS, TERMS_CELLS};
use super::shard::Shard;
use super::table::{POSITION_BYTES, POSITIONS_MAX, entries_of};
use crate::bucket::{CELL_BYTES, COUNT_CELLS, Parameters, Space};
use crate::plan::{Plan, Rule};

const SHARD_ENTRIES_MAX: usize = entries_of(POSITIONS_MAX);
/// Smaller shards would fill unevenly.
const SHARD_ENTRIES_MIN: usize = 64;
/// The shard itself, and the trailing control bytes of its table.
const SHARD_OVERHEAD_BYTES: usize = size_of::<CachePadded<Mutex<Shard>>>() + 16;
const SHARD_BYTES_MAX: usize = POSITIONS_MAX * POSITION_BYTES + SHARD_OVERHEAD_BYTES;
/// This fraction of the memory is left to the allocator, which rounds tables up and keeps outgrown
/// ones for a moment. Floods of 20M keys took 2 to 10 % more than their tables.
const ALLOCATOR_PART: u64 = 8;

/// A member may have one hot bucket, and one with unreplicated usage, per this many entries.
const ENTRIES_PER_ROW: usize = 16;
const ROWS_MIN: usize = 64;
/// The budget for one hot bucket with its place in the dirty list, and one bucket with
/// unreplicated usage.
const ROW_BYTES: usize = 329;

const _: () = assert!(CELL_BYTES == POSITION_BYTES * 4 / 3);
const _: () = assert!(size_of::<Mutex<Shard>>() <= 128, "a check should load only two cache lines");

/// The bounds that the operator sets.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoreBounds {
    pub(crate) memory_bytes: u64,
    pub(crate) entries_max: Option<u64>,
    pub(crate) is_member: bool,
}

impl StoreBounds {
    pub(super) fn shards(self, plan: &Plan) -> usize {
        self.cells(plan)
            .div_ceil(SHARD_ENTRIES_MAX)
            .min((self.entries() / SHARD_ENTRIES_MIN).max(1))
    }

    /// The capacity of each of `shards`, which may have been counted for an earlier plan. No shard
    /// may outgrow the largest table.
    pub(super) fn space(self, plan: &Plan, shards: usize) -> Space {
        let shards = shards.max(self.shards(plan));
        let cells = self.cells(plan) / shards;
        let entries = cells.min((self.entries() / shards).max(1));
        let [entries, cells] = [entries, cells].map(|it| u32::try_from(it).unwrap_or(u32::MAX));
        Space { entries, cells }
    }

    /// The memory that each of `shards` may allocate.
    pub(super) fn shard_bytes(self, shards: usize) -> usize {
        to_usize(self.memory_bytes - self.memory_bytes / ALLOCATOR_PART) / shards
    }

    fn entries(self) -> usize {
        self.entries_max.map_or(usize::MAX, to_usize).max(1)
    }

    /// The cells of all shards.
    fn cells(self, plan: &Plan) -> usize {
        let memory = to_usize(self.memory_bytes - self.memory_bytes / ALLOCATOR_PART);
        let rows_bytes = if self.is_member { rows_of(SHARD_ENTRIES_MAX) * ROW_BYTES } else { 0 };
        // A table reaches its largest size at half of the cells. In a mixed plan, pooled records
        // may then take the other half.
        let is_mixed = is_mixed(plan);
        let shard_bytes = if is_mixed { SHARD_BYTES_MAX / 2 * 3 } else { SHARD_BYTES_MAX };
        let by_memory = match memory / (shard_bytes + rows_bytes) {
            0 => entries_in_one_table(if is_mixed { memory / 3 * 2 } else { memory }),
            shards => shards * SHARD_ENTRIES_MAX,
        };
        by_memory.min(self.entries().saturating_mul(bucket_cells_max(plan))).max(1)
    }
}

fn to_usize(n: u64) -> usize {
    usize::try_from(n).unwrap_or(usize::MAX)
}

/// Whether `plan` has buckets of different sizes.
fn is_mixed(plan: &Plan) -> bool {
    let parameters = || plan.all_rules().filter_map(Rule::parameters);
    plan.uses_per_request()
        || (parameters().any(|it| it.level().is_some())
            && parameters().any(|it| it.level().is_none()))
}

/// The most cells that one bucket of `plan` can take.
fn bucket_cells_max(plan: &Plan) -> usize {
    let counters = plan.all_parameters().filter_map(Parameters::counter);
    let counts = counters.map(|counter| {
        // A log grows by a quarter at a time.
        let log_bytes = counter.bytes_to_grow(None, counter.limit()) * 5 / 4;
        COUNT_CELLS as usize + log_bytes.div_ceil(CELL_BYTES)
    });
    let per_request = plan.per_request().map(|_| (1 + OWN_CELLS + TERMS_CELLS) as usize);
    counts.chain(per_request).fold(1, usize::max)
}

/// The most hot buckets in a shard of `entries`.
pub(super) fn rows_of(entries: usize) -> usize {
    (entries / ENTRIES_PER_ROW).max(ROWS_MIN)
}

/// The entries of the largest table that fits in `memory` bytes, or of the smallest table.
fn entries_in_one_table(memory: usize) -> usize {
    let mut positions = POSITIONS_MAX;
    while positions > 8 && positions * POSITION_BYTES + SHARD_OVERHEAD_BYTES > memory {
        positions /= 2;
    }
    entries_of(positions)
}
