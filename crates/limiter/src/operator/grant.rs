//! Returns units to the buckets of a key.

use crate::bucket::{Spent, saturated};
use crate::model::{BucketId, Op, Operated, OperationError, Request, Spend, SpendKind};
use crate::plan::Matched;
use crate::reactions;
use crate::state::LimiterState;
use crate::store::LockedShard;

/// Returns up to `units` to each bucket of `request`, or only to that of `limit`. `u64::MAX` resets
/// them, and ends their blocks. Appends to `granted` the buckets that had usage.
pub(super) fn grant(
    state: &LimiterState,
    now_ns: u64,
    request: &Request<'_>,
    limit: Option<&str>,
    units: u64,
    granted: &mut Vec<BucketId>,
) -> Result<Operated, OperationError> {
    request.validate().map_err(OperationError::Request)?;
    let (plan, mut buffer) = (state.pin(), Matched::new());
    let rules = plan.matched(request, &mut buffer).chain(plan.per_request());
    let (mut operated, mut lacks_room) = (Operated::default(), false);
    let mut ended = Vec::new();
    for rule in rules.filter(|rule| limit.is_none_or(|name| plan.has_name(rule, name))) {
        if rule.has_slots() {
            let Some(name) = limit else { continue };
            return Err(OperationError::Quota(format!(
                "`{name}` is a concurrency limit, and only a reservation's own id or its lease \
                 frees a slot; override the key to give it more"
            )));
        }
        let Ok((hash, _)) = state.hasher.hash(rule.id, &rule.template, request) else { continue };
        let mut shard = plan.lock(now_ns, hash);
        state.reactions.lockouts.forget_denials(hash);
        if units == u64::MAX {
            ended.extend(shard.end_blocks(rule, hash).ok_or(OperationError::NoRoom)?);
        }
        if rule.is_remote {
            // The caller asks the leader for these units.
            operated.changed += 1;
            continue;
        }
        let id = BucketId { rule_number: rule.rule_number, hash };
        let (result, at_ns) = (grant_to(&mut shard, id, units), shard.now.ns);
        drop(shard);
        lacks_room |= result == Err(OperationError::NoRoom);
        let Ok(units) = result else { continue };
        operated.changed += 1;
        operated.units = operated.units.saturating_add(units);
        if units > 0 {
            granted.push(id);
            tell_witness(state, at_ns, id, units);
        }
    }
    operated.units = operated.units.saturating_add(ended.len() as u64);
    // A peer that ended a block before it had the units back would start the next one.
    granted.extend(ended);
    // The command succeeds if any bucket changed, even if another could not become hot.
    match operated.changed {
        0 if lacks_room => Err(OperationError::NoRoom),
        0 if limit.is_some() => Err(OperationError::NoLimit),
        _ => Ok(operated),
    }
}

/// Returns the granted units, or `NoLimit` if the bucket counts nothing.
pub(super) fn grant_to(
    shard: &mut LockedShard<'_>,
    id: BucketId,
    units: u64,
) -> Result<u64, OperationError> {
    let freed = reactions::handle_usage(shard, id, -saturated(units.into()));
    if shard.replicates() {
        let granted = shard.with_room(id, 0, |bucket| {
            bucket.grant(units).map(|it| bucket.return_at_least(it, freed))
        });
        return granted.ok_or(OperationError::NoLimit)?.ok_or(OperationError::NoRoom);
    }
    shard.with(id, |shard, open| {
        open.parameters().ok_or(OperationError::NoLimit)?;
        let mut bucket = shard.local(open);
        let granted = bucket.commit(Op::Refund, units).units;
        let level = bucket.parameters.level();
        if level.is_some_and(|it| bucket.spent.missing_of_level(it, bucket.now.ns) == 0) {
            *bucket.spent = Spent::Nothing;
        }
        Ok(granted.max(freed))
    })
}

/// Reports granted `units` to the audit. No shard may be locked.
pub(super) fn tell_witness(state: &LimiterState, at_ns: u64, id: BucketId, units: u64) {
    if let Some(witness) = &state.witness {
        let BucketId { rule_number, hash } = id;
        witness.handle_spend(Spend { at_ns, rule_number, hash, kind: SpendKind::Refund, units });
    }
}
