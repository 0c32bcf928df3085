//! A member's calls for reservations.

use std::time::Duration;

use limiter::internals::{ReserveAnswer, ReserveTicket};
use limiter::{
    Request, RequestError, ReservationId, ReserveOptions, Reserved, Settled, Settlement,
};

use super::{CheckError, Member};

/// # Reservations
impl Member {
    /// Reserves the costs of `request` and a slot in each concurrency limit. It waits like
    /// [`Member::acquire`]. See [`limiter::Limiter::reserve`].
    ///
    /// # Errors
    /// See [`CheckError`].
    pub async fn reserve(
        &self,
        request: &Request<'_>,
        options: &ReserveOptions<'_>,
        max_wait: Duration,
    ) -> Result<Reserved<'_>, CheckError> {
        self.started()?;
        let (now_ns, requests) = ((self.0.shared.clock.now_ns)(), std::slice::from_ref(request));
        let answer = self.check_reserve(now_ns, requests, options, self.may_defer(max_wait));
        match answer.map_err(CheckError::Request)? {
            ReserveAnswer::Decided(reserved) => Ok(reserved),
            ReserveAnswer::Deferred(ticket) => Ok(self.await_reserve(ticket, max_wait).await),
        }
    }

    /// Like [`Member::check`], for a reservation. See [`limiter::Limiter::check_reserve`].
    ///
    /// # Errors
    /// Fails without changing anything if a request violates a bound.
    #[doc(hidden)]
    pub fn check_reserve(
        &self,
        now_ns: u64,
        requests: &[Request<'_>],
        options: &ReserveOptions<'_>,
        may_defer: bool,
    ) -> Result<ReserveAnswer<'_>, RequestError> {
        let answer = self.limiter().check_reserve(now_ns, requests, options, may_defer);
        self.0.shared.wake_if_wanted();
        answer
    }

    /// Like [`Member::await_decision`], for a deferred reservation.
    #[doc(hidden)]
    pub fn await_reserve(
        &self,
        ticket: ReserveTicket,
        max_wait: Duration,
    ) -> impl Future<Output = Reserved<'_>> + Send {
        self.0.deferrals.await_decision(&self.0.shared, ticket, max_wait)
    }

    /// Commits, releases or renews a reservation that any member has granted. It never waits, and
    /// repeating it is safe.
    ///
    /// # Errors
    /// See [`CheckError`].
    pub fn settle_reservation(
        &self,
        id: ReservationId,
        settlement: &Settlement<'_>,
    ) -> Result<Settled, CheckError> {
        self.started()?;
        let now_ns = (self.0.shared.clock.now_ns)();
        self.settle_reservation_at(now_ns, id, settlement).map_err(CheckError::Request)
    }

    /// Like [`Member::settle_reservation`], at `now_ns` and also while the node is starting.
    ///
    /// # Errors
    /// Fails without changing anything if a cost is invalid.
    #[doc(hidden)]
    pub fn settle_reservation_at(
        &self,
        now_ns: u64,
        id: ReservationId,
        settlement: &Settlement<'_>,
    ) -> Result<Settled, RequestError> {
        let settled = self.limiter().settle_reservation(now_ns, id, settlement);
        self.0.shared.wake_if_wanted();
        settled
    }
}
