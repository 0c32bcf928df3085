//! Describes how the limits, overrides and customers of two files differ.

use std::cmp::{Ordering, Reverse};
use std::collections::{HashMap, HashSet};
use std::time::Duration;

use compact::{CompactSort, SortedMap, SortedSet};
use limiter::internals::{Leeway, Rule, plans_of, unknown_variant};
use limiter::{CalendarSpan, CustomerPlan, CustomerTable, Plan, Quota, Window};

use super::configured;
use super::lists::{ListChange, Lists};
use super::loss::has_other_window;
use crate::ceiling::ClusterProfile;
use crate::display::{count, duration};
use crate::explain::{WorstCase, default_cluster};
use crate::file::Config;
use crate::fit::describe_settings;
use crate::table::cluster::ClusterConfig;
use crate::table::key_override::describe_override;
use crate::table::reservations::counts_units;
use crate::warnings::has_shares;
use crate::write::settings_of;

/// A limit or override that differs.
#[derive(Debug)]
pub struct LimitChange<'p> {
    /// Its label.
    pub name: &'p str,
    /// What happens to it.
    pub change: Change,
    /// What differs, for people.
    pub details: Vec<String>,
    /// What its lists gain and lose.
    pub lists: Vec<ListChange<'p>>,
}

/// What happens to a limit or override.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Only the new file has it.
    Appears,
    /// Only the old file has it.
    Vanishes,
    /// A burst or rate shrinks and nothing else may admit more, or it is no longer a shadow.
    Tightens,
    /// The opposite of [`Self::Tightens`].
    Loosens,
    /// It may do both, or does neither.
    Changes,
}

impl Change {
    /// The word for people and programs.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Appears => "appears",
            Self::Vanishes => "vanishes",
            Self::Tightens => "tightens",
            Self::Loosens => "loosens",
            Self::Changes => "changes",
        }
    }
}

pub(super) fn changes<'p>(old: &'p Plan, config: &'p Config) -> Vec<LimitChange<'p>> {
    let new = &config.plan;
    let alone = |rule: &'p Rule, change| LimitChange {
        name: rule.label(),
        change,
        details: vec![describe_override(rule.unlisted_quota())],
        lists: Vec::new(),
    };
    let by_id: HashMap<_, _> = configured(old).iter().map(|rule| (rule.id(), rule)).collect();
    let new_ids: HashSet<_> = new.rules().iter().map(Rule::id).collect();
    let gone = configured(old).iter().filter(|rule| !new_ids.contains(&rule.id()));
    let mut gone: SortedMap<_, _> = gone.map(|rule| (rule.name(), rule)).collect();
    let unnamed = gone.values().filter_map(|rule| Some((place_if_unnamed(old, rule)?, *rule)));
    let gone_unnamed: HashMap<_, _> = unnamed.collect();
    let mut changes = Vec::new();
    let mut previous_index = None;
    for after in configured(new) {
        let is_fitted = config.limit_settings[after.at().limit].fitted_hosts.is_some();
        let fitted = FittedCluster::of(config, after);
        let in_table = fitted.as_ref().and_then(|it| it.describe_table(after));
        let Some(before) = by_id.get(&after.id()).copied().or_else(|| gone.remove(after.name()))
        else {
            let mut change = alone(after, Change::Appears);
            let former = place_if_unnamed(new, after).and_then(|it| gone_unnamed.get(&it));
            let former = former.map(|rule| Lists::of_rule(old, rule)).unwrap_or_default();
            change.lists = former.changes_to(&Lists::of_rule(new, after));
            if is_fitted && counts_units(after.quota()) {
                let has_own = counts_units(after.unlisted_quota());
                change.details.extend(has_own.then(|| describe_settings(after.leeway())));
                change.details.extend(fitted.and_then(|it| it.describe(None, after)));
                change.details.extend(in_table);
            }
            let plans = named_plans(new, after).into_values();
            change.details.extend(plans.map(|it| describe_named_plan(after, &it)));
            changes.push(change);
            continue;
        };
        let mut found = Differences::default();
        found.compare_quotas(before, after);
        let has_new_quota = before.quota() != after.quota();
        found.compare_settings(&settings_of(old, before), &settings_of(new, after), has_new_quota);
        if let Some(fitted) = fitted {
            if has_new_quota || before.leeway() != after.leeway() {
                found.details.extend(fitted.describe(Some(before), after));
            }
            if in_table != fitted.describe_table(before) {
                found.details.extend(in_table);
            }
        }
        found.compare_path_fields(before, after);
        found.compare_customers(before, after);
        found.compare_named_plans((old, before), (new, after));
        found.compare_shadows(is_shadow(old, before), is_shadow(new, after));
        // Nobody waits for a shadow limit, and another id means fresh buckets.
        if is_shadow(new, after) || before.id() != after.id() {
            found.longest_wait = Duration::ZERO;
        }
        // The first of two equally specific overrides decides.
        let index = before.at().override_index;
        if index.is_some() && index < previous_index {
            found.details.push("it has moved behind another override".into());
        }
        previous_index = index;
        let lists = Lists::of_rule(old, before).changes_to(&Lists::of_rule(new, after));
        changes.extend(found.into_change(after.label(), lists));
    }
    changes.extend(gone.into_values().map(|rule| alone(rule, Change::Vanishes)));
    changes
}

