//! Holds the slots of a request for as long as Envoy keeps its stream open.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use limiter::{Reservation, ReservationId, Settled, Settlement};

use super::ENVOY;
use crate::node::Node;

/// A renewal is due after this part of the time to live, as in the nginx module.
const RENEWALS_PER_TTL: u32 = 3;

/// Dropping it frees the slots, however the stream ends.
pub(super) struct HeldSlots {
    node: Arc<Node>,
    id: ReservationId,
    ttl: Duration,
}

impl HeldSlots {
    pub(super) fn new(node: &Arc<Node>, reservation: &Reservation) -> Self {
        let ttl = Duration::from_nanos(reservation.ttl.to_ns());
        Self { node: Arc::clone(node), id: reservation.id, ttl }
    }

    /// Renews `slots`, if there are any, until the future is dropped.
    pub(super) async fn renew(slots: Option<&Self>) -> Infallible {
        if let Some(slots) = slots {
            slots.renew_until_lost().await;
        }
        std::future::pending().await
    }

    async fn renew_until_lost(&self) {
        let mut ttl = self.ttl;
        while !ttl.is_zero() {
            tokio::time::sleep(ttl / RENEWALS_PER_TTL).await;
            if let Some(renewed) = self.settle(&Settlement::Renew(Some(2 * ttl))) {
                ttl = Duration::from_nanos(renewed.ttl.to_ns());
            }
        }
    }

    /// Returns `None` while the node is not ready.
    fn settle(&self, settlement: &Settlement<'_>) -> Option<Settled> {
        let now_ns = self.node.clock().now_ns();
        let settled = self.node.settle_reservation(now_ns, self.id, settlement, ENVOY);
        settled.ok().map(|(settled, _)| settled)
    }
}

impl Drop for HeldSlots {
    fn drop(&mut self) {
        self.settle(&Settlement::Release);
    }
}
