//! Describes an overdraft and its price.

use limiter::internals::{Leeway, Rule};
use limiter::{Quota, WhenLate};

use crate::display::count;
use crate::fit::{describe_price, describe_settings};
use crate::syntax::error::quoted;
use crate::table::limits::LimitSettings;
use crate::table::reservations::counts_units;
use crate::warnings::Capacity;

/// Returns the lines that follow the settings of `rule`, if `fit_limits` has chosen them.
pub(super) fn describe_fit(rule: &Rule, settings: &LimitSettings) -> Vec<(&'static str, String)> {
    let is_limit = rule.at().override_index.is_none();
    if settings.fitted_hosts.is_none() || !counts_units(rule.quota()) || !is_limit {
        return Vec::new();
    }
    let mut lines = Vec::new();
    for plan in settings.customers.iter().flat_map(|source| source.plans()) {
        if let Some(name) = plan.name.as_deref().filter(|_| counts_units(&plan.quota)) {
            let values = describe_settings(rule.leeway_of_plan(plan));
            lines.push(("", format!("in the plan {}: {values}", quoted(name))));
        }
    }
    if rule.leeway().when_late == WhenLate::Allow {
        let words = "if you set `overdraft` or raise `burst`, write `when_late` too, to keep it";
        lines.push(("", words.into()));
    }
    lines
}

/// Returns the labelled lines about the `leeway` of `quota`. `members` is `None` if the size of the
/// cluster is unknown.
pub(super) fn describe_overdraft(
    leeway: Leeway,
    quota: &Quota,
    members: Option<usize>,
) -> Vec<(&'static str, String)> {
    let Some(Capacity { units: burst, .. }) = Capacity::of(quota).filter(|_| leeway.overdraft > 0)
    else {
        return Vec::new();
    };
    let units = count(leeway.overdraft, "unit");
    let alone = Leeway { when_late: WhenLate::Deny, ..leeway };
    let mut lines = vec![
        (
            "overdraft",
            format!(
                "each node of a cluster admits {units} of a key without asking, even if its share is less"
            ),
        ),
        (
            "overshoot",
            format!(
                "a key that calls all nodes at once {}",
                describe_price(alone, quota, burst, members)
            ),
        ),
    ];
    if leeway.when_late == WhenLate::Allow {
        lines.extend([
            (
                "when late",
                format!(
                    "a check of up to {units} passes if it cannot wait, or the peers are too slow"
                ),
            ),
            (
                "overshoot",
                format!("with that, such a key {}", describe_price(leeway, quota, burst, members)),
            ),
        ]);
    }
    lines
}

/// The end of a plan's line in the description of a table.
pub(super) fn describe_plan_overdraft(
    leeway: Leeway,
    quota: &Quota,
    members: Option<usize>,
) -> String {
    let Some(Capacity { units: burst, .. }) = Capacity::of(quota).filter(|_| leeway.overdraft > 0)
    else {
        return String::new();
    };
    format!(
        "; overdraft {}, so a key {}",
        leeway.overdraft,
        describe_price(leeway, quota, burst, members)
    )
}
