//! Returns units to the buckets of a key.

use crate::bucket::{Freed, Spent};
use crate::ledger::LedgerTable;
use crate::model::{BucketId, Gap, Op, Operated, OperationError, Request, Spend, SpendKind, When};
use crate::plan::{Matched, Rule};
use crate::state::LimiterState;
use crate::store::LockedShard;

/// Returns up to `units` to each bucket of `request`, or only to that of `limit`. `u64::MAX` resets
/// them, and ends their blocks. Appends to `granted` the buckets that had usage.
///
/// It takes the rules one by one, each under its own lock, so it is not all or nothing.
pub(super) fn grant(
    state: &LimiterState,
    now_ns: u64,
    request: &Request<'_>,
    limit: Option<&str>,
    units: u64,
    granted: &mut Vec<BucketId>,
) -> Result<Operated, OperationError> {
    request.validate().map_err(OperationError::Request)?;
    let plan = state.pin();
    let mut buffer = Matched::new();
    // The key may have a bucket in the per-request limit too, which no condition matches.
    let rules = plan.matched(request, &mut buffer).chain(plan.per_request());
    let mut grant = Grant::new(state, units, granted);
    if state.sync.is_some() {
        grant.gaps = state.reactions.gaps.open(&state.history, &plan, state.store.now(now_ns));
    }
    for rule in rules.filter(|rule| limit.is_none_or(|name| plan.has_name(rule, name))) {
        // A command for all limits passes over the slots, but one that names their limit is a mistake.
        if rule.has_slots() {
            let Some(name) = limit else { continue };
            return Err(OperationError::Quota(format!(
                "`{name}` is a concurrency limit, and only a reservation's own id or its lease \
                 frees a slot; override the key to give it more"
            )));
        }
        // Without a value that the rule's key needs, the command names none of its buckets.
        let Ok((hash, _)) = state.hasher.hash(rule.id, &rule.template, request) else { continue };
        let of_segments = state.hasher.hash_spellings(rule.id, &rule.template, request);
        for hash in std::iter::once(hash).chain(of_segments) {
            // Under this lock, no settlement comes between a reset and the end of the returns.
            let mut ledger = state.ledger.lock();
            let mut shard = plan.lock(now_ns, hash);
            grant.clear_lockout(&mut shard, rule, hash)?;
            if grant.return_units(shard, rule, hash) {
                end_returns(state, &mut ledger, now_ns, hash, rule.is_per_node);
            }
        }
    }
    grant.finish(limit.is_some())
}

/// A grant or reset on its way through the buckets of a key.
struct Grant<'g> {
    state: &'g LimiterState,
    /// The most units for each bucket. `u64::MAX` is a reset.
    units: u64,
    /// The buckets that have got units back.
    granted: &'g mut Vec<BucketId>,
    /// The buckets of the lockout steps that a reset has cleared.
    cleared_steps: Vec<BucketId>,
    operated: Operated,
    /// A bucket has stayed as it was, because it could not become hot.
    lacks_room: bool,
    /// Where this member has dropped usage that its peers may still count.
    gaps: Vec<Gap>,
}

impl<'g> Grant<'g> {
    fn new(state: &'g LimiterState, units: u64, granted: &'g mut Vec<BucketId>) -> Self {
        Self {
            state,
            units,
            granted,
            cleared_steps: Vec::new(),
            operated: Operated::default(),
            lacks_room: false,
            gaps: Vec::new(),
        }
    }

    /// Any grant keeps the key's earlier denials from starting a block, as a return does. Only a reset
    /// also ends a running block.
    fn clear_lockout(
        &mut self,
        shard: &mut LockedShard<'_>,
        rule: &Rule,
        hash: u64,
    ) -> Result<(), OperationError> {
        self.state.reactions.lockouts.forget_denials(hash);
        if self.units == u64::MAX {
            let steps = shard.end_blocks(rule, hash).ok_or(OperationError::NoRoom)?;
            self.cleared_steps.extend(steps);
        }
        Ok(())
    }

