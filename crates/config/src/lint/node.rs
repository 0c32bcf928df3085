//! Finds a key with `{node}`, which is the node's name in paths and addresses, but not there.

use super::{LintedLimit, Policy, about};

const FAULT: &str = "has `{node}` in its key, which is an attribute that callers must send, and not \
                     the node's name; for a limit that each node keeps for itself, write \
                     `per_node = true`, and `key = \"*\"` if all callers share it";

pub(super) fn warnings(policy: &Policy<'_>) -> Vec<String> {
    if policy.source("node").is_some() {
        return Vec::new();
    }
    let names_node = |it: &&LintedLimit<'_>| it.key_fields.contains("node");
    policy.limits.iter().filter(names_node).map(|it| about(it.rule, FAULT)).collect()
}
