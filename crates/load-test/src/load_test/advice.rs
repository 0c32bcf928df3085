//! Says what to change when a figure exceeds its threshold. The likeliest cause comes first.

use limiter::{Quota, WhenIsolated, WhenLate};

use super::figures::RuleFigures;
use super::limits::TestedRule;
use super::recording::{Recording, TestedCluster};
use super::traffic::scaled;
use crate::clock::NS_PER_S;
use crate::exact::{capacity, refill_rate};

/// A burst should outlast this many round trips, which is as long as a deferred check may wait.
const BURST_ROUND_TRIPS: u64 = 4;
/// `when_late` can cost a burst on each member, so it suits only a burst that refills in this time.
const LATE_REFILL_NS_MAX: u64 = 60 * NS_PER_S;

pub(super) const ON_STALLS: &str = "lower --rate, or use a machine with more idle CPUs";
pub(super) const ON_LASTING_OVERSHOOT: &str = "nodes did not count all usage of their peers; look \
                                               for lag and for full memory in `rlnode status`";
pub(super) const ON_MISSED_BLOCKS: &str =
    "blocks did not start or spread; look for full memory and for lag in `rlnode status`";
pub(super) const ON_NEEDLESS_BLOCKS: &str = "keys within the limit were blocked; look for lag in \
                                             `rlnode status`, and raise the burst or drop `lockout`";

