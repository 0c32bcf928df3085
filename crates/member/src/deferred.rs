//! Deferred checks. Until their deadline, they wait for an acknowledgement of their bucket, or for
//! the leader of an exact limit.

use std::future::poll_fn;
use std::time::Duration;

use limiter::internals::{
    BucketId, PendingReply, ReserveAnswer, ReserveTicket, TogetherAnswer, TogetherTicket,
};
use limiter::{Answer, Decision, Limiter, Reserved, Ticket};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

use crate::sync::{AckWaiter, MemberShared, WaitingPlaces};

/// The way of deferred checks to the sync thread.
#[derive(Debug)]
pub(crate) struct Deferrals {
    waiters: mpsc::Sender<AckWaiter>,
    places: WaitingPlaces,
    has_ended: watch::Sender<bool>,
}

impl Deferrals {
    pub(crate) fn new(waiters: mpsc::Sender<AckWaiter>) -> Self {
        Self { waiters, places: WaitingPlaces::default(), has_ended: watch::Sender::new(false) }
    }

    /// Ends all current and future waits.
    pub(crate) fn end(&self) {
        self.has_ended.send_replace(true);
    }

    /// Waits at most `max_wait` for the decision on `ticket`.
    pub(crate) fn await_decision<'m, T: Deferrable>(
        &'m self,
        shared: &'m MemberShared,
        ticket: T,
        max_wait: Duration,
    ) -> impl Future<Output = T::Decided<'m>> + Send + use<'m, T> {
        let now_ns = shared.clock.now_ns;
        let wait_ns = u64::try_from(max_wait.as_nanos()).unwrap_or(u64::MAX);
        let deadline_ns = now_ns().saturating_add(wait_ns);
        // Create the guard outside the future, so that dropping an unpolled future cancels too.
        let guard = TicketGuard { limiter: &shared.limiter, now_ns, ticket: Some(ticket) };
        self.wait(shared, guard, deadline_ns)
    }

    async fn wait<'m, T: Deferrable>(
        &self,
        shared: &'m MemberShared,
        mut guard: TicketGuard<'m, T>,
        deadline_ns: u64,
    ) -> T::Decided<'m> {
        let now_ns = guard.now_ns;
        let mut has_ended = self.has_ended.subscribe();
        let mut is_last = false;
        loop {
            // Read this before the retry, so that an acknowledgement in between is not missed.
            let seen = shared.progress();
            let left_ns = deadline_ns.saturating_sub(now_ns());
            is_last |= left_ns == 0;
            if let Some(reply) = guard.leader_reply() {
                let ended = poll_fn(|context| reply.poll_end(context));
                tokio::select! {
                    biased;
                    _ = timeout(Duration::from_nanos(left_ns), ended) => {}
                    _ = has_ended.wait_for(|has_ended| *has_ended) => {}
                }
            }
            let decision = guard.retry(is_last);
            shared.wake_if_wanted();
            if let Some(decision) = decision {
                return decision;
            } else if guard.leader_reply().is_some() {
                continue;
            }
            let ticket = guard.ticket.as_mut().expect("an undecided check has a ticket");
            let (waker, woken) = oneshot::channel();
            let bucket = ticket.bucket();
            let place = self.places.take(shared.limiter.plan().owner_of(bucket));
            let waiter = place.map(|place| AckWaiter { bucket, seen, waker, place });
            let is_queued = waiter.is_some_and(|waiter| self.waiters.try_send(waiter).is_ok());
            if !is_queued {
                ticket.refuse_place();
                shared.count_refused_waiter();
            }
            // The next retry is final if no place is free, the sync thread is gone or time is up.
            is_last = !is_queued
                || tokio::select! {
                    biased;
                    _ = has_ended.wait_for(|has_ended| *has_ended) => true,
                    woken = timeout(Duration::from_nanos(left_ns), woken) => {
                        !matches!(woken, Ok(Ok(())))
                    }
                };
        }
    }
}

/// The ticket of a deferred check or reservation.
pub(crate) trait Deferrable: Send + Sized {
    /// The decision.
    type Decided<'m>: Send;

