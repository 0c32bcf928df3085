//! Lockouts: decides when a denial starts a block, and what a blocked key is told.
//!
//! A block follows a certain [`excess`] of settled usage. While the usage may still come back, the
//! denial is a [`suspicion`]. Any return dismisses it, and otherwise it becomes a block.
//!
//! A needless block locks an honest user out for long, while a missed one only leaves the limit to
//! deny. So in doubt no block starts, and the key's next attempt is judged again.

mod blocks;
mod denials;
mod excess;
mod suspects;
mod suspicion;

use self::denials::DeniedUsage;
pub(crate) use self::excess::Shortfall;
use self::suspects::Suspects;
use self::suspicion::{Finding, Suspicion};
use crate::bucket::{BucketDenial, BucketReading, GroupView};
use crate::counters::{EventCounters, LimiterEvent};
use crate::ledger::RecentEvents;
use crate::model::{BucketId, Delta, Reason, Wait};
use crate::plan::{Plan, Rule};
use crate::store::LockedShard;
use crate::uplink::Uplink;

/// The wait after a denial that a settlement may lift. It is the shortest that `Retry-After` can name.
pub(crate) const UNSETTLED_WAIT: Wait = Wait::from_ns(1_000_000_000);
/// One call reviews at most this many suspects, because a request may wait for it.
const REVIEWS_MAX: usize = 256;

/// What a node knows beside the blocks themselves, which are buckets.
#[derive(Debug, Default)]
pub(crate) struct Lockouts {
    /// When this node has started a block, by the hash of the key's bucket.
    own_blocks: RecentEvents,
    /// When a bucket has got usage whose reservation, if any, may arrive later.
    pub(crate) unexplained: RecentEvents,
    /// When a reservation has ended with a return, whose units may arrive later.
    released: RecentEvents,
    suspects: Suspects,
    /// What the limits have denied without a block.
    denied: DeniedUsage,
}

/// A check in a limit with a lockout, and what its bucket has said.
#[derive(Clone, Copy)]
pub(crate) struct Attempt<'p> {
    pub(crate) rule: &'p Rule,
    pub(crate) hash: u64,
    pub(crate) cost: u64,
    pub(crate) is_reservation: bool,
    pub(crate) denial: Option<BucketDenial>,
}

impl Attempt<'_> {
    /// The wait of an enforced denial that usage has caused. A cost above the capacity needs none.
    pub(crate) fn wait(self) -> Option<Wait> {
        let (Reason::Limit, wait) = self.denial? else { return None };
        (wait != Wait::NEVER && self.cost > 0 && !self.rule.shadow).then_some(wait)
    }
}

/// # Judging denials
impl Lockouts {
    /// Starts a block for the `excess` of `attempt`, or notes a suspicion. Returns the length of the
    /// block.
    pub(crate) fn handle_excess(
        &self,
        shard: &mut LockedShard<'_>,
        attempt: Attempt<'_>,
        excess: Shortfall,
        counters: &EventCounters,
    ) -> Wait {
        let Attempt { rule, hash, .. } = attempt;
        if shard.has_differing_quota(rule.rule_number) {
            return Wait::ZERO;
        }
        // Under this lock, a release either counts here or finds the suspicion.
        let mut suspects = self.suspects.lock();
        if !self.may_come_back(shard, attempt, excess) {
            drop(suspects);
            return self.block(shard, rule, hash, counters);
        }
        // The leader may have denied before it got that return, and no delta will report it.
        if !(rule.is_remote && is_news(shard, &self.released, hash)) {
            let wait = attempt.wait().expect("an excess is a denial");
            let has_room =
                suspects.add(rule.id(), hash, Suspicion::new(shard, attempt, excess, wait));
            counters.add(LimiterEvent::Full, (!has_room).into());
        }
        Wait::ZERO
    }

    /// The denial of `attempt`, with a short wait if its `shortfall` may only be reserved.
    pub(crate) fn shortened_denial(
        &self,
        shard: &mut LockedShard<'_>,
        attempt: Attempt<'_>,
        shortfall: Shortfall,
    ) -> Option<BucketDenial> {
        let is_long = attempt.wait().is_some_and(|wait| wait > UNSETTLED_WAIT);
        if is_long && self.may_come_back(shard, attempt, shortfall) {
            Some((Reason::Limit, UNSETTLED_WAIT))
        } else {
            attempt.denial
        }
    }

    /// Whether reservations may yet return the `shortfall`. If the caller reserves, then so do
    /// probably the key's checks that wait here, and those that have just passed at a peer.
    fn may_come_back(
        &self,
        shard: &mut LockedShard<'_>,
        attempt: Attempt<'_>,
        shortfall: Shortfall,
    ) -> bool {
        let Attempt { hash, is_reservation, .. } = attempt;
        let is_contested = shortfall.units == 0 && shard.group().is_some_and(GroupView::is_whole);
        shard.store.reserved.may_have(hash, shortfall.since_ns..=u64::MAX, shortfall.units.max(1))
            || is_news(shard, &self.released, hash)
            || (is_reservation && (is_contested || is_news(shard, &self.unexplained, hash)))
    }

    /// When [`Self::review`] is due, or `u64::MAX`.
    pub(crate) fn due_ns(&self) -> u64 {
        self.suspects.due_ns()
    }