pub(super) fn on_overshoot(recording: &Recording, rule: TestedRule<'_>) -> &'static str {
    let (limit, was_split) = (rule.limit, was_split(recording));
    if !recording.cluster.is_one_cluster {
        "each node counts alone; join them in one cluster"
    } else if rule.rule.is_per_node() {
        "a node has lost its own usage; look for restarts and for full memory in `rlnode status`"
    } else if rule.rule.is_exact() && limit.when_isolated() != WhenIsolated::Deny {
        "without a leader this limit is not exact; drop `when_isolated`, which then denies"
    } else if rule.rule.is_exact() {
        "an exact limit broke; look in `rlnode status` for a new group, and at the voters' clocks"
    } else if limit.is_shadow() {
        "no check waits for a shadow limit; test a copy of the file without `shadow`"
    } else if rule.is_queue() {
        "each node gives out turns before it hears of its peers'; ask one node, or set `exact = true`"
    } else if was_split && limit.when_isolated() == WhenIsolated::Allow {
        "an isolated node admits everything; set `when_isolated = \"split\"`"
    } else if was_split || recording.cluster.has_outages() {
        "a node that fails takes its latest usage with it; lower the burst or `sync_interval`"
    } else if recording.cluster.slow_members() > 0 {
        "a skipped member can spend its share again; lower the burst, or set `wait_for_late_peers`"
    } else if rule.leeway().when_late == WhenLate::Allow {
        "each node may admit a burst while its peers are late; drop `when_late`, or lower `overdraft`"
    } else if rule.leeway().overdraft > 0 {
        "each node admits its overdraft before the peers know; lower `overdraft` or `sync_interval`"
    } else {
        "usage reaches the peers late; look for lag in `rlnode status`, or lower `sync_interval`"
    }
}

pub(super) fn on_latency(rule: TestedRule<'_>) -> String {
    let cause = "checks near the limit wait for the peers";
    with_overdraft(rule, cause, "raise the burst, or shorten --max-wait")
}

pub(super) fn on_denials(
    recording: &Recording,
    rule: TestedRule<'_>,
    figures: &RuleFigures,
) -> String {
    let TestedCluster { members, wait_needed_ms, round_trip_us, .. } = &recording.cluster;
    let reason = figures.honest_denied_by_reason.iter().max_by_key(|(_, count)| **count);
    let wait_ms = recording.max_wait_us.map(|us| u64::from(us) / 1000);
    let trips_ns = round_trip_us.unwrap_or_default().saturating_mul(BURST_ROUND_TRIPS * 1_000);
    let refilled =
        refill_rate(rule.quota()).map_or(0, |it| scaled(it.count, trips_ns, it.period_ns));
    let advice = match (reason.map_or("", |(reason, _)| reason), *wait_needed_ms) {
        ("full", _) => "the nodes are full; raise `max` or `reservations` in [memory]",
        ("banned" | "deny", _) => "a ban covers the test's callers; see `rlnode key bans`",
        ("isolated", _) if rule.rule.is_exact() => "the voters had no leader; read `rlnode status`",
        ("share", _) if rule.rule.is_exact() => {
            "the leader answered too late; give the voters faster disks or shorter links, or let the callers wait longer"
        }
        ("isolated", _) => "an isolated node denies everything; set `when_isolated = \"split\"`",
        _ if was_split(recording) => {
            "nodes were missing peers, and then each has only its part of the limit; if that was \
             no planned fault, read `rlnode status` and raise `failure_timeout`"
        }
        ("share", None) => "these nodes cannot wait as long as a check needs; upgrade them",
        ("share", _) if recording.cluster.slow_members() > 0 => {
            let remedy = "let nodes skip it, for which the rest must be a majority, \
                          `wait_for_late_peers` must be off, and the callers must wait long enough";
            return with_overdraft(rule, "checks may have waited for a slow member", remedy);
        }
        ("share", Some(needed_ms)) if wait_ms.is_some_and(|ms| ms < needed_ms) => {
            let cause = format!("a check needs up to {needed_ms} ms for the peers");
            return with_overdraft(rule, &cause, "let callers wait");
        }
        _ if capacity(rule.quota()) < refilled => {
            return format!(
                "the burst refills faster than the peers can answer; raise it to about {refilled}"
            );
        }
        ("limit", _) if rule.rule.has_slots() => {
            "a freed slot reaches the peers with the next sync round; raise `concurrency`, or \
             lower `sync_interval`"
        }
        ("limit", _) => {
            "other callers used these buckets, or usage arrived late; look for lag in \
             `rlnode status`"
        }
        _ if capacity(rule.quota()) < members.len() as u64 => {
            let cause = "the burst is below the number of members, so checks must ask the peers";
            return with_overdraft(rule, cause, "raise the burst, or let the callers wait longer");
        }
        _ => {
            let remedy = "give the nodes more CPU, or let the callers wait longer";
            return with_overdraft(rule, "the peers answered too late", remedy);
        }
    };
    advice.into()
}

/// Advises on checks that depend on the peers: first an overdraft, if `rule` can have one or a
/// larger one, and then the other `remedy`.
fn with_overdraft(rule: TestedRule<'_>, cause: &str, remedy: &str) -> String {
    let leeway = rule.leeway();
    let burst = capacity(rule.quota());
    let refills_soon = match rule.quota() {
        Quota::TokenBucket { rate, .. } | Quota::LeakyBucket { rate, .. } => {
            scaled(rate.count, LATE_REFILL_NS_MAX, rate.period_ns) >= burst
        }
        _ => false,
    };
    let may_allow = refills_soon && rule.rule.lockout().is_none();
    let first = match u64::from(leeway.overdraft) {
        _ if rule.rule.is_exact() || rule.rule.has_slots() => "",
        // Either setting would let one caller put all visitors in debt.
        _ if config::is_shared_key(rule.limit.key()) => "",
        0 if rule.repays_debt() => "set an `overdraft`, such as 8, or 1 for logins; or else ",
        0 => "set an `overdraft`, and make it a token bucket if its count is small; or else ",
        units if units >= burst => "",
        _ if may_allow && leeway.when_late == WhenLate::Deny => {
            "raise `overdraft`, or set `when_late = \"allow\"` unless it guards logins; or else "
        }
        _ => "raise `overdraft`; or else ",
    };
    format!("{cause}; {first}{remedy}")
}

fn was_split(recording: &Recording) -> bool {
    recording.checks.iter().filter_map(|it| it.answer.as_ref()).any(|it| it.is_split)
}
