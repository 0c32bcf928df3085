//! The short path for plain checks of token buckets that already have a record.
//!
//! It calls the same bucket operations as [`super::stages`], but on the records in place. Anything
//! else makes it return `None` before it has spent or counted, and the full stages take over.

use super::callers::Callers;
use super::context::Stages;
use super::intent::{Intent, RuleMatch, RuleOutcome};
use super::outcome::Ending;
use super::verdicts::Verdicts;
use crate::bucket::{
    BucketDenial, BucketReading, CheckTurn, LocalLevel, Parameters, ReplicatedBucket,
};
use crate::model::{BucketId, Op, Reason, Request, Verdict};
use crate::plan::ActivePlan;
use crate::state::LimiterState;
use crate::store::LockedShards;

/// Whether `request` is a check that needs nothing but one verdict.
#[inline(always)]
pub(super) fn is_plain(state: &LimiterState, request: &Request<'_>) -> bool {
    request.op == Op::Check && !request.details && state.witness.is_none()
}

/// Decides a check of one bucket.
#[inline(always)]
pub(super) fn decide_one<'l>(
    state: &'l LimiterState,
    plan: &ActivePlan,
    now_ns: u64,
    request: &Request<'_>,
    matched: RuleMatch<'_>,
) -> Option<Verdict<'l>> {
    let ((id, parameters), RuleMatch { cost, .. }) = (token_bucket(&matched)?, matched);
    let Ok(mut shard) = state.store.lock(state.store.shard_of(id.hash), now_ns, plan) else {
        return cold_none();
    };
    let (denial, reading) = if !shard.replicates() {
        shard
            .with_plain_level(
                id,
                parameters,
                #[inline(always)]
                |bucket| check_local(bucket, cost),
            )
            .or_else(cold_none)?
    } else {
        shard.with_replicated_level(id, parameters, |bucket| check_replicated(bucket, cost))??
    };
    drop(shard);
    let callers = Callers::one(request);
    let ending = Ending { intent: &Intent::CHECK, callers, is_refused: denial.is_some() };
    let outcome = RuleOutcome::counted(denial, reading);
    Some(ending.record(Stages { state, plan, now_ns }, matched, &outcome))
}

#[inline(always)]
fn check_local(bucket: &mut LocalLevel<'_>, cost: u64) -> (Option<BucketDenial>, BucketReading) {
    let denial = bucket.test(cost);
    if denial.is_none() {
        bucket.commit(Op::Check, cost);
    }
    (denial, bucket.read())
}

#[inline(never)]
fn check_replicated(
    bucket: &mut ReplicatedBucket<'_>,
    cost: u64,
) -> Option<(Option<BucketDenial>, BucketReading)> {
    let mut share = bucket.share();
    let denial = bucket.test(&share, cost, CheckTurn::New);
    // Such a check may need an earmark or a deferral.
    if matches!(denial, Some((Reason::Share, _))) || bucket.peers.group.view.isolated {
        return None;
    }
    bucket.heat()?;
    bucket.record_demand(&share, cost, denial.is_some());
    if denial.is_none() {
        bucket.commit(&mut share, Op::Check, cost, None);
    }
    Some((denial, bucket.read_after(&share, cost, denial)))
}

/// Admits a check on a standalone node, if each of several buckets has room.
#[inline(never)]
pub(super) fn admit_all<'l>(
    state: &'l LimiterState,
    plan: &ActivePlan,
    now_ns: u64,
    request: &Request<'_>,
    matches: &[RuleMatch<'_>],
) -> Option<Verdict<'l>> {
    if state.sync.is_some() || !matches.iter().all(|it| token_bucket(it).is_some()) {
        return None;
    }
    let mut shards = LockedShards::new();
    state.store.try_lock_each(
        matches.iter().filter_map(|it| it.hash),
        now_ns,
        plan,
        &mut shards,
    )?;
    for (&RuleMatch { rule, hash, cost, .. }, shard) in matches.iter().zip(&mut shards) {
        let id = BucketId { rule_number: rule.rule_number, hash: hash? };
        if shard.with_plain_level(id, rule.parameters_of(id.hash)?, |it| it.test(cost).is_some())? {
            return None;
        }
    }
    let mut verdicts = Verdicts::new(false);
    for (matched @ &RuleMatch { rule, hash, cost, .. }, shard) in matches.iter().zip(&mut shards) {
        let found = hash.and_then(|hash| Some((hash, rule.parameters_of(hash)?)));
        let (hash, parameters) = found.expect("the bucket was tested");
        let id = BucketId { rule_number: rule.rule_number, hash };
        let reading = shard.with_plain_level(id, parameters, |bucket| {
            bucket.commit(Op::Check, cost);
            bucket.read()
        });
        let callers = Callers::one(request);
        let ending = Ending { intent: &Intent::CHECK, callers, is_refused: false };
        let outcome = RuleOutcome::counted(None, reading.expect("the bucket was tested"));
        verdicts.add(ending.record(Stages { state, plan, now_ns }, *matched, &outcome));
    }
    verdicts.strictest
}

/// The bucket of an enforced token bucket rule, if the cost is one that can pass.
#[inline(always)]
fn token_bucket<'p>(matched: &RuleMatch<'p>) -> Option<(BucketId, &'p Parameters)> {
    let RuleMatch { rule, hash, cost, .. } = *matched;
    let hash = hash.or_else(cold_none)?;
    let parameters = rule.allowance_of(hash).parameters().or_else(cold_none)?;
    if rule.shadow
        || rule.is_queue()
        || !(1..=parameters.level().or_else(cold_none)?.burst()).contains(&cost)
    {
        return cold_none();
    }
    Some((BucketId { rule_number: rule.rule_number, hash }, parameters))
}

/// Leaves the short path. The compiler assumes that every unmarked exit is taken half of the time,
/// and would then not optimise the rest for speed.
#[inline(always)]
pub(super) fn cold_none<T>() -> Option<T> {
    std::hint::cold_path();
    None
}
