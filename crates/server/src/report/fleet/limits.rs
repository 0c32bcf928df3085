//! What each limit admits, and what it has lately done on the whole fleet.

use std::cmp::Reverse;

use compact::{CompactSort, SortedMap};
use config::show_rate;
use limiter::internals::{DEFAULT_UNIT, Top, unknown_variant};
use limiter::{CalendarSpan, Limit, Plan, Quota, Rate, Window};
use serde::{Deserialize, Serialize};

use super::skips::LimitSkips;

/// The recent checks of one limit and its overrides.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FleetLimit {
    /// The limit's name. The empty name has the denials that belong to no limit, such as bans.
    pub name: String,
    /// Whether it is now a shadow limit on the asked node. The counts may begin before a change of
    /// its mode.
    pub shadow: bool,
    /// Whether it is an exact limit on the asked node.
    pub exact: bool,
    /// What it admits without an override, in words. `None` means that the asked node lacks it.
    pub rate: Option<String>,
    /// Checks that it admitted or denied.
    pub checks: u64,
    /// Checks that it denied.
    pub denied: u64,
    /// Checks that lacked a value of its key.
    pub skipped: Option<u64>,
}

/// Lists the limits of `plan`, and any others that had checks. The most denials come first.
pub(super) fn list<'r>(
    plan: &Plan,
    recent: &Top,
    skips: impl Iterator<Item = &'r LimitSkips>,
) -> Vec<FleetLimit> {
    let mut rows = SortedMap::new();
    let own_rules = plan.rules().iter().filter(|it| it.at().override_index.is_none());
    for rule in own_rules.filter(|it| !it.is_carried()) {
        let limit = &plan.limits()[rule.at().limit];
        let row = row_of(&mut rows, limit.name());
        row.shadow = limit.is_shadow();
        row.rate = Some(describe_rate(limit));
    }
    for rule in plan.rules().iter().filter(|it| it.is_exact()) {
        row_of(&mut rows, rule.limit_name()).exact = true;
    }
    for rule in plan.rules().iter().filter(|it| it.is_per_node() && it.name() == it.limit_name()) {
        row_of(&mut rows, rule.name()).rate.iter_mut().for_each(|it| it.push_str(" per node"));
    }
    for (name, counts) in &recent.limits {
        let row = row_of(&mut rows, name);
        row.shadow = counts.is_shadow;
        row.checks = counts.checks.total;
        row.denied = counts.denials.total;
    }
    for skips in skips {
        let row = row_of(&mut rows, &skips.name);
        row.skipped = row.skipped.map(|sum| sum.saturating_add(skips.recent));
    }
    let mut rows = Vec::from_iter(rows.into_values());
    rows.compact_sort_by_key(|it| Reverse((it.denied, it.checks, it.skipped)));
    rows
}

fn row_of<'r>(rows: &'r mut SortedMap<String, FleetLimit>, name: &str) -> &'r mut FleetLimit {
    let new = || FleetLimit { name: name.to_owned(), skipped: Some(0), ..FleetLimit::default() };
    rows.entry(name.to_owned()).or_insert_with(new)
}

#[deny(clippy::wildcard_enum_match_arm)]
fn describe_rate(limit: &Limit) -> String {
    let rate = match limit.quota() {
        Quota::Deny => "deny".to_owned(),
        Quota::Unlimited => "unlimited".to_owned(),
        Quota::Carried => "set per request".to_owned(),
        Quota::Concurrency { limit, .. } => format!("{limit} at a time"),
        Quota::TokenBucket { rate, .. } | Quota::LeakyBucket { rate, .. } => show_rate(*rate),
        Quota::SlidingWindow { limit, period_ns } | Quota::SlidingLog { limit, period_ns } => {
            show_rate(Rate { count: *limit, period_ns: *period_ns })
        }
        Quota::FixedWindow { limit, window } => match window {
            Window::Period(ns) => show_rate(Rate { count: *limit, period_ns: *ns }),
            Window::Calendar(calendar) => match calendar.span() {
                CalendarSpan::Day => format!("{limit}/day"),
                CalendarSpan::Week(_) => format!("{limit}/week"),
                CalendarSpan::Month => format!("{limit}/month"),
                CalendarSpan::Year => format!("{limit}/year"),
                _ => unknown_variant(),
            },
            _ => unknown_variant(),
        },
        _ => unknown_variant(),
    };
    if limit.unit() == DEFAULT_UNIT { rate } else { format!("{rate} ({})", limit.unit()) }
}
