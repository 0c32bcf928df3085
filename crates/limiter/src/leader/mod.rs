//! The leader's decision on a take.
//!
//! It loads each bucket from the voters' table, applies the operations of a standalone node, and
//! writes the result back. The store has no part in it, except for an operator's override.
//!
//! With [`marks`], it lets the return of a reservation count only once.
//! With [`withdraw`], it takes back a grant that came too late for its request.
//! With [`emptied`], it keeps its successor from reopening a window that has ended.
//! With [`days`], it applies new billing days to customers who send no request.

mod days;
mod emptied;
mod marks;
mod withdraw;

use smallvec::SmallVec;

pub use self::days::DaySweep;
use self::emptied::{CLOCK_SPREAD_NS, NewWindow};
use crate::algorithm::{Count, Counter, Now};
use crate::billing::{self, AnnouncedRow};
use crate::bucket::{Allowance, BucketDenial, LocalBucket, Parameters, Spent};
use crate::handle::Limiter;
use crate::model::{
    Accuracy, BucketId, BucketOwner, ExactTable, ExactUsage, LeaderTime, Op, Quota, Reason,
    RuleNumber, SavedUsage, Take, TakeBucket, TakeNote, TakeOp, TakenBucket, UNKNOWN_WAIT, Wait,
    When,
};
use crate::plan::Rule;
use crate::reactions::Reactions;
use crate::state::PinnedPlan;
use crate::store::{REMEMBERED, RememberedUsage};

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
struct LoadedBucket {
    asked: TakeBucket,
    unit_id: u64,
    is_queue: bool,
    has_lockout: bool,
    /// An operator has given the key more than the file does.
    is_raised: bool,
    owner: BucketOwner,
    parameters: Parameters,
    spent: Spent,
    now: Now,
    /// The stored usage belongs to another quota than the bucket has now.
    is_outdated: bool,
    /// The age of the stored usage if the limit has a lockout, and otherwise zero.
    unchanged_for: Wait,
    denial: Option<BucketDenial>,
}

#[doc(hidden)]
impl Limiter {
    /// Decides `take` as the leader, on the usage in `table`. `None` means that this node lacks one
    /// of its limits and the take has no quotas. Then nothing has changed.
    pub fn decide_take(
        &self,
        clock: TakeClock,
        take: &Take,
        table: &mut dyn ExactTable,
    ) -> Option<Vec<TakenBucket>> {
        let plan = self.state.pin();
        let mut quotas = take.notes.iter().flat_map(|note| match note {
            TakeNote::Quotas(all) => all.as_slice(),
            _ => &[],
        });
        let reactions = &self.state.reactions;
        let load = |asked: &_| {
            LoadedBucket::new(&plan, reactions, clock, take, *asked, quotas.next(), table)
        };
        let mut buckets = take.buckets.iter().map(load).collect::<Option<SmallVec<[_; 1]>>>()?;
        buckets.iter_mut().for_each(|bucket| bucket.follow_quota(table));
        if take.op == TakeOp::Check {
            cut_to_fit(&mut buckets);
        }
        if take.op.can_be_denied() {
            buckets.iter_mut().for_each(|bucket| bucket.test(table));
        }
        let is_refused = buckets.iter().any(|it| it.denial.is_some() && !it.asked.is_shadow);
        for bucket in buckets.iter().filter(|it| it.has_lockout && !is_refused) {
            self.follow_withdrawals(&plan, clock.own_ns, take.op, bucket.asked, table);
        }
        Some(buckets.iter_mut().map(|bucket| bucket.finish(take, is_refused, table)).collect())
    }
}

/// Lowers the costs that have a range to what all enforced buckets of their unit have left.
fn cut_to_fit(buckets: &mut [LoadedBucket]) {
    for at in 0..buckets.len() {
        let (TakeBucket { cost, least, .. }, unit) = (buckets[at].asked, buckets[at].unit_id);
        if least < cost {
            let rivals = buckets.iter_mut().filter(|it| it.unit_id == unit && !it.asked.is_shadow);
            let left = rivals.map(|it| it.local().read().remaining).min();
            buckets[at].asked.cost = left.unwrap_or(cost).clamp(least, cost);
        }
    }
}

