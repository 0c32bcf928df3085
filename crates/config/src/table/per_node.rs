//! Reads `per_node`, and refuses the settings that only a limit of all nodes has.

use crate::syntax::error::Problems;
use crate::syntax::section::ConfigSection;

/// Each of these settings, and why a limit of one node has no use for it.
const CONFLICTS: &[(&str, &str)] = &[
    ("overdraft", "never waits for its peers"),
    ("when_late", "never waits for its peers"),
    ("when_isolated", "stays as it is in a partition"),
    ("share", "is never divided among clusters"),
];

/// Returns whether the limit has `per_node = true`.
pub(super) fn read_per_node(section: &mut ConfigSection<'_, '_>, problems: &mut Problems) -> bool {
    let Some(flag) = section.take_bool("per_node", problems).filter(|it| *it.get_ref()) else {
        return false;
    };
    for (setting, why) in CONFLICTS {
        if let Some(other) = section.name_span(setting) {
            let message = format!(
                "a limit that each node keeps for itself {why}; drop `{setting}` or `per_node`"
            );
            problems.add_pair(&other, &flag.span(), message);
        }
    }
    true
}
