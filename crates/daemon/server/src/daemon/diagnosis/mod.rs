//! Finds the rules that cannot work with the checks that the node really gets.

mod uncharged;
mod unforwarded;

use std::sync::Arc;
use std::time::Duration;

use self::uncharged::Uncharged;
use self::unforwarded::Unforwarded;
use super::LOG_TARGET;
use crate::host::shutdown::{Shutdown, ShutdownPhase};
use crate::node::Node;

const INTERVAL: Duration = Duration::from_secs(1);

/// Logs one warning for each such rule.
pub(super) async fn watch(node: Arc<Node>, mut shutdown: Shutdown) {
    let (mut uncharged, mut ticks) = (Uncharged::default(), tokio::time::interval(INTERVAL));
    let mut unforwarded = Unforwarded::default();
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = shutdown.reached(ShutdownPhase::Closing) => return,
        }
        let plan = node.limiter().plan();
        let counts = node.limiter().counts_of(&plan).rules;
        let gateways = node.counters().gateways();
        let has_settings = node.settings().needs_forwarded_requests();
        let now_ns = node.clock().now_ns();
        let mut warnings = uncharged.poll(now_ns, &plan, &counts);
        warnings.extend(unforwarded.poll_settings(now_ns, has_settings, gateways));
        warnings.extend(unforwarded.poll_reports(now_ns, gateways));
        warnings.extend(unforwarded.poll_rules(now_ns, &plan, &counts, gateways));
        for warning in warnings {
            tracing::warn!(target: LOG_TARGET, "{warning}");
        }
    }
}
