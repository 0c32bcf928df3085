//! The metric of the limits that may not apply. The status names them.

use prometheus_client::encoding::DescriptorEncoder;
use serving::node::Node;
use serving::node::findings::FindingKind;

use super::{Encoded, gauge_family};

pub(super) fn encode(encoder: &mut DescriptorEncoder<'_>, node: &Node) -> Encoded {
    let findings = node.findings();
    let count = |kind| findings.iter().filter(|it| it.kind == kind).count() as u64;
    let kinds = FindingKind::OF_CHECKS.map(|kind| (kind.name(), count(kind)));
    gauge_family(
        encoder,
        "rlnode_rule_notices",
        "Problems and notices about limits that this node may not apply, by kind",
        kinds.iter().map(|(name, count)| ([("kind", name.as_str())], *count)),
    )
}
