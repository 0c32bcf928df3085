//! Warnings about a valid file, which the node, `validate` and `explain` all show.
//!
//! They cover limits that a cluster enforces poorly, paths that no gateway request can match, and
//! patterns that mean something else in other tools.

use std::borrow::Cow;
use std::time::Duration;

use limiter::internals::{Leeway, Rule, endpoint_elsewhere, unknown_variant};
use limiter::{Plan, Quota, Selector, WhenIsolated, Window};
use wire::path::{Paths, normal_pattern};

use crate::ceiling::ClusterProfile;
use crate::descriptor::DescriptorMappings;
use crate::display;
use crate::fit::{debtor_of, overdraft_warnings};
use crate::syntax::error::{WARNINGS_MAX, proposed, quoted};
use crate::syntax::value::{show_rate, show_time};
use crate::table::cluster::ClusterConfig;
use crate::table::count::counted_selector;
use crate::table::limits::LimitSettings;
use crate::wait::DEFAULT_MAX_WAIT;

/// A link between regions is rarely repaired sooner.
const FORGET_AFTER_MIN: Duration = Duration::from_mins(10);

/// Warns about limits that `cluster` enforces poorly, provided that the file gives its size.
pub(crate) fn for_limits(plan: &Plan, cluster: &ClusterConfig) -> Vec<String> {
    let Some(members) = cluster.expected_members() else { return Vec::new() };
    let sync_interval_ns = cluster.sync_interval_ns();
    let profile = ClusterProfile { members, sync_interval_ns, round_trip_us: None };
    let all = plan.rules().iter().filter(|rule| has_shares(rule)).flat_map(|rule| {
        let across =
            for_rule_across_regions(rule.label(), rule.quota(), rule.leeway(), cluster, members);
        for_rule(rule.label(), rule.quota(), &profile).into_iter().chain(across)
    });
    truncate(all.collect())
}

/// Whether the members divide the units of `rule`. With `count`, each may use all that are left.
pub(crate) fn has_shares(rule: &Rule) -> bool {
    !rule.is_exact() && !rule.is_per_node() && rule.counted_event().is_none()
}

/// Warns about overdrafts that cost too much. `members` is `None` unless the file gives it.
pub(crate) fn for_overdrafts(
    plan: &Plan,
    settings: &[LimitSettings],
    members: Option<usize>,
) -> Vec<String> {
    let rules = plan.rules().iter().filter(|rule| rule.overdraft().is_some() && has_shares(rule));
    let all = rules.flat_map(|rule| {
        let LimitSettings { customers, may_be_fitted, .. } = &settings[rule.at().limit];
        let table = customers.as_ref().filter(|_| rule.at().override_index.is_none());
        let limit = &plan.limits()[rule.at().limit];
        let is_limit = rule.at().override_index.is_none();
        let named = Vec::from_iter(limiter::internals::plans_of(limit).filter(|_| is_limit));
        let debtor = debtor_of(limit);
        let plans = table.map_or(&named[..], |it| it.plans());
        Vec::from_iter(overdraft_warnings(rule, plans, members, debtor, *may_be_fitted))
    });
    truncate(all.collect())
}

/// Warns if a cluster across regions forgets a missing region too soon.
pub(crate) fn for_regions(plan: &Plan, cluster: &ClusterConfig) -> Option<String> {
    forget_after_warning(cluster.member.forget_after, plan).filter(|_| cluster.spans_regions)
}

/// Warns about the paths in `plan` and `envoy`.
pub(crate) fn for_paths(paths: Paths, plan: &Plan, envoy: &DescriptorMappings) -> Vec<String> {
    let limit_warnings = plan.rules().iter().filter_map(|rule| {
        let (at, limit) = (rule.at(), plan.limits().get(rule.at().limit)?);
        let selector = match at.override_index {
            Some(index) => &limit.overrides()[index].selector,
            None => limit.selector(),
        };
        for_endpoint(paths, rule.label(), selector)
            .or_else(|| for_endpoint(paths, rule.label(), counted_selector(rule)?))
    });
    let entries = envoy.iter().flat_map(|mapping| &mapping.descriptor);
    let entry_warnings = entries.filter_map(|(name, values)| {
        let (sent, normal) = (values.text()?, values.normal_path()?);
        (paths == Paths::Normal).then(|| {
            format!(
                "the `descriptor` of an `[[envoy]]` has {}, which matches no call: paths of a \
                 gateway are in normal form; write {}",
                quoted(&format!("{name}={sent}")),
                proposed(&format!("{name}={normal}"))
            )
        })
    });
    truncate(limit_warnings.chain(entry_warnings).collect())
}

