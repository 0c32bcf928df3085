//! Passes the returns of peers that still have a limit on to its retired buckets.
//!
//! When the limit returns, the members compare its buckets, and the larger usage stays. A bucket
//! that had missed a reset would then undo it everywhere.

use std::ops::Range;

use super::handle::Replica;
use crate::model::{When, part_of};

impl Replica<'_> {
    /// Counts a peer's negative `units` in the bucket `hash`, if that is retired here.
    pub fn add_retired(&self, now_ns: u64, hash: u64, units: i64, when: When) {
        self.plan.lock(now_ns, hash).add_retired(hash, units, when);
    }

    /// Lowers the retired buckets of `parts` to a snapshot that has replaced the live ones.
    /// `units_of` gets the identity of a rule and a hash. It returns `None` if the peer lacks that rule.
    pub fn cap_retired(
        &self,
        now_ns: u64,
        parts: &Range<u16>,
        units_of: impl Fn(u64, u64) -> Option<u64>,
    ) {
        let in_parts = |rule, hash| units_of(rule, hash).filter(|_| parts.contains(&part_of(hash)));
        for index in self.plan.store.shards_of(parts) {
            self.plan.lock_at(now_ns, index).cap_retired(in_parts);
        }
    }
}
