//! Finds the limits whose overshoot a run has not tested.
//!
//! A threshold tests a cluster only if nodes that share nothing would exceed it under the same
//! load. Otherwise the overshoot could not have failed, and so its passing shows nothing.

use super::figures::RuleFigures;
use super::limits::TestedRule;
use super::promise::Promise;
use super::recording::Recording;
use super::text::figure;
use super::verdict::{RuleVerdict, Thresholds};
use crate::exact::capacity;

const UNREACHED: &str = "no key reached this limit; remove stricter limits on the same key from a \
                         copy of the file, or raise --rate or --duration";
const ONE_NODE: &str = "only one member got load, so unconnected nodes would pass too; name all \
                        members in --nodes, or run a part on each host with --start";
const SHADOW: &str = "the overshoot of a shadow limit has no threshold; test a copy of the file \
                      without `shadow`, or set --max-overshoot";

/// Says why the run cannot show that `rule` holds, and what to do. `threshold` is the one that
/// applies to its overshoot.
pub(super) fn why_not_shown(
    recording: &Recording,
    rule: TestedRule<'_>,
    figures: &RuleFigures,
    threshold: Option<f64>,
    own: &Thresholds,
) -> Option<String> {
    // A rule that admits all or nothing needs no peer.
    if capacity(rule.quota()) == 0 {
        return None;
    }
    if figures.keys_above.keys == 0 {
        return Some(UNREACHED.into());
    }
    if recording.cluster.members.len() < 2 || rule.rule.is_per_node() {
        return None;
    }
    let Some(baseline) = figures.unconnected_overshoot else { return Some(ONE_NODE.into()) };
    let Some(threshold) = threshold else { return Some(SHADOW.into()) };
    if baseline > threshold {
        return None;
    }
    let why = why_lenient(recording, rule, baseline, own);
    Some(format!("unconnected nodes would meet the overshoot's threshold too, because {why}"))
}

/// The cause of a threshold that is not below `baseline`, and the remedy.
fn why_lenient(
    recording: &Recording,
    rule: TestedRule<'_>,
    baseline: f64,
    own: &Thresholds,
) -> String {
    // An attack gets a whole burst from each further node.
    let further_nodes = recording.cluster.loaded.len() - 1;
    if 2.0 * baseline < capacity(rule.quota()) as f64 * further_nodes as f64 {
        return "no key flooded all nodes, or slow answers hid that; raise --duration, or run \
                without --trace"
            .into();
    }
    let bound = format!(
        "set --max-overshoot to the excess that you accept, below {}",
        figure(baseline.ceil())
    );
    if own.overshoot.is_some() {
        return format!("you have set it so high; {bound}");
    }
    if recording.cluster.is_disturbed() {
        return format!("it allows for faults and --throttle; also run without them, or {bound}");
    }
    match Promise::of_fleet(recording, rule) {
        Some(Promise { price: 1.., setting, .. }) => {
            format!(
                "it includes the overshoot that `{setting}` allows; do without that, or {bound}"
            )
        }
        _ => format!("an attack can gain that much; {bound}"),
    }
}

/// Says so if no limit that counts has held or failed, because none was tested.
pub(super) fn nothing_shown(limits: &[RuleVerdict], own: &Thresholds) -> Option<String> {
    let counting: Vec<_> = limits.iter().filter(|it| it.burst > 0).collect();
    if counting.is_empty() || limits.iter().any(|it| !it.exceeded.is_empty()) {
        return None;
    }
    if counting.iter().all(|it| it.is_unreached()) {
        let problem = "no key reached a limit, so no overshoot was tested; remove stricter limits \
                       on the same key from a copy of the file, or raise --rate or --duration";
        return Some(problem.into());
    }
    // Pipelines rely on the exit code to say whether the figures are within their own bounds.
    if own.overshoot.is_some() || counting.iter().any(|it| it.not_shown.is_none()) {
        return None;
    }
    let problem = "no figure is above its threshold, but unconnected nodes would meet the \
                   overshoot's threshold too; each limit's line `not shown` says what to do";
    Some(problem.into())
}
