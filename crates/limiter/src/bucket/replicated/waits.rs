//! How long a denied client must wait for a replicated bucket.

use super::level::ReplicatedBucket;
use crate::algorithm::{Algorithm, Count, Counter, Now};
use crate::bucket::hot::HotState;
use crate::bucket::local::BucketDenial;
use crate::bucket::share::Share;
use crate::bucket::spent::Spent;
use crate::bucket::ticks::saturated;
use crate::model::{Reason, Wait};

impl ReplicatedBucket<'_> {
    /// The denial of `cost` units that the group lacks.
    #[inline(always)]
    pub(super) fn limit_denial(&self, share: &Share, cost: u64) -> BucketDenial {
        // This denial may overload the bucket. The first unit can then go to another node.
        let has_ranks = !share.is_by_level() || self.has_ranks_at_one_unit();
        let may_overload = cost == 1 && has_ranks && share.can_overload(self.parameters);
        let own_unit = if may_overload { self.until_own_unit(share) } else { Wait::ZERO };
        self.denial_until_refill(share, cost, own_unit)
    }

    /// Whether an earlier denial lets the ranks decide again once a unit has refilled. The level of a small
    /// burst decides alone only below that.
    #[inline]
    fn has_ranks_at_one_unit(&self) -> bool {
        self.usage.hot.as_ref().is_some_and(HotState::has_recent_denial)
            && !self.sampling().is_by_level(self.parameters, self.parameters.ticks(1))
    }

    /// The denial that lasts until the group has `cost` units, and at least for `least`.
    #[inline(always)]
    pub(super) fn denial_until_refill(
        &self,
        share: &Share,
        cost: u64,
        least: Wait,
    ) -> BucketDenial {
        let wait = self.or_after_cut(self.until_covered(share, cost, 0).max(least));
        (Reason::Limit, self.or_after_partition(share, cost, wait))
    }

    /// The denial of `cost` units that the group has, but that other checks will take.
    #[inline(always)]
    pub(crate) fn overload_denial(&self, share: &Share, cost: u64) -> BucketDenial {
        let parameters = self.parameters;
        let wait = match cost == 1 && share.is_drained(parameters) && parameters.level().is_some() {
            true => self.until_own_unit(share),
            false => self.conditions().until_acknowledged(self.now.ns),
        };
        let wait = wait.max(self.until_after_waiting(share, cost));
        (Reason::Limit, self.or_after_partition(share, cost, wait))
    }

    fn until_own_unit(&self, share: &Share) -> Wait {
        let acknowledged = self.conditions().until_acknowledged(self.now.ns);
        share.until_own_unit(self.parameters, acknowledged, &self.peers.group.view, self.id.hash)
    }

    pub(super) fn until_empty(&self, counter: &Counter) -> Wait {
        let apart = Wait::from_ns(counter.life_ns(self.unreplicated_count(), self.now));
        counter.until_reset(self.usage.spent.count(), self.now).max(apart)
    }

    /// Shortens a `wait` for the refill, if the level's debt will be cut before that. It is cut when
    /// the [larger parameters](crate::bucket::peer_parameters) expire that have allowed it.
    #[inline(always)]
    pub(super) fn or_after_cut(&self, wait: Wait) -> Wait {
        if self.parameters.larger.get() == 0 { wait } else { self.after_cut(wait).unwrap_or(wait) }
    }

    #[cold]
    fn after_cut(&self, wait: Wait) -> Option<Wait> {
        let level = self.parameters.level().filter(|_| wait != Wait::NEVER)?;
        let most = self.parameters.missing_max_beside(self.peers.group.size, 0);
        let excess_ns = level.wait(self.missing().checked_sub(most)?).to_ns();
        let left_ns = self.peers.sync.larger.left_ns(self.now.ns, self.id.rule_number)?;
        Some(Wait::from_ns(wait.to_ns().checked_sub(excess_ns.saturating_sub(left_ns))?))
    }

    /// Shortens the `wait` for `cost` units, if the whole limit will have them sooner once the
    /// partition has ended. That is an estimate: the missing members may have spent them.
    #[inline]
    fn or_after_partition(&self, share: &Share, cost: u64, wait: Wait) -> Wait {
        if share.is_whole() { wait } else { self.estimate_in_partition(cost, wait) }
    }

    #[cold]
    fn estimate_in_partition(&self, cost: u64, wait: Wait) -> Wait {
        let (parameters, until_whole) =
            (self.parameters, self.conditions().until_whole(self.now.ns));
        if wait <= until_whole {
            return wait;
        }
        let in_whole = match &parameters.algorithm {
            Algorithm::Level(level) => {
                level.wait(saturated(parameters.ticks(cost) - self.level()).max(0).unsigned_abs())
            }
            Algorithm::Count(counter) => {
                let apart = self.unreplicated_count().cloned().map_or(Spent::Nothing, Spent::Count);
                let total = self.math().plus(self.usage.spent.clone(), &self.math().parts(&apart));
                let most = counter.most_missing(cost).expect("the cost fits the capacity");
                counter.until(total.count(), self.now, most)
            }
        };
        wait.min(in_whole.max(until_whole))
    }

    /// The time until the group has `cost` units again, after the deferred checks have passed.
    #[inline(never)]
    fn until_after_waiting(&self, share: &Share, cost: u64) -> Wait {
        let waiting = share.waiting_units();
        if waiting == 0 {
            return Wait::ZERO;
        }
        // Those that earmarked later need a round trip of their own.
        let passed_ns = 2 * self.conditions().until_acknowledged_early(self.now.ns).to_ns();
        let covered =
            self.until_covered(share, cost, waiting.min(share.remaining(self.parameters)));
        Wait::from_ns(covered.to_ns().saturating_add(passed_ns))
    }

    /// The time until the group has `cost` units, if this node spends `taken` now and no node
    /// spends more. It is [`Wait::NEVER`] if that needs the missing members.
    fn until_covered(&self, share: &Share, cost: u64, taken: u64) -> Wait {
        let (parameters, group, now) = (self.parameters, &self.peers.group, self.now);
        let Some(counter) = parameters.counter() else {
            let mut share = share.clone();
            share.spend(parameters.ticks(taken));
            return share.until_covered(parameters, cost, &group.view, self.id.hash);
        };
        let (mut common, mut apart) = (self.usage.spent.count(), self.unreplicated_count());
        let mut charged;
        if taken > 0 {
            let count = if group.is_whole() { &mut common } else { &mut apart };
            charged = count.cloned().unwrap_or_else(|| counter.fresh(now));
            counter.add(&mut charged, self.when(), saturated(taken.into()), now);
            *count = Some(&charged);
        }
        self.until_counted(counter, cost, common, apart)
    }

    /// Like [`Self::until_covered`], for a window or log with the common usage `count` and the
    /// unreplicated usage `apart`.
    fn until_counted(
        &self,
        counter: &Counter,
        cost: u64,
        count: Option<&Count>,
        apart: Option<&Count>,
    ) -> Wait {
        let (parameters, group, hash, now) =
            (self.parameters, &self.peers.group, self.id.hash, self.now);
        if group.is_whole() {
            return counter
                .most_missing(cost)
                .map_or(Wait::NEVER, |most| counter.until(count, now, most));
        }
        let (cost, full) = (parameters.ticks(cost), parameters.full());
        if cost > group.quota(parameters, full, hash) {
            return Wait::NEVER;
        }
        let fits = |after_ns: u64| {
            let at = Now { ns: now.ns + after_ns, unix_ns: now.unix_ns + after_ns };
            let level = full - i128::from(counter.missing(count, at));
            let unreplicated = i128::from(counter.missing(apart, at));
            let relief =
                self.usage.unreplicated.as_ref().map_or(0, |it| it.relief_when(unreplicated));
            group.quota(parameters, level, hash) - (unreplicated - relief) >= cost
        };
        // Both counts only age, so a binary search finds the first time that fits.
        let empty = counter.until(count, now, 0).max(counter.until(apart, now, 0));
        let (mut no, mut yes) = (0, empty.to_ns().min(u64::MAX - now.ns.max(now.unix_ns) - 1));
        while yes - no > 1 {
            let middle = no.midpoint(yes);
            if fits(middle) { yes = middle } else { no = middle }
        }
        Wait::from_ns(yes)
    }
}