    /// Returns the units to the bucket `hash`, and unlocks its `shard`. Returns whether that was a reset,
    /// as is any grant that leaves no usage.
    fn return_units(&mut self, mut shard: LockedShard<'_>, rule: &Rule, hash: u64) -> bool {
        if rule.is_remote {
            // The caller asks the leader for these units, and learns whether any usage is left.
            self.operated.changed += 1;
            return self.units == u64::MAX;
        }
        let id = BucketId { rule_number: rule.rule_number, hash };
        let result = grant_to(&mut shard, id, self.units);
        let is_emptied = matches!(result, Ok(1..)) && is_unused(&mut shard, id);
        let frees_peers = rule.is_in_gap(&self.gaps, hash)
            && result.as_ref().is_ok_and(|it| free_at_peers(&mut shard, id, self.units, *it));
        let at_ns = shard.now.ns;
        drop(shard);
        self.lacks_room |= result == Err(OperationError::NoRoom);
        // A bucket without room, or one that counts nothing, does not stop the others.
        let Ok(units) = result else { return false };
        self.operated.changed += 1;
        self.operated.units = self.operated.units.saturating_add(units);
        if units > 0 || frees_peers {
            self.granted.push(id);
        }
        if units > 0 {
            tell_witness(self.state, at_ns, id, units);
        }
        is_emptied || self.units == u64::MAX
    }

    /// The result of the command. One that `names_limit` fails if it has found no bucket of it.
    fn finish(mut self, names_limit: bool) -> Result<Operated, OperationError> {
        self.operated.units = self.operated.units.saturating_add(self.cleared_steps.len() as u64);
        // The steps come last. A peer that ended a block before it had the units back would start the
        // next one.
        self.granted.extend(self.cleared_steps);
        // The command succeeds if any bucket changed, even if another could not become hot.
        match self.operated.changed {
            0 if self.lacks_room => Err(OperationError::NoRoom),
            0 if names_limit => Err(OperationError::NoLimit),
            _ => Ok(self.operated),
        }
    }
}

/// Returns the granted units, or `NoLimit` if the bucket counts nothing.
pub(super) fn grant_to(
    shard: &mut LockedShard<'_>,
    id: BucketId,
    units: u64,
) -> Result<u64, OperationError> {
    let freed = shard.add_remembered(id, When::Untimed, 0_i64.saturating_sub_unsigned(units));
    if shard.replicates_bucket(id) {
        let granted = shard.with_room(id, 0, |bucket| {
            bucket.grant(units).map(|it| bucket.return_at_least(it, &freed))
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
        Ok(freed.total(granted))
    })
}

/// Makes the peers free up to `units` of the bucket `id`, of which this node has found only `returned`. It may
/// have evicted the rest, which is at most the capacity. Returns whether that is any more.
fn free_at_peers(shard: &mut LockedShard<'_>, id: BucketId, units: u64, returned: u64) -> bool {
    let total = shard.with_room(id, 0, |bucket| {
        let freed = Freed { repeated: units.min(bucket.parameters.capacity()), ..Freed::default() };
        bucket.return_at_least(returned, &freed)
    });
    total.is_some_and(|total| total > returned)
}

/// Whether the bucket `id` counts no usage, and remembers none that a return would reach.
fn is_unused(shard: &mut LockedShard<'_>, id: BucketId) -> bool {
    let mut bucket = shard.copy(id);
    let level = shard.state(&mut bucket).map(|it| it.level);
    !shard.counts_beside(id) && level >= bucket.parameters().map(|it| it.full())
}

/// Keeps the reservations in the bucket `hash` from returning what a reset has just cleared, which would
/// cancel later usage. No shard may be locked.
pub(crate) fn end_returns(
    state: &LimiterState,
    ledger: &mut LedgerTable,
    now_ns: u64,
    hash: u64,
    is_per_node: bool,
) {
    if ledger.note_reset(now_ns, hash, is_per_node)
        && let Some(sync) = &state.sync
    {
        sync.flushes.request_early();
    }
}

/// Reports granted `units` to the audit. No shard may be locked.
pub(super) fn tell_witness(state: &LimiterState, at_ns: u64, id: BucketId, units: u64) {
    if let Some(witness) = &state.witness {
        let BucketId { rule_number, hash } = id;
        witness.handle_spend(Spend { at_ns, rule_number, hash, kind: SpendKind::Refund, units });
    }
}
