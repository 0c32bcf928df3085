//! Executes, counts and logs operator commands for all listeners.

use std::sync::atomic::{AtomicU64, Ordering};

use config::OverrideParameters;
use limiter::internals::{MASK_BYTES, TakeOp, is_mask, unknown_variant};
use limiter::{CustomerTable, Operated, Operation, OperationError, Quota, Request, Subject};

use super::Node;
use super::exact::NoLeader;

const LOG_TARGET: &str = "rlnode::operation";

/// The names of the operations in metrics and logs, indexed by [`kind_of`].
const KINDS: [&str; 7] =
    ["reset", "grant", "ban", "unban", "override", "end_override", "end_blocks"];
/// The kind that is no [`Operation`], because it has no key.
const END_BLOCKS: usize = 6;
const LITERAL_STAR: &str = "the key has a `*`, which matches only itself; for a pattern, write \
                            `match` in a `[[limit.override]]` of the file";

/// Why an operator command failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OperateError {
    /// The limiter has refused it, and nothing has changed.
    #[error(transparent)]
    Refused(OperationError),
    /// It has not changed the other limits.
    #[error(transparent)]
    NoLeader(NoLeader),
}

impl From<OperationError> for OperateError {
    fn from(error: OperationError) -> Self {
        Self::Refused(error)
    }
}

/// The number of executed operator commands, by kind.
#[derive(Debug, Default)]
pub struct OperationCounters([AtomicU64; KINDS.len()]);

impl OperationCounters {
    fn count(&self, kind: usize) {
        self.0[kind].fetch_add(1, Ordering::Relaxed);
    }

    /// Each kind with its count.
    pub fn counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        KINDS.into_iter().zip(self.0.iter().map(|count| count.load(Ordering::Relaxed)))
    }
}

#[deny(clippy::wildcard_enum_match_arm)]
fn kind_of(operation: &Operation<'_>) -> usize {
    match operation {
        Operation::Reset { .. } => 0,
        Operation::Grant { .. } => 1,
        Operation::Ban { .. } => 2,
        Operation::Unban { .. } => 3,
        Operation::Override { .. } => 4,
        Operation::EndOverride { .. } => 5,
        _ => unknown_variant(),
    }
}

/// Refuses a row of `top` such as `tenant:MASK`. No caller has that key, so its ban would stop nobody.
fn refuse_row(key: &[u8]) -> Result<(), OperationError> {
    if key.len() > MASK_BYTES && key.windows(MASK_BYTES).any(is_mask) {
        let advice = "the key has a mask among other text; give only the mask of the caller's key";
        return Err(OperationError::Quota(advice.into()));
    }
    Ok(())
}

/// Returns the caller that `operation` targets, or `None` if it targets a network.
#[deny(clippy::wildcard_enum_match_arm)]
fn caller_of<'o>(operation: &'o Operation<'_>) -> Option<Request<'o>> {
    match operation {
        Operation::Reset { request, .. }
        | Operation::Grant { request, .. }
        | Operation::Override { request, .. }
        | Operation::EndOverride { request, .. } => Some(request.clone()),
        Operation::Ban { subject, .. } | Operation::Unban { subject } => match subject {
            Subject::Key(key) => Some(Request::check(b"", key)),
            Subject::Network(_) => None,
            _ => unknown_variant(),
        },
        _ => unknown_variant(),
    }
}

impl Node {
    /// Executes `operation` and replicates it to the peers. The caller must have authenticated the
    /// operator.
    ///
    /// # Errors
    /// See [`OperateError`].
    pub async fn operate(&self, operation: &Operation<'_>) -> Result<Operated, OperateError> {
        if !self.engine.is_ready() {
            return Err(OperationError::Starting.into());
        }
        let caller = caller_of(operation);
        if !matches!(operation, Operation::Ban { .. } | Operation::Unban { .. }) {
            caller.iter().try_for_each(|request| Self::refuse_mask(request))?;
        }
        if matches!(operation, Operation::Ban { .. }) {
            caller.iter().try_for_each(|request| refuse_row(request.key))?;
        }
        // An entry from before the file had `[request]` must still be able to end.
        if !matches!(operation, Operation::Unban { .. } | Operation::EndOverride { .. }) {
            caller.iter().try_for_each(|request| self.refuse_raw_key(request))?;
        }
        let exact_units = self.grant_exact(operation).await?;
        let now_ns = self.clock().now_ns();
        let operated = match self.member() {
            Some(member) => member.operate(now_ns, operation).await?,
            None => self.limiter().operate(now_ns, operation)?,
        };
        let mut operated = operated;
        operated.units = operated.units.saturating_add(exact_units);
        self.expiries().handle_change(self.limiter());
        let kind = kind_of(operation);
        self.operations().count(kind);
        let name = KINDS[kind];
        match caller {
            Some(request) => tracing::info!(
                target: LOG_TARGET,
                operation = name,
                key = %self.logged_key(&request),
                changed = operated.changed,
                units = operated.units,
                "operator command applied to a key"
            ),
            None => tracing::info!(
                target: LOG_TARGET,
                operation = name,
                changed = operated.changed,
                "operator command applied to a network"
            ),
        }
        if let Some(warning) = self.warning_about(operation) {
            tracing::warn!(target: LOG_TARGET, operation = name, "{warning}");
        }
        Ok(operated)
    }

