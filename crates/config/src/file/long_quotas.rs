//! Refuses the overrides that would lose a customer's usage of a day or more in an ordinary edit.
//!
//! An override counts in buckets of its own. A key that enters one starts afresh, and so do all keys of an unnamed
//! one when its conditions change. A row or a plan keeps the key's bucket.

use limiter::internals::Rule;
use limiter::{CustomerPlan, CustomerTable, Limit, Override, Plan, Quota, Selector, Unmatched};

use crate::display::toml_string;
use crate::syntax::error::Problems;
use crate::syntax::secrets::hide_keys;
use crate::table::limits::ParsedLimit;
use crate::write::inline_quota;

/// The shortest day of a time zone.
pub const DAY_NS_MIN: u64 = 23 * 3_600_000_000_000;
const CARRY_OVER: &str = "the upgrade steps of 0.10.0 carry its usage over";

/// Reports each such override of `plan`, which was compiled from `limits`.
pub(super) fn check(plan: &Plan, limits: &[ParsedLimit<'_>], problems: &mut Problems) {
    let rules = plan.rules().chunk_by(|a, b| a.at().limit == b.at().limit);
    for (read, rules) in limits.iter().zip(rules) {
        if rules[0].has_slots() || rules[0].refill_ns() < DAY_NS_MIN {
            continue;
        }
        let tiers = Tiers::of(&read.limit);
        for (index, over) in read.limit.overrides().iter().enumerate() {
            if matches!(over.quota, Quota::Deny | Quota::Unlimited) {
                continue;
            }
            // A region's part of the quota is not what the file must say.
            let written = read.undivided_quotas.get(index + 1).unwrap_or(&over.quota);
            let refusal = match tiers {
                Some(tiers) if tiers.can_say(&read.limit, over) => {
                    Some(tiers.refusal(read, index, written))
                }
                _ => lacking_name(over, &rules[index + 1]),
            };
            if let Some(message) = refusal {
                problems.add(&read.override_spans[index], message);
            }
        }
    }
}

fn lacking_name(over: &Override, rule: &Rule) -> Option<String> {
    if over.name.is_some() {
        return None;
    }
    let derived = rule.name().split_once('/').expect("an override's name has its limit's").1;
    let name = rule.original_name().unwrap_or(derived);
    // The error of a failed start reaches the log, and the name has the values of the conditions.
    let is_secret = !over.selector.keys().is_empty() || hide_keys("", name) != name;
    let original_name = if is_secret {
        "the `original_name` that `rlnode diff --show-keys` then prints".to_owned()
    } else {
        format!("`original_name = {}`", toml_string(name))
    };
    Some(format!(
        "this override counts for a day or more, and would lose that usage when its conditions \
         change; give it a `name`, and keep its usage with {original_name}"
    ))
}

/// What all overrides of a limit select by. Beside an override of another kind, a row or a plan would rank otherwise.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Tiers<'l> {
    Keys,
    Attribute(&'l str),
}

impl<'l> Tiers<'l> {
    fn of(limit: &'l Limit) -> Option<Self> {
        let mut each = limit.overrides().iter().map(|it| Self::of_selector(&it.selector));
        let first = each.next()??;
        each.all(|it| it == Some(first)).then_some(first)
    }

    fn of_selector(selector: &'l Selector) -> Option<Self> {
        if selector.has_only_keys() {
            return Some(Self::Keys);
        }
        let pair @ (name, _) = selector.exact_attributes().next()?;
        let alone = Selector::default().with_attributes([pair.clone()]);
        (*selector == alone).then_some(Self::Attribute(name))
    }

    /// Whether a row or a plan of `limit` can give the quota of `over` to the same requests.
    fn can_say(self, limit: &Limit, over: &Override) -> bool {
        let plan = CustomerPlan::new(None, over.quota.clone());
        let Self::Attribute(name) = self else {
            // The plan that a check names would outrank the row.
            return limit.plan_attribute().is_none()
                && CustomerTable::builder(limit).is_ok()
                && plan.validate(limit).is_ok();
        };
        let planned =
            limit.clone().with_overrides([]).with_named_plans(name, [(value_of(over), plan.quota)]);
        limit.plan_attribute().is_none_or(|it| it == name)
            && Plan::compile(vec![planned], Unmatched::Allow).is_ok()
    }

    /// The error for the override at `index` of the limit, whose `quota` it repeats as a plan.
    fn refusal(self, read: &ParsedLimit<'_>, index: usize, quota: &Quota) -> String {
        let (over, quota) = (&read.limit.overrides()[index], inline_quota(quota, &read.limit));
        let plan = |name: &str| format!("{{ name = {}, {quota} }}", toml_string(name));
        let replacement = match self {
            Self::Attribute(name) => format!(
                "write `plan_attribute = {}` and `plan = [{}]` in the limit instead",
                toml_string(name),
                plan(value_of(over))
            ),
            Self::Keys => {
                let name = over.name.clone().unwrap_or_else(|| format!("tier-{}", index + 1));
                let table = if read.customers.is_some() {
                    ""
                } else {
                    "`customers = \"customers.csv\"` and "
                };
                format!(
                    "write {table}`plan = [{}]` in the limit instead, and give each key a row such \
                     as `KEY,{name}` below the header `key,plan`",
                    plan(&name)
                )
            }
        };
        format!(
            "a customer who enters or leaves this override would lose its usage of a day or more; \
             {replacement}; {CARRY_OVER}"
        )
    }
}

/// The value of the one attribute by which `over` selects.
fn value_of(over: &Override) -> &str {
    over.selector.exact_attributes().next().map_or("", |(_, value)| value)
}
