//! The short path: stages 3 to 5 for a check of levels and windows, on the records in place.
//!
//! Each bucket is locked and tested, and then asks the buckets after it whether the check is
//! refused. The last one knows, so the buckets commit and unlock in the reverse order.
//!
//! A [bystander] takes no part in that.
//!
//! A check that needs more, such as an earmark, an eviction or `when_isolated`, gets `None`
//! before any bucket has spent or counted. The [full stages](crate::check::stages) then take over. Both
//! ways give the same results, which `tests/behaviour/short_path.rs` checks. But only this one
//! [samples](sampled) a flood.

mod apart;
mod bystander;
mod hot;
mod sampled;

use std::hint::cold_path;

use arrayvec::ArrayVec;

use crate::algorithm::{Algorithm, Counter};
use crate::bucket::{BareBucket, BareLevel, BareWindow, BucketDenial, BucketReading, Parameters};
use crate::check::callers::Callers;
use crate::check::context::Stages;
use crate::check::intent::{Intent, RuleMatch, RuleOutcome};
use crate::check::outcome::Ending;
use crate::model::{BucketId, Verdict, Wait};
use crate::store::{FoundBare, LockedShard};

/// The most rules of a check on the short path. Each takes one level of recursion.
pub(in crate::check) const RULES_MAX: usize = 16;

/// A bucket's question to the others. It says whether the check is refused so far, and learns
/// whether it is refused in the end.
trait AskOthers: FnMut(bool) -> Option<bool> {}

impl<F: FnMut(bool) -> Option<bool>> AskOthers for F {}

/// One bucket's part in a check.
#[derive(Clone, Copy)]
struct BucketCheck<'p> {
    id: BucketId,
    parameters: &'p Parameters,
    cost: u64,
    is_enforced: bool,
    is_per_node: bool,
    wants_next_unit: bool,
}

#[derive(Clone, Copy)]
struct BucketResult {
    denial: Option<BucketDenial>,
    reading: BucketReading,
    /// The time until one more unit remains, if the check has asked for it.
    next_unit: Wait,
}

