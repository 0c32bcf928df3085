//! Changes what a reservation has in one bucket. The keeper decides when.

use super::intent::{Intent, RuleMatch};
use super::lane::{Counting, RuleLane};
use super::stages::Stages;
use crate::counters::RuleEvent;
use crate::model::{BucketHold, BucketId, Op, Spend, SpendKind, Verdict, When};
use crate::plan::Rule;
use crate::state::{LimiterState, PinnedPlan};
use crate::store::LockedShard;

/// Describes what `lane` has just spent. Its shard has stayed locked since.
pub(super) fn hold_of(
    lane: &RuleLane<'_>,
    shard: &mut LockedShard<'_>,
    verdict: &Verdict<'_>,
) -> BucketHold {
    let is_counted = matches!(lane.counting, Counting::Local | Counting::Replicated(_));
    let when = match lane.bucket.parameters().or(lane.matched.rule.parameters()) {
        _ if !is_counted || lane.committed == 0 => When::Untimed,
        Some(parameters) if parameters.counter().is_some() => {
            shard.with(lane.bucket.id, |shard, open| shard.local(open).when())
        }
        _ => When::At { ns: shard.now.ns.saturating_add(verdict.reset_after.to_ns()) },
    };
    BucketHold {
        rule: lane.matched.rule.id,
        hash: lane.bucket.id.hash,
        granted: lane.matched.cost,
        is_charged: lane.denial.is_none(),
        when,
        terms: lane.terms.map(Box::new),
    }
}

/// A change to one bucket. No other request sees a state between its two steps.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HoldChange {
    /// Units of the hold to return, as far as they still count.
    pub(crate) returned: u64,
    /// Units to debit afterwards.
    pub(crate) debited: u64,
}

/// Applies `change` to the bucket of `hold`. Returns where the debited units count.
pub(crate) fn change(
    state: &LimiterState,
    plan: &PinnedPlan<'_>,
    now_ns: u64,
    (rule, hold): (&Rule, &BucketHold),
    HoldChange { returned, debited }: HoldChange,
) -> When {
    let stages = Stages { state, plan, now_ns };
    let id = BucketId { slot: rule.slot, hash: hold.hash };
    let mut shards = [plan.lock(now_ns, id.hash)];
    let units = if returned > 0 { give_back(&mut shards[0], id, returned, hold.when) } else { 0 };
    let at_ns = shards[0].now.ns;

    let matched = RuleMatch { rule, hash: Some(id.hash), cost: debited, is_reserved: false };
    let (mut lanes, mut when) = ([RuleLane::new(matched)], When::Untimed);
    if debited > 0 {
        let intent =
            Intent { op: Op::Debit, terms: hold.terms.as_deref().copied(), ..Intent::CHECK };
        let mut verdict = None;
        let report = &mut |it| verdict = Some(it);
        let ticket = stages.test_and_commit(&intent, &mut lanes, &mut shards, false, report);
        debug_assert!(ticket.is_none(), "a debit is never deferred");
        when = hold_of(&lanes[0], &mut shards[0], &verdict.expect("one rule reports")).when;
    }
    stages.unlock(Op::Debit, &lanes, shards);

    if units > 0 {
        rule.counters().add(RuleEvent::Refund, 1);
        if let Some(witness) = &state.witness {
            let (slot, hash, kind) = (id.slot, id.hash, SpendKind::Refund);
            witness.handle_spend(Spend { at_ns, slot, hash, kind, units });
        }
    }
    when
}

fn give_back(shard: &mut LockedShard<'_>, id: BucketId, units: u64, when: When) -> u64 {
    let returned = if shard.members() > 1 {
        shard.with_room(id, 0, |bucket| bucket.give_back(units, when))
    } else {
        shard.with(id, |shard, open| {
            open.parameters()?;
            Some(shard.local(open).give_back(units, when))
        })
    };
    // A bucket without parameters counts nothing.
    returned.unwrap_or(0)
}
