//! The metrics of the tables of customers, and of keys near or over their limit. No row has a series.

use limiter::Plan;
use prometheus_client::encoding::DescriptorEncoder;

use super::{Encoded, counter_family, gauge_family};
use crate::report::customers::CustomersStatus;

pub(super) fn encode(encoder: &mut DescriptorEncoder<'_>, plan: &Plan) -> Encoded {
    counter_family(
        encoder,
        "rlnode_near_limit",
        "Checks that passed and left their key above 80 % of its capacity, by limit",
        plan.rules().iter().map(|rule| ([("limit", rule.label())], rule.near_limit_count())),
    )?;
    counter_family(
        encoder,
        "rlnode_lockouts",
        "Blocks that this node has started, by limit",
        plan.blocks_started().map(|(name, blocks)| ([("limit", name)], blocks)),
    )?;
    let tables = CustomersStatus::of(plan);
    gauge_family(
        encoder,
        "rlnode_customers",
        "Customers in the active table, by limit",
        tables.iter().map(|it| ([("limit", &*it.limit_name)], it.rows)),
    )?;
    gauge_family(
        encoder,
        "rlnode_customers_info",
        "Digest of a limit's active table, equal on members with the same customers and plans",
        tables.iter().map(|it| ([("limit", &*it.limit_name), ("digest", &*it.digest)], 1)),
    )
}
