//! Stage 3: locks the shards of a request's buckets, and releases them again.

use smallvec::SmallVec;

use super::context::Stages;
use super::intent::{Intent, RuleMatch};
use super::rule_check::{LockedRequest, RuleCheck};
use crate::counters::LimiterEvent;
use crate::model::{BucketId, Op, Spend, SpendKind};
use crate::operator::end_returns;
use crate::store::{LockedShard, LockedShards, StalePlan};

type RuleChecks<'p> = SmallVec<[RuleCheck<'p>; 4]>;

impl<'l: 'p, 'p> Stages<'l, 'p> {
    /// Runs `act` while the buckets of `matches` are locked. It gets a rule check for each match.
    #[inline(always)]
    pub(crate) fn with_locks<R>(
        &self,
        intent: &Intent,
        matches: &[RuleMatch<'p>],
        act: impl FnOnce(&mut LockedRequest<'_, 'p>, &mut [RuleCheck<'p>]) -> R,
    ) -> Result<R, StalePlan> {
        if let [matched @ RuleMatch { hash: Some(hash), .. }] = *matches {
            // A single bucket needs neither an order nor lists.
            let store = &self.state.store;
            let mut rule_checks = [RuleCheck::new(matched)];
            let mut shards = [store.lock(store.shard_of(hash), self.now_ns, self.plan)?];
            let result = act(&mut self.locked(intent, &mut shards), &mut rule_checks);
            self.unlock(intent.op, &rule_checks, shards);
            return Ok(result);
        }
        let mut rule_checks = RuleChecks::new();
        let mut shards = LockedShards::new();
        self.lock(matches, &mut rule_checks, &mut shards)?;
        let result = act(&mut self.locked(intent, &mut shards), &mut rule_checks);
        self.unlock(intent.op, &rule_checks, shards);
        Ok(result)
    }

    /// Locks the shards in ascending order, and makes a rule check for each rule.
    fn lock(
        &self,
        matches: &[RuleMatch<'p>],
        rule_checks: &mut RuleChecks<'p>,
        shards: &mut LockedShards<'p>,
    ) -> Result<(), StalePlan> {
        let store = &self.state.store;
        let mut order = SmallVec::<[(usize, usize); 16]>::new();
        for (rule_check, matched) in matches.iter().enumerate() {
            rule_checks.push(RuleCheck::new(*matched));
            if let Some(hash) = matched.hash {
                order.push((store.shard_of(hash), rule_check));
            }
        }
        order.sort_unstable_by_key(|(shard, _)| *shard);
        let distinct = order.chunk_by(|a, b| a.0 == b.0).enumerate().map(|(locked, same)| {
            same.iter().for_each(|(_, rule_check)| rule_checks[*rule_check].shard = locked);
            same[0].0
        });
        store.lock_many(distinct, self.now_ns, self.plan, shards)
    }

    #[inline(always)]
    pub(crate) fn locked<'a>(
        &self,
        intent: &'a Intent,
        shards: &'a mut [LockedShard<'p>],
    ) -> LockedRequest<'a, 'p> {
        LockedRequest { state: self.state, plan: self.plan, intent, shards, overflow: None }
    }

    /// Releases the locks. Only then may the audit's observer, the witness, learn of the usage.
    #[inline(always)]
    fn unlock(&self, op: Op, rule_checks: &[RuleCheck<'p>], shards: impl AsRef<[LockedShard<'p>]>) {
        let at_ns = shards.as_ref().first().map_or(self.now_ns, |shard| shard.now.ns);
        let evicted = shards.as_ref().iter().map(|shard| shard.evicted).sum();
        drop(shards);
        self.state.counters.add(LimiterEvent::Evicted, evicted);
        if op == Op::Reset {
            for RuleMatch { rule, hash, .. } in rule_checks.iter().map(|it| it.matched) {
                let Some(hash) = hash.filter(|_| !rule.has_slots()) else { continue };
                let ledger = &mut self.state.ledger.lock();
                end_returns(self.state, ledger, self.now_ns, hash, rule.is_per_node);
            }
        }
        let Some(witness) = &self.state.witness else { return };
        let kind = match op {
            Op::Check | Op::Peek => SpendKind::Check,
            Op::Debit => SpendKind::Debit,
            Op::Refund | Op::Reset => SpendKind::Refund,
        };
        for rule_check in rule_checks.iter().filter(|rule_check| rule_check.committed > 0) {
            let BucketId { rule_number, hash } = rule_check.bucket.id;
            let units = rule_check.committed;
            witness.handle_spend(Spend { at_ns, rule_number, hash, kind, units });
        }
    }
}
