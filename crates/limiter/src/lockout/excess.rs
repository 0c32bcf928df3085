//! Tells a lockout whether a single limiter would have denied a key too.
//!
//! A member counts usage late, so its units also come back late. A key that keeps to its limit can
//! thus find the bucket empty, but it never lacks more than comes back within that lag.

use super::denials::TestedCheck;
use super::{Attempt, Lockouts};
use crate::algorithm::{Counter, Now};
use crate::bucket::ReplicatedBucket;

impl Lockouts {
    /// Whether `attempt` exceeds the whole limit, and not just a share or a partition quota. It may
    /// do so alone, or together with the checks that this node has denied before.
    pub(crate) fn is_excess(&self, bucket: &ReplicatedBucket<'_>, attempt: Attempt<'_>) -> bool {
        let Attempt { hash, cost, .. } = attempt;
        let check = TestedCheck { hash, at_ns: bucket.now.ns, cost, missing: bucket.missing() };
        let is_whole = bucket.peers.group.is_whole();
        if !is_whole {
            self.denied.forget(hash);
        } else if attempt.denial.is_none() {
            self.denied.prolong(bucket.parameters, check);
        }
        // An isolated or stalled node may have missed a reset.
        if !attempt.finds_limit_spent() || !bucket.conditions().is_connected(bucket.now.ns) {
            return false;
        }
        // A denied reservation might have returned its units.
        let adds_up = is_whole && !attempt.is_reservation;
        let level = level_after_lag(bucket);
        level < bucket.parameters.ticks(cost)
            || (adds_up && level < self.denied.add(bucket.parameters, check))
    }
}

/// The level, plus the ticks that come back within the lag. A small burst does not cap them.
fn level_after_lag(bucket: &ReplicatedBucket<'_>) -> i128 {
    let lag_ns = lag_ns(bucket);
    let Some(counter) = bucket.parameters.counter() else {
        // Unreplicated usage refills only at this group's part of the rate.
        return bucket.level().max(bucket.common_level()) + bucket.parameters.flow(lag_ns);
    };
    let [ns, unix_ns] = [bucket.now.ns, bucket.now.unix_ns].map(|it| it.saturating_add(lag_ns));
    let missing = |count| i128::from(counter.missing(count, Now { ns, unix_ns }));
    bucket.parameters.full()
        - missing(bucket.usage.spent.count())
        - missing(bucket.unreplicated_count())
}

/// How late a check may count here: it waits for the peers, and then its usage travels. The
/// usage of a window names that window, so its travel does not matter.
fn lag_ns(bucket: &ReplicatedBucket<'_>) -> u64 {
    let conditions = bucket.conditions();
    let is_window = matches!(bucket.parameters.counter(), Some(Counter::Window(_)));
    conditions.round_trip().wait_needed_ns().saturating_add(if is_window {
        0
    } else {
        conditions.lag_ns()
    })
}
