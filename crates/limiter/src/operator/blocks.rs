//! Ends all blocks of a limit, by a reset of each key that its lockout remembers.
//!
//! The store has only hashes. Those of a key's bucket and of its steps differ in a few known bits, so
//! any step leads to the others. The resets replicate like those of single keys.

use compact::CompactSort;

use super::grant::{end_returns, grant_to, tell_witness};
use crate::model::{
    BucketId, LOCKOUT_STEPS_MAX, OperationError, RuleNumber, STEP_BITS, STEP_SHIFT, step_stem,
};
use crate::plan::{Plan, Rule};
use crate::state::{LimiterState, PinnedPlan};

/// A key that has a block, or whose lockout still remembers one.
#[derive(Clone, Copy, Debug)]
pub struct BlockedKey {
    /// One of its buckets in the block log. Its hash does not tell which step that is.
    step: BucketId,
}

impl BlockedKey {
    /// The hashes of which one is that of the key's own bucket. The others belong to no other key.
    pub fn possible_hashes(self) -> impl Iterator<Item = u64> {
        self.related_hashes().skip(1).take(LOCKOUT_STEPS_MAX)
    }

    fn related_hashes(self) -> impl Iterator<Item = u64> {
        (0..=STEP_BITS).map(move |bits| self.step.hash ^ (bits << STEP_SHIFT))
    }

    /// What all those hashes have in common.
    fn stem(self) -> u64 {
        step_stem(self.step.hash)
    }
}

/// The keys that the lockout of `limit` remembers. Their order is unrelated to the shards, so their
/// resets do not use up one shard's room for hot buckets.
pub(crate) fn blocked_keys(
    state: &LimiterState,
    now_ns: u64,
    limit: &str,
) -> Result<Vec<BlockedKey>, OperationError> {
    let log = block_log(&state.plan(), limit)?;
    let mut keys = Vec::new();
    for index in 0..state.store.shards() {
        // A reload need not wait for the whole search.
        let plan = state.pin();
        let Some(memory_ns) = plan.rule(log).map(Rule::refill_ns) else { break };
        let shard = plan.lock_at(now_ns, index);
        let is_recent = |began_ns| shard.now.ns.saturating_sub(began_ns) < memory_ns;
        let steps = shard.buckets().into_iter().filter(|id| id.rule_number == log);
        let steps = steps.filter(|id| shard.newest_logged_ns(id.hash).is_some_and(is_recent));
        keys.extend(steps.map(|step| BlockedKey { step }));
    }
    keys.compact_sort_by_key(|key| key.stem());
    keys.dedup_by_key(|key| key.stem());
    Ok(keys)
}

fn block_log(plan: &Plan, name: &str) -> Result<RuleNumber, OperationError> {
    let rule = plan.rules().iter().find(|it| it.is_called(name)).ok_or(OperationError::NoLimit)?;
    let limit = rule.limit_name();
    let problem = match plan.block_log(rule) {
        Some(log) if name == limit => return Ok(log.rule_number),
        Some(_) => {
            format!("`{name}` is an override; name its limit `{limit}` to end all its blocks")
        }
        None if rule.shadow => format!("`{limit}` is a shadow limit, so it blocks nobody"),
        None => format!("`{limit}` has no `lockout`, so it blocks nobody"),
    };
    Err(OperationError::Quota(problem))
}

/// Resets `keys`, and appends the changed buckets to `granted`. Returns the keys whose shards have too
/// many hot buckets.
pub(crate) fn end_blocks(
    state: &LimiterState,
    now_ns: u64,
    mut keys: Vec<BlockedKey>,
    granted: &mut Vec<BucketId>,
) -> Vec<BlockedKey> {
    let plan = state.pin();
    keys.retain(|key| reset(state, &plan, now_ns, *key, granted).is_err());
    keys
}

fn reset(
    state: &LimiterState,
    plan: &PinnedPlan<'_>,
    now_ns: u64,
    key: BlockedKey,
    granted: &mut Vec<BucketId>,
) -> Result<(), OperationError> {
    let is_step = |id: &BucketId| id.rule_number == key.step.rule_number;
    let shard = plan.lock(now_ns, key.step.hash);
    let mut buckets: Vec<_> = key.related_hashes().filter_map(|hash| shard.find(hash)).collect();
    key.possible_hashes().for_each(|hash| state.reactions.lockouts.forget_denials(hash));
    drop(shard);
    // The usage goes first, or the key's next attempt would start another block.
    buckets.compact_sort_by_key(is_step);
    for id in buckets {
        let units = match grant_to(&mut plan.lock(now_ns, id.hash), id, u64::MAX) {
            // A bucket that counts nothing at present must not keep the steps alive.
            Err(OperationError::NoLimit) => continue,
            result => result?,
        };
        granted.push(id);
        if units > 0 && !is_step(&id) {
            tell_witness(state, now_ns, id, units);
        }
    }
    // The bucket of an exact limit is not in the store, so only its possible hashes are known.
    for hash in key.possible_hashes() {
        end_returns(state, &mut state.ledger.lock(), now_ns, hash, false);
    }
    Ok(())
}
