//! The metrics of reservations.

use prometheus_client::encoding::DescriptorEncoder;
use serving::node::Node;

use super::{Encoded, counter_family, gauge, gauge_family};

pub(super) fn encode(encoder: &mut DescriptorEncoder<'_>, node: &Node) -> Encoded {
    let counts = node.limiter().reservation_counts();
    let states = [("open", counts.open), ("ended", counts.ended)];
    gauge_family(
        encoder,
        "rlnode_reservations",
        "Reservations of the whole cluster that this node knows, by state",
        states.map(|(state, count)| ([("state", state)], count)),
    )?;
    gauge(encoder, "rlnode_reservations_max", "Most reservations in each state", counts.max)?;
    let events = [
        ("granted", counts.granted),
        ("expired", counts.expired),
        ("adopted", counts.adopted),
        ("refused", counts.refused),
        ("dropped", counts.dropped),
        ("evicted", counts.evicted),
        ("unknown_unit", node.settlements().unknown_units()),
    ];
    counter_family(
        encoder,
        "rlnode_reservation_events",
        "Events of reservations on this node",
        events.map(|(event, count)| ([("event", event)], count)),
    )?;
    counter_family(
        encoder,
        "rlnode_settlements",
        "Commits, releases and renewals by outcome",
        node.settlements().iter().map(|(operation, outcome, count)| {
            ([("operation", operation), ("outcome", outcome.as_str())], count)
        }),
    )
}