    /// Warns of a ban or override whose key looks like a pattern. The node does not refuse it,
    /// because programs ban keys that callers choose, and a `*` must not protect those.
    pub fn warning_about(&self, operation: &Operation<'_>) -> Option<&'static str> {
        let plan = self.limiter().plan();
        let limit = match operation {
            Operation::Ban { .. } => None,
            Operation::Override { limit, .. } => {
                let rule = plan.rules().iter().find(|rule| rule.is_called(limit));
                rule.and_then(|rule| plan.limits().get(rule.at().limit))
            }
            _ => return None,
        };
        let template = limit.map_or("{key}", |it| it.key());
        config::looks_like_pattern(template, &caller_of(operation)?).then_some(LITERAL_STAR)
    }

    /// Refuses a key that was copied from a request as it stood there, such as `Bearer TOKEN`.
    fn refuse_raw_key(&self, request: &Request<'_>) -> Result<(), OperationError> {
        let settings = self.settings();
        // With attributes, the key may be a filled template.
        let source = settings.request.key.as_ref().filter(|_| request.attributes.is_empty());
        match source.and_then(|it| config::never_read(it, &String::from_utf8_lossy(request.key))) {
            Some(fault) => Err(OperationError::Quota(format!("this key {fault}"))),
            None => Ok(()),
        }
    }

    /// Refuses a command that would silently reach the unused bucket of a mask.
    pub fn refuse_mask(request: &Request<'_>) -> Result<(), OperationError> {
        if limiter::internals::has_mask(request) {
            let advice = "only `ban` and `unban` take the mask of a key; give the real value, which \
                          `rlnode top --show-keys` may list";
            return Err(OperationError::Quota(advice.into()));
        }
        Ok(())
    }

    /// Counts and logs a command that has ended the blocks of `changed` keys in `limit`.
    pub(super) fn record_ended_blocks(&self, limit: &str, changed: usize) {
        self.operations().count(END_BLOCKS);
        tracing::info!(
            target: LOG_TARGET,
            operation = KINDS[END_BLOCKS],
            limit,
            changed,
            "operator command applied to a limit"
        );
    }

    /// Has the leader apply a reset or grant to the exact limits, and returns the units.
    async fn grant_exact(&self, operation: &Operation<'_>) -> Result<u64, OperateError> {
        let (request, limit, units) = match *operation {
            Operation::Reset { ref request, limit } => (request, limit, u64::MAX),
            Operation::Grant { ref request, limit, units } => (request, limit, units),
            _ => return Ok(0),
        };
        request.validate().map_err(OperationError::Request)?;
        let buckets = self.limiter().exact_buckets(request, limit);
        let taken = self.ask_leader(TakeOp::Refund, units, &buckets).await;
        let taken = taken.map_err(OperateError::NoLeader)?;
        self.limiter().handle_exact_grant(self.clock().now_ns(), &buckets, &taken);
        Ok(taken.iter().map(|it| it.units).fold(0, u64::saturating_add))
    }

    /// Returns the quota that results from overriding the rule `name` with `exception`.
    ///
    /// # Errors
    /// There is no such limit, or the override is incompatible with it.
    pub fn exception(
        &self,
        name: &str,
        exception: &OverrideParameters<'_>,
    ) -> Result<Quota, OperationError> {
        let plan = self.limiter().plan();
        let rule = plan.rules().iter().find(|rule| rule.is_called(name) && !rule.is_carried());
        let rule = rule.ok_or(OperationError::NoLimit)?;
        // A plan may have calendar windows although its limit has none, or the reverse.
        let plans = rule.customers().into_iter().flat_map(CustomerTable::plans).map(|it| &it.quota);
        let mut windows = plans.filter(|it| matches!(it, Quota::FixedWindow { .. }));
        exception.quota(rule.quota()).or_else(|error| {
            windows.find_map(|it| exception.quota(it).ok()).ok_or(OperationError::Quota(error))
        })
    }
}