    /// Turns the suspicions whose usage has settled into blocks. `lock` finds a bucket's shard.
    pub(crate) fn review<'s>(
        &self,
        now_ns: u64,
        uplink: &Uplink,
        counters: &EventCounters,
        lock: impl Fn(u64) -> LockedShard<'s>,
    ) {
        for _ in 0..REVIEWS_MAX {
            let Some((rule_id, hash)) = self.suspects.lock().next_due(now_ns) else { return };
            let mut shard = lock(hash);
            let plan = shard.plan;
            let Some(rule) = plan.rule_by_id(rule_id).filter(|it| plan.block_log(it).is_some())
            else {
                self.forget_denials(hash);
                continue;
            };
            let differs = shard.has_differing_quota(rule.rule_number);
            let is_confirmed = self.suspects.lock().review(hash, |suspicion| {
                // Several members may suspect the key, which must climb only one step.
                if differs || shard.was_blocked_since(rule, hash, suspicion.denied_ns) {
                    return Finding::Dismissed;
                }
                suspicion.review(&mut shard, uplink, rule, hash)
            });
            if is_confirmed {
                self.block(&mut shard, rule, hash, counters);
            }
        }
    }

    fn block(
        &self,
        shard: &mut LockedShard<'_>,
        rule: &Rule,
        hash: u64,
        counters: &EventCounters,
    ) -> Wait {
        shard.start_block(rule, hash);
        self.forget_denials(hash);
        if shard.group().is_some() {
            self.own_blocks.record(hash, shard.now.ns);
        }
        let length = shard.lockout_standing(rule, hash).blocked_for;
        counters.add(LimiterEvent::Full, (length == Wait::ZERO).into());
        length
    }
}

/// # Following the usage
impl Lockouts {
    /// Drops all that the bucket's denials have left, after a return or a block. The caller holds the
    /// lock of its shard.
    pub(crate) fn forget_denials(&self, hash: u64) {
        self.denied.forget(hash);
        if self.due_ns() < u64::MAX {
            self.suspects.lock().dismiss(hash);
        }
    }

    /// A reservation ends, and returns units to the bucket. Call this while it still counts as open.
    pub(crate) fn handle_release(&self, hash: u64, now_ns: u64) {
        self.released.record(hash, now_ns);
        self.denied.forget(hash);
        self.suspects.lock().dismiss(hash);
    }

    /// A reservation ends, and all of its units in the bucket stay charged.
    pub(crate) fn handle_charge(&self, hash: u64, now_ns: u64) {
        self.suspects.lock().schedule(hash, now_ns);
    }

    /// Call this before the usage arrives, so that no check takes it for settled.
    pub(crate) fn handle_peer_usage(&self, plan: &Plan, now_ns: u64, deltas: &[Delta]) {
        for (_, delta) in with_lockouts(plan, deltas).filter(|(_, delta)| delta.spent > 0) {
            self.unexplained.record(delta.bucket.hash, now_ns);
        }
    }

    /// Call this after the whole batch or chunk, which may end a block by itself.
    pub(crate) fn handle_peer_returns<'s>(
        &self,
        plan: &Plan,
        returned: impl Iterator<Item = BucketId>,
        lock: impl Fn(u64) -> LockedShard<'s>,
    ) {
        if !plan.has_lockouts() {
            return;
        }
        for BucketId { rule_number, hash } in returned {
            let Some(rule) = plan.rule(rule_number).filter(|it| it.lockout.is_some()) else {
                continue;
            };
            let mut shard = lock(hash);
            let lag_ns = shard.peers().sync.conditions.lag_ns();
            self.forget_denials(hash);
            // Each member takes back only its own unit, or earlier blocks would go too.
            if self.own_blocks.has_any_after(hash, shard.now.ns.saturating_sub(lag_ns)) {
                shard.revoke_block(rule, hash, lag_ns);
            }
        }
    }
}

/// Whether the bucket's latest of `events` is so recent that a member may know only a part of it.
fn is_news(shard: &mut LockedShard<'_>, events: &RecentEvents, hash: u64) -> bool {
    let lag_ns = news_lag_ns(shard);
    lag_ns > 0 && events.has_any_after(hash, shard.now.ns.saturating_sub(lag_ns))
}

/// The time within which this node hears of a reservation, its usage and its end.
fn news_lag_ns(shard: &mut LockedShard<'_>) -> u64 {
    if shard.group().is_some() { shard.peers().sync.conditions.lag_ns() } else { 0 }
}

/// Those of `deltas` whose rule has a lockout.
fn with_lockouts<'a>(
    plan: &'a Plan,
    deltas: &'a [Delta],
) -> impl Iterator<Item = (&'a Rule, &'a Delta)> {
    let deltas = if plan.has_lockouts() { deltas } else { &[] };
    let rules = deltas.iter().filter_map(|it| Some((plan.rule(it.bucket.rule_number)?, it)));
    rules.filter(|(rule, _)| rule.lockout.is_some())
}

/// What becomes of the bucket's `denial` for a key that is `blocked_for` some time.
pub(crate) fn blocked_denial(
    denial: Option<BucketDenial>,
    blocked_for: Wait,
) -> Option<BucketDenial> {
    match denial {
        _ if blocked_for == Wait::ZERO => denial,
        Some((Reason::Limit, wait)) => Some((Reason::Limit, wait.max(blocked_for))),
        _ => Some((Reason::Limit, blocked_for)),
    }
}

/// The same for the bucket's `reading`.
#[inline(always)]
pub(crate) fn blocked_reading(reading: BucketReading, blocked_for: Wait) -> BucketReading {
    if blocked_for == Wait::ZERO {
        return reading;
    }
    BucketReading { remaining: 0, reset_after: reading.reset_after.max(blocked_for), ..reading }
}
