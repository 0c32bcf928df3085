//! Describes a limit's table, and the plans that its checks name. It names no key.

use compact::{CompactSort, SortedMap};
use limiter::internals::{Rule, plans_of};
use limiter::{CustomerTable, Limit};

use super::overdraft::describe_plan_overdraft;
use super::quota::describe_quota;
use crate::display::count;
use crate::syntax::error::quoted;
use crate::table::customers::CustomerSource;

/// The most plans to show. The customers of the others are counted.
const PLANS_SHOWN_MAX: usize = 10;

/// Returns the labelled lines about the plans that checks name in `rule`, which belongs to `limit`.
pub(super) fn describe_named_plans(
    rule: &Rule,
    limit: &Limit,
    members: Option<usize>,
) -> Vec<(&'static str, String)> {
    let Some(attribute) = limit.plan_attribute().filter(|_| rule.at().override_index.is_none())
    else {
        return Vec::new();
    };
    let summary = format!(
        "a check names one in the attribute {}; the other lines describe any other check",
        quoted(attribute)
    );
    let lines = plans_of(limit).map(|plan| {
        let name = quoted(plan.name.as_deref().unwrap_or_default());
        let overdraft = describe_plan_overdraft(rule.leeway_of_plan(&plan), &plan.quota, members);
        ("", format!("{name}: {}{overdraft}", describe_quota(&plan.quota)))
    });
    std::iter::once(("plans", summary)).chain(lines).collect()
}

/// Returns the labelled lines about `table`, with its largest plans first.
pub(super) fn describe_customers(
    source: &CustomerSource,
    (rule, table): (&Rule, &CustomerTable),
    members: Option<usize>,
) -> Vec<(&'static str, String)> {
    let file = quoted(&source.file.display().to_string());
    let summary = format!("{} from {file}; the other lines describe any other key", table.len());
    // A plan has a variant for each billing day, and all of them share a line.
    let mut lines = SortedMap::new();
    for (index, (plan, size)) in table.plans().iter().zip(table.plan_sizes()).enumerate() {
        let name =
            plan.name.as_deref().map_or_else(String::new, |it| format!(" in {}", quoted(it)));
        let overdraft = describe_plan_overdraft(rule.leeway_of_plan(plan), &plan.quota, members);
        let line = format!("{name}: {}{overdraft}", describe_quota(&plan.quota));
        lines.entry(line).or_insert((0, index)).0 += size;
    }
    let mut lines = Vec::from_iter(lines);
    lines.compact_sort_by_key(|&(_, (size, index))| (std::cmp::Reverse(size), index));
    let others: usize = lines.iter().skip(PLANS_SHOWN_MAX).map(|(_, (size, _))| size).sum();
    let shown = lines.into_iter().take(PLANS_SHOWN_MAX);
    let shown = shown.map(|(line, (size, _))| ("", format!("{size}{line}")));
    let billing = source
        .has_billing_days()
        .then(|| ("", "their months and years begin on their billing days".to_owned()));
    let more =
        (others > 0).then(|| ("", format!("{} with other quotas", count(others, "customer"))));
    std::iter::once(("customers", summary)).chain(shown).chain(more).chain(billing).collect()
}
