//! Applies operator commands: resets, grants, bans and key overrides.

mod blocks;
mod command;
mod commands;
mod grant;
mod quota;

use crate::model::{
    BucketId, KEY_FIELD, Operated, Operation, OperationError, Request, Subject, also_reached_key,
    has_short_scheme,
};
use crate::plan::Matched;
use crate::state::LimiterState;
pub use blocks::BlockedKey;
pub(crate) use blocks::{blocked_keys, end_blocks};
pub use command::{
    Banned, CommandEffect, CommandTarget, KeyParameters, MatchedOverride, OperatorCommand,
    Overridden,
};
pub(crate) use commands::ActiveCommands;
pub(crate) use grant::end_returns;
pub(crate) use quota::set_quota;

/// Applies `operation`, and appends to `granted` each bucket to which it returned units.
pub(crate) fn operate(
    state: &LimiterState,
    commands: &ActiveCommands,
    now_ns: u64,
    operation: &Operation<'_>,
    granted: &mut Vec<BucketId>,
) -> Result<Operated, OperationError> {
    let ban_of = |subject| ban_of(state, commands, now_ns, subject);
    let (targets, effect) = match operation {
        Operation::Reset { request, limit } => {
            return grant::grant(state, now_ns, request, *limit, u64::MAX, granted);
        }
        Operation::Grant { request, limit, units } => {
            return grant::grant(state, now_ns, request, *limit, *units, granted);
        }
        Operation::Ban { subject, for_ns } => {
            (vec![ban_of(subject)?], Some(CommandEffect { for_ns: *for_ns, parameters: None }))
        }
        Operation::Unban { subject } => {
            let mut changed = commands.issue(state, now_ns, ban_of(subject)?, None)?;
            for ban in commands.bans(now_ns).into_iter().filter(|it| has_scheme_before(it, subject))
            {
                changed |= commands.issue(state, now_ns, CommandTarget::Ban(ban.subject), None)?;
            }
            return Ok(Operated { changed: changed.into(), units: 0 });
        }
        Operation::Override { request, limit, quota, for_ns } => {
            let (id, targets) = override_of(state, request, limit)?;
            // An invalid quota must not become a command that peers replicate.
            quota::compile(&state.plan(), id, Some(quota))
                .map_err(|why| OperationError::Quota(why.to_string()))?;
            let key = stored_key(state, request);
            let parameters = KeyParameters::of(quota).map(|parameters| (key, parameters));
            (targets, Some(CommandEffect { for_ns: *for_ns, parameters }))
        }
        Operation::EndOverride { request, limit } => (override_of(state, request, limit)?.1, None),
    };
    let mut has_changed = false;
    for target in targets {
        has_changed |= commands.issue(state, now_ns, target, effect.clone())?;
    }
    Ok(Operated { changed: has_changed.into(), units: 0 })
}

fn ban_of(
    state: &LimiterState,
    commands: &ActiveCommands,
    now_ns: u64,
    subject: &Subject,
) -> Result<CommandTarget, OperationError> {
    let Subject::Key(key) = subject else { return Ok(CommandTarget::Ban(subject.clone())) };
    // No request can have a key outside the bounds.
    let request = Request::check(b"", key);
    request.validate().map_err(OperationError::Request)?;
    // A reload may have changed whether keys are secret, so an active ban can have either form.
    if state.plan().is_secret(KEY_FIELD) || state.has_masked_bans() || has_short_scheme(key) {
        let digester = state.hasher.digester();
        let mask = digester.mask(key);
        let is_same =
            |ban: &Banned| matches!(&ban.subject, Subject::Key(it) if digester.mask(it) == mask);
        if let Some(active) = commands.bans(now_ns).into_iter().find(is_same) {
            return Ok(CommandTarget::Ban(active.subject));
        }
    }
    Ok(CommandTarget::Ban(Subject::Key(stored_key(state, &request))))
}

/// Whether `ban` is that of `Bearer KEY` or the like, and so applies to the `subject` `KEY` too.
fn has_scheme_before(ban: &Banned, subject: &Subject) -> bool {
    let (Subject::Key(banned), Subject::Key(key)) = (&ban.subject, subject) else { return false };
    also_reached_key(banned).is_some_and(|bare| bare == *key)
}

/// What a ban or key override keeps of the key, and tells the peers.
fn stored_key(state: &LimiterState, request: &Request<'_>) -> Vec<u8> {
    let digester = state.hasher.digester();
    // As a mask, `Digest Weekly` does not reach `Weekly`, on this release or on 0.9.0.
    if state.plan().has_secret_key(request) || has_short_scheme(request.key) {
        digester.mask(request.key).into_owned()
    } else {
        digester.name(request.key).into_owned()
    }
}

/// The bucket of `request` in the limit `name`, and a target for each of its spellings.
fn override_of(
    state: &LimiterState,
    request: &Request<'_>,
    name: &str,
) -> Result<(BucketId, Vec<CommandTarget>), OperationError> {
    request.validate().map_err(OperationError::Request)?;
    let plan = state.plan();
    let rule = plan
        .matched(request, &mut Matched::new())
        .find(|rule| plan.has_name(rule, name))
        .ok_or(OperationError::NoLimit)?;
    let (hash, _) =
        state.hasher.hash(rule.id, &rule.template, request).map_err(|_| OperationError::NoLimit)?;
    let id = BucketId { rule_number: rule.rule_number, hash };
    let of_segments = state.hasher.hash_spellings(rule.id, &rule.template, request);
    let hashes = std::iter::once(hash).chain(of_segments);
    Ok((id, hashes.map(|hash| CommandTarget::Override { rule: rule.id, hash }).collect()))
}