    fn bucket(&self) -> BucketId;

    /// See [`Ticket::refuse_place`].
    fn refuse_place(&mut self);

    fn leader_reply(&self) -> Option<&PendingReply>;

    /// Returns the decision, or the new ticket if it is deferred again.
    fn retry(
        self,
        limiter: &Limiter,
        now_ns: u64,
        is_last: bool,
    ) -> Result<Self::Decided<'_>, Self>;

    fn abandon(self, limiter: &Limiter, now_ns: u64);
}

impl Deferrable for Ticket {
    type Decided<'m> = Decision<'m>;

    fn refuse_place(&mut self) {
        self.refuse_place();
    }

    fn bucket(&self) -> BucketId {
        self.bucket()
    }

    fn leader_reply(&self) -> Option<&PendingReply> {
        self.leader_reply()
    }

    fn retry(self, limiter: &Limiter, now_ns: u64, is_last: bool) -> Result<Decision<'_>, Self> {
        match limiter.retry(now_ns, self, is_last) {
            Answer::Decided(decision) => Ok(decision),
            Answer::Held(again) => Err(again),
        }
    }

    fn abandon(self, limiter: &Limiter, now_ns: u64) {
        limiter.abandon(now_ns, self);
    }
}

impl Deferrable for ReserveTicket {
    type Decided<'m> = Reserved<'m>;

    fn refuse_place(&mut self) {
        self.refuse_place();
    }

    fn bucket(&self) -> BucketId {
        self.bucket()
    }

    fn leader_reply(&self) -> Option<&PendingReply> {
        self.leader_reply()
    }

    fn retry(self, limiter: &Limiter, now_ns: u64, is_last: bool) -> Result<Reserved<'_>, Self> {
        match limiter.retry_reserve(now_ns, self, is_last) {
            ReserveAnswer::Decided(reserved) => Ok(reserved),
            ReserveAnswer::Deferred(again) => Err(again),
        }
    }

    fn abandon(self, limiter: &Limiter, now_ns: u64) {
        limiter.abandon_reserve(now_ns, self);
    }
}

impl Deferrable for TogetherTicket {
    type Decided<'m> = Vec<Decision<'m>>;

    fn refuse_place(&mut self) {
        self.refuse_place();
    }

    fn bucket(&self) -> BucketId {
        self.bucket()
    }

    fn leader_reply(&self) -> Option<&PendingReply> {
        self.leader_reply()
    }

    fn retry(
        self,
        limiter: &Limiter,
        now_ns: u64,
        is_last: bool,
    ) -> Result<Vec<Decision<'_>>, Self> {
        match limiter.retry_together(now_ns, self, is_last) {
            TogetherAnswer::Decided(decisions) => Ok(decisions),
            TogetherAnswer::Deferred(again) => Err(again),
        }
    }

    fn abandon(self, limiter: &Limiter, now_ns: u64) {
        limiter.abandon_together(now_ns, self);
    }
}

/// Cancels the check if it is dropped before the decision, so that nothing is spent.
struct TicketGuard<'m, T: Deferrable> {
    limiter: &'m Limiter,
    now_ns: fn() -> u64,
    ticket: Option<T>,
}

impl<'m, T: Deferrable> TicketGuard<'m, T> {
    fn leader_reply(&self) -> Option<&PendingReply> {
        self.ticket.as_ref()?.leader_reply()
    }

    /// Retries the check. Returns `None` and keeps the new ticket if it is deferred again.
    fn retry(&mut self, is_last: bool) -> Option<T::Decided<'m>> {
        let ticket = self.ticket.take().expect("an undecided check has a ticket");
        let retried = ticket.retry(self.limiter, (self.now_ns)(), is_last);
        retried.map_err(|again| self.ticket = Some(again)).ok()
    }
}

impl<T: Deferrable> Drop for TicketGuard<'_, T> {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket.take() {
            ticket.abandon(self.limiter, (self.now_ns)());
        }
    }
}