/// An unnamed override is named after its lists. After an edit, only its place tells what it was.
fn place_if_unnamed<'p>(plan: &Plan, rule: &'p Rule) -> Option<(&'p str, usize)> {
    let index = rule.at().override_index?;
    let is_unnamed = plan.limits()[rule.at().limit].overrides()[index].name.is_none();
    is_unnamed.then(|| (rule.limit_name(), index))
}

/// The cluster for which `fit_limits` has chosen the overdrafts of a limit.
struct FittedCluster {
    cluster: ClusterConfig,
    profile: ClusterProfile,
}

impl FittedCluster {
    /// Returns `None` unless `rule` is fitted. With `count`, each member may use all units anyway.
    fn of(config: &Config, rule: &Rule) -> Option<Self> {
        let members = config.limit_settings[rule.at().limit].fitted_hosts?;
        if rule.counted_event().is_some() {
            return None;
        }
        let cluster = config.cluster.clone().unwrap_or_else(default_cluster);
        let sync_interval_ns = cluster.sync_interval_ns();
        let profile = ClusterProfile { members, sync_interval_ns, round_trip_us: None };
        Some(Self { cluster, profile })
    }

    fn worst_case(&self, leeway: Leeway, quota: &Quota) -> Option<WorstCase> {
        WorstCase::of(&self.cluster, &self.profile, leeway, quota)
    }

    /// The figure of `rlnode explain` for a rule with an overdraft, after that of its `former` version.
    fn describe(&self, former: Option<&Rule>, rule: &Rule) -> Option<String> {
        if rule.leeway().overdraft == 0 {
            return None;
        }
        let worst = self.worst_case(rule.leeway(), rule.unlisted_quota())?;
        let former = former.filter(|it| has_shares(it));
        let before = former.and_then(|it| self.worst_case(it.leeway(), it.unlisted_quota()));
        let before = before.filter(|it| *it != worst).map(|it| format!("{it} -> "));
        let nodes = self.profile.members;
        Some(format!("worst case on {nodes} nodes: {}{worst} at once", before.unwrap_or_default()))
    }

    /// The largest worst case of a plan or row with an overdraft, if it exceeds the rule's own.
    fn describe_table(&self, rule: &Rule) -> Option<String> {
        let plans = rule.customers()?.plans().iter();
        let with_worst = plans.filter_map(|plan| {
            let leeway = Some(rule.leeway_of_plan(plan)).filter(|it| it.overdraft > 0)?;
            Some((plan, self.worst_case(leeway, &plan.quota)?))
        });
        let (plan, worst) = with_worst.max_by_key(|(_, worst)| worst.units)?;
        let own = self.worst_case(rule.leeway(), rule.unlisted_quota());
        if own.is_some_and(|own| own.units >= worst.units) {
            return None;
        }
        let owner = match &plan.name {
            Some(name) => format!("the plan `{name}`"),
            None => format!("a row with its own quota ({})", describe_override(&plan.quota)),
        };
        Some(format!("worst case on {} nodes for {owner}: {worst} at once", self.profile.members))
    }
}

