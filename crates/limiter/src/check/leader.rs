//! The leader's decision on a take.
//!
//! It loads each bucket from the voters' table, applies the operations of a standalone node, and
//! writes the result back. The store has no part in it, except for an operator's override.

use smallvec::SmallVec;

use super::rule_check::UNKNOWN_WAIT;
use crate::algorithm::Now;
use crate::bucket::{BucketDenial, LocalBucket, Parameters, Spent};
use crate::model::{
    BucketId, ExactTable, ExactUsage, Op, Reason, SavedUsage, Take, TakeBucket, TakeOp,
    TakenBucket, Wait, When,
};
use crate::plan::Rule;
use crate::state::{LimiterState, PinnedPlan};

/// The clocks at the leader's decision.
#[derive(Clone, Copy, Debug)]
pub struct TakeClock {
    /// The monotonic clock of this limiter.
    pub own_ns: u64,
    /// That of the sender, to which the times in the take and in its answer refer.
    pub sender_ns: u64,
    /// The leader's Unix time, in nanoseconds.
    pub unix_ns: u64,
}

/// One bucket of a take.
struct LoadedBucket<'p> {
    asked: TakeBucket,
    rule: &'p Rule,
    parameters: Parameters,
    spent: Spent,
    now: Now,
    /// The stored level refills at another rate than the bucket has now.
    is_outdated: bool,
    denial: Option<BucketDenial>,
}

/// See [`crate::Limiter::decide_take`].
pub(crate) fn decide(
    state: &LimiterState,
    clock: TakeClock,
    take: &Take,
    table: &mut dyn ExactTable,
) -> Option<Vec<TakenBucket>> {
    let plan = state.pin();
    let buckets = take.buckets.iter().map(|asked| LoadedBucket::new(&plan, clock, *asked, table));
    let mut buckets = buckets.collect::<Option<SmallVec<[_; 1]>>>()?;
    if take.op == TakeOp::Check {
        cut_to_fit(&mut buckets);
    }
    if matches!(take.op, TakeOp::Check | TakeOp::Peek) {
        buckets.iter_mut().for_each(|bucket| bucket.test(table));
    }
    let is_refused = buckets.iter().any(|it| it.denial.is_some() && !it.asked.is_shadow);
    Some(buckets.iter_mut().map(|bucket| bucket.finish(take.op, is_refused, table)).collect())
}

/// Lowers the costs that have a range to what all enforced buckets of their unit have left.
fn cut_to_fit(buckets: &mut [LoadedBucket<'_>]) {
    for at in 0..buckets.len() {
        let (TakeBucket { cost, least, .. }, unit) = (buckets[at].asked, buckets[at].rule.unit_id);
        if least < cost {
            let rivals =
                buckets.iter_mut().filter(|it| it.rule.unit_id == unit && !it.asked.is_shadow);
            let left = rivals.map(|it| it.local().read().remaining).min();
            buckets[at].asked.cost = left.unwrap_or(cost).clamp(least, cost);
        }
    }
}

impl<'p> LoadedBucket<'p> {
    /// `None` means that this node has no such limit.
    fn new(
        plan: &'p PinnedPlan<'_>,
        clock: TakeClock,
        asked: TakeBucket,
        table: &dyn ExactTable,
    ) -> Option<Self> {
        let rule = plan.rule_by_id(asked.rule).filter(|rule| rule.is_exact)?;
        let id = BucketId { rule_number: rule.rule_number, hash: asked.hash };
        let parameters = plan.lock(clock.own_ns, id.hash).parameters_of(id)?.clone();
        let (now, stored) =
            (Now { ns: clock.sender_ns, unix_ns: clock.unix_ns }, table.read(id.hash));
        let spent = stored.map_or(Spent::Nothing, |it| Spent::from_exact(it, &parameters, now));
        let is_outdated = match stored.zip(parameters.level()) {
            Some(((&ExactUsage(SavedUsage::Level { per_ns, per_unit, .. }), _), level)) => {
                (per_ns, per_unit) != (level.per_ns(), level.per_unit())
            }
            _ => false,
        };
        Some(Self { asked, rule, parameters, spent, now, is_outdated, denial: None })
    }

    fn local(&mut self) -> LocalBucket<'_> {
        LocalBucket { parameters: &self.parameters, spent: &mut self.spent, now: self.now }
    }

    fn test(&mut self, table: &mut dyn ExactTable) {
        let TakeBucket { hash, cost, .. } = self.asked;
        let owner = self.rule.owner_of(hash);
        let is_full = || (!table.has_room(hash, owner)).then_some((Reason::Full, UNKNOWN_WAIT));
        self.denial = self.local().test(cost).or_else(is_full);
    }

    /// Applies `op`, unless the take `is_refused`, and stores the bucket if it has changed.
    fn finish(&mut self, op: TakeOp, is_refused: bool, table: &mut dyn ExactTable) -> TakenBucket {
        let (TakeBucket { hash, cost, .. }, is_test) =
            (self.asked, matches!(op, TakeOp::Check | TakeOp::Peek));
        let queues = is_test && self.denial.is_none() && self.rule.is_queue();
        let delay = if queues { self.local().read().reset_after } else { Wait::ZERO };
        let changed = match op {
            TakeOp::Check if !is_refused && self.denial.is_none() => {
                self.local().commit(Op::Check, cost).units
            }
            TakeOp::Debit if table.has_room(hash, self.rule.owner_of(hash)) => {
                self.local().commit(Op::Debit, cost).units
            }
            TakeOp::Refund => self.local().commit(Op::Refund, cost).units,
            TakeOp::Return { when, mark, mark_ns } => self.give_back(when, (mark, mark_ns), table),
            TakeOp::Debit => {
                self.denial = Some((Reason::Full, UNKNOWN_WAIT));
                0
            }
            TakeOp::Check | TakeOp::Peek => 0,
        };
        let (reading, usage) =
            (self.local().read(), self.spent.to_exact(&self.parameters, self.now));
        let life_ns = reading.reset_after.to_ns();
        if changed > 0 || self.is_outdated || table.is_misdated(hash, life_ns) {
            table.write(hash, usage.clone(), life_ns);
        }
        let when = match self.parameters.level() {
            _ if op != TakeOp::Check || changed == 0 => When::Untimed,
            Some(_) => When::At { ns: self.now.ns.saturating_add(reading.reset_after.to_ns()) },
            None => self.local().when(),
        };
        let (reason, retry_after) = self.denial.unwrap_or((Reason::Ok, Wait::ZERO));
        TakenBucket {
            reason,
            units: if is_test { cost } else { changed },
            limit: reading.limit,
            remaining: reading.remaining,
            reset_after: reading.reset_after,
            retry_after,
            delay,
            window: reading.window,
            when,
            usage,
        }
    }

    /// A keeper may die before its peers learn that it has settled. Its successor then settles
    /// again, and the mark keeps that from freeing the units of other calls.
    fn give_back(
        &mut self,
        when: When,
        (mark, mark_ns): (u64, u64),
        table: &mut dyn ExactTable,
    ) -> u64 {
        if table.read(mark).is_some() || !table.has_room_for_mark() {
            return 0;
        }
        let (cost, counts_ns) = (self.asked.cost, self.local().read().reset_after.to_ns());
        let returned = self.local().give_back(cost, when);
        if returned > 0 {
            table.write(mark, ExactUsage::NOTHING, mark_ns.min(counts_ns));
        }
        returned
    }
}
