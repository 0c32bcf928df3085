//! Grants that came too late for their requests, and that the leader must therefore take back.

use compact::SortedMap;

use super::Uplink;
use crate::model::{LeaderTime, Take, TakeBucket, TakeOp};

/// The late grants in one answer of the leader. Each bucket gets one withdrawal for all of them.
#[derive(Debug)]
#[must_use = "the grants stay charged unless they are withdrawn"]
pub struct LateGrants {
    pub(crate) decided_at: Option<LeaderTime>,
    /// By hash.
    buckets: SortedMap<u64, TakeBucket>,
}

impl LateGrants {
    /// `decided_at` is `None` if no answer has come, and then no grant is late.
    pub fn new(decided_at: Option<LeaderTime>) -> Self {
        Self { decided_at, buckets: SortedMap::new() }
    }

    pub(crate) fn add(&mut self, rule: u64, hash: u64, units: u64) {
        let empty = TakeBucket { rule, hash, cost: 0, least: 0, is_shadow: false };
        let bucket = self.buckets.entry(hash).or_insert(empty);
        bucket.cost = bucket.cost.saturating_add(units);
    }

    /// Returns whether the bucket `hash` has a late grant.
    pub fn contains(&self, hash: u64) -> bool {
        self.buckets.contains_key(&hash)
    }

    /// Queues the withdrawals.
    pub fn withdraw(self, uplink: &Uplink) {
        let Some(decided_at) = self.decided_at else { return };
        for bucket in self.buckets.into_values() {
            uplink.send(Take::new(TakeOp::Withdraw(decided_at), vec![bucket]), true);
        }
    }
}
