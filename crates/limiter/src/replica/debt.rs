//! Bounds the debt that a peer with a larger quota can cause in a token or leaky bucket.
//!
//! Such usage is no overshoot, so it counts as after a reload to the smaller quota: the bucket owes at most
//! one burst, and remembers the rest. Otherwise a host that has missed a change would keep a debt of many
//! bursts, and a merge would pass it on to the others. The same holds for a host that returns after the
//! larger quota has ended, and gets its usage only then.

use crate::bucket::Parameters;
use crate::model::{BucketId, When};
use crate::plan::Rule;
use crate::store::LockedShard;

/// How far the usage of such a peer may lower one level.
#[derive(Clone, Copy)]
pub(super) struct DebtBound {
    id: BucketId,
    /// The most ticks that the level may lack. Debt that it had before stays.
    missing_max: u64,
    /// How long usage can count under the peer's quota. `None` means as long as the bucket remembers that quota.
    lasts_ns: Option<u64>,
}

impl DebtBound {
    /// Returns the bound for the bucket `id`, if a peer has a larger quota, or either side `remembers` usage of
    /// one. Call this before the usage arrives.
    pub(super) fn of(shard: &mut LockedShard<'_>, id: BucketId, remembers: bool) -> Option<Self> {
        let rule_number = shard.current(id).rule_number;
        let lasts_ns = shard.peers().sync.larger.lasts_at_peer_ns(rule_number);
        if lasts_ns.is_none() && !remembers {
            return None;
        }
        shard.read_replicated(id, |bucket| {
            let parameters = bucket.parameters;
            let missing_max = bucket.missing().max(one_burst_of_debt(parameters)?);
            let lasts_ns = lasts_ns.filter(|_| parameters.larger.get() > parameters.capacity());
            let bound = Self { id: bucket.id, missing_max, lasts_ns };
            (remembers || lasts_ns.is_some()).then_some(bound)
        })?
    }

    /// Cuts the debt after the usage has arrived.
    #[cold]
    pub(super) fn apply(self, shard: &mut LockedShard<'_>) {
        // Another plan has other ticks, and the move to it has cut the debt.
        if shard.current(self.id) != self.id {
            return;
        }
        let missing = shard.read_replicated(self.id, |bucket| bucket.missing()).unwrap_or(0);
        if missing <= self.missing_max {
            return;
        }
        let remembered_ns = || shard.published_remembered(self.id).life_ns(shard.now.ns);
        // A larger plan must find all that is cut here, so nothing is cut that cannot be remembered.
        let lasts_ns @ 1.. = self.lasts_ns.unwrap_or_else(remembered_ns) else { return };
        shard.remember_level(self.id, missing, lasts_ns);
        let excess = i128::from(missing - self.missing_max);
        shard.with_replicated(self.id, |bucket| bucket.lower(-excess, When::Untimed));
    }
}

/// Lets the bucket `id` remember a sum beyond one burst of debt, if its checks name their plans. Each side may have
/// admitted its part under a larger plan, which must find all of it after the bound on debt has cut the level.
pub(super) fn remember_for_larger_plan(shard: &mut LockedShard<'_>, id: BucketId) {
    if !shard.plan.rule(id.rule_number).is_some_and(Rule::has_named_plans) || shard.remembers(id) {
        return;
    }
    let id = shard.current(id);
    let excessive = shard.read_replicated(id, |bucket| {
        let most = one_burst_of_debt(bucket.parameters)?;
        Some(bucket.missing()).filter(|it| *it > most)
    });
    if let Some(missing) = excessive.flatten() {
        shard.remember_level(id, missing, shard.plan.lifetime_ns);
    }
}

/// The ticks that a level lacks at that debt.
fn one_burst_of_debt(parameters: &Parameters) -> Option<u64> {
    Some(parameters.debit_max() * parameters.level()?.per_unit())
}
