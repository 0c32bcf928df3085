//! Keeps a check on the short path if it meets a rule in which it spends nothing.
//!
//! Such a rule is a *bystander* for callers of whom it has counted nothing: it passes the check, so its
//! lock need not last for that. A report that slips in between has simply come later.
//!
//! A limit with `count` is one in a whole cluster. In an overload, so is every rule that is unlimited or costs
//! nothing, also in a partition. One such rule would otherwise keep all other limits from sampling.

use super::{BucketCheck, BucketResult};
use crate::bucket::{Allowance, Spent};
use crate::check::callers::Callers;
use crate::check::context::Stages;
use crate::check::intent::{Intent, RuleMatch, RuleOutcome};
use crate::check::outcome::Ending;
use crate::model::{BucketId, Request, Verdict, Wait};

// Neither is inlined, so that the checks of other limits keep their registers.
impl<'l: 'p, 'p> Stages<'l, 'p> {
    /// Returns `None` unless the rule of `matched` is a bystander. It changes nothing.
    #[inline(never)]
    pub(super) fn confirm_bystander(
        &self,
        callers: Callers<'_, '_>,
        matched: &RuleMatch<'p>,
    ) -> Option<()> {
        let RuleMatch { rule, hash, cost, .. } = *matched;
        let Callers::Requests(requests) = callers else { return None };
        let is_overload = self.state.sync.as_deref().is_some_and(|it| it.sampler.is_sampling());
        let is_plain = !rule.is_remote && rule.lockout.is_none();
        let may_stand_by = rule.count.is_some() || (is_overload && is_plain);
        // A peek asks for the quota.
        if !may_stand_by || requests.iter().any(Request::is_peek) {
            return None;
        }
        let Some(hash) = hash else {
            return matches!(rule.allowance, Allowance::Unlimited).then_some(());
        };
        let id = BucketId { rule_number: rule.rule_number, hash };
        let store = &self.state.store;
        let mut shard = store.lock(store.shard_of(hash), self.now_ns, self.plan).ok()?;
        let is_unknown = !shard.has_record(hash)
            && !shard.remembers(id)
            // A block can outlast the usage that has caused it.
            && shard.lockout_standing(rule, hash).blocked_for == Wait::ZERO;
        // A customer's unlimited plan still counts.
        if matches!(rule.allowance_of(hash), Allowance::Unlimited) {
            return (is_unknown && rule.leaves_out(hash)).then_some(());
        }
        // A table of customers may deny the key.
        let check = BucketCheck::free(matched, false).filter(|_| cost == 0)?;
        let has_whole_limit =
            !shard.replicates() || rule.is_per_node || shard.peers().has_whole_limit(self.now_ns);
        // Without room, the caller's earlier reports have gone to the overflow bucket.
        (is_unknown
            && (has_whole_limit || (is_overload && !check.is_shut(&mut shard)))
            && shard.could_book(id, Spent::Nothing.growth(check.parameters, 1))
            && (rule.count.is_some() || check.read_new(shard.now, 0).is_some()))
        .then_some(())
    }

    /// Counts the check in a bystander. Returns its verdict, and the time until it has one more unit.
    #[inline(never)]
    pub(super) fn record_bystander(
        &self,
        callers: Callers<'_, '_>,
        matched: &RuleMatch<'p>,
        is_refused: bool,
        wants_next_unit: bool,
    ) -> (Verdict<'l>, Wait) {
        let result = self.read_bystander(matched, wants_next_unit);
        let outcome = RuleOutcome {
            denial: None,
            reading: result.map(|it| it.reading),
            delay: Wait::ZERO,
            is_blocked: false,
            is_indirect: false,
        };
        let ending = Ending { intent: &Intent::CHECK, callers, is_refused };
        (ending.record(*self, *matched, &outcome), result.map_or(Wait::ZERO, |it| it.next_unit))
    }

    /// A limit with `count` reports no quota, and an unlimited rule has none.
    fn read_bystander(
        &self,
        matched: &RuleMatch<'p>,
        wants_next_unit: bool,
    ) -> Option<BucketResult> {
        if matched.rule.count.is_some() {
            return None;
        }
        BucketCheck::free(matched, wants_next_unit)?.read_new(self.state.store.now(self.now_ns), 0)
    }
}

impl<'p> BucketCheck<'p> {
    /// A check of no units, unless the rule of `matched` has no quota for the key.
    fn free(&RuleMatch { rule, hash, .. }: &RuleMatch<'p>, wants_next_unit: bool) -> Option<Self> {
        let id = BucketId { rule_number: rule.rule_number, hash: hash? };
        let parameters = rule.allowance_of(id.hash).parameters()?;
        let (is_enforced, is_per_node) = (!rule.shadow, rule.is_per_node);
        Some(Self { id, parameters, cost: 0, is_enforced, is_per_node, wants_next_unit })
    }
}
