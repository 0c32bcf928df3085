//! Describes an overdraft and its price.

use limiter::{Leeway, Quota, WhenLate};

use crate::display::count;
use crate::fit::describe_price;
use crate::warnings::Capacity;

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
                "each member of a cluster admits {units} of a key without asking, even if its share is less"
            ),
        ),
        (
            "price",
            format!(
                "a key that calls all members at once {}",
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
                "price",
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