/// This node's rule and parameters for a bucket of a take, if it has that limit.
pub(crate) fn rule_of<'p>(
    plan: &'p PinnedPlan<'_>,
    now_ns: u64,
    asked: &TakeBucket,
) -> Option<(&'p Rule, Parameters)> {
    let rule = plan.rule_by_id(asked.rule).filter(|rule| rule.is_exact)?;
    let id = BucketId { rule_number: rule.rule_number, hash: asked.hash };
    Some((rule, plan.lock(now_ns, id.hash).parameters_of(id)?.clone()))
}

impl LoadedBucket {
    /// `None` means that this node has no such limit, and that no valid quota was `sent`.
    fn new(
        plan: &PinnedPlan<'_>,
        reactions: &Reactions,
        clock: TakeClock,
        take: &Take,
        asked: TakeBucket,
        sent: Option<&(Quota, u64)>,
        table: &dyn ExactTable,
    ) -> Option<Self> {
        let stored = table.read(asked.hash);
        let (parameters, unit_id, is_queue, owner) = if let Some((rule, mut own)) =
            rule_of(plan, clock.own_ns, &asked)
        {
            let announced = sent.and_then(|it| AnnouncedRow::from_take(take, asked, &it.0));
            let usage = stored.map(|it| it.0);
            let has_row =
                billing::follow_latest_day(reactions, rule.rule_number, &mut own, announced, usage);
            let is_listed = has_row && !rule.shadow;
            let owner = if is_listed { BucketOwner::Listed } else { rule.owner_of(asked.hash) };
            (own, rule.unit_id, rule.is_queue(), owner)
        } else {
            let (quota, unit_id) = sent.filter(|(quota, _)| quota.check_exact().is_ok())?;
            let theirs = Allowance::new(quota, Accuracy::Balanced).ok()?.parameters()?.clone();
            let unknown_limit = BucketOwner::Limit(RuleNumber::MAX);
            let owner = if asked.is_shadow { BucketOwner::Shadow } else { unknown_limit };
            (theirs, *unit_id, matches!(quota, Quota::LeakyBucket { queue: true, .. }), owner)
        };
        let now = Now { ns: clock.sender_ns, unix_ns: clock.unix_ns };
        let spent = stored.map_or(Spent::Nothing, |it| emptied::load(it, &parameters, now));
        let is_outdated = match stored.zip(parameters.level()) {
            Some(((&ExactUsage(SavedUsage::Level { per_ns, per_unit, .. }), _), level)) => {
                (per_ns, per_unit) != (level.per_ns(), level.per_unit())
            }
            // A billing period has another day or end now.
            None if let Some((&ExactUsage(SavedUsage::Window { start_ms, length_ms, .. }), _)) =
                stored
                && let Some(counter @ Counter::Window(window)) = parameters.counter()
                && window.billing_day().is_some() =>
            {
                counter.when(spent.count(), now) != When::Window { start_ms, length_ms }
            }
            _ => false,
        };
        let rule = plan.rule_by_id(asked.rule);
        let of_file = rule.and_then(|rule| rule.parameters_of(asked.hash));
        let age_ns =
            rule.and_then(Rule::lockout).and(stored).map_or(0, |(_, age_ns)| age_ns.max(0));
        Some(Self {
            asked,
            is_raised: of_file.is_some_and(|it| parameters.capacity() > it.capacity()),
            unit_id,
            is_queue,
            has_lockout: rule.and_then(Rule::lockout).is_some(),
            owner,
            parameters,
            spent,
            now,
            is_outdated,
            unchanged_for: Wait::from_ns(age_ns.unsigned_abs()),
            denial: None,
        })
    }