fn is_shadow(plan: &Plan, rule: &Rule) -> bool {
    plan.limits()[rule.at().limit].is_shadow()
}

/// The differences between two versions of a rule.
#[derive(Default)]
struct Differences {
    details: Vec<String>,
    /// How each new amount compares with the old one.
    trends: SortedSet<Ordering>,
    /// The largest [`wait_after_lowering`] of any quota.
    longest_wait: Duration,
}

impl Differences {
    fn note_quotas(&mut self, old: &Quota, new: &Quota) {
        self.trends.extend(trends(old, new));
        self.longest_wait = self.longest_wait.max(wait_after_lowering(old, new));
    }

    fn compare_quotas(&mut self, old: &Rule, new: &Rule) {
        let [old, new] = [old, new].map(Rule::unlisted_quota);
        let [before, after] = [old, new].map(describe_override);
        if before != after {
            self.details.push(format!("{before} -> {after}"));
            self.note_quotas(old, new);
        }
    }

    fn compare_settings(
        &mut self,
        old: &SortedMap<String, String>,
        new: &SortedMap<String, String>,
        has_new_quota: bool,
    ) {
        let names: SortedSet<_> = old.keys().chain(new.keys()).map(String::as_str).collect();
        for name in names.into_iter().filter(|name| !QUOTA_SETTINGS.contains(name)) {
            let [before, after] =
                [old, new].map(|it| it.get(name).map_or("default", String::as_str));
            if before == after {
                continue;
            }
            // The leeway shrinks with the rate, and a lower rate should still tighten.
            let follows_quota = has_new_quota && name == "overdraft";
            if name == "when_late" && has_new_quota {
                // A rule that admitted everything gains nothing by passing late.
                let counted = !old.contains_key("unlimited") && !new.contains_key("unlimited");
                let trend =
                    if after.contains("allow") { Ordering::Greater } else { Ordering::Less };
                self.trends.extend(counted.then_some(trend));
            } else if !NEUTRAL_SETTINGS.contains(&name) && !follows_quota {
                self.trends.extend(BOTH_WAYS);
            }
            let setting = name.trim_start_matches("count.");
            if HIDDEN_SETTINGS.contains(&setting) {
                self.details.push(format!("`{name}` differs"));
            } else if !LIST_SETTINGS.contains(&setting) {
                self.details.push(format!("`{name}`: {before} -> {after}"));
            }
        }
    }

    fn compare_path_fields(&mut self, old: &Rule, new: &Rule) {
        let [old, new] = [old, new].map(|it| SortedSet::from_iter(it.path_fields()));
        let changed = SortedSet::from_iter(old.difference(&new).chain(new.difference(&old)));
        for field in changed {
            let verb = if new.contains(field) { "now" } else { "no longer" };
            self.details.push(format!("the path {verb} fills `{}`", field.escape_debug()));
            self.trends.extend(BOTH_WAYS);
        }
    }

    fn compare_customers(&mut self, old: &Rule, new: &Rule) {
        let plan_of = |rule: &Rule, key: &[u8]| rule.customers()?.plan_index(key);
        let [old_keys, new_keys] =
            [old, new].map(|rule| rule.customers().into_iter().flat_map(|it| it.keys_after(b"")));
        let added = new_keys.filter(|key| plan_of(old, key).is_none());
        let mut sizes: SortedMap<_, usize> = SortedMap::new();
        for key in old_keys.chain(added) {
            *sizes.entry((plan_of(old, key), plan_of(new, key))).or_default() += 1;
        }
        let mut moves = Vec::new();
        for ((from, to), customers) in sizes {
            let (old_quota, before) = describe_plan(old, from);
            let (new_quota, after) = describe_plan(new, to);
            if before != after || old_quota != new_quota {
                self.note_quotas(old_quota, new_quota);
                moves.push((customers, format!("{before} -> {after}")));
            }
        }
        moves.compact_sort_by_key(|(customers, _)| Reverse(*customers));
        let others: usize = moves.iter().skip(PLAN_MOVES_MAX).map(|(customers, _)| customers).sum();
        moves.truncate(PLAN_MOVES_MAX);
        moves.extend((others > 0).then(|| (others, "other changes".into())));
        for (customers, text) in moves {
            self.details.push(format!("{}: {text}", count(customers, "customer")));
        }
    }

