//! Reads, starts and ends the blocks of a key. `plan/lockout.rs` explains how they are stored.

use std::time::Duration;

use crate::counters::RuleEvent;
use crate::model::{BucketId, LOCKOUT_STEPS_MAX, LockoutStanding, Op, Wait, When, step_hash};
use crate::plan::Rule;
use crate::store::LockedShard;

/// In all of these, `hash` is the key's bucket in `rule`. That bucket may be open.
impl LockedShard<'_> {
    pub(crate) fn lockout_standing(&self, rule: &Rule, hash: u64) -> LockoutStanding {
        let Some(lockout) = rule.lockout() else { return LockoutStanding::CLEAN };
        lockout.standing(|step| self.block_age_ns(hash, step).map(Duration::from_nanos))
    }

    /// Whether the key has been blocked at any time from `since_ns` on.
    pub(super) fn was_blocked_since(&self, rule: &Rule, hash: u64, since_ns: u64) -> bool {
        let age_then = |step| {
            let began_ns = self.newest_logged_ns(step_hash(hash, step))?;
            Some(Duration::from_nanos(since_ns.saturating_sub(began_ns)))
        };
        rule.lockout().is_some_and(|it| it.standing(age_then).blocked_for != Wait::ZERO)
    }

    /// The time since the key's latest block of `step` began.
    fn block_age_ns(&self, hash: u64, step: usize) -> Option<u64> {
        Some(self.now.ns.saturating_sub(self.newest_logged_ns(step_hash(hash, step))?))
    }

    /// Starts the key's next block, if the shard has room for it.
    pub(super) fn start_block(&mut self, rule: &Rule, hash: u64) {
        let Some((lockout, log)) = rule.lockout().zip(self.plan.block_log(rule)) else { return };
        let step = self.lockout_standing(rule, hash).step.min(lockout.steps().len() - 1);
        let id = BucketId { rule_number: log.rule_number, hash: step_hash(hash, step) };
        let started = self.with(id, |shard, bucket| {
            let growth = bucket.record.usage.growth(bucket.parameters()?, 1);
            if !shard.book(bucket, growth) {
                None
            } else if shard.replicates() {
                shard.review_rows();
                let mut bucket = shard.advance(bucket)?;
                bucket.heat()?;
                let debited = bucket.commit(&mut bucket.share(), Op::Debit, 1, None);
                bucket.flush_early();
                Some(debited.units)
            } else {
                Some(shard.local(bucket).commit(Op::Debit, 1).units)
            }
        });
        log.counters().add(RuleEvent::Units, started.unwrap_or(0));
    }

    /// Takes back a block that began within the last `lag_ns`. Call this when a peer returns units
    /// of the key: it may have done so before the block.
    pub(crate) fn revoke_block(&mut self, rule: &Rule, hash: u64, lag_ns: u64) {
        let Some(log) = self.plan.block_log(rule) else { return };
        for step in 0..LOCKOUT_STEPS_MAX {
            if self.block_age_ns(hash, step).is_some_and(|age_ns| age_ns <= lag_ns) {
                let id = BucketId { rule_number: log.rule_number, hash: step_hash(hash, step) };
                self.with_room(id, 0, |bucket| bucket.grant(1));
            }
        }
    }

    /// Ends the key's block, and forgets its steps. Returns the buckets that have changed, or `None`
    /// if the shard has too many hot buckets.
    pub(crate) fn end_blocks(&mut self, rule: &Rule, hash: u64) -> Option<Vec<BucketId>> {
        let mut changed = Vec::new();
        let Some(log) = self.plan.block_log(rule) else { return Some(changed) };
        // A reload may bring back steps that the lockout lacks now.
        for step in 0..LOCKOUT_STEPS_MAX {
            let id = BucketId { rule_number: log.rule_number, hash: step_hash(hash, step) };
            self.add_remembered(id, When::Untimed, i64::MIN);
            let ended = if !self.has_record(id.hash) {
                0
            } else if self.replicates() {
                self.with_room(id, 0, |bucket| bucket.grant(u64::MAX))??
            } else {
                self.with(id, |shard, bucket| shard.local(bucket).commit(Op::Reset, 0).units)
            };
            changed.extend((ended > 0).then_some(id));
        }
        Some(changed)
    }
}
