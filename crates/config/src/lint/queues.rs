//! Finds two queues that cannot agree on a call's turn, because only one of them is exact.

use limiter::Quota;

use super::{Budget, LintedLimit, Policy};
use crate::syntax::error::quoted;

pub(super) fn warnings(policy: &Policy<'_>) -> Vec<String> {
    let is_queue = |it: &&LintedLimit<'_>| {
        matches!(it.limit.quota(), Quota::LeakyBucket { queue: true, .. }) && !it.limit.is_shadow()
    };
    let (exact, others): (Vec<_>, Vec<_>) =
        policy.limits.iter().filter(is_queue).partition(|it| it.limit.is_exact());
    let budget = Budget::new();
    let mut warnings = Vec::new();
    for other in others {
        let mut affordable = exact.iter().take_while(|_| budget.affords(1));
        let Some(exact) = affordable.find(|it| !it.conditions.excludes(&other.conditions, &budget))
        else {
            continue;
        };
        let [exact, other] = [exact, &other].map(|it| quoted(it.limit.name()));
        warnings.push(format!(
            "the queue {exact} is exact and the queue {other} is not, so a call that meets both \
             keeps neither pace; set `exact = true` in both"
        ));
    }
    warnings
}