    /// A check that names a plan which the limit lacks gets the limit's own quota.
    fn compare_named_plans(&mut self, old: (&Plan, &Rule), new: (&Plan, &Rule)) {
        let sides = [old, new].map(|(plan, rule)| (rule, named_plans(plan, rule)));
        for name in SortedSet::from_iter(sides.iter().flat_map(|(_, plans)| plans.keys())) {
            let [(old_quota, before), (new_quota, after)] =
                sides.each_ref().map(|(rule, plans)| {
                    let quota = rule.unlisted_quota();
                    let lacking =
                        || (quota, format!("no such plan ({})", describe_override(quota)));
                    plans
                        .get(name)
                        .map_or_else(lacking, |it| (&it.quota, describe_named_plan(rule, it)))
                });
            if before != after {
                self.note_quotas(old_quota, new_quota);
                self.details.push(format!("{before} -> {after}"));
            }
        }
    }

    /// A shadow denies nobody, so this outweighs all other differences.
    fn compare_shadows(&mut self, old: bool, new: bool) {
        if old != new {
            self.trends = SortedSet::from([new.cmp(&old)]);
        }
    }

    fn into_change<'p>(
        mut self,
        name: &'p str,
        lists: Vec<ListChange<'p>>,
    ) -> Option<LimitChange<'p>> {
        let change = match BOTH_WAYS.map(|it| self.trends.contains(&it)) {
            [true, false] => Change::Tightens,
            [false, true] => Change::Loosens,
            _ => Change::Changes,
        };
        if !self.longest_wait.is_zero() {
            let wait = duration(self.longest_wait);
            self.details.push(format!("a key that has used the larger quota waits up to {wait}"));
        }
        let differs = !self.details.is_empty() || !lists.is_empty();
        differs.then_some(LimitChange { name, change, details: self.details, lists })
    }
}

/// The quota of the plan at `index` in the table of `rule`, and its description.
fn describe_plan(rule: &Rule, index: Option<usize>) -> (&Quota, String) {
    let Some((plans, index)) = rule.customers().map(CustomerTable::plans).zip(index) else {
        let quota = rule.unlisted_quota();
        return (quota, format!("no row ({})", describe_override(quota)));
    };
    (&plans[index].quota, describe_named_plan(rule, &plans[index]))
}

/// The plans that the checks of `rule` can name, by their names in lower case.
fn named_plans(plan: &Plan, rule: &Rule) -> SortedMap<Option<String>, CustomerPlan> {
    let plans =
        plans_of(&plan.limits()[rule.at().limit]).filter(|_| rule.at().override_index.is_none());
    plans.map(|it| (it.name.as_deref().map(str::to_lowercase), it)).collect()
}

fn describe_named_plan(rule: &Rule, plan: &CustomerPlan) -> String {
    let name = plan.name.as_ref().map_or_else(|| "own quota".into(), |it| format!("plan `{it}`"));
    let overdraft = match rule.leeway_of_plan(plan).overdraft {
        0 => String::new(),
        units => format!(", overdraft {units}"),
    };
    format!("{name} ({}{overdraft})", describe_override(&plan.quota))
}

/// How the burst and the rate of `new` compare with those of `old`.
fn trends(old: &Quota, new: &Quota) -> [Ordering; 2] {
    let has_slots = |quota: &Quota| matches!(quota, Quota::Concurrency { .. });
    // The rate that slots admit depends on how long the calls take.
    if has_slots(old) != has_slots(new) && old.algorithm().is_some() && new.algorithm().is_some() {
        return BOTH_WAYS;
    }
    let [old_burst, old_count, old_period] = amounts(old).map(u128::from);
    let [new_burst, new_count, new_period] = amounts(new).map(u128::from);
    [new_burst.cmp(&old_burst), (new_count * old_period).cmp(&(old_count * new_period))]
}

