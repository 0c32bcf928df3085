//! Calls that get no decision: Envoy may let their requests pass, so each is counted, and the log says why.

use std::sync::Arc;

use crate::door::{Door, Fault};
use crate::log::Throttle;
use crate::node::Node;

/// Where the connections of one socket report refusals.
#[derive(Clone)]
pub(super) struct Refusals {
    node: Arc<Node>,
    throttle: Arc<Throttle>,
}

impl Refusals {
    pub(super) fn new(node: Arc<Node>) -> Self {
        Self { node, throttle: Arc::default() }
    }

    /// Counts a refusal, and logs one a minute at most.
    pub(super) fn note(&self, fault: Fault, reason: &str) {
        self.node.counters().count_fault(Door::Envoy, fault);
        if let Some(held_back) = self.throttle.pass(self.node.clock().now_ns()) {
            tracing::warn!(
                door = Door::Envoy.as_str(),
                kind = fault.as_str(),
                reason,
                held_back,
                "a call was refused; Envoy lets its request pass unless `failure_mode_deny` is set"
            );
        }
    }
}
