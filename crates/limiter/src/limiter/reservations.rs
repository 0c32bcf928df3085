//! The public calls for reservations.

use super::Limiter;
use crate::model::{
    Request, RequestError, ReservationCounts, ReservationId, ReserveOptions, Reserved, Settled,
    Settlement,
};
use crate::reservations::grant::{self, ReserveAnswer, ReserveTicket};
use crate::reservations::handle::LedgerHandle;
use crate::reservations::settle;

/// # Reservations
impl Limiter {
    /// Decides `requests` like one check. If it passes, its costs stay reserved until
    /// [`Limiter::settle_reservation`] or their expiry, and it has a slot in each concurrency limit.
    ///
    /// Several requests describe one call, as the descriptors of a gateway do. They get one decision
    /// and one id, and each is settled only in the unit of its first cost. This never waits, like [`Limiter::decide`].
    ///
    /// # Errors
    /// Fails without changing anything if a request or a minimum violates a bound.
    pub fn reserve(
        &self,
        now_ns: u64,
        requests: &[Request<'_>],
        options: &ReserveOptions<'_>,
    ) -> Result<Reserved<'_>, RequestError> {
        match self.check_reserve(now_ns, requests, options, false)? {
            ReserveAnswer::Decided(reserved) => Ok(reserved),
            ReserveAnswer::Deferred(_) => unreachable!("the reservation may not be deferred"),
        }
    }

    /// Like [`Limiter::reserve`], but may defer the reservation as [`Limiter::check`] does.
    ///
    /// # Errors
    /// See [`Limiter::reserve`].
    pub fn check_reserve(
        &self,
        now_ns: u64,
        requests: &[Request<'_>],
        options: &ReserveOptions<'_>,
        may_defer: bool,
    ) -> Result<ReserveAnswer<'_>, RequestError> {
        settle::expire(&self.state, now_ns);
        grant::check(&self.state, now_ns, requests, options, may_defer)
    }

    /// Like [`Limiter::retry`], for a deferred reservation.
    pub fn retry_reserve(
        &self,
        now_ns: u64,
        ticket: ReserveTicket,
        is_last: bool,
    ) -> ReserveAnswer<'_> {
        grant::retry(&self.state, now_ns, ticket, !is_last)
    }

    /// Cancels a deferred reservation without spending anything.
    pub fn abandon_reserve(&self, now_ns: u64, ticket: ReserveTicket) {
        grant::abandon(&self.state, now_ns, ticket);
    }

    /// Commits, releases or renews the reservation `id`, which any member may have granted.
    /// Repeating a call is safe.
    ///
    /// # Errors
    /// Fails without changing anything if a cost's unit is too long or named twice.
    pub fn settle_reservation(
        &self,
        now_ns: u64,
        id: ReservationId,
        settlement: &Settlement<'_>,
    ) -> Result<Settled, RequestError> {
        settle::settle(&self.state, now_ns, id, settlement)
    }

    /// Returns whether `name` is new, and remembers it like an ended reservation. Peers learn of it
    /// in the next sync round. This makes a debit safe to repeat.
    pub fn remember_once(&self, now_ns: u64, name: &[u8]) -> bool {
        settle::remember_once(&self.state, now_ns, name)
    }

    /// Bounds the open reservations that this limiter knows, and separately the ended ones. The
    /// default is [`DEFAULT_RESERVATIONS_MAX`](crate::DEFAULT_RESERVATIONS_MAX).
    pub fn set_reservations_max(&self, max: usize) {
        self.state.ledger.lock().counts.max = max as u64;
    }

    /// Returns the number of reservations, and their counters since startup.
    pub fn reservation_counts(&self) -> ReservationCounts {
        self.state.ledger.lock().read_counts()
    }

    /// Returns the handle that replicates, saves and loads the reservations.
    pub fn ledger(&self) -> LedgerHandle<'_> {
        LedgerHandle(&self.state)
    }
}
