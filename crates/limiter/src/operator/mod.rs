//! Applies operator commands: resets, grants, bans and key overrides.

mod bans;
mod blocks;
mod command;
mod commands;
mod grant;
mod quota;

use crate::model::{BucketId, Operated, Operation, OperationError, Request, has_short_scheme};
use crate::plan::Matched;
use crate::state::LimiterState;
pub(crate) use bans::listed_bans;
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
    let (targets, effect) = match operation {
        Operation::Reset { request, limit } => {
            return grant::grant(state, now_ns, request, *limit, u64::MAX, granted);
        }
        Operation::Grant { request, limit, units } => {
            return grant::grant(state, now_ns, request, *limit, *units, granted);
        }
        Operation::Ban { subject, for_ns } => {
            let targets = bans::to_begin(state, &commands.bans(now_ns), subject)?;
            (targets, Some(CommandEffect { for_ns: *for_ns, parameters: None }))
        }
        Operation::Unban { subject } => {
            (bans::to_end(state, &commands.bans(now_ns), subject)?, None)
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