/// How long a key that has used all of `old` is denied under a smaller quota `new` of the same algorithm.
/// Another algorithm or window begins with a fresh quota.
fn wait_after_lowering(old: &Quota, new: &Quota) -> Duration {
    let ([used, ..], [capacity, count, period_ns]) = (amounts(old), amounts(new));
    if used <= capacity || old.algorithm() != new.algorithm() || has_other_window([old, new]) {
        return Duration::ZERO;
    }
    let period = Duration::from_nanos(period_ns);
    match new {
        // Its debt is at most one burst, and the next check needs a further unit.
        Quota::TokenBucket { .. } | Quota::LeakyBucket { .. } => {
            let units = (used - capacity).min(capacity) + 1;
            let ns = (u128::from(units) * u128::from(period_ns)).div_ceil(count.into());
            Duration::from_nanos(u64::try_from(ns).unwrap_or(u64::MAX))
        }
        // The usage of one window still has weight in the next.
        Quota::SlidingWindow { .. } => 2 * period,
        // A month or a year may have a day more than its usual length.
        Quota::FixedWindow { window: Window::Calendar(_), .. } if period_ns >= 30 * DAY_NS => {
            period + Duration::from_nanos(DAY_NS)
        }
        Quota::FixedWindow { .. } | Quota::SlidingLog { .. } => period,
        _ => Duration::ZERO,
    }
}

/// The burst, and the rate as a count and its period in nanoseconds.
#[deny(clippy::wildcard_enum_match_arm)]
fn amounts(quota: &Quota) -> [u64; 3] {
    match *quota {
        Quota::Deny => [0, 0, 1],
        Quota::Unlimited | Quota::Carried => [u64::MAX, u64::MAX, 1],
        Quota::Concurrency { limit, .. } => [limit, u64::MAX, 1],
        Quota::TokenBucket { rate, burst } | Quota::LeakyBucket { rate, burst, .. } => {
            [burst, rate.count, rate.period_ns]
        }
        Quota::SlidingWindow { limit, period_ns } | Quota::SlidingLog { limit, period_ns } => {
            [limit, limit, period_ns]
        }
        Quota::FixedWindow { limit, ref window } => match window {
            Window::Period(period_ns) => [limit, limit, *period_ns],
            Window::Calendar(calendar) => {
                let days = match calendar.span() {
                    CalendarSpan::Day => 1,
                    CalendarSpan::Week(_) => 7,
                    CalendarSpan::Month => 30,
                    CalendarSpan::Year => 365,
                    _ => unknown_variant(),
                };
                [limit, limit, days * DAY_NS]
            }
            _ => unknown_variant(),
        },
        _ => unknown_variant(),
    }
}

const BOTH_WAYS: [Ordering; 2] = [Ordering::Less, Ordering::Greater];
const DAY_NS: u64 = 86_400_000_000_000;
/// Each row of a table may have its own quota, so only the most common changes get a line.
const PLAN_MOVES_MAX: usize = 10;
/// The settings that the description of a quota shows already.
const QUOTA_SETTINGS: [&str; 6] = ["rate", "burst", "limit", "concurrency", "deny", "unlimited"];
/// The settings that leave the direction to the quotas. Any other can reverse it: a doubled rate is
/// tighter if all callers now share it.
const NEUTRAL_SETTINGS: [&str; 7] =
    ["name", "original_name", "algorithm", "time_zone", "week_start", "queue", "lease"];
/// The settings whose values may be keys.
const HIDDEN_SETTINGS: [&str; 2] = ["attributes", "original_name"];
/// The settings that [`Lists`] compares entry by entry.
const LIST_SETTINGS: [&str; 4] = ["keys", "ips", "match", "endpoint"];
