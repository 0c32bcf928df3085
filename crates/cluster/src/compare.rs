//! Drift correction: makes levels converge that differ after a fault.
//!
//! After each membership change, every node sends the levels of its buckets that are not full. The
//! lower level wins, because it cannot overshoot. Nodes compare a bucket only while it is *quiet*
//! on both sides, so that no usage is in flight. They retry the other buckets.
//!
//! A node that may have counted usage twice would spread its low levels. It loads a new snapshot
//! instead, once every member is reachable and the membership is stable.

use std::collections::BTreeMap;

use limiter::{Bucket, Delta, StorePart};

use crate::config::{MS, SECOND};
use crate::context::NodeContext;
use crate::membership::Membership;
use crate::replication::{IncomingBatch, Replication};

const STEP_EVERY_NS: u64 = 200 * MS;
/// The levels per step. That makes 20,000 levels, or 400 kB, per second and peer.
const STEP_LEVELS_MAX: usize = 4_096;
const RETRY_EVERY_NS: u64 = SECOND;
/// The maximum number of buckets to retry. Further ones wait for the next membership change.
const WAITING_MAX: usize = 65_536;
/// The maximum number of retries per bucket. A bucket that stays busy sends its level in each sync
/// round anyway.
const RETRIES_MAX: u8 = 60;
/// Nodes reload in turns of this length, ordered by name, so that some can serve the snapshots.
const TURN_NS: u64 = 250 * MS;

#[derive(Debug, Default)]
pub(crate) struct LevelComparison {
    /// The time of the membership change that started the scan.
    changed_ns: u64,
    /// Where the scan resumes, if one is in progress.
    scan_from: Option<StorePart>,
    /// The buckets to retry, with their numbers of retries.
    waiting: BTreeMap<Bucket, u8>,
    step_at_ns: u64,
    retry_at_ns: u64,
    /// When a peer last reported a reset or grant of each bucket. Other peers have lower levels
    /// until it reaches them, so the bucket is not quiet.
    granted_ns: BTreeMap<Bucket, u64>,
    /// When `granted_ns` last overflowed, which counts as a grant to every bucket.
    overflowed_ns: Option<u64>,
}

impl LevelComparison {
    /// Sends the next levels if they are due. Returns whether the node must load a new snapshot.
    #[must_use]
    pub(crate) fn poll(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        replication: &mut Replication,
    ) -> bool {
        if cx.now_ns < self.step_at_ns {
            return false;
        }
        self.step_at_ns = cx.now_ns + STEP_EVERY_NS;
        self.granted_ns.retain(|_, at_ns| cx.elapsed_ns(*at_ns) < cx.timeouts.quiet_ns());
        if !members.is_whole() || members.size() == 1 {
            return false;
        }
        if replication.may_double_count() {
            let turn = members.names().iter().filter(|name| **name < cx.config.node).count() as u64;
            return cx.elapsed_ns(members.changed_ns()) > cx.timeouts.stable_ns() + turn * TURN_NS;
        }
        if replication.is_stable(cx, members) {
            let mut levels = self.next_levels(cx, members);
            self.retain_quiet(cx, replication, &mut levels, |waiting, bucket| {
                waiting.remove(&bucket);
            });
            replication.publish_levels(cx, members, &levels);
        }
        false
    }

    /// Records the grants in a peer's batch, and takes out the levels to compare.
    pub(crate) fn extract_levels(&mut self, now_ns: u64, batch: &mut IncomingBatch) -> Vec<Delta> {
        for (bucket, _) in batch.notices.iter().flat_map(|notice| &notice.credits) {
            self.record_grant(now_ns, *bucket);
        }
        take_levels(&mut batch.deltas)
    }

    /// Compares a peer's `levels` with this node's.
    pub(crate) fn handle_levels(
        &mut self,
        cx: &NodeContext,
        members: &Membership,
        replication: &Replication,
        mut levels: Vec<Delta>,
    ) {
        if levels.is_empty() {
            return;
        }
        if !members.is_whole() || !replication.is_stable(cx, members) {
            // The peer sends its levels once. It repeats a lower one when it sees this node's.
            return levels.iter().for_each(|level| self.retry_later(level.bucket));
        }
        self.retain_quiet(cx, replication, &mut levels, |_, _| ());
        let mut unresolved = Vec::new();
        cx.limiter.replica().compare(
            cx.now_ns,
            &levels.iter().collect::<Vec<_>>(),
            &mut unresolved,
        );
        unresolved.into_iter().for_each(|bucket| self.retry_later(bucket));
    }

