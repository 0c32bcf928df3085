//! Chooses how usage ages while a row denies or admits everything.
//!
//! Such a row has no parameters, but its customer may return to a plan that counts. The choice
//! follows from the files alone, so a node that restarts agrees with its peers.

use hashbrown::HashMap;

use super::table::CustomerPlan;
use crate::bucket::{Allowance, Parameters};
use crate::model::Leeway;
use crate::plan::fingerprint::customer_plan_digest;

/// A plan with a shorter period forgets its usage during a usual suspension.
const LONG_PERIOD_NS: u64 = 3_600_000_000_000;

/// Returns, for each of `plans`, the plan by which its usage ages. `None` means the limit's `own`
/// quota.
///
/// A plan that counts nothing takes the first one of its name, if that counts. Otherwise it takes the
/// largest, and prefers long periods. A small plan would cut the usage, and a short one forget it.
pub(super) fn choose(
    plans: &[CustomerPlan],
    allowances: &[Allowance],
    own: &Parameters,
) -> Vec<Option<usize>> {
    let size = |it: &Parameters| {
        let period_ns = it.refill_ns(it.capacity());
        (period_ns >= LONG_PERIOD_NS, it.capacity(), period_ns)
    };
    let counting =
        || allowances.iter().enumerate().filter_map(|(at, it)| Some((at, size(it.parameters()?))));
    // The digest breaks a tie, because the order of the rows may differ between nodes.
    let largest = counting()
        .filter(|(_, it)| *it > size(own))
        .max_by_key(|&(at, size)| (size, customer_plan_digest(&plans[at], Leeway::default())))
        .map(|(at, _)| at);
    let mut first_named = HashMap::new();
    for (at, plan) in plans.iter().enumerate() {
        first_named.entry(&plan.name).or_insert(at);
    }
    let counts = |at: &usize| allowances[*at].parameters().is_some();
    let choose = |(at, plan): (usize, &CustomerPlan)| {
        let named = plan.name.is_some().then(|| first_named[&plan.name]);
        [Some(at), named].into_iter().flatten().find(counts).or(largest)
    };
    plans.iter().enumerate().map(choose).collect()
}
