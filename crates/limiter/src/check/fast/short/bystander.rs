//! Keeps a check on the short path if it meets a *bystander*: a rule that passes it, and in which it spends nothing.
//!
//! The lock of such a rule need not last for the check. A report that slips in between has simply come later.
//! Usually, only a limit with `count` is one, for callers of whom it has counted nothing. In an overload, every such
//! rule is, or it would keep all other limits from sampling.

use crate::bucket::{Allowance, BucketReading, Parameters, Spent};
use crate::check::callers::Callers;
use crate::check::context::Stages;
use crate::check::intent::{Intent, RuleMatch, RuleOutcome};
use crate::check::outcome::Ending;
use crate::check::rule_check::passes_free;
use crate::model::{BucketId, Request, Verdict, Wait};
use crate::plan::Rule;
use crate::store::LockedShard;

// None is inlined, so that the checks of other limits keep their registers.
impl<'l: 'p, 'p> Stages<'l, 'p> {
    /// Returns `None` unless the rule of `matched` is a bystander. It changes nothing.
    #[inline(never)]
    pub(super) fn confirm_bystander(
        &self,
        callers: Callers<'_, '_>,
        matched: &RuleMatch<'p>,
    ) -> Option<()> {
        let Callers::Requests(requests) = callers else { return None };
        // A peek asks for the quota.
        if requests.iter().any(Request::is_peek) {
            return None;
        }
        self.confirm_uncounted(matched).or_else(|| self.confirm_in_overload(matched))
    }

    /// Confirms a limit with `count` that has counted nothing of the caller, in a whole cluster.
    #[inline(always)]
    fn confirm_uncounted(&self, &RuleMatch { rule, hash, cost, .. }: &RuleMatch<'p>) -> Option<()> {
        if rule.count.is_none() || cost > 0 {
            return None;
        }
        let id = BucketId { rule_number: rule.rule_number, hash: hash? };
        // A table of customers may deny the key.
        let parameters = rule.allowance_of(id.hash).parameters()?;
        let mut shard = self.lock_shard_of(id.hash)?;
        let has_whole_limit =
            !shard.replicates() || rule.is_per_node || shard.peers().has_whole_limit(self.now_ns);
        (has_whole_limit
            && is_unknown(&mut shard, rule, id)
            && has_room(&mut shard, id, parameters))
        .then_some(())
    }

    #[inline(never)]
    fn confirm_in_overload(&self, matched: &RuleMatch<'p>) -> Option<()> {
        let RuleMatch { rule, hash, cost, .. } = *matched;
        let is_overload = self.state.sync.as_deref().is_some_and(|it| it.sampler.is_sampling());
        let is_plain = !rule.is_remote && !rule.is_queue() && rule.lockout.is_none();
        if !is_overload || !(is_plain || rule.count.is_some()) {
            return None;
        }
        let Some(hash) = hash else { return matched.is_unlimited().then_some(()) };
        let id = BucketId { rule_number: rule.rule_number, hash };
        let mut shard = self.lock_shard_of(hash)?;
        let is_unknown = is_unknown(&mut shard, rule, id);
        // A customer's unlimited plan still counts.
        if matched.is_unlimited() {
            return (is_unknown && rule.leaves_out(hash)).then_some(());
        }
        let parameters = rule.allowance_of(hash).parameters().filter(|_| cost == 0)?;
        // Blocks, overrides of a key and changes of its plan need the full stages.
        let is_ordinary = is_unknown
            || (rule.lockout.is_none() && !shard.has_override(hash) && shard.current(id) == id);
        if !is_ordinary || !has_room(&mut shard, id, parameters) {
            return None;
        }
        let passes = match rule.is_per_node {
            true => shard.read_local(id, |it| it.test(matched.tested_cost()).is_none())?,
            false => shard.read_replicated(id, |it| passes_free(it, matched))?,
        };
        passes.then_some(())
    }

    #[inline(always)]
    fn lock_shard_of(&self, hash: u64) -> Option<LockedShard<'_>> {
        let store = &self.state.store;
        store.lock(store.shard_of(hash), self.now_ns, self.plan).ok()
    }

    /// Counts the check in a bystander. Returns its verdict, and the time until it has one more unit.
    #[inline(never)]
    pub(super) fn record_bystander(
        &self,
        callers: Callers<'_, '_>,
        matched: &RuleMatch<'p>,
        is_refused: bool,
    ) -> (Verdict<'l>, Wait) {
        // A limit with `count` reports no quota.
        let read = if matched.rule.count.is_some() { None } else { self.read_bystander(matched) };
        let (reading, next_unit) = read.unzip();
        let outcome = RuleOutcome {
            denial: None,
            reading,
            delay: Wait::ZERO,
            is_blocked: false,
            is_indirect: false,
        };
        let ending = Ending { intent: &Intent::CHECK, callers, is_refused };
        (ending.record(*self, *matched, &outcome), next_unit.unwrap_or(Wait::ZERO))
    }

    #[inline(never)]
    fn read_bystander(
        &self,
        &RuleMatch { rule, hash, .. }: &RuleMatch<'p>,
    ) -> Option<(BucketReading, Wait)> {
        let hash = hash.filter(|hash| rule.allowance_of(*hash).parameters().is_some())?;
        let mut shard = self.lock_shard_of(hash)?;
        let id = BucketId { rule_number: rule.rule_number, hash };
        // An operator may have overridden the key since it was confirmed.
        let (reading, lack) = match rule.is_per_node {
            _ if shard.has_override(hash) => return None,
            true => shard.read_local(id, |it| (it.read(), it.test(it.read().remaining + 1)))?,
            false => shard.read_replicated(id, |it| {
                let share = it.share();
                let reading = it.read_after(&share, 0, None);
                (reading, it.test_limit(&share, reading.remaining + 1, None))
            })?,
        };
        Some((reading, lack.map_or(Wait::ZERO, |(_, wait)| wait)))
    }
}

impl RuleMatch<'_> {
    pub(super) fn is_unlimited(&self) -> bool {
        let allowance = self.hash.map_or(&self.rule.allowance, |hash| self.rule.allowance_of(hash));
        matches!(allowance, Allowance::Unlimited)
    }
}

#[inline(always)]
fn is_unknown(shard: &mut LockedShard<'_>, rule: &Rule, id: BucketId) -> bool {
    !shard.has_record(id.hash)
        && !shard.remembers(id)
        // A block can outlast the usage that has caused it.
        && shard.lockout_standing(rule, id.hash).blocked_for == Wait::ZERO
}

/// Without room, the caller's earlier reports have gone to the overflow bucket.
#[inline(always)]
fn has_room(shard: &mut LockedShard<'_>, id: BucketId, parameters: &Parameters) -> bool {
    shard.could_book(id, Spent::Nothing.growth(parameters, 1))
}
