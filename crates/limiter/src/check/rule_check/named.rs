//! Opens the bucket of a limit whose checks name their plans. It may have another plan than this request.

use super::RuleCheck;
use crate::bucket::Allowance;
use crate::check::intent::Intent;
use crate::model::Op;
use crate::store::LockedShard;

impl<'p> RuleCheck<'p> {
    /// Opens the bucket, and moves it to the request's plan if that is due. Returns `false` for a peek that must
    /// answer from a copy, which is then complete.
    #[inline(never)]
    pub(super) fn open_with_plan(&mut self, shard: &mut LockedShard<'p>, intent: &Intent) -> bool {
        self.look_up_current(shard);
        if matches!(intent.op, Op::Debit | Op::Refund) {
            self.assume_last_plan(shard);
        }
        let rule = self.matched.rule;
        if !self.has_other_plan() {
            return true;
        }
        if intent.is_peek {
            self.copy_with_plan(shard);
            if !self.follow_operator(shard.now.ns) {
                self.find_share(shard);
            }
            return false;
        }
        // What settles or undoes an earlier check says nothing of the present plan.
        let is_named_debit =
            intent.op == Op::Debit && !intent.is_settlement && rule.named_plan().is_some();
        if intent.op == Op::Check || is_named_debit {
            // A key that has had a plan does not return among the strangers. A row is better still.
            let plan = shard.plan;
            let is_bare =
                rule.named_plan().is_none() && rule.customer_plan(self.bucket.id.hash).is_none();
            let rule = if is_bare { plan.bare_plan(rule) } else { rule };
            if rule.rule_number != self.bucket.id.rule_number {
                shard.change_plan(&mut self.bucket, rule);
            }
        }
        true
    }

    /// Like [`Self::open_with_plan`], for a caller that only reads.
    #[inline(never)]
    pub(super) fn probe_with_plan(&mut self, shard: &mut LockedShard<'p>, is_copy: bool) {
        self.look_up_current(shard);
        if self.has_other_plan() {
            self.copy_with_plan(shard);
        } else if is_copy {
            self.detach(shard);
        }
    }

    fn look_up_current(&mut self, shard: &mut LockedShard<'p>) {
        shard.open_current(&mut self.bucket);
        self.is_open = true;
    }

    /// In a limit that counts only its customers, a request without a plan gets that of the open bucket.
    fn assume_last_plan(&mut self, shard: &LockedShard<'p>) {
        let (id, plan) = (self.bucket.id, shard.plan);
        if self.matched.rule.leaves_out(id.hash)
            && let Some(rule) = plan.rule(id.rule_number).filter(|it| it.plan_index().is_some())
        {
            self.matched.rule = rule;
            self.allowance = rule.allowance_of(id.hash);
        }
    }

    /// A key that is denied, or does not count, keeps its plan, at whose pace its bucket refills.
    fn has_other_plan(&self) -> bool {
        let rule = self.matched.rule;
        self.bucket.id.rule_number != rule.rule_number
            && !matches!(self.allowance, Allowance::Deny { .. })
            && !rule.leaves_out(self.bucket.id.hash)
    }

    fn copy_with_plan(&mut self, shard: &mut LockedShard<'p>) {
        self.detach(shard);
        shard.assume_plan(&mut self.bucket, self.matched.rule);
    }
}