/// Warns of the first endpoint of the rule `name` that means something else in other tools, or
/// cannot match a normalised path.
pub(crate) fn for_endpoint(paths: Paths, name: &str, selector: &Selector) -> Option<String> {
    // A rule that has both spellings matches the requests of gateways and of applications.
    let has_normal_twin = |endpoint: &str| {
        let normal = normal_pattern(endpoint);
        *normal != *endpoint.as_bytes() && selector.endpoints().any(|it| *it.as_bytes() == *normal)
    };
    let mut endpoints = selector.endpoints().filter(|endpoint| !has_normal_twin(endpoint));
    endpoints.find_map(|endpoint| for_pattern(paths, name, endpoint))
}

fn for_pattern(paths: Paths, name: &str, endpoint: &str) -> Option<String> {
    let normal = match paths {
        Paths::Normal => normal_pattern(endpoint),
        Paths::AsSent => Cow::Borrowed(endpoint.as_bytes()),
    };
    let normal = String::from_utf8_lossy(&normal);
    let (name, named) = (quoted(name), quoted(endpoint));
    let widening = describe_widening(endpoint, &normal);
    if let Some(there) = endpoint_elsewhere(&normal) {
        return Some(format!(
            "the limit {name} has the endpoint {named}, which matches something else here than \
             in other tools; write {} for what it matches there{widening}",
            proposed(&there)
        ));
    }
    (normal != endpoint).then(|| {
        format!(
            "the limit {name} has the endpoint {named}, which matches no request of a gateway: \
             their paths are in normal form; write {}, unless an application sends exactly this \
             endpoint{widening}",
            proposed(&normal)
        )
    })
}

/// The end of a warning, if the `normal` form has lost a condition of `endpoint`.
fn describe_widening(endpoint: &str, normal: &str) -> String {
    let has_lost = |mark: &str| endpoint.contains(mark) && !normal.contains(mark);
    let mut text = String::new();
    if has_lost("://") {
        text += "; that matches on every host, so add a `match` for `host`";
    }
    if has_lost("?") {
        text += "; that matches with every query, so name the parameter in `[request.attributes]`, \
                 and add a `match` for it";
    }
    text
}

fn truncate(mut warnings: Vec<String>) -> Vec<String> {
    let more = warnings.len().saturating_sub(WARNINGS_MAX);
    if more > 0 {
        warnings.truncate(WARNINGS_MAX);
        warnings.push(format!("{more} more warnings: `rlnode explain` has them with each limit"));
    }
    warnings
}

/// Warns if the rule `name` refills too quickly for this cluster.
pub(crate) fn for_rule(name: &str, quota: &Quota, profile: &ClusterProfile) -> Option<String> {
    let Capacity { units, full_ns, .. } = Capacity::of(quota).filter(|_| profile.members > 1)?;
    for_fast_refill(&quoted(name), quota, units, full_ns?, profile)
}

/// Warns if the rule `name` is so small that many of its checks must wait for another region.
pub(crate) fn for_rule_across_regions(
    name: &str,
    quota: &Quota,
    leeway: Leeway,
    cluster: &ClusterConfig,
    members: usize,
) -> Option<String> {
    let Capacity { word, units, .. } = Capacity::of(quota)?;
    let twice = 2 * members as u64;
    let asks_peers = leeway.overdraft == 0;
    (cluster.spans_regions && asks_peers && units < twice).then(|| {
        format!(
            "the limit {} has a {word} of {units}, below {twice}, twice the {members} members: \
             many of its checks wait for the farthest region, and are denied for `share` if their \
             caller waits only the fixed {}; let its callers opt in to the longer wait, or raise \
             `{word}` to {twice} or more",
            quoted(name),
            display::duration(DEFAULT_MAX_WAIT),
        )
    })
}

/// The units that a quota can admit at once.
pub(crate) struct Capacity {
    /// The name of the setting that gives `units`.
    pub(crate) word: &'static str,
    pub(crate) units: u64,
    /// The time to refill completely, as numerator and denominator. `None` means a calendar window,
    /// whose length varies but is many hours, or slots, which return when their calls end.
    full_ns: Option<(u128, u128)>,
}

