//! The blocking client's guard of an open reservation.

use std::time::Duration;

use limiter::{ReservationId, Settled};

use super::Client;
use crate::SettleError;
use crate::reservation::{GuardState, OwnedSettlement};

/// An open reservation of a blocking [`Client`], which it borrows. Dropping it releases the
/// reservation, and blocks as long as [`Client::release`] does.
///
/// If the fallback allowed the request, the guard has no id. Settling it then sends nothing, and
/// has the outcome [`Unknown`](crate::SettleOutcome::Unknown).
#[derive(Debug)]
#[must_use = "dropping the guard releases the reservation"]
pub struct BlockingReservationGuard<'c> {
    client: &'c mut Client,
    state: GuardState,
}

impl<'c> BlockingReservationGuard<'c> {
    pub(super) fn new(client: &'c mut Client, state: GuardState) -> Self {
        Self { client, state }
    }

    /// Lends the client for other calls while the reservation is open.
    pub fn client(&mut self) -> &mut Client {
        self.client
    }

    /// Returns the id, or `None` if the fallback allowed the request.
    pub fn id(&self) -> Option<ReservationId> {
        self.state.id
    }

    /// Returns the time to live that the node granted. `None` as for the id.
    pub fn ttl(&self) -> Option<Duration> {
        self.state.ttl
    }

    /// Returns the granted units for each of the request's costs, in their order. The fallback
    /// grants the whole estimate.
    pub fn granted(&self) -> &[u64] {
        &self.state.granted
    }

    /// Charges the real `costs` by unit, like [`Client::commit`].
    ///
    /// # Errors
    /// See [`SettleError`]. The reservation then expires, unless the caller settles its id.
    pub fn commit(mut self, costs: &[(&[u8], u64)]) -> Result<Settled, SettleError> {
        self.commit_on_drop(costs)?;
        self.settle()
    }

    /// Makes dropping the guard commit `costs` instead of releasing. Call it as a response streams,
    /// so that a failed call pays for what it has used.
    ///
    /// # Errors
    /// The costs are invalid. Dropping the guard then commits what was granted.
    pub fn commit_on_drop(&mut self, costs: &[(&[u8], u64)]) -> Result<(), SettleError> {
        self.state.commit_on_drop(costs)
    }

    /// Returns all units and frees the slots, like [`Client::release`].
    ///
    /// # Errors
    /// See [`SettleError`]. The reservation then expires, unless the caller settles its id.
    pub fn release(mut self) -> Result<Settled, SettleError> {
        self.state.on_drop = Some(OwnedSettlement::Release);
        self.settle()
    }

    /// Keeps the reservation open for `ttl` from now, like [`Client::renew`].
    ///
    /// # Errors
    /// See [`SettleError`].
    pub fn renew(&mut self, ttl: Option<Duration>) -> Result<Settled, SettleError> {
        self.state.id.map_or(Ok(GuardState::NOT_ISSUED), |id| self.client.renew(id, ttl))
    }

    /// Leaves the reservation open, and returns its id. Any client of the cluster can settle it.
    pub fn detach(mut self) -> Option<ReservationId> {
        self.state.on_drop = None;
        self.state.id
    }

    fn settle(&mut self) -> Result<Settled, SettleError> {
        let Some((id, due)) = self.state.take_due() else { return Ok(GuardState::NOT_ISSUED) };
        self.client.settle(id, &due.to_settlement())
    }
}

impl Drop for BlockingReservationGuard<'_> {
    fn drop(&mut self) {
        if self.settle().is_err() {
            self.client.lost_settlements += 1;
        }
    }
}
