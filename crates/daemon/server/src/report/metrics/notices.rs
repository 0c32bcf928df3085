//! The metric of the rules that cannot work. The status names them.

use prometheus_client::encoding::DescriptorEncoder;
use serving::node::Node;
use serving::node::findings::FindingKind;

use super::{Encoded, gauge_family};
use crate::report::fleet::FleetNotice;

pub(super) fn encode(encoder: &mut DescriptorEncoder<'_>, node: &Node) -> Encoded {
    let notices = FleetNotice::of_rules(node);
    let count = |kind| notices.iter().filter(|it| it.kind.as_deref() == Some(kind)).count() as u64;
    gauge_family(
        encoder,
        "rlnode_rule_notices",
        "Notices about rules that cannot work with this node's checks, by kind",
        FindingKind::ALL.into_iter().map(|it| ([("kind", it.as_str())], count(it.as_str()))),
    )
}
