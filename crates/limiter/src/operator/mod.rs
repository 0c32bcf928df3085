//! Applies operator commands: resets, grants, bans and key overrides.

mod command;
mod commands;
mod grant;
mod quota;

pub use command::{About, Act, Banned, Given, Holds, Overridden};
pub(crate) use commands::ActiveCommands;
pub(crate) use quota::set_quota;

use crate::model::{BucketId, Operated, Operation, OperationError, Request, Subject};
use crate::plan::Matched;
use crate::state::LimiterState;

/// Applies `operation`, and appends to `granted` each bucket to which it returned units.
pub(crate) fn operate(
    state: &LimiterState,
    commands: &ActiveCommands,
    now_ns: u64,
    operation: &Operation<'_>,
    granted: &mut Vec<BucketId>,
) -> Result<Operated, OperationError> {
    let (about, holds) = match operation {
        Operation::Reset { request, limit } => {
            return grant::grant(state, now_ns, request, *limit, u64::MAX, granted);
        }
        Operation::Grant { request, limit, units } => {
            return grant::grant(state, now_ns, request, *limit, *units, granted);
        }
        Operation::Ban { subject, for_ns } => {
            (ban_of(state, subject)?, Some(Holds { for_ns: *for_ns, given: None }))
        }
        Operation::Unban { subject } => (ban_of(state, subject)?, None),
        Operation::Override { request, limit, quota, for_ns } => {
            let (id, about) = override_of(state, request, limit)?;
            // An invalid quota must not become a command that peers replicate.
            quota::compile(&state.plan(), id, Some(quota)).map_err(OperationError::Quota)?;
            let key = state.hasher.digester().name(request.key).into_owned();
            (
                about,
                Some(Holds { for_ns: *for_ns, given: Given::of(quota).map(|given| (key, given)) }),
            )
        }
        Operation::EndOverride { request, limit } => (override_of(state, request, limit)?.1, None),
    };
    Ok(Operated { changed: commands.issue(state, now_ns, about, holds)?.into(), units: 0 })
}

fn ban_of(state: &LimiterState, subject: &Subject) -> Result<About, OperationError> {
    let Subject::Key(key) = subject else { return Ok(About::Ban(subject.clone())) };
    // No request can have a key outside the bounds.
    Request::check(b"", key).validate().map_err(OperationError::Request)?;
    Ok(About::Ban(Subject::Key(state.hasher.digester().name(key).into_owned())))
}

/// The bucket of `request` in the limit `name`.
fn override_of(
    state: &LimiterState,
    request: &Request<'_>,
    name: &str,
) -> Result<(BucketId, About), OperationError> {
    request.validate().map_err(OperationError::Request)?;
    let plan = state.plan();
    let rule = plan
        .matched(request, &mut Matched::new())
        .find(|rule| plan.has_name(rule, name))
        .ok_or(OperationError::NoLimit)?;
    let (hash, _) =
        state.hasher.hash(rule.id, &rule.template, request).map_err(|_| OperationError::NoLimit)?;
    Ok((BucketId { slot: rule.slot, hash }, About::Override { rule: rule.id, hash }))
}
