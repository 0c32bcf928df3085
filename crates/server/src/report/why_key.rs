//! Where one key stands in a limit, for an explanation: its lockout, its plan, its row and its bucket.

use limiter::Plan;
use limiter::internals::{Applied, BucketState, PlanOutcome};
use serving::node::Node;

use super::why::{BucketWhy, CustomerWhy, LockoutWhy, PlanWhy};

pub(super) fn lockout_of(
    node: &Node,
    rule: &limiter::internals::Rule,
    bucket: limiter::internals::BucketId,
) -> Option<LockoutWhy> {
    let standing = node.limiter().lockout_standing(node.clock().now_ns(), bucket)?;
    let steps = rule.lockout()?.steps();
    Some(LockoutWhy {
        step: standing.step as u64,
        blocked_for_ms: standing.blocked_for.to_ms()?,
        forgotten_after_ms: standing.forgotten_after.to_ms()?,
        next_block_ms: steps.get(standing.step).or(steps.last())?.as_millis().try_into().ok()?,
    })
}

pub(super) fn customer_of(rule: &limiter::internals::Rule, hash: u64) -> CustomerWhy {
    let row = rule.customer_plan(hash);
    CustomerWhy {
        is_listed: row.is_some(),
        plan: row.and_then(|plan| plan.name.clone()),
        quota: config::describe_override(row.map_or(rule.unlisted_quota(), |plan| &plan.quota)),
    }
}

pub(super) fn plan_of(
    plan: &Plan,
    rule: &limiter::internals::Rule,
    applied: &Applied<'_>,
) -> Option<PlanWhy> {
    let (outcome, named) = match applied.plan? {
        PlanOutcome::Applies(rule_number) => ("applies", plan.rule(rule_number)?.named_plan()),
        PlanOutcome::Outranked => ("outranked", None),
        PlanOutcome::Unknown => ("unknown", None),
        PlanOutcome::Absent => ("absent", None),
    };
    Some(PlanWhy {
        attribute: plan.limits()[rule.at().limit].plan_attribute()?.to_owned(),
        outcome: outcome.to_owned(),
        name: named.and_then(|it| it.name.clone()),
        quota: named.map(|it| config::describe_override(&it.quota)),
    })
}

pub(super) fn bucket_of(state: &BucketState, deferred: usize) -> BucketWhy {
    let per_unit = i128::from(state.per_unit.max(1));
    let saturate =
        |units: i128| i64::try_from(units).unwrap_or(if units < 0 { i64::MIN } else { i64::MAX });
    BucketWhy {
        has_entry: state.has_entry,
        level: saturate(state.level.div_euclid(per_unit)),
        tolerated_debt: state.tolerated_debt,
        part: state.part,
        remaining: state.remaining,
        allowance: state.allowance,
        in_flight: state.flying,
        unpublished: state.unpublished,
        unacknowledged: state.in_flight,
        earmarked: state.earmarked,
        open_batches: state.open_batches,
        unreplicated: saturate(-(-i128::from(state.unreplicated)).div_euclid(per_unit)),
        demand: state.demand,
        demand_of_peers: state.demand_of_peers,
        deferred: deferred as u64,
    }
}
