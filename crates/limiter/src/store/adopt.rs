//! Brings all buckets of a shard up to date at once: after a reload, or after a long pause.

use std::cmp::Reverse;

use compact::CompactSort;
use parking_lot::MutexGuard;

use super::Store;
use super::accounts::ShardAccounts;
use super::locked::LockedShard;
use super::own::horizon_ns;
use super::shard::Shard;
use crate::algorithm::{Now, TokenBucket};
use crate::bucket::{Allowance, BucketUsage, Parameters, Spent};
use crate::model::BucketId;
use crate::plan::{ActivePlan, RuleChange};
use crate::remembered::Remembered;

/// Moves the shard from the previous plan to `plan`. Buckets keep their usage in units, and those
/// of a removed rule are [retired](super::retired).
#[cold]
#[inline(never)]
pub(super) fn adopt<'s>(
    mut shard: MutexGuard<'s, Shard>,
    (store, index): (&'s Store, usize),
    plan: &'s ActivePlan,
    now: Now,
) -> Box<LockedShard<'s>> {
    let previous = shard.accounts.take();
    let mut remembering = convert(&mut shard, store, index, now, plan);
    shard.accounts =
        previous.map(|it| Box::new(ShardAccounts::new(&shard, plan, index, Some(&it))));
    // The keys of a flood could use up the memory for remembered usage, so customers and heavy keys are first.
    remembering.compact_sort_by_cached_key(|(id, it)| {
        (
            plan.has_strangers(plan.owner_of(*id)),
            Reverse(it.iter().map(|it| it.units(now.ns)).max()),
        )
    });
    let mut locked = LockedShard::enter_adopted(shard, (store, index), plan, now);
    for (id, remembered) in remembering {
        locked.remember(id, remembered);
    }
    Box::new(locked)
}

/// Returns what the converted buckets must remember. Only a whole shard under `plan` can make room for that.
fn convert(
    shard: &mut Shard,
    store: &Store,
    index: usize,
    now: Now,
    plan: &ActivePlan,
) -> Vec<(BucketId, Remembered)> {
    let mut remembering = Vec::new();
    shard.generation = plan.generation;
    if !plan.changes.is_empty() {
        shard.expand_tallies(|_| true);
    }
    let previous = plan.previous_with_removed();
    if !plan.changes.is_empty() || is_behind(shard, now, plan) {
        catch_up(shard, now, |id| match &previous {
            Some(previous) if plan.is_removed(id.rule_number) => previous.parameters_of(id),
            _ => plan.previous_parameters(id),
        });
    }
    for (id, from) in plan.moves.in_shard(index, |hash| store.shard_of(hash)) {
        // A change of the whole rule converts the bucket below.
        if !plan.changes.contains_key(&id.rule_number) {
            remembering.extend(move_customer(shard, now, id, from, plan).map(|it| (id, it)));
        }
    }
    if plan.changes.is_empty() {
        return remembering;
    }
    if let Some(changes) = &mut shard.changes {
        changes.mark_whole();
    }
    if let Some(peers) = &mut shard.peers {
        peers.retain(|id| !plan.is_removed(id.rule_number));
    }
    if let Some(previous) = &previous {
        store.retire((shard, index), previous, plan, now);
    }
    shard.forget_ended(now.ns, plan);
    for id in shard.ids_with_usage() {
        remembering.extend(convert_bucket(shard, now, id, plan).map(|it| (id, it)));
    }
    if previous.is_some() {
        // The retired buckets need the memory that they have had in the table.
        shard.shrink(false);
        shard.has_moved = true;
    }
    remembering
}

/// Whether the last sweep is so long ago that the ticks of a level could wrap.
fn is_behind(shard: &Shard, now: Now, plan: &ActivePlan) -> bool {
    let own_horizon_ns = shard.own.as_ref().map_or(u64::MAX, |own| own.horizon_ns);
    now.ns - shard.swept_ns > plan.horizon_ns.min(plan.previous_horizon_ns).min(own_horizon_ns)
}

