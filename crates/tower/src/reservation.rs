//! Renews one reservation while its request runs, and commits it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Waker};
use std::time::Duration;

use client::internals::clock;
use client::{Error, SettleError};
use limiter::{ReservationId, Settlement};
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::backend::{Grant, LimitBackend};
use crate::local_failures::LocalFailures;
use crate::outcome::{Ending, Outcome};
use crate::warning::CommitWarnings;

/// Bounds the repeats of a renewal that gets no answer.
const RENEWAL_PAUSE_MIN: Duration = Duration::from_millis(5);
/// How often a commit is repeated while a flood fills the client or the node is silent.
const COMMIT_REPEATS_MAX: u32 = 200;
const COMMIT_PAUSE: Duration = Duration::from_millis(100);

/// What all reservations of a layer share.
#[derive(Debug)]
pub(crate) struct ReservationTerms {
    pub(crate) backend: Arc<LimitBackend>,
    pub(crate) outcome: Outcome,
    pub(crate) warnings: CommitWarnings,
    /// `None` unless the outcome names failures, and nobody has chosen a policy for a silent node.
    pub(crate) local_failures: Option<LocalFailures>,
}

#[derive(Debug)]
pub(crate) struct OpenReservation {
    terms: Arc<ReservationTerms>,
    grant: Grant,
    expiry_ns: Arc<AtomicU64>,
    /// Dropping the set ends its task. A server does not poll a body while its caller reads slowly,
    /// so the body cannot do the renewals.
    _renewals: JoinSet<()>,
}

impl OpenReservation {
    pub(crate) fn new(terms: Arc<ReservationTerms>, grant: Grant) -> Self {
        let expiry_ns = Arc::new(AtomicU64::new(clock::now_ns().saturating_add(grant.ttl_ns)));
        let mut renewals = JoinSet::new();
        let backend = Arc::clone(&terms.backend);
        renewals.spawn(keep_open(backend, grant.id, grant.ttl_ns, Arc::clone(&expiry_ns)));
        Self { terms, grant, expiry_ns, _renewals: renewals }
    }

    /// Commits without waiting for a node's answer, and warns if that shows a problem.
    pub(crate) fn commit(self, ending: Ending) {
        let (LimitBackend::Node(node), Ok(runtime)) = (&*self.terms.backend, Handle::try_current())
        else {
            return self.commit_from_drop(ending);
        };
        let client = node.client.clone();
        let ending = self.with_expiry(ending);
        let Self { terms, grant: Grant { id, guard, .. }, .. } = self;
        if let Some(guard) = guard {
            guard.detach();
        }
        let mut commit = Box::pin(async move {
            let costs = terms.outcome.costs(ending);
            match repeat_unanswered(|| client.commit_with_unknown(id, &costs)).await {
                Ok((_, unknown)) => {
                    for unit in unknown {
                        terms.warnings.handle_unknown_unit(clock::now_ns(), unit);
                    }
                }
                Err(error) => terms.warnings.handle_error(clock::now_ns(), error),
            }
        });
        // The first poll queues the frame before the response ends, so that the caller's next request
        // cannot overtake it. The task needs no owner, because its attempts are bounded.
        if commit.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            runtime.spawn(commit);
        }
    }

    /// Commits on any thread, even while the runtime shuts down.
    pub(crate) fn commit_from_drop(self, ending: Ending) {
        let costs = self.terms.outcome.costs(self.with_expiry(ending));
        if let Some(mut guard) = self.grant.guard {
            return guard.commit_on_drop(&costs).expect("the reserve has had the same unit");
        }
        let ReservationTerms { backend, outcome, warnings, .. } = &*self.terms;
        backend.settle_in_process(self.grant.id, &Settlement::Commit(costs));
        let Some((limiter, _)) = backend.limiter() else { return };
        for unit in outcome.reserved_units() {
            if !limiter.plan().limits().iter().any(|limit| limit.unit() == unit) {
                warnings.handle_unknown_unit(clock::now_ns(), unit.as_bytes());
            }
        }
    }

    fn with_expiry(&self, ending: Ending) -> Ending {
        let has_expired = clock::now_ns() >= self.expiry_ns.load(Ordering::Relaxed);
        if has_expired { ending.max(Ending::Unfinished) } else { ending }
    }
}

/// Repeats `commit` until it gets through. A success whose commit is lost would count as a failure.
async fn repeat_unanswered<T, F>(commit: impl Fn() -> F) -> Result<T, SettleError>
where
    F: Future<Output = Result<T, SettleError>>,
{
    for _ in 0..COMMIT_REPEATS_MAX {
        match commit().await {
            Err(SettleError::Unanswered(_) | SettleError::Client(Error::Busy)) => {}
            result => return result,
        }
        tokio::time::sleep(COMMIT_PAUSE).await;
    }
    commit().await
}

/// Renews the reservation `id` whenever half of its remaining time has passed, until it expires.
async fn keep_open(
    backend: Arc<LimitBackend>,
    id: ReservationId,
    ttl_ns: u64,
    expiry_ns: Arc<AtomicU64>,
) {
    while let Some(left_ns) = expiry_ns.load(Ordering::Relaxed).checked_sub(clock::now_ns()) {
        tokio::time::sleep(Duration::from_nanos(left_ns / 2).max(RENEWAL_PAUSE_MIN)).await;
        if let Some(settled) = backend.renew(id).await.filter(|it| it.outcome.is_accepted()) {
            // A node that only passes the renewal on may not know the time.
            let granted_ns = Some(settled.ttl.to_ns()).filter(|ns| *ns > 0).unwrap_or(ttl_ns);
            expiry_ns.store(clock::now_ns().saturating_add(granted_ns), Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_commit_is_repeated_while_the_client_is_full_but_not_forever() {
        for (error, failures, expected) in [
            (Error::Busy, 50, (true, 51)),
            (Error::Busy, 999, (false, 201)),
            (Error::Closed, 50, (false, 1)),
        ] {
            let calls = AtomicU64::new(0);
            let commit = || {
                let is_over = calls.fetch_add(1, Ordering::Relaxed) >= failures;
                std::future::ready(is_over.then_some(()).ok_or(SettleError::Client(error)))
            };
            let is_committed = repeat_unanswered(commit).await.is_ok();
            assert_eq!((is_committed, calls.into_inner()), expected);
        }
    }
}
