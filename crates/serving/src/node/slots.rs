//! What the node knows of the slots of forwarded requests: whether one is free, and how Envoy's
//! streams have ended. The daemon finds the concurrency limits that do not hold.

use std::sync::atomic::{AtomicBool, Ordering};

use compact::SortedMap;
use parking_lot::Mutex;
use wire::forwarded::RawRequest;

use super::Node;

/// The status names at most this many rules, so that a member's report fits in a reply.
const NAMED_MAX: usize = 8;

/// What Envoy has done with the streams of requests that have a slot. Without
/// `allow_mode_override` it ends each at once, which frees the slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamEnds {
    /// The streams on which it has sent a response.
    pub responses: u64,
    /// Those that it has ended at once, as it also does if the caller hangs up.
    pub cut_short: u64,
}

/// What the forwarded requests have done in concurrency limits.
#[derive(Debug, Default)]
pub(super) struct GatewaySlots {
    /// Some gateway has asked for a slot since the start.
    are_taken: AtomicBool,
    /// By the label of a rule. The daemon empties it each second.
    stream_ends: Mutex<SortedMap<String, StreamEnds>>,
    /// The labels of the rules that do not hold.
    lacking: Mutex<Vec<String>>,
}

impl GatewaySlots {
    pub(super) fn note_taken(&self) {
        if !self.are_taken.load(Ordering::Relaxed) {
            self.are_taken.store(true, Ordering::Relaxed);
        }
    }
}

impl Node {
    /// Whether `request` would be denied now for want of a slot. This counts nothing.
    pub(crate) fn lacks_slot(&self, request: &RawRequest<'_>) -> bool {
        if !self.has_given_slots() {
            return false;
        }
        let settings = self.settings();
        self.limiter().lacks_slot(self.clock().now_ns(), &settings.request.read(request))
    }

    /// Notes that Envoy has sent the response of a request with a slot in the rule `label`.
    pub fn note_stream_response(&self, label: String) {
        self.gateway_slots.stream_ends.lock().entry(label).or_default().responses += 1;
    }

    /// Notes that Envoy has ended the stream of such a request at once.
    pub fn note_stream_cut_short(&self, label: String) {
        self.gateway_slots.stream_ends.lock().entry(label).or_default().cut_short += 1;
    }

    /// Returns what has been noted since the last call.
    pub fn take_stream_ends(&self) -> SortedMap<String, StreamEnds> {
        std::mem::take(&mut *self.gateway_slots.stream_ends.lock())
    }

    /// The labels of the concurrency limits whose recent requests have held no slot.
    pub fn limits_without_slots(&self) -> Vec<String> {
        self.gateway_slots.lacking.lock().clone()
    }

    /// Names the limits on concurrency for which the gateways take no slots.
    pub fn set_limits_without_slots<'l>(&self, labels: impl Iterator<Item = &'l str>) {
        *self.gateway_slots.lacking.lock() = labels.take(NAMED_MAX).map(str::to_owned).collect();
    }

    /// Whether gateways take slots here, but get none now because too many reservations are open.
    pub fn lacks_room_for_slots(&self) -> bool {
        self.has_given_slots() && !self.limiter().has_room_for_slots()
    }

    /// Whether any gateway has asked for a slot since the start.
    fn has_given_slots(&self) -> bool {
        self.gateway_slots.are_taken.load(Ordering::Relaxed)
    }
}