impl Capacity {
    /// Returns `None` if the quota has no fixed capacity.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub(crate) fn of(quota: &Quota) -> Option<Self> {
        let (word, units, full_ns) = match *quota {
            Quota::Deny | Quota::Unlimited | Quota::Carried => return None,
            Quota::TokenBucket { rate, burst } | Quota::LeakyBucket { rate, burst, .. } => {
                let full_ns = u128::from(rate.period_ns) * u128::from(burst);
                ("burst", burst, Some((full_ns, u128::from(rate.count))))
            }
            Quota::FixedWindow { limit, ref window } => match window {
                Window::Period(ns) => ("limit", limit, Some((u128::from(*ns), 1))),
                Window::Calendar(_) => ("limit", limit, None),
                _ => unknown_variant(),
            },
            Quota::Concurrency { limit, .. } => ("concurrency", limit, None),
            Quota::SlidingWindow { limit, period_ns } | Quota::SlidingLog { limit, period_ns } => {
                ("limit", limit, Some((u128::from(period_ns), 1)))
            }
            _ => unknown_variant(),
        };
        Some(Self { word, units, full_ns })
    }
}

/// Warns if a quota of `units` refills completely within one sync interval.
fn for_fast_refill(
    name: &str,
    quota: &Quota,
    units: u64,
    (full_ns, divisor): (u128, u128),
    profile: &ClusterProfile,
) -> Option<String> {
    let interval_ns = u128::from(profile.sync_interval_ns);
    if full_ns >= divisor.saturating_mul(interval_ns) {
        return None;
    }
    let full = show_time(full_ns, divisor);
    let interval = show_time(interval_ns, 1);
    Some(match *quota {
        Quota::TokenBucket { rate, .. } | Quota::LeakyBucket { rate, .. } => {
            let refilled = u128::from(rate.count) * interval_ns;
            format!(
                "the limit {name} fills its burst of {units} in {full}, faster than members sync \
                 (`sync_interval` {interval}): a member's unused share expires before its peers \
                 can use it, and a part of {} stays unused; raise `burst` to {}, or lower \
                 `sync_interval`",
                show_rate(rate),
                refilled.div_ceil(u128::from(rate.period_ns)),
            )
        }
        _ => format!(
            "the limit {name} has a period of {full}, shorter than a sync round (`sync_interval` \
             {interval}): a member's unused share expires before its peers can use it, and a part \
             of {units} per {full} stays unused; raise the period and the count in proportion, or \
             lower `sync_interval`"
        ),
    })
}

/// Returns a warning if a cluster across regions would soon forget a region that still admits.
pub fn forget_after_warning(forget_after: Duration, plan: &Plan) -> Option<String> {
    let admits_isolated = plan.rules().iter().any(|rule| {
        let limit = plan.limits().get(rule.at().limit);
        rule.quota().algorithm().is_some()
            && has_shares(rule)
            && limit.is_some_and(|limit| limit.when_isolated() == WhenIsolated::Split)
    });
    (admits_isolated && forget_after < FORGET_AFTER_MIN).then(|| {
        format!(
            "the cluster spans regions, and `forget_after` is only {}: a region that is cut off \
             for longer keeps its part of each limit while the others use the whole; write \
             `forget_after = \"1h\"`, or `when_isolated = \"deny\"` in the limits",
            display::duration(forget_after)
        )
    })
}

#[cfg(test)]
mod tests {
    use limiter::{Limit, Rate, Unmatched};

    use super::*;
    use crate::tests::cluster;

    const FIVE: ClusterProfile =
        ClusterProfile { members: 5, sync_interval_ns: 200_000_000, round_trip_us: None };

    fn bucket(burst: u64, per_s: u64) -> Quota {
        Quota::TokenBucket { rate: Rate { count: per_s, period_ns: 1_000_000_000 }, burst }
    }

    fn warnings(burst: u64, per_s: u64) -> Option<String> {
        for_rule("a", &bucket(burst, per_s), &FIVE)
    }

