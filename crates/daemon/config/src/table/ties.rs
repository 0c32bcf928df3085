//! Overrides that are equally specific and list the same network.
//!
//! That is an error if the network is written in both. But nobody controls what two downloaded lists
//! have in common, so for a network from a file, the earlier override decides.

use std::collections::HashMap;

use limiter::{Network, NetworkTie, Override};

use super::limits::ParsedLimit;
use super::network_lines::NetworkLines;
use crate::syntax::error::{BoundedWarnings, quoted};
use crate::syntax::list::ListEntry;

/// Where the `ips` of one override come from.
pub(super) struct OverrideNetworks {
    lines: NetworkLines,
    /// Whether the list begins with the same written entry twice. [`crate::write_limits`] can name no
    /// file, and so marks the later override of a tie in this way, which changes nothing else.
    is_marked_as_tied: bool,
}

impl OverrideNetworks {
    pub(super) fn of(entries: &[ListEntry<Network>]) -> Self {
        let is_marked_as_tied = match entries {
            [one, other, ..] => {
                one.value == other.value && one.line.is_none() && other.line.is_none()
            }
            _ => false,
        };
        Self { lines: NetworkLines::of(entries), is_marked_as_tied }
    }
}

/// Whether the earlier override may decide `tie` in the limit `parsed`. If so, that gets a warning.
pub(crate) fn accepts_tie(
    tie: NetworkTie,
    parsed: &ParsedLimit<'_>,
    warnings: &mut BoundedWarnings,
) -> bool {
    let networks = &parsed.override_networks;
    let is_from_file = |index: usize| networks[index].lines.find(tie.network).is_some();
    let is_accepted = is_from_file(tie.earlier)
        || is_from_file(tie.later)
        || networks[tie.later].is_marked_as_tied;
    if is_accepted {
        warnings.add(|| describe(tie, &parsed.limit.name, networks));
    }
    is_accepted
}

fn describe(tie: NetworkTie, name: &str, networks: &[OverrideNetworks]) -> String {
    let [earlier, later] =
        [tie.earlier, tie.later].map(|index| match networks[index].lines.find(tie.network) {
            Some(line) => format!("override {} ({line})", index + 1),
            None => format!("override {}", index + 1),
        });
    format!(
        "the limit {} has `{}` in {earlier} and in {later}, and neither is more specific; the \
         earlier one decides, so swap them if you prefer the other",
        quoted(name),
        tie.network
    )
}

/// Names an unnamed override after its position, if a file gives it the same conditions as an earlier
/// one. Both would otherwise derive the same name, which is an error.
pub(super) fn name_twins(overrides: &mut [Override], networks: &[OverrideNetworks]) {
    let mut first_indices = HashMap::new();
    for (index, Override { name, selector, .. }) in overrides.iter_mut().enumerate() {
        if name.is_some() || selector.networks().next().is_none() {
            continue;
        }
        let mut keys = selector.keys.clone();
        keys.sort_unstable();
        let conditions = (&selector.endpoint, &selector.attributes, keys);
        let first = *first_indices.entry(conditions).or_insert(index);
        let has_file = !networks[first].lines.is_empty() || !networks[index].lines.is_empty();
        if first != index && has_file {
            *name = Some(format!("~{}", index + 1));
        }
    }
}
