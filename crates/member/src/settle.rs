//! Deferred checks, which wait for an acknowledgement of their bucket or for their deadline.

use std::time::Duration;

use limiter::{Answer, Decision, Limiter, Ticket};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::sync::{AckWaiter, MemberShared};

/// Cancels the check if it is dropped before the decision, so that nothing is spent.
struct TicketGuard<'m> {
    limiter: &'m Limiter,
    now_ns: fn() -> u64,
    ticket: Option<Ticket>,
}

impl<'m> TicketGuard<'m> {
    /// Retries the check. Returns `None` and keeps the new ticket if it is deferred again.
    fn retry(&mut self, is_last: bool) -> Option<Decision<'m>> {
        let ticket = self.ticket.take().expect("an undecided check has a ticket");
        match self.limiter.retry((self.now_ns)(), ticket, is_last) {
            Answer::Decided(decision) => Some(decision),
            Answer::Held(again) => {
                self.ticket = Some(again);
                None
            }
        }
    }
}

impl Drop for TicketGuard<'_> {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket.take() {
            self.limiter.abandon((self.now_ns)(), ticket);
        }
    }
}

/// Waits at most `max_wait` for the decision on `ticket`.
pub(crate) fn settle<'m>(
    shared: &'m MemberShared,
    waiters: &'m mpsc::Sender<AckWaiter>,
    ticket: Ticket,
    max_wait: Duration,
) -> impl Future<Output = Decision<'m>> + Send + use<'m> {
    let now_ns = shared.clock.now_ns;
    let wait_ns = u64::try_from(max_wait.as_nanos()).unwrap_or(u64::MAX);
    let deadline_ns = now_ns().saturating_add(wait_ns);
    // Create the guard outside the future, so that dropping an unpolled future cancels too.
    let guard = TicketGuard { limiter: &shared.limiter, now_ns, ticket: Some(ticket) };
    wait(shared, waiters, guard, deadline_ns)
}

async fn wait<'m>(
    shared: &'m MemberShared,
    waiters: &mpsc::Sender<AckWaiter>,
    mut guard: TicketGuard<'m>,
    deadline_ns: u64,
) -> Decision<'m> {
    let now_ns = guard.now_ns;
    let mut is_last = false;
    loop {
        // Read this before the retry, so that an acknowledgement in between is not missed.
        let seen = shared.progress();
        let left_ns = deadline_ns.saturating_sub(now_ns());
        is_last |= left_ns == 0;
        let decision = guard.retry(is_last);
        shared.wake_if_wanted();
        if let Some(decision) = decision {
            return decision;
        }
        let ticket = guard.ticket.as_ref().expect("an undecided check has a ticket");
        let (waker, woken) = oneshot::channel();
        let is_queued =
            waiters.try_send(AckWaiter { bucket: ticket.bucket(), seen, waker }).is_ok();
        if !is_queued {
            shared.count_refused_waiter();
        }
        let remaining = Duration::from_nanos(left_ns);
        // The next retry is final if a queue is full, the sync thread is gone or time is up.
        is_last = !is_queued || !matches!(timeout(remaining, woken).await, Ok(Ok(())));
    }
}
