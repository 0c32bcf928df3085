//! Keeps a limit with `count` on the short path for callers of whom it has counted nothing.
//!
//! Such a limit is a *bystander*: it passes the check, spends nothing and reports no quota. So its
//! lock need not last for the check. A report that slips in between has simply come later.

use crate::bucket::Spent;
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
        // A peek asks for the quota.
        if rule.count.is_none() || cost > 0 || requests.iter().any(Request::is_peek) {
            return None;
        }
        let hash = hash?;
        // A table of customers may deny the key.
        let parameters = rule.allowance_of(hash).parameters()?;
        let id = BucketId { rule_number: rule.rule_number, hash };
        let store = &self.state.store;
        let mut shard = store.lock(store.shard_of(hash), self.now_ns, self.plan).ok()?;
        let is_unknown = !shard.has_record(hash)
            && !shard.remembers(id)
            // A block can outlast the usage that has caused it.
            && shard.lockout_standing(rule, hash).blocked_for == Wait::ZERO;
        let has_whole_limit =
            !shard.replicates() || rule.is_per_node || shard.peers().has_whole_limit(self.now_ns);
        // Without room, the caller's earlier reports have gone to the overflow bucket.
        (is_unknown
            && has_whole_limit
            && shard.could_book(id, Spent::Nothing.growth(parameters, 1)))
        .then_some(())
    }

    /// Counts the check in a bystander, and returns its verdict.
    #[inline(never)]
    pub(super) fn record_bystander(
        &self,
        callers: Callers<'_, '_>,
        matched: &RuleMatch<'p>,
        is_refused: bool,
    ) -> Verdict<'l> {
        let outcome = RuleOutcome {
            denial: None,
            reading: None,
            delay: Wait::ZERO,
            is_blocked: false,
            is_indirect: false,
        };
        Ending { intent: &Intent::CHECK, callers, is_refused }.record(*self, *matched, &outcome)
    }
}
