//! What `rlnode explain` says about exact limits and their voters.

use limiter::WhenIsolated;
use limiter::internals::unknown_variant;

use crate::syntax::error::quoted;
use crate::table::exact::ExactConfig;

/// Describes the voters, and their `leader` if a running node has named it.
pub(super) fn describe_voters(exact: &ExactConfig, leader: Option<&str>) -> String {
    let names: Vec<_> = exact.voters.iter().map(|name| quoted(name)).collect();
    let leads = leader.map_or_else(String::new, |name| format!(" Now {} leads.", quoted(name)));
    format!(
        "The voters {} decide the exact limits, as long as {} of them work.{leads}\n",
        names.join(", "),
        names.len() / 2 + 1
    )
}

/// The labelled lines of an exact limit that counts.
#[deny(clippy::wildcard_enum_match_arm)]
pub(super) fn describe_exact_limit(
    is_member: bool,
    when_isolated: WhenIsolated,
) -> Vec<(&'static str, String)> {
    let isolated = match when_isolated {
        WhenIsolated::Deny => "without a leader, denies everything",
        WhenIsolated::Allow => "without a leader, allows everything, which is not exact",
        WhenIsolated::Split => "without a leader, each node has its own part, which is not exact",
        _ => unknown_variant(),
    };
    let lines: &[_] = match is_member {
        false => &[("accuracy", "exact while this node runs; a crash loses usage")],
        true => &[
            (
                "accuracy",
                "exact: the leader of the voters decides each check, and none passes above the limit",
            ),
            (
                "costs",
                "a round trip to the leader and a commit to disk, unless the key is known to be exhausted",
            ),
            ("isolated", isolated),
        ],
    };
    lines.iter().map(|(label, words)| (*label, (*words).to_owned())).collect()
}
