//! Finds a limit that no key can exceed, because a lower one denies first.

use compact::SortedMap;
use limiter::internals::{CountedEvent, DEFAULT_UNIT};
use limiter::{Missing, Quota, Rate, Window};

use super::{Budget, LintedLimit, Policy, about};
use crate::syntax::error::quoted;

pub(super) fn warnings(policy: &Policy<'_>) -> Vec<String> {
    let mut by_key: SortedMap<_, Vec<&LintedLimit<'_>>> = SortedMap::new();
    for it in policy.limits.iter().filter(|it| !it.has_table && counts_only_admitted(it)) {
        let key = (it.limit.key(), it.rule.ipv4_prefix(), it.limit.ipv6_prefix());
        by_key.entry(key).or_default().push(it);
    }
    let budget = Budget::new();
    let mut warnings = Vec::new();
    for tiers in by_key.values() {
        for higher in tiers.iter().filter(|it| !it.has_counting_override() && !denies_outright(it))
        {
            let mut others = tiers.iter().take_while(|_| budget.affords(1));
            let lower = others.find(|lower| starves(lower, higher, &budget));
            warnings.extend(lower.map(|lower| describe(lower, higher)));
        }
    }
    warnings
}

/// One large debit or response can exceed two limits at once, and refusals need no admission.
fn counts_only_admitted(it: &LintedLimit<'_>) -> bool {
    it.limit.unit() == DEFAULT_UNIT
        || matches!(it.rule.counted_event(), Some(CountedEvent::Response { by_bytes: false, .. }))
}

/// Such a limit has a purpose even if nobody exceeds it.
fn denies_outright(it: &LintedLimit<'_>) -> bool {
    it.limit.missing() == Missing::Deny
        || it.overrides.iter().any(|(rule, _)| *rule.quota() == Quota::Deny)
}

fn starves(lower: &LintedLimit<'_>, higher: &LintedLimit<'_>, budget: &Budget) -> bool {
    // An exact limit still bounds what a cluster admits above another.
    let is_backstop = higher.rule.is_exact() && !lower.rule.is_exact();
    // The nodes together can exceed a limit that is larger than that of each.
    let adds_up = lower.rule.is_per_node() && !higher.rule.is_per_node();
    !lower.limit.is_shadow()
        && !is_backstop
        && !adds_up
        && stays_below(lower.rule.quota(), higher.rule.quota())
        && lower.rule.counted_event() == higher.rule.counted_event()
        && lower.conditions.covers(&higher.conditions, budget)
        && lower.overrides.iter().all(|(rule, bypass)| {
            *rule.quota() == Quota::Deny
                || bypass.excludes(&higher.conditions, budget)
                || higher.overrides.iter().any(|(_, exempt)| exempt.covers(bypass, budget))
        })
}

fn describe(lower: &LintedLimit<'_>, higher: &LintedLimit<'_>) -> String {
    let name = lower.limit.name();
    // A lockout ends the refusals that could count.
    let alternative = if higher.rule.is_exact() || lower.rule.lockout().is_some() {
        "drop it".to_owned()
    } else {
        format!("write `count = {{ refusals = \"{name}\" }}` in it, to count only those denials")
    };
    let fault = format!(
        "is never exceeded: {} denies first, and a denied request counts in no limit; lower it, or \
         {alternative}",
        quoted(name)
    );
    about(higher.rule, &fault)
}

/// Whether the units that `lower` admits always leave one in `higher`.
pub(super) fn stays_below(lower: &Quota, higher: &Quota) -> bool {
    if let (Some((low, window)), Some((high, other_window))) = (window_of(lower), window_of(higher))
        && lower.algorithm() == higher.algorithm()
        && window == other_window
    {
        return low < high;
    }
    let Some((burst, rate)) = envelope(lower) else { return false };
    let refill_in =
        |ns: u64| (u128::from(rate.count) * u128::from(ns)).div_ceil(rate.period_ns.into());
    let fits = |limit: u64, ns: u64| u128::from(burst) + refill_in(ns) < limit.into();
    match *higher {
        Quota::TokenBucket { rate, burst: room }
        | Quota::LeakyBucket { rate, burst: room, queue: false } => {
            burst < room && refill_in(rate.period_ns) <= rate.count.into()
        }
        Quota::SlidingLog { limit, period_ns }
        | Quota::FixedWindow { limit, window: Window::Period(period_ns) } => fits(limit, period_ns),
        Quota::SlidingWindow { limit, period_ns } => fits(limit, period_ns.saturating_mul(2)),
        // A queue paces and a calendar window meters, even if nobody exceeds them.
        _ => false,
    }
}

fn window_of(quota: &Quota) -> Option<(u64, Window)> {
    match *quota {
        Quota::FixedWindow { limit, ref window } => Some((limit, window.clone())),
        Quota::SlidingWindow { limit, period_ns } | Quota::SlidingLog { limit, period_ns } => {
            Some((limit, Window::Period(period_ns)))
        }
        _ => None,
    }
}

/// The burst and the rate of a token bucket that admits all that `quota` does.
fn envelope(quota: &Quota) -> Option<(u64, Rate)> {
    match *quota {
        Quota::TokenBucket { rate, burst } | Quota::LeakyBucket { rate, burst, .. } => {
            Some((burst, rate))
        }
        Quota::SlidingLog { limit, period_ns } => Some((limit, Rate { count: limit, period_ns })),
        Quota::SlidingWindow { limit, period_ns }
        | Quota::FixedWindow { limit, window: Window::Period(period_ns) } => {
            Some((limit.saturating_mul(2), Rate { count: limit, period_ns }))
        }
        _ => None,
    }
}
