//! Tells a lockout whether a denied key has certainly asked for more than its limit.
//!
//! A key that keeps to its limit can be denied too. A member counts usage late, so its units also
//! come back late. But such a key never lacks more than comes back within that lag. And a sliding
//! window only estimates how much of the previous window still counts.

use super::denials::TestedCheck;
use super::{Attempt, Lockouts};
use crate::algorithm::{Count, Counter, Now, WindowCount};
use crate::bucket::{LocalBucket, Parameters, ReplicatedBucket, Share};

/// What a bucket lacks for an attempt, whether its usage is settled or not.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shortfall {
    /// This is 0 if the bucket has the units, but other attempts of the key ask for them too.
    pub(super) units: u64,
    /// Older usage is no longer in the bucket.
    pub(super) since_ns: u64,
    /// The average time in which the bucket gets one unit back.
    pub(super) unit_ns: u64,
}

impl Shortfall {
    pub(crate) fn of_local(bucket: &LocalBucket<'_>, cost: u64) -> Self {
        let LocalBucket { parameters, now, .. } = *bucket;
        let level = parameters.full() - i128::from(bucket.spent.missing(parameters, now));
        Self::new(parameters, now, parameters.ticks(cost) - level)
    }

    pub(crate) fn of_replicated(bucket: &ReplicatedBucket<'_>, cost: u64) -> Self {
        Self::new(bucket.parameters, bucket.now, bucket.parameters.ticks(cost) - bucket.level())
    }

    fn new(parameters: &Parameters, now: Now, ticks: i128) -> Self {
        let units = ticks.max(0).unsigned_abs().div_ceil(parameters.per_unit().into());
        Self {
            units: u64::try_from(units).unwrap_or(u64::MAX),
            since_ns: now.ns.saturating_sub(parameters.lifetime_ns()),
            unit_ns: parameters.refill_ns(1),
        }
    }
}

impl Lockouts {
    /// The excess of `attempt` in the bucket of a standalone node or of the leader, if any.
    pub(crate) fn local_excess(
        &self,
        bucket: &LocalBucket<'_>,
        attempt: Attempt<'_>,
    ) -> Option<Shortfall> {
        attempt.wait()?;
        match sliding_count(bucket.parameters, bucket.spent.count(), bucket.now) {
            Some(count) => self.window_excess(bucket.parameters, bucket.now, count, attempt, 0, 0),
            None => Some(Shortfall::of_local(bucket, attempt.cost)),
        }
    }

    /// The excess of `attempt` over the whole limit, and not just over a share or a partition quota.
    /// It may exceed it alone, or together with the checks that this node has denied before.
    pub(crate) fn replicated_excess(
        &self,
        bucket: &ReplicatedBucket<'_>,
        share: &Share,
        attempt: Attempt<'_>,
    ) -> Option<Shortfall> {
        let ReplicatedBucket { parameters, now, .. } = *bucket;
        let Attempt { hash, cost, .. } = attempt;
        let check = TestedCheck { hash, at_ns: now.ns, cost, missing: bucket.missing() };
        let is_whole = bucket.peers.group.is_whole();
        if !is_whole {
            self.denied.forget(hash);
        } else if attempt.denial.is_none() {
            self.denied.prolong(parameters, check);
        }
        // An isolated or stalled node may have missed a reset.
        attempt.wait().filter(|_| bucket.conditions().is_connected(now.ns))?;
        // A burst is denied while its first reservations still wait for the peers.
        let waiting = if attempt.is_reservation && is_whole { share.waiting_units() } else { 0 };
        if let Some(mut count) = sliding_count(parameters, bucket.usage.spent.count(), now) {
            let apart = sliding_count(parameters, bucket.unreplicated_count(), now)?;
            count.current = count.current.saturating_add(apart.current);
            return self.window_excess(parameters, now, count, attempt, lag_ns(bucket), waiting);
        }
        let level = level_after_lag(bucket);
        let shortfall = Shortfall::new(parameters, now, parameters.ticks(cost) - level);
        let asked = || self.denied.add(parameters, check) + parameters.ticks(waiting);
        (shortfall.units > 0 || (is_whole && level < asked())).then_some(shortfall)
    }

    /// Only the current window of `count` is certain. The estimate keeps a steady flood just below
    /// the limit there, so the denied checks count too, like the units that are `waiting` for the peers.
    fn window_excess(
        &self,
        parameters: &Parameters,
        now: Now,
        count: WindowCount,
        attempt: Attempt<'_>,
        lag_ns: u64,
        waiting: u64,
    ) -> Option<Shortfall> {
        let level = parameters.full() - parameters.ticks(count.current) + parameters.flow(lag_ns);
        let denied = self.denied.add_in_window(parameters, attempt.hash, count, attempt.cost);
        let lacking = parameters.ticks(attempt.cost) - level;
        (level < denied + parameters.ticks(waiting))
            .then(|| Shortfall::new(parameters, now, lacking))
    }
}

/// The units by window, if `parameters` are those of a sliding window.
fn sliding_count(parameters: &Parameters, count: Option<&Count>, now: Now) -> Option<WindowCount> {
    let Counter::Window(window) = parameters.counter()? else { return None };
    let count = if let Some(Count::Window(count)) = count { Some(*count) } else { None };
    window.is_sliding().then(|| window.count_at(count, now))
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
