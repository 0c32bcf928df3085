//! Holds the slots of a request for as long as Envoy keeps its stream open.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use limiter::{Reservation, ReservationId, Settled, Settlement};

use super::ENVOY;
use crate::node::Node;

/// A renewal is due after this part of the time to live, as in the nginx module.
const RENEWALS_PER_TTL: u32 = 3;
/// A stream that lasts longer has waited for the application, until its caller gave up.
const AT_ONCE_NS: u64 = 100_000_000;

/// Dropping it frees the slots, however the stream ends.
pub(super) struct HeldSlots {
    node: Arc<Node>,
    id: ReservationId,
    ttl: Duration,
    taken_ns: u64,
    /// The label of a rule with a slot, until the response has come.
    unanswered_limit: Option<String>,
}

impl HeldSlots {
    pub(super) fn new(node: &Arc<Node>, reservation: &Reservation, limit: Option<&str>) -> Self {
        let ttl = Duration::from_nanos(reservation.ttl.to_ns());
        Self {
            node: Arc::clone(node),
            id: reservation.id,
            ttl,
            taken_ns: node.clock().now_ns(),
            unanswered_limit: limit.map(str::to_owned),
        }
    }

    pub(super) fn note_response(&mut self) {
        if let Some(label) = self.unanswered_limit.take() {
            self.node.note_stream_response(label);
        }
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
        if let Some(label) = self.unanswered_limit.take()
            && self.node.clock().now_ns().saturating_sub(self.taken_ns) < AT_ONCE_NS
        {
            self.node.note_stream_cut_short(label);
        }
    }
}
