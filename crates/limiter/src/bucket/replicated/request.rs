//! What a local request does to a replicated bucket. The caller computes the [`Share`] once, and
//! passes it to each operation.

use super::level::ReplicatedBucket;
use crate::algorithm::{Algorithm, Count, Counter, Now};
use crate::bucket::earmark::{CheckTurn, PlaceId};
use crate::bucket::local::{BucketDenial, BucketReading, Committed};
use crate::bucket::share::Share;
use crate::bucket::spent::Spent;
use crate::bucket::sync_state::SyncEvent;
use crate::bucket::ticks::saturated;
use crate::model::{Op, Reason, Wait, When};

impl ReplicatedBucket<'_> {
    /// Returns why this node may not spend `cost` units, if it may not. The reason is `Limit` if
    /// the whole group lacks them or the bucket is overloaded. It is `Share` if the node can get
    /// them from its peers, or if the check has a place among those that wait for them.
    #[inline(always)]
    pub(crate) fn test(&self, share: &Share, cost: u64, turn: CheckTurn) -> Option<BucketDenial> {
        let (parameters, ticks) = (self.parameters, self.parameters.ticks(cost));
        if cost > parameters.capacity() {
            return Some((Reason::Limit, Wait::NEVER));
        }
        if !share.group_has(ticks) {
            // This denial may overload the bucket. The first unit can then go to another node.
            let may_overload = cost == 1 && share.can_overload(parameters);
            let own_unit = if may_overload { self.until_own_unit(share) } else { Wait::ZERO };
            let wait = self.or_after_cut(self.until_covered(share, cost, 0).max(own_unit));
            return Some((Reason::Limit, self.or_after_partition(share, cost, wait)));
        }
        if share.node_may_spend(ticks)
            || share.covers_earmarked(parameters, cost, turn)
            || share.fits_own(parameters, cost, turn)
            || share.fits_kept(parameters, cost)
        {
            return None;
        }
        if turn == CheckTurn::New && share.is_overloaded(parameters, cost) {
            return Some(self.overload_denial(share, cost));
        }
        let acknowledged = self.peers.sync.until_acknowledged(self.now.ns);
        Some((Reason::Share, acknowledged.max(share.until_unit_each(parameters))))
    }

    /// Like [`Self::test`] for a new check, but without the denials that only the share causes.
    #[inline(never)]
    pub(crate) fn test_limit(&self, share: &Share, cost: u64) -> Option<BucketDenial> {
        self.test(share, cost, CheckTurn::New).filter(|(reason, _)| *reason == Reason::Limit)
    }

    /// The denial of `cost` units that the group has, but that other checks will take.
    #[inline(always)]
    pub(crate) fn overload_denial(&self, share: &Share, cost: u64) -> BucketDenial {
        let parameters = self.parameters;
        let wait = match cost == 1 && share.is_drained(parameters) && parameters.level().is_some() {
            true => self.until_own_unit(share),
            false => self.peers.sync.until_acknowledged(self.now.ns),
        };
        let wait = wait.max(self.until_after_waiting(share, cost));
        (Reason::Limit, self.or_after_partition(share, cost, wait))
    }

    /// Records the demand of a check that this bucket admits or denies, so that the share can
    /// grow. Peers see a denial as demand beyond the usage.
    #[inline(always)]
    pub(crate) fn record_demand(&mut self, share: &Share, cost: u64, is_denied: bool) {
        if let Some(hot) = &mut self.usage.hot {
            hot.attempt(cost, is_denied);
            if is_denied && share.remembers_denial(self.parameters) {
                hot.record_denial();
            }
        }
        self.schedule(share, is_denied && share.group_has(self.parameters.ticks(cost)));
    }

    /// Applies `op` to the level, and queues the change for the peers. A deferred check gives up
    /// its `place`.
    #[inline(always)]
    pub(crate) fn commit(
        &mut self,
        share: &mut Share,
        op: Op,
        cost: u64,
        place: Option<PlaceId>,
    ) -> Committed {
        let (parameters, wanted) = (self.parameters, saturated(cost.into()));
        if op == Op::Check && (place.is_some() || share.has_kept_units()) {
            self.use_earmark(share, cost, place);
        } else if matches!(op, Op::Refund | Op::Reset) {
            self.flush_return();
        }
        let units = match (op, parameters.counter()) {
            (Op::Peek, _) => 0,
            (Op::Check, _) if share.group_has(parameters.ticks(cost)) => self.spend(wanted),
            // A check that `when_isolated = "allow"` admits is a debit, with one burst of debt.
            (Op::Check | Op::Debit, _) => {
                self.spend(wanted.min(self.whole_units(self.level() + parameters.full())))
            }
            (Op::Refund, None) => self.spend(-wanted.min(self.units_used())),
            (Op::Reset, None) => self.spend(-self.units_used()),
            (Op::Refund, Some(counter)) => -self.refund_count(counter, cost),
            (Op::Reset, Some(counter)) => -self.refund_count(counter, u64::MAX),
        };
        if units != 0 {
            self.schedule(share, false);
            share.spend(parameters.signed_ticks(units));
        }
        let is_clipped = op == Op::Debit && units < wanted;
        Committed { units: if op == Op::Check { cost } else { units.unsigned_abs() }, is_clipped }
    }

    /// Reads what the group has left, which is more than this node's share.
    #[inline(always)]
    fn read(&self, share: &Share) -> BucketReading {
        let (parameters, now) = (self.parameters, self.now);
        let (reset_after, window) = match &parameters.algorithm {
            Algorithm::Level(level) => {
                (self.or_after_cut(share.until_idle(parameters)), level.window())
            }
            Algorithm::Count(counter) => {
                (self.until_empty(counter), counter.period_at(self.usage.spent.count(), now))
            }
        };
        BucketReading {
            limit: parameters.capacity(),
            remaining: share.remaining(parameters),
            reset_after,
            window,
        }
    }

    /// Like [`Self::read`], after the `denial` of `cost` units, if any. An overloaded bucket has
    /// less than that cost left for the client that it denies.
    #[inline(always)]
    pub(crate) fn read_after(
        &self,
        share: &Share,
        cost: u64,
        denial: Option<BucketDenial>,
    ) -> BucketReading {
        let (reading, is_limit) = (self.read(share), matches!(denial, Some((Reason::Limit, _))));
        if !is_limit {
            return reading;
        }
        let left = reading.remaining.saturating_sub(share.waiting_units());
        BucketReading { remaining: left.min(cost.saturating_sub(1)), ..reading }
    }

    /// Returns up to `units` for an operator, and flushes early. Returns how many, or `None` if the
    /// shard has too many hot buckets.
    pub(crate) fn grant(&mut self, units: u64) -> Option<u64> {
        self.forget_denials();
        let granted = if let Some(counter) = self.parameters.counter() {
            self.heat()?;
            self.refund_count(counter, units)
        } else {
            let units = self.units_used().min(saturated(units.into()));
            if units > 0 {
                self.heat()?;
            }
            -self.spend(-units)
        };
        if granted > 0 {
            self.mark_dirty();
            self.flush_early();
        }
        Some(granted.unsigned_abs())
    }

    /// Like [`LocalBucket::give_back`](crate::bucket::LocalBucket::give_back). It returns nothing
    /// if the shard has too many hot buckets.
    pub(crate) fn give_back(&mut self, units: u64, when: When) -> u64 {
        if when == When::Untimed || !self.still_counts(when) {
            return 0;
        }
        if self.heat().is_none() {
            self.peers.sync.count(SyncEvent::RowsFull);
            return 0;
        }
        self.flush_return();
        let returned = if let Some(counter) = self.parameters.counter() {
            self.give_back_count(counter, units, when)
        } else {
            let units = self.parameters.unrefilled(units, when, self.now.ns);
            -self.spend(-self.units_used().min(saturated(units.into())))
        };
        self.mark_dirty();
        returned.unsigned_abs()
    }

    /// Raises what an operation has `returned` to the `remembered` units that it has taken off. The
    /// peers remember those too.
    #[inline]
    pub(crate) fn return_remembered(&mut self, returned: u64, remembered: u64) -> u64 {
        if remembered > returned && self.heat().is_some() {
            self.spend(-saturated((remembered - returned).into()));
            self.mark_dirty();
        }
        returned.max(remembered)
    }

    /// Reverses [`Self::give_back`], as far as the `units` would still count.
    pub(crate) fn charge_again(&mut self, units: u64, when: When) {
        let (parameters, now_ns) = (self.parameters, self.now.ns);
        let (units, when) = match parameters.counter() {
            Some(_) => (saturated(units.into()), when),
            None => (saturated(parameters.unrefilled(units, when, now_ns).into()), When::Untimed),
        };
        if units == 0 || !self.still_counts(when) {
            return;
        }
        let Some(hot) = self.heat() else { return self.peers.sync.count(SyncEvent::RowsFull) };
        hot.spend(parameters.counter(), when, units);
        self.charge(parameters.signed_ticks(units), when);
        self.mark_dirty();
    }

    fn give_back_count(&mut self, counter: &Counter, units: u64, when: When) -> i64 {
        let (now, wanted, mut returned) = (self.now, saturated(units.into()), 0);
        if !self.is_common_slot(counter, when)
            && let Some(unreplicated) = &mut self.usage.unreplicated
        {
            returned =
                -unreplicated.change_count(counter, now, |it| counter.add(it, when, -wanted, now));
        }
        returned += self.take(counter, when, (wanted - returned).unsigned_abs()).cast_signed();
        if let Some(hot) = self.usage.hot.as_mut().filter(|_| returned > 0) {
            hot.spend(Some(counter), when, -returned);
        }
        returned
    }

    /// Queues the bucket for the next sync round, and for an early flush if the share is tight.
    #[inline(always)]
    fn schedule(&mut self, share: &Share, is_short: bool) {
        self.mark_dirty();
        let is_tight = is_short || share.is_running_out(self.parameters, self.unpublished());
        if is_tight && share.is_worth_flushing(self.parameters) {
            self.flush_early();
        }
    }

    fn until_own_unit(&self, share: &Share) -> Wait {
        let acknowledged = self.peers.sync.until_acknowledged(self.now.ns);
        share.until_own_unit(self.parameters, acknowledged, &self.peers.group.view, self.id.hash)
    }

    /// Charges `units` as unpublished local usage, and returns them.
    fn spend(&mut self, units: i64) -> i64 {
        if units != 0 {
            let when = self.when();
            self.charge(self.parameters.signed_ticks(units), when);
            if let Some(hot) = &mut self.usage.hot {
                hot.spend(self.parameters.counter(), when, units);
            }
        }
        units
    }

    /// Removes the newest `units` from a window or log, or all for `u64::MAX`. Returns how many.
    fn refund_count(&mut self, counter: &Counter, units: u64) -> i64 {
        let (now, mut taken) = (self.now, Vec::new());
        if let Some(unreplicated) = &mut self.usage.unreplicated {
            taken.extend(
                unreplicated.change_count(counter, now, |it| counter.refund(it, units, now)),
            );
        }
        let left = match units {
            u64::MAX => u64::MAX,
            units => units - taken.iter().map(|(_, units)| units).sum::<u64>(),
        };
        if let Some(count) = self.usage.spent.count_mut().filter(|_| left > 0) {
            taken.extend(counter.refund(count, left, now));
        }
        if let Some(hot) = &mut self.usage.hot {
            for (when, units) in &taken {
                hot.spend(Some(counter), *when, -saturated((*units).into()));
            }
        }
        self.mark_dirty();
        saturated(taken.iter().map(|(_, units)| i128::from(*units)).sum())
    }

    /// The units by which the level is below full, rounded up.
    fn units_used(&self) -> i64 {
        self.whole_units(self.parameters.full() - self.level() + self.parameters.ticks(1) - 1)
    }

    fn whole_units(&self, ticks: i128) -> i64 {
        saturated(self.parameters.units(ticks.max(0)))
    }

    fn until_empty(&self, counter: &Counter) -> Wait {
        let until = |count| counter.until(count, self.now, 0);
        until(self.usage.spent.count()).max(until(self.unreplicated_count()))
    }

    /// Shortens a `wait` for the refill, if the level's debt will be cut before that. It is cut when
    /// the [larger parameters](crate::bucket::peer_parameters) expire that have allowed it.
    #[inline(always)]
    fn or_after_cut(&self, wait: Wait) -> Wait {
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
        let (parameters, until_whole) = (self.parameters, self.peers.sync.until_whole(self.now.ns));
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
        let (waiting, sync) = (share.waiting_units(), &self.peers.sync);
        if waiting == 0 {
            return Wait::ZERO;
        }
        // Those that earmarked later need a round trip of their own.
        let passed_ns = 2 * sync.until_acknowledged_early(self.now.ns).to_ns();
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
