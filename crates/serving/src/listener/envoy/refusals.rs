//! Counts and logs calls that get no decision, because Envoy may let their requests pass.

use std::sync::Arc;

use crate::host::log::Throttle;
use crate::node::Node;
use crate::node::labels::{ListenerFault, ListenerKind};

const LOG_TARGET: &str = "rlnode::endpoint::envoy::refusals";

/// The reporter that all connections of one socket share.
#[derive(Clone)]
pub(super) struct RefusalReporter {
    node: Arc<Node>,
    throttle: Arc<Throttle>,
}

impl RefusalReporter {
    pub(super) fn new(node: Arc<Node>) -> Self {
        Self { node, throttle: Arc::default() }
    }

    /// Counts a refusal, and logs at most one per minute.
    pub(super) fn report(&self, fault: ListenerFault, reason: &str) {
        self.node.counters().count_fault(ListenerKind::Envoy, fault);
        if let Some(held_back) = self.throttle.pass(self.node.clock().now_ns()) {
            tracing::warn!(
                target: LOG_TARGET,
                door = ListenerKind::Envoy.as_str(),
                kind = fault.as_str(),
                reason,
                held_back,
                "a call was refused; Envoy lets its request pass unless its filter fails closed"
            );
        }
    }
}