/// Empties or converts the bucket `id`, if its rule has changed. Returns what it must remember from now on.
fn convert_bucket(
    shard: &mut Shard,
    now: Now,
    id: BucketId,
    plan: &ActivePlan,
) -> Option<Remembered> {
    if let RuleChange::Removed = plan.changes.get(&id.rule_number)? {
        shard.update(id, |shard, record| {
            record.usage = BucketUsage::default();
            shard.replace_own(id, record, None);
        });
        return None;
    }
    // An operator's quota stays, whatever becomes of the rule's.
    if shard.own_parameters(id).is_some() {
        return None;
    }
    let both = plan.previous_parameters(id).zip(plan.parameters_of(id));
    let (from, to) = both.expect("a changed rule still counts");
    shard.update(id, |shard, record| {
        let new = shard.change_quota((id, &mut record.usage), [from, to], (plan, now));
        (!new.is_empty() || shard.remembered(id).is_some()).then_some(new)
    })
}

impl Shard {
    /// The buckets that have a record or remembered usage.
    pub(super) fn ids_with_usage(&self) -> impl Iterator<Item = BucketId> + use<> {
        let mut only_remembered = self.remembered_ids();
        only_remembered.retain(|id| self.table.position(id.hash).is_none());
        self.table.ids().into_iter().chain(only_remembered)
    }
}

/// Converts the bucket of a customer whose plan has changed, if it has usage. Returns what it must remember.
fn move_customer(
    shard: &mut Shard,
    now: Now,
    id: BucketId,
    from: &Parameters,
    plan: &ActivePlan,
) -> Option<Remembered> {
    let has_usage = shard.table.position(id.hash).is_some() || shard.remembered(id).is_some();
    let has_plan_of_check = shard.stored_rule(id.hash) != Some(id.rule_number);
    if !has_usage || has_plan_of_check || shard.own_parameters(id).is_some() {
        return None;
    }
    let to = plan.parameters_of(id).expect("a rule with moves still counts");
    let remembered = shard.update(id, |shard, record| {
        if let Some(group) = shard.group() {
            record.usage.drain(from, group, now);
        }
        shard.change_quota((id, &mut record.usage), [from, to], (plan, now))
    });
    if let Some(changes) = &mut shard.changes {
        changes.mark(id, |_| true, || true);
    }
    Some(remembered)
}

/// Drops every level that has filled since the shard was last locked, before its ticks can wrap.
/// See [`Spent::skip`].
#[cold]
pub(super) fn catch_up<'p>(
    shard: &mut Shard,
    now: Now,
    of_rule: impl Fn(BucketId) -> Option<&'p Parameters>,
) {
    let pause_ns = now.ns - shard.now_ns;
    let then = Now { ns: shard.now_ns, unix_ns: now.unix_ns.saturating_sub(pause_ns) };
    let mut own_horizon_ns = u64::MAX;
    for position in 0..shard.table.positions() {
        let Some((id, record)) = shard.table.peek(position) else { continue };
        own_horizon_ns = own_horizon_ns.min(record.own.map_or(u64::MAX, horizon_ns));
        let parameters = record.own.and_then(Allowance::parameters).or_else(|| of_rule(id));
        let has_filled = |full_at| {
            parameters.and_then(Parameters::level).is_none_or(|level| {
                level.elapsed(pause_ns) >= TokenBucket::missing(full_at, level.tick(then.ns)).into()
            })
        };
        if record.unreplicated.is_some() || record.full_at.is_some_and(has_filled) {
            shard.update(id, |shard, record| match record.split(of_rule(id)) {
                Some((parameters, usage)) => usage.skip(parameters, shard.group(), then, now.ns),
                None => record.usage.spent = Spent::Nothing,
            });
        }
    }
    if let Some(own) = &mut shard.own {
        own.horizon_ns = own_horizon_ns;
    }
    (shard.now_ns, shard.swept_ns, shard.sweep_at) = (now.ns, now.ns, 0);
}
