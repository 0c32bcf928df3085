//! Describes a limit's table. It names no key.

use limiter::CustomerTable;

use super::describe_quota;
use crate::display::count;
use crate::syntax::error::quoted;
use crate::table::customers::CustomerSource;

/// The most plans to show. The customers of the others are counted.
const PLANS_SHOWN_MAX: usize = 10;

/// Returns the labelled lines about `table`, with its largest plans first.
pub(super) fn describe_customers(
    source: &CustomerSource,
    table: &CustomerTable,
) -> Vec<(&'static str, String)> {
    let file = quoted(&source.file.display().to_string());
    let summary = format!("{} from {file}; the other lines describe any other key", table.len());
    let mut plans: Vec<_> = table.plans().iter().zip(table.plan_sizes()).collect();
    plans.sort_by_key(|(_, size)| std::cmp::Reverse(*size));
    let others: usize = plans.iter().skip(PLANS_SHOWN_MAX).map(|(_, size)| size).sum();
    let shown = plans.into_iter().take(PLANS_SHOWN_MAX).map(|(plan, size)| {
        let name =
            plan.name.as_deref().map_or_else(String::new, |it| format!(" in {}", quoted(it)));
        ("", format!("{size}{name}: {}", describe_quota(&plan.quota)))
    });
    let more =
        (others > 0).then(|| ("", format!("{} with other quotas", count(others, "customer"))));
    std::iter::once(("customers", summary)).chain(shown).chain(more).collect()
}