    fn local(&mut self) -> LocalBucket<'_> {
        LocalBucket { parameters: &self.parameters, spent: &mut self.spent, now: self.now }
    }

    fn remembered(&self, table: &dyn ExactTable) -> Option<RememberedUsage> {
        let (usage, age_ns) = table.read(self.asked.hash ^ REMEMBERED)?;
        RememberedUsage::load((&usage.0, age_ns.max(0).unsigned_abs()), self.now.ns)
    }

    fn remember(&self, usage: RememberedUsage, table: &mut dyn ExactTable) {
        let (saved, life_ns) = (ExactUsage(usage.save(self.now.ns)), usage.life_ns(self.now.ns));
        table.write(self.asked.hash ^ REMEMBERED, saved, life_ns);
    }

    /// Recalls the remembered usage if the quota can hold it, and remembers what it cannot hold of
    /// the stored row.
    fn follow_quota(&mut self, table: &mut dyn ExactTable) {
        let (hash, now) = (self.asked.hash, self.now);
        // Such a debt outlasts the remembered usage, so a bucket without a row has not had it yet.
        if let Some(debt) =
            self.remembered(table).and_then(|it| it.to_debt(&self.parameters, None, now))
            && (self.is_outdated || table.read(hash).is_none())
        {
            self.spent = self.spent.larger(debt, &self.parameters, now);
            self.is_outdated |= table.has_room(hash, self.owner);
        }
        if let Some(usage) = self.remembered(table)
            && let Some(recalled) = usage.recall(&self.parameters, None, now)
        {
            self.spent = self.spent.larger(recalled, &self.parameters, now);
            match usage.after_recall(&self.parameters, now.ns) {
                // A denial must not need an entry in the log.
                Some(rest) if rest == usage => return,
                Some(rest) => self.remember(rest, table),
                None => table.write(hash ^ REMEMBERED, ExactUsage::NOTHING, 0),
            }
            self.is_outdated = true;
        }
        let stored = table.read(hash).and_then(|(usage, age_ns)| {
            let saved = (&usage.0, age_ns.max(0).unsigned_abs());
            RememberedUsage::of(saved, table.life_ns(hash), &self.parameters, now.ns)
        });
        if let Some(stored) = stored.filter(|it| !it.is_held_by(&self.local())) {
            self.is_outdated = true;
            if self.remembered(table).is_none_or(|it| stored.supersedes(&it, now.ns))
                && table.has_room(hash ^ REMEMBERED, self.owner)
            {
                self.remember(stored, table);
            }
        }
    }

    fn commit(&mut self, op: Op, cost: u64, table: &mut dyn ExactTable) -> u64 {
        self.add_remembered(RememberedUsage::change_of(op, cost), table);
        self.local().commit(op, cost).units
    }

    fn add_remembered(&self, units: i64, table: &mut dyn ExactTable) {
        if let Some(mut usage) = self.remembered(table) {
            usage.add(units, self.is_raised.then_some(&self.parameters), self.now.ns);
            self.remember(usage, table);
        }
    }

    fn test(&mut self, table: &mut dyn ExactTable) {
        let TakeBucket { hash, cost, .. } = self.asked;
        let owner = self.owner;
        let is_full = || (!table.has_room(hash, owner)).then_some((Reason::Full, UNKNOWN_WAIT));
        self.denial = self.local().test(cost).or_else(is_full);
    }

    /// Applies `take`, unless it `is_refused`, and stores the bucket if it has changed.
    fn finish(&mut self, take: &Take, is_refused: bool, table: &mut dyn ExactTable) -> TakenBucket {
        let op = take.op;
        let TakeBucket { hash, cost, .. } = self.asked;
        let is_test = op.can_be_denied();
        let delay = match self.denial {
            Some(_) => self.unchanged_for,
            None if is_test && self.is_queue => self.local().read().reset_after,
            None => Wait::ZERO,
        };
        // A bucket that a withdrawal has emptied no longer knows its window.
        let new_window = NewWindow::of(&self.local());
        let changed = match op {
            TakeOp::Check if !is_refused && self.denial.is_none() => {
                self.commit(Op::Check, cost, table)
            }
            TakeOp::Debit if table.has_room(hash, self.owner) => {
                let undone = take.notes.iter().find_map(|it| {
                    if let TakeNote::Undoes(mark) = it { Some(*mark) } else { None }
                });
                let cost = undone.map_or(cost, |mark| marks::undo(table, mark, cost));
                self.commit(Op::Debit, cost, table)
            }
            TakeOp::Refund => self.commit(Op::Refund, cost, table),
            TakeOp::Return { when, mark, mark_ns } => {
                let is_brief = take.notes.contains(&TakeNote::FirstKeeper);
                self.give_back(when, (mark, mark_ns, is_brief), table)
            }
            TakeOp::Withdraw(granted) => self.withdraw(granted, table),
            TakeOp::Debit => {
                self.denial = Some((Reason::Full, UNKNOWN_WAIT));
                0
            }
            TakeOp::Check | TakeOp::Peek => 0,
        };
        let (reading, usage) =
            (self.local().read(), self.spent.to_exact(&self.parameters, self.now));
        let life_ns = reading.reset_after.to_ns().max(self.anchor_life_ns());
        if changed > 0 || self.is_outdated || table.is_misdated(hash, life_ns) {
            let is_emptied = life_ns == 0 && table.read(hash).is_some();
            match new_window.filter(|_| is_emptied) {
                Some(it) => table.write(hash, it.to_emptied_row(usage.clone()), CLOCK_SPREAD_NS),
                None => table.write(hash, usage.clone(), life_ns),
            }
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

    fn anchor_life_ns(&self) -> u64 {
        match self.parameters.counter().zip(self.spent.count()) {
            Some((Counter::Window(it), Count::Window(count)))
                if self.owner == BucketOwner::Listed =>
            {
                it.anchor_life_ns(*count, self.now)
            }
            _ => 0,
        }
    }

    fn withdraw(&mut self, granted: LeaderTime, table: &mut dyn ExactTable) -> u64 {
        let Some(age_ns) = table.age_ns_max(granted) else { return 0 };
        let TakeBucket { hash, cost, .. } = self.asked;
        let unchanged_ns = table.read(hash).map_or(0, |(_, age_ns)| age_ns.max(0).unsigned_abs());
        let mut usage = self.spent.to_exact(&self.parameters, self.now);
        let units = withdraw::remove_grant(
            &mut usage.0,
            cost,
            granted,
            age_ns,
            unchanged_ns,
            &self.local(),
        );
        self.spent = Spent::from_exact((&usage, 0), &self.parameters, self.now);
        self.add_remembered(RememberedUsage::change_of(Op::Refund, units), table);
        units
    }

    fn give_back(
        &mut self,
        when: When,
        (mark, mark_ns, is_brief): (u64, u64, bool),
        table: &mut dyn ExactTable,
    ) -> u64 {
        let remembered_ns = self.remembered(table).map_or(0, |it| it.life_ns(self.now.ns));
        let counts_ns = self.local().read().reset_after.to_ns().max(remembered_ns);
        if counts_ns == 0 {
            return 0;
        } else if table.read(mark).is_none() && !table.has_room_for_mark(mark, is_brief) {
            self.denial = Some((Reason::Full, UNKNOWN_WAIT));
            return 0;
        }
        let units = marks::give_back(table, (mark, mark_ns.min(counts_ns)), self.asked.cost);
        let remembered = RememberedUsage::return_time(when, &self.parameters, self.now)
            .filter(|_| remembered_ns > 0);
        if remembered.is_some() {
            self.add_remembered(RememberedUsage::change_of(Op::Refund, units), table);
        }
        self.local().give_back(units, remembered.unwrap_or(when))
    }
}
