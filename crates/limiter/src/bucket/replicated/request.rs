//! What a local request does to a replicated bucket. The caller computes the [`Share`] once, and
//! passes it to each operation.

use super::level::ReplicatedBucket;
use crate::algorithm::Algorithm;
use crate::bucket::earmark::{CheckTurn, PlaceId};
use crate::bucket::local::{BucketDenial, BucketReading, Committed};
use crate::bucket::share::Share;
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
            return Some(self.limit_denial(share, cost));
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
        let acknowledged = self.conditions().until_acknowledged(self.now.ns);
        Some((Reason::Share, acknowledged.max(share.until_unit_each(parameters))))
    }

    /// Like [`Self::test`] for a new check, but without the denials that only the share causes.
    /// `previous` is this bucket's denial of the check that has just been decided, if any.
    #[inline(never)]
    pub(crate) fn test_limit(
        &self,
        share: &Share,
        cost: u64,
        previous: Option<BucketDenial>,
    ) -> Option<BucketDenial> {
        // Such a key can also take its last unit as a bare bucket, whose wait is only the time to
        // refill. The wait must be the same here.
        let is_quiet = previous.is_none() && share.has_overdraft();
        if is_quiet && cost == 1 && !share.group_has(self.parameters.ticks(cost)) {
            return Some(self.denial_until_refill(share, cost, Wait::ZERO));
        }
        self.test(share, cost, CheckTurn::New).filter(|(reason, _)| *reason == Reason::Limit)
    }

    /// Records the demand of a check that this bucket admits or denies, so that the share can
    /// grow. Peers see a denial as demand beyond the usage. A denial that only a suspension causes
    /// is neither claimed nor recorded.
    #[inline(always)]
    pub(crate) fn record_demand(&mut self, share: &Share, cost: u64, denial: Option<BucketDenial>) {
        if share.is_by_level() {
            if matches!(denial, Some((Reason::Share, _))) {
                self.schedule(share, true);
            }
            return;
        }
        let is_unmet = match denial {
            None => false,
            Some((Reason::Share, _)) => !share.is_only_suspended(self.parameters, cost),
            Some(_) => true,
        };
        if let Some(hot) = &mut self.usage.hot {
            hot.attempt(cost, is_unmet);
            if is_unmet && share.remembers_denial(self.parameters) {
                hot.record_denial();
            } else if share.has_recovered(self.parameters) {
                hot.forget_denial();
            }
        }
        let is_denied = denial.is_some();
        self.schedule(share, is_denied && share.group_has(self.parameters.ticks(cost)));
    }

    /// Applies `op` to the level, and queues the change for the peers. A deferred check gives up
    /// its `place`. Afterwards `share` shows what is left, for the verdict.
    #[inline(always)]
    pub(crate) fn commit(
        &mut self,
        share: &mut Share,
        op: Op,
        cost: u64,
        place: Option<PlaceId>,
    ) -> Committed {
        let parameters = self.parameters;
        if op == Op::Check && (place.is_some() || share.has_kept_units()) {
            // The units may be earmarked, for this deferred check or for the retry of a denied one.
            self.use_earmark(share, cost, place);
        } else if matches!(op, Op::Refund | Op::Reset) {
            // The level before the return tells whether peers may be waiting for the units.
            self.flush_return();
        }
        let units = self.change_level(share, op, cost);
        if units != 0 {
            self.schedule(share, false);
            share.spend(parameters.signed_ticks(units));
        }
        if units > 0 && share.has_overdraft() {
            let unpublished = self.unpublished().max(0).unsigned_abs();
            self.peers.advise_flush(self.id, parameters, unpublished, self.missing());
        }
        let is_clipped = op == Op::Debit && units < saturated(cost.into());
        // An admitted check has got its whole cost, even if the maximum debt has cut the charge.
        Committed { units: if op == Op::Check { cost } else { units.unsigned_abs() }, is_clipped }
    }

    /// Lets a queue stay busy for the `unused` time too. Its peers get only the whole units of that.
    #[cold]
    pub(crate) fn leave_unused(&mut self, share: &mut Share, unused: Wait) {
        let ticks = self.parameters.flow(unused.to_ns());
        let units = self.spend(self.whole_units(ticks));
        self.charge(ticks - self.parameters.signed_ticks(units), When::Untimed);
        self.schedule(share, false);
        share.spend(ticks);
    }

    /// Spends or returns the units of `op`, and returns how many. They are negative for a return.
    #[inline(always)]
    fn change_level(&mut self, share: &Share, op: Op, cost: u64) -> i64 {
        let parameters = self.parameters;
        let wanted = saturated(cost.into());
        match (op, parameters.counter()) {
            (Op::Peek, _) => 0,
            (Op::Check, _) if share.group_has(parameters.ticks(cost)) => self.spend(wanted),
            // A check that `when_isolated = "allow"` admits is a debit.
            (Op::Check | Op::Debit, _) => {
                let level = self.level() + i128::from(self.sampling().debt);
                let debt_max = parameters.ticks(parameters.debit_max()) - parameters.full();
                self.spend(wanted.min(self.whole_units(level + debt_max)))
            }
            // A level returns at most what it has used. At a peer, more would cancel other usage.
            (Op::Refund, None) => self.spend(-wanted.min(self.units_used())),
            (Op::Reset, None) => self.spend(-self.units_used()),
            // A window or log must also tell the peers the times of the returned units.
            (Op::Refund, Some(counter)) => -self.refund_count(counter, cost),
            (Op::Reset, Some(counter)) => -self.refund_count(counter, u64::MAX),
        }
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

    /// Queues the bucket for the next sync round, and for an early flush if the share is tight.
    #[inline(always)]
    fn schedule(&mut self, share: &Share, is_short: bool) {
        self.mark_dirty();
        let is_tight = is_short || share.is_running_out(self.parameters, self.unpublished());
        if is_tight && share.is_worth_flushing(self.parameters) {
            self.flush_early();
        }
    }

    /// Charges `units` as unpublished local usage, and returns them.
    pub(super) fn spend(&mut self, units: i64) -> i64 {
        if units != 0 {
            let when = self.when();
            self.charge(self.parameters.signed_ticks(units), when);
            if let Some(hot) = &mut self.usage.hot {
                hot.spend(self.parameters.counter(), when, units);
            }
        }
        units
    }

    pub(super) fn whole_units(&self, ticks: i128) -> i64 {
        saturated(self.parameters.units(ticks.max(0)))
    }
}