    /// Returns the next levels of the scan. After the scan, it returns those to retry.
    fn next_levels(&mut self, cx: &NodeContext, members: &Membership) -> Vec<Delta> {
        if self.changed_ns != members.changed_ns() {
            self.changed_ns = members.changed_ns();
            self.scan_from = Some(StorePart::START);
        }
        let (mut levels, mut later) = (Vec::new(), Vec::new());
        if let Some(from) = self.scan_from {
            self.scan_from = cx.limiter.replica().levels(
                cx.now_ns,
                from,
                STEP_LEVELS_MAX,
                &mut levels,
                &mut later,
            );
            later.into_iter().for_each(|bucket| self.retry_later(bucket));
        } else if cx.now_ns >= self.retry_at_ns {
            self.retry_at_ns = cx.now_ns + RETRY_EVERY_NS;
            cx.limiter.replica().take_differing(&mut later);
            later.into_iter().for_each(|bucket| self.retry_later(bucket));
            self.waiting.retain(|_, retries| {
                *retries += 1;
                *retries <= RETRIES_MAX
            });
            let waiting: Vec<_> = self.waiting.keys().copied().collect();
            cx.limiter.replica().levels_of(cx.now_ns, &waiting, &mut levels);
        }
        levels
    }

    /// Keeps the levels of quiet buckets and calls `on_quiet` for each. The others are retried.
    fn retain_quiet(
        &mut self,
        cx: &NodeContext,
        replication: &Replication,
        levels: &mut Vec<Delta>,
        on_quiet: impl Fn(&mut BTreeMap<Bucket, u8>, Bucket),
    ) {
        if levels.is_empty() {
            return;
        }
        let buckets = levels.iter().map(|level| level.bucket);
        let since_ns = cx.now_ns.saturating_sub(cx.timeouts.quiet_ns());
        let unused = replication.received().unused_since(since_ns, buckets);
        levels.retain(|&Delta { bucket, .. }| {
            let is_quiet = unused.contains(&bucket) && !self.has_grant_after(since_ns, bucket);
            if is_quiet {
                on_quiet(&mut self.waiting, bucket);
            } else {
                self.retry_later(bucket);
            }
            is_quiet
        });
    }

    fn record_grant(&mut self, now_ns: u64, bucket: Bucket) {
        if self.granted_ns.len() < WAITING_MAX {
            self.granted_ns.insert(bucket, now_ns);
        } else {
            self.overflowed_ns = Some(now_ns);
        }
    }

    fn has_grant_after(&self, since_ns: u64, bucket: Bucket) -> bool {
        let granted_ns = self.granted_ns.get(&bucket).copied().max(self.overflowed_ns);
        granted_ns.is_some_and(|at_ns| at_ns > since_ns)
    }

    fn retry_later(&mut self, bucket: Bucket) {
        if self.waiting.len() < WAITING_MAX {
            self.waiting.entry(bucket).or_default();
        }
    }
}

/// Removes and returns the deltas that carry only a level.
fn take_levels(deltas: &mut Vec<Delta>) -> Vec<Delta> {
    let is_level = |delta: &mut Delta| {
        delta.spent == 0 && delta.demand == 0 && delta.reserved.is_none() && delta.level.is_some()
    };
    deltas.extract_if(.., is_level).collect()
}

#[cfg(test)]
mod tests {
    use limiter::When;

    use super::*;

    #[test]
    fn the_buckets_to_retry_are_bounded() {
        let mut comparison = LevelComparison::default();
        for hash in 0..=WAITING_MAX as u64 {
            comparison.retry_later(Bucket { slot: 0, hash });
        }
        assert_eq!(comparison.waiting.len(), WAITING_MAX);
    }

    #[test]
    fn a_grant_delays_its_own_bucket_and_too_many_delay_all() {
        let mut comparison = LevelComparison::default();
        let bucket = |hash| Bucket { slot: 0, hash };
        (1..=WAITING_MAX as u64).for_each(|hash| comparison.record_grant(1, bucket(hash)));
        assert_eq!([0, 1].map(|hash| comparison.has_grant_after(0, bucket(hash))), [false, true]);
        comparison.record_grant(1, bucket(u64::MAX));
        assert_eq!([0, 1].map(|ns| comparison.has_grant_after(ns, bucket(0))), [true, false]);
    }

    #[test]
    fn only_a_delta_that_says_nothing_but_a_level_is_compared() {
        let bucket = Bucket { slot: 0, hash: 1 };
        let (level, when) = (Some(5), When::Untimed);
        let only_level =
            Delta { bucket, spent: 0, demand: 0, shift: 0, reserved: None, level, when };
        let others = [
            Delta { spent: 1, ..only_level },
            Delta { demand: 1, ..only_level },
            Delta { reserved: Some(0), ..only_level },
            Delta { level: None, ..only_level },
        ];
        let mut deltas = others.to_vec();
        deltas.insert(2, only_level);
        assert_eq!(take_levels(&mut deltas), [only_level]);
        assert_eq!(deltas, others);
    }
}