impl<'l: 'p, 'p> Stages<'l, 'p> {
    /// Decides a check of `matches`, and passes each rule's verdict to `report` in their order.
    /// With `wants_next_unit`, it also passes the time until the bucket has one more unit.
    #[inline(always)]
    pub(in crate::check) fn decide_short(
        &self,
        callers: Callers<'_, '_>,
        matches: &[RuleMatch<'p>],
        wants_next_unit: bool,
        mut report: impl FnMut(Verdict<'l>, Wait),
    ) -> Option<()> {
        // Without an enforced limit, the setting `unmatched` decides.
        let is_unmatched = matches.iter().all(|it| it.rule.shadow);
        if !self.state.has_short_path() || matches.len() > RULES_MAX || is_unmatched {
            return cold_none();
        }
        if self.plan.has_customers_in_overrides && self.would_sample_customer(callers, matches) {
            return cold_none();
        }
        let store = &self.state.store;
        let ending = |is_refused| Ending { intent: &Intent::CHECK, callers, is_refused };
        if let [matched @ RuleMatch { cost: 1.., .. }] = *matches {
            // A single bucket needs no order, so all of its check can stay in registers.
            let check = BucketCheck::new(matched, wants_next_unit)?;
            let result = check.decide(self, store.shard_of(check.id.hash), Some)?;
            let outcome = RuleOutcome::counted(result.denial, result.reading);
            let verdict = ending(result.denial.is_some()).record(*self, matched, &outcome);
            report(verdict, result.next_unit);
            return Some(());
        }
        let mut checks = ArrayVec::<_, RULES_MAX>::new();
        let mut order = ArrayVec::<usize, RULES_MAX>::new();
        let (mut may_refuse, mut has_unlimited) = (true, false);
        for matched in matches {
            let Some(check) = BucketCheck::new(*matched, wants_next_unit) else {
                self.confirm_bystander(callers, matched)?;
                has_unlimited |= matched.cost > 0;
                // Only the full stages can count a refusal.
                may_refuse &= matched.rule.watched_limit().is_none();
                continue;
            };
            // Inserting without branches is faster than a sort, because the shards are random.
            let mut last = store.shard_of(check.id.hash) * RULES_MAX + checks.len();
            for earlier in &mut order {
                last = last.max(std::mem::replace(earlier, last.min(*earlier)));
            }
            order.push(last);
            checks.push((check, None));
        }
        let is_refused =
            !order.is_empty() && self.decide_in_order(&order, &mut checks, false, may_refuse)?;
        let mut results = checks.iter().map(|(_, result)| result.as_ref());
        for matched in matches {
            if matched.cost == 0 || (has_unlimited && matched.is_unlimited()) {
                let (verdict, next_unit) = self.record_bystander(callers, matched, is_refused);
                report(verdict, next_unit);
                continue;
            }
            let result = results.next().flatten().expect("every bucket has decided");
            let outcome = RuleOutcome::counted(result.denial, result.reading);
            report(ending(is_refused).record(*self, *matched, &outcome), result.next_unit);
        }
        Some(())
    }

    /// Decides the buckets in `order`, and returns whether the check is refused. Each element is a
    /// shard times [`RULES_MAX`], plus an index into `checks`.
    fn decide_in_order(
        &self,
        order: &[usize],
        checks: &mut [(BucketCheck<'p>, Option<BucketResult>)],
        mut is_refused: bool,
        may_refuse: bool,
    ) -> Option<bool> {
        let (first, others) = order.split_first().expect("a check has a bucket");
        let shard = first / RULES_MAX;
        let check = checks[first % RULES_MAX].0;
        let result = check.decide(
            self,
            shard,
            #[inline(always)]
            |refuses| {
                is_refused |= refuses;
                match others.first() {
                    // Only open buckets can share a lock.
                    Some(next) if next / RULES_MAX == shard => return cold_none(),
                    Some(_) => {
                        is_refused =
                            self.decide_in_order(others, checks, is_refused, may_refuse)?;
                    }
                    None if is_refused && !may_refuse => return cold_none(),
                    None => {}
                }
                Some(is_refused)
            },
        )?;
        checks[first % RULES_MAX].1 = Some(result);
        Some(is_refused)
    }
}

impl<'p> BucketCheck<'p> {
    /// Returns `None` unless the rule has a bucket on this node, and a cost that can pass at once.
    #[inline(always)]
    fn new(
        RuleMatch { rule, hash, cost, .. }: RuleMatch<'p>,
        wants_next_unit: bool,
    ) -> Option<Self> {
        let hash = hash.or_else(cold_none)?;
        let parameters = rule.unfixed_allowance_of(hash).parameters().or_else(cold_none)?;
        if !rule.suits_short_path || !parameters.can_admit(cost) {
            return cold_none();
        }
        let id = BucketId { rule_number: rule.rule_number, hash };
        let (is_enforced, is_per_node) = (!rule.shadow, rule.is_per_node);
        Some(Self { id, parameters, cost, is_enforced, is_per_node, wants_next_unit })
    }

    /// Decides the bucket under the lock of its shard, which has this `index`.
    #[inline(always)]
    fn decide(
        self,
        &Stages { state, plan, now_ns }: &Stages<'_, '_>,
        index: usize,
        others: impl AskOthers,
    ) -> Option<BucketResult> {
        let shard = state.store.lock(index, now_ns, plan).ok().or_else(cold_none)?;
        if shard.counts_beside(self.id) {
            return cold_none();
        }
        if let Some(sync) = state.sync.as_deref().filter(|it| it.sampler.is_active()) {
            cold_path();
            return self.decide_in_overload(shard, &sync.sampler, others);
        }
        self.decide_exactly(shard, others)
    }

    #[inline(always)]
    fn decide_exactly(
        self,
        mut shard: LockedShard<'_>,
        others: impl AskOthers,
    ) -> Option<BucketResult> {
        let Self { id, parameters, cost, is_per_node, .. } = self;
        match &parameters.algorithm {
            Algorithm::Level(level) => {
                if let Some(found) =
                    shard.bare_for_check(id, (parameters, level), cost, is_per_node)
                {
                    return self.decide_bare::<BareLevel<'_>>(&mut shard, found, others);
                }
            }
            Algorithm::Count(Counter::Window(window)) => {
                if let Some(found) =
                    shard.bare_for_check(id, (parameters, window), cost, is_per_node)
                {
                    return self.decide_bare::<BareWindow<'_>>(&mut shard, found, others);
                }
            }
            Algorithm::Count(Counter::Log(_)) => return cold_none(),
        }
        self.decide_hot(shard, others)
    }

    #[inline(always)]
    fn decide_bare<B: BareBucket<'p>>(
        self,
        shard: &mut LockedShard<'_>,
        mut found: FoundBare<'p, B>,
        mut others: impl AskOthers,
    ) -> Option<BucketResult> {
        let denial = found.bucket.test(self.cost);
        let is_refused = others(denial.is_some() && self.is_enforced)?;
        if denial.is_some() {
            shard.note_denied(self.id);
        } else if !is_refused {
            shard.spend_bare(&mut found, self.cost);
        }
        Some(self.result(denial, found.bucket.read(), |units| found.bucket.test(units)))
    }

    #[inline(always)]
    fn result(
        &self,
        denial: Option<BucketDenial>,
        reading: BucketReading,
        test: impl FnOnce(u64) -> Option<BucketDenial>,
    ) -> BucketResult {
        let lack = if self.wants_next_unit { test(reading.remaining + 1) } else { None };
        BucketResult { denial, reading, next_unit: lack.map_or(Wait::ZERO, |(_, wait)| wait) }
    }
}

/// Leaves the short path. The compiler assumes that every unmarked exit is taken half of the time,
/// and would then not optimise the rest for speed.
#[inline(always)]
pub(super) fn cold_none<T>() -> Option<T> {
    cold_path();
    None
}
