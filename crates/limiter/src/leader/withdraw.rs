//! The leader takes back a grant that no request has used, and the blocks that it has caused.
//!
//! The bucket must not end up with more room than it would have without the grant. So the grant
//! counts as being as old as it can be, and nothing is rounded in the key's favour.

use super::bucket::LoadedBucket;
use crate::bucket::{LocalBucket, Spent};
use crate::handle::Limiter;
use crate::model::{ExactTable, LeaderTime, SavedUsage, TakeBucket, TakeOp};
use crate::state::PinnedPlan;
use crate::uplink::WithdrawnGrant;

/// The most buckets in which the leader awaits blocks. In further ones, it ends only the blocks that
/// it has already.
const WITHDRAWN_MAX: usize = 4_096;

impl LoadedBucket {
    /// Takes back the cost that a leader has `granted` at that time, and returns the freed units.
    pub(super) fn withdraw(&mut self, granted: LeaderTime, table: &mut dyn ExactTable) -> u64 {
        // After the clocks have gone back, nothing says whether the grant still counts.
        let Some(age_ns) = table.age_ns_max(granted) else { return 0 };
        let TakeBucket { hash, cost, .. } = self.asked;
        let unchanged_ns = table.read(hash).map_or(0, |(_, age_ns)| age_ns.max(0).unsigned_abs());
        let mut usage = self.spent.to_exact(&self.limit.parameters, self.now);
        let units = remove_grant(&mut usage.0, cost, granted, age_ns, unchanged_ns, &self.local());
        self.spent = Spent::from_exact((&usage, 0), &self.limit.parameters, self.now);
        // A smaller quota has cut a part of the grant off the bucket, and a shorter one has forgotten it.
        // The remembered usage still has those units.
        let mut remembered = self.remembered(table);
        let grant = (granted.unix_ns / 1_000_000, age_ns);
        remembered.withdraw(units..=cost, grant, &self.limit.parameters, self.raise(), self.now.ns);
        self.remember(&remembered, table);
        units
    }
}

/// Removes `units` that were `granted` at most `age_ns` ago from `usage`, as far as they certainly
/// still count. Returns how many, with a part of a unit as one.
///
/// `usage` describes `bucket`, which has not changed for at least `unchanged_ns`.
fn remove_grant(
    usage: &mut SavedUsage,
    units: u64,
    granted: LeaderTime,
    age_ns: u64,
    unchanged_ns: u64,
    bucket: &LocalBucket<'_>,
) -> u64 {
    match usage {
        SavedUsage::Level { missing, per_ns, per_unit } => {
            // Without the grant, the bucket might have been full and lost its refill. That matters
            // only to the units that were spent afterwards.
            let refilled = age_ns.saturating_sub(unchanged_ns).saturating_mul(*per_ns);
            let ticks = units.saturating_mul(*per_unit).saturating_sub(refilled);
            lower(missing, ticks).div_ceil(*per_unit)
        }
        SavedUsage::Window { start_ms, length_ms, units: [previous, current, _], .. } => {
            let window = bucket.parameters.window().expect("the usage is that of a window");
            // The clock of the granting leader chose the window, so this needs no margin.
            let granted_ms = granted.unix_ns / 1_000_000;
            let keeps_previous = window.is_sliding() || window.calendar().is_some();
            match start_ms.saturating_sub(granted_ms) {
                0 if window.is_sliding() => {
                    // A refund takes the newest units. If those were the grant's, it has left its own.
                    let removed = lower(current, units);
                    removed + lower(previous, units - removed)
                }
                0 => lower(current, units),
                before_ms if keeps_previous && before_ms <= *length_ms => lower(previous, units),
                _ => 0,
            }
        }
        SavedUsage::Log(entries) if age_ns < bucket.read().window.to_ns() => {
            let newer_len = entries.partition_point(|(age, _)| *age <= age_ns);
            let (since_grant, before_grant) = entries.split_at_mut(newer_len);
            // A refund or a return may have taken the grant's entries in place of its own. Those are
            // then the newest before the grant.
            let candidates = since_grant.iter_mut().rev().chain(before_grant);
            let removed = candidates.fold(0, |sum, (_, own)| sum + lower(own, units - sum));
            entries.retain(|(_, units)| *units > 0);
            removed
        }
        SavedUsage::Log(_) | SavedUsage::Nothing => 0,
    }
}

/// Lowers `value` by up to `most`, and returns by how much.
fn lower(value: &mut u64, most: u64) -> u64 {
    let change = most.min(*value);
    *value -= change;
    change
}

/// Other members cannot tell a late grant from usage, so they may block a key for it. Only the
/// leader ends such blocks, because two members that did so would also end an earlier one.
#[doc(hidden)]
impl Limiter {
    /// Notes that the leader has applied `op` to a bucket with a lockout.
    pub(super) fn follow_withdrawals(
        &self,
        plan: &PinnedPlan<'_>,
        now_ns: u64,
        op: TakeOp,
        asked: TakeBucket,
        table: &dyn ExactTable,
    ) {
        let mut withdrawn = self.uplink().withdrawn.lock();
        if let TakeOp::Withdraw(time) = op
            && let Some(age_ns) = table.age_ns_max(time)
        {
            let earlier_ns = withdrawn.remove(&asked.hash).map_or(u64::MAX, |it| it.granted_ns);
            let granted_ns = now_ns.saturating_sub(age_ns).min(earlier_ns);
            let grant = WithdrawnGrant { rule: asked.rule, granted_ns, withdrawn_ns: now_ns };
            end_blocks(plan, now_ns, asked.hash, grant);
            if withdrawn.len() < WITHDRAWN_MAX {
                withdrawn.insert(asked.hash, grant);
            }
        } else if matches!(op, TakeOp::Check | TakeOp::Debit)
            && let Some(grant) = withdrawn.remove(&asked.hash)
        {
            // The key uses its units again, so it may deserve the next block.
            end_blocks(plan, now_ns, asked.hash, grant);
        }
    }

    /// Ends the blocks that were on their way to this node when it withdrew a grant. Call this
    /// several times a second.
    pub fn end_blocks_of_late_grants(&self, now_ns: u64) {
        let Some(sync) = &self.state.sync else { return };
        let plan = self.state.pin();
        self.uplink().withdrawn.lock().retain(|hash, grant| {
            end_blocks(&plan, now_ns, *hash, *grant);
            now_ns.saturating_sub(grant.withdrawn_ns) < sync.conditions.lag_ns()
        });
    }
}

fn end_blocks(plan: &PinnedPlan<'_>, now_ns: u64, hash: u64, grant: WithdrawnGrant) {
    if let Some(rule) = plan.rule_by_id(grant.rule) {
        plan.lock(now_ns, hash).revoke_block(rule, hash, now_ns.saturating_sub(grant.granted_ns));
    }
}