    #[test]
    fn warns_of_a_burst_that_refills_within_a_sync_interval() {
        assert_eq!(warnings(200, 1_000), None);
        let quick = warnings(50, 1_000).expect("one");
        assert_eq!(
            quick,
            "the limit `a` fills its burst of 50 in 50 ms, faster than members sync \
             (`sync_interval` 200 ms): a member's unused share expires before its peers can use \
             it, and a part of 1000/s stays unused; raise `burst` to 200, or lower \
             `sync_interval`"
        );
        assert_eq!(for_rule("a", &bucket(4, 1_000), &ClusterProfile { members: 1, ..FIVE }), None);
    }

    #[test]
    fn windows_and_logs_are_warned_of_by_their_limit_and_their_time() {
        let warnings = |quota: &Quota| for_rule("a", quota, &FIVE);
        let (s, ms) = (1_000_000_000, 1_000_000);
        let log = |limit, period_ns| Quota::SlidingLog { limit, period_ns };
        assert_eq!(warnings(&log(10, s)), None);
        let window = |ns| Quota::FixedWindow { limit: 50, window: Window::Period(ns) };
        for quota in [window(199 * ms), Quota::SlidingWindow { limit: 50, period_ns: 199 * ms }] {
            let quick = warnings(&quota).expect("one");
            assert_eq!(
                quick,
                "the limit `a` has a period of 199 ms, shorter than a sync round \
                 (`sync_interval` 200 ms): a member's unused share expires before its peers can \
                 use it, and a part of 50 per 199 ms stays unused; raise the period and the count \
                 in proportion, or lower `sync_interval`"
            );
        }
        assert_eq!(warnings(&window(200 * ms)), None);
        let leaky =
            Quota::LeakyBucket { rate: Rate { count: 1_000, period_ns: s }, burst: 9, queue: true };
        assert_eq!(warnings(&leaky), warnings(&bucket(9, 1_000)));
        let calendar = limiter::Calendar::new(limiter::CalendarSpan::Day, "UTC").expect("a zone");
        let day = |limit| Quota::FixedWindow { limit, window: Window::Calendar(calendar.clone()) };
        assert_eq!(warnings(&day(9)), None);
    }

    fn endpoint_warning(paths: Paths, endpoint: &str) -> Option<String> {
        let selector = Selector::default().with_endpoints([endpoint]);
        for_endpoint(paths, "a", &selector)
    }

    #[test]
    fn warns_of_patterns_that_other_tools_read_differently() {
        assert_eq!(
            endpoint_warning(Paths::Normal, "/files/{path...}").expect("a warning"),
            "the limit `a` has the endpoint `/files/{path...}`, which matches something else \
             here than in other tools; write `/files/*` for what it matches there"
        );
        for (endpoint, there) in [
            ("ANY /users", "`/users`"),
            ("ALL /users//{id}", "`/users/{id}`"),
            ("GET /api/.*", "`GET /api/*`"),
            ("/users/.+?x=1", "`/users/*`"),
        ] {
            let warning = endpoint_warning(Paths::Normal, endpoint).unwrap_or_default();
            assert!(warning.contains(&format!("; write {there} for")), "{endpoint}: {warning}");
        }
        assert!(endpoint_warning(Paths::AsSent, "ANY /users").is_some());
    }

    #[test]
    fn a_name_in_braces_may_be_any_text() {
        for endpoint in ["/users/{größe}", "/users/{user|id}", "/users/{id:[0-9]+}", "/users/{id?}"]
        {
            assert_eq!(endpoint_warning(Paths::Normal, endpoint), None, "{endpoint}");
        }
        let warning = endpoint_warning(Paths::Normal, "/café/{größe}").unwrap_or_default();
        assert!(warning.contains("write `/caf%C3%A9/{größe}`"), "{warning}");
    }

    #[test]
    fn warnings_beyond_the_bound_are_counted() {
        let limit = |n| Limit::new(format!("l{n}"), bucket(1, 1_000));
        let limits = (0..30).map(limit).collect();
        let plan = Plan::compile(limits, Unmatched::Allow).expect("valid limits");
        let warnings = for_limits(&plan, &cluster(Some(3)));
        assert_eq!(warnings.len(), WARNINGS_MAX + 1);
        assert!(warnings[WARNINGS_MAX].starts_with("10 more warnings"), "{warnings:?}");
        assert!(for_limits(&plan, &cluster(None)).is_empty());
    }
}
