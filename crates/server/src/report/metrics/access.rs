//! The metrics of the callers, and of the certificate that they see.

use prometheus_client::encoding::DescriptorEncoder;
use serving::node::Node;

use super::{Encoded, counter_family, gauge};

pub(super) fn encode(encoder: &mut DescriptorEncoder<'_>, node: &Node) -> Encoded {
    let expiry = node.access().certificate_expiry();
    gauge(
        encoder,
        "rlnode_listener_certificate_end_time_seconds",
        "Unix time at which the certificate of the listeners expires, or 0 without one",
        expiry.map_or(0, |it| it.unix_s.max(1).unsigned_abs()),
    )?;
    gauge(
        encoder,
        "rlnode_listener_certificate_due_time_seconds",
        "Unix time by which the certificate of the listeners should be renewed, or 0 without one",
        expiry.map_or(0, |it| it.due_s.max(1).unsigned_abs()),
    )?;
    counter_family(
        encoder,
        "rlnode_caller_requests",
        "Requests over TCP that need a right, answered or refused, by caller",
        node.requests_by_caller().iter().map(|(name, count)| ([("caller", &**name)], *count)),
    )
}
