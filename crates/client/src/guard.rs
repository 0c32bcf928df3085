//! The async client's guard of an open reservation.

use std::time::Duration;

use limiter::{ReservationId, Settled};

use crate::reservation::{GuardState, OwnedSettlement};
use crate::{Client, SettleError};

/// An open reservation of a [`Client`]. Dropping it releases the reservation.
///
/// Dropping never blocks and works on any thread. It hands the release to the client's task, which
/// retries it. If the client's runtime has ended, the reservation expires instead.
///
/// If the fallback allowed the request, the guard has no id. Settling it then sends nothing, and
/// has the outcome [`Unknown`](crate::SettleOutcome::Unknown).
#[derive(Debug)]
#[must_use = "dropping the guard releases the reservation"]
pub struct ReservationGuard {
    client: Client,
    state: GuardState,
}

impl ReservationGuard {
    pub(crate) fn new(client: Client, state: GuardState) -> Self {
        Self { client, state }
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

    /// Charges the real `costs` by unit, like [`Client::commit`]. If the future is dropped, even
    /// before its first poll, the client's task sends the commit.
    ///
    /// # Errors
    /// See [`SettleError`]. The reservation then expires, unless the caller settles its id.
    pub fn commit(
        mut self,
        costs: &[(&[u8], u64)],
    ) -> impl Future<Output = Result<Settled, SettleError>> + use<> {
        let prepared = self.commit_on_drop(costs);
        async move {
            prepared?;
            self.settle().await
        }
    }

    /// Makes dropping the guard commit `costs` instead of releasing. Call it as a response streams,
    /// so that a cancelled call pays for what it has used.
    ///
    /// # Errors
    /// The costs are invalid. Dropping the guard then commits what was granted.
    pub fn commit_on_drop(&mut self, costs: &[(&[u8], u64)]) -> Result<(), SettleError> {
        self.state.commit_on_drop(costs)
    }

    /// Returns all units and frees the slots, like [`Client::release`]. If the future is dropped,
    /// the client's task sends the release.
    ///
    /// # Errors
    /// See [`SettleError`]. The reservation then expires, unless the caller settles its id.
    pub fn release(mut self) -> impl Future<Output = Result<Settled, SettleError>> {
        self.state.on_drop = Some(OwnedSettlement::Release);
        self.settle()
    }

    /// Keeps the reservation open for `ttl` from now, like [`Client::renew`].
    ///
    /// # Errors
    /// See [`SettleError`].
    pub async fn renew(&self, ttl: Option<Duration>) -> Result<Settled, SettleError> {
        match self.state.id {
            Some(id) => self.client.renew(id, ttl).await,
            None => Ok(GuardState::NOT_ISSUED),
        }
    }

    /// Leaves the reservation open, and returns its id. Any client of the cluster can settle it.
    pub fn detach(mut self) -> Option<ReservationId> {
        self.state.on_drop = None;
        self.state.id
    }

    /// Sends what a drop would send. It stays due until the call has ended.
    async fn settle(mut self) -> Result<Settled, SettleError> {
        let (Some(id), Some(due)) = (self.state.id, &self.state.on_drop) else {
            return Ok(GuardState::NOT_ISSUED);
        };
        let result = self.client.nodes().settle(id, &due.to_settlement()).await;
        self.state.on_drop = None;
        result
    }
}

impl Drop for ReservationGuard {
    fn drop(&mut self) {
        if let Some((id, settlement)) = self.state.take_due() {
            self.client.settlement_queue().push(id, settlement);
        }
    }
}
