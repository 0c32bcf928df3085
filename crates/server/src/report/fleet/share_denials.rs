//! Names the remedy for limits that deny checks although their keys have units left.

use config::is_shared_key;
use limiter::internals::{QuotaFit, Rule};
use limiter::{Plan, Quota, WhenLate};

/// A denial counts as recent for this long.
const RECENT_NS: u64 = 5 * 60_000_000_000;
/// The most limits to name, so that a report fits in a reply.
const NOTICES_MAX: usize = 5;

/// A notice for each rule of `plan` that has denied for `share` shortly before `now_ns`.
pub(super) fn notices(plan: &Plan, now_ns: u64) -> impl Iterator<Item = String> {
    let is_recent = move |at_ns| now_ns.saturating_sub(at_ns) < RECENT_NS;
    let denying =
        plan.rules().iter().filter(move |it| it.share_denied_at_ns().is_some_and(is_recent));
    denying.take(NOTICES_MAX).map(|rule| {
        format!(
            "in the last 5 minutes, the limit `{}` has denied checks for `share`: their keys had \
             units left, but the peers did not agree in time; {}",
            rule.label(),
            remedy(plan, rule)
        )
    })
}

fn remedy(plan: &Plan, rule: &Rule) -> String {
    if rule.has_slots() {
        return "let its callers wait longer, with `max_wait`".to_owned();
    } else if rule.is_carried() {
        return "write it into the file as a `[[limit]]`".to_owned();
    }
    // An overdraft or `when_late` would let one caller put all visitors in debt.
    if is_shared_key(plan.limits()[rule.at().limit].key()) {
        return "all visitors share its bucket, so let its callers wait longer, or raise the limit"
            .to_owned();
    }
    let is_bucket = matches!(rule.quota(), Quota::TokenBucket { .. } | Quota::LeakyBucket { .. });
    let may_pass_late = is_bucket && rule.lockout().is_none();
    let is_fitted = rule.overdraft().is_some_and(|it| it.fitting().is_some());
    let gains_by_fitting =
        !is_fitted && QuotaFit::new(QuotaFit::LARGE_FLEET).leeway(rule.quota(), None).overdraft > 0;
    let change = match rule.leeway() {
        it if it.overdraft == 0 && gains_by_fitting => {
            "let the node fit it: drop its `overdraft = 0`, or the file's `fit_limits = false`"
        }
        it if it.overdraft == 0 && is_bucket => {
            "give it an `overdraft`, such as 8, or 1 for logins"
        }
        it if it.overdraft == 0 => {
            "give it an `overdraft`, such as 8, or 1 for logins, and make it a token bucket if its \
             count is small"
        }
        it if it.when_late == WhenLate::Deny && may_pass_late => {
            "raise its `overdraft`, or write `when_late = \"allow\"` unless it guards logins"
        }
        _ => {
            "let its callers wait longer, or raise its `overdraft` if that is below the burst, and then \
             write `when_late` too, or it defaults to `deny`"
        }
    };
    format!("if those keys are legitimate, {change}; `rlnode explain` then shows the worst case")
}

#[cfg(test)]
mod tests {
    use limiter::internals::{ShareConfig, View, ViewMember};
    use limiter::{Limit, Limiter, Overdraft, Rate, Reason, Request, StoreConfig, Unmatched};

    use super::*;

    #[test]
    fn a_notice_begins_with_a_denial_and_ends_by_itself() {
        let quota = Quota::TokenBucket { rate: Rate { count: 1, period_ns: RECENT_NS }, burst: 10 };
        let plan = Plan::compile(vec![Limit::new("api", quota)], Unmatched::Allow).unwrap();
        let members = (0..3).map(|index| ViewMember { index, id: Some(index.into()) }).collect();
        let view = View { members, me: 0, reachable: (0..3).collect(), isolated: false };
        let share = ShareConfig { sync_interval_ns: 200_000_000, view };
        let limiter = Limiter::new_member(plan, StoreConfig::new(1 << 20, [7; 16]), share);
        let at = |now_ns| notices(&limiter.plan(), now_ns).collect::<Vec<_>>();
        assert!(at(5).is_empty());

        let denied = limiter.decide(5, &Request::check(b"", b"k").with_cost(9)).unwrap();
        assert_eq!(denied.verdict.reason, Reason::Share);
        let [notice] = at(RECENT_NS).try_into().unwrap();
        assert!(notice.contains("`api`") && notice.contains("give it an `overdraft`"), "{notice}");
        assert!(at(RECENT_NS + 5).is_empty());
    }

    #[test]
    fn a_limit_that_declines_the_fitting_is_not_advised_to_write_the_fitted_value() {
        let rate = Rate { count: 100, period_ns: 60_000_000_000 };
        let limit = Limit::new("api", Quota::TokenBucket { rate, burst: 100 });
        let plan = Plan::compile(vec![limit], Unmatched::Allow).unwrap();
        assert!(remedy(&plan, &plan.rules()[0]).contains("drop its `overdraft = 0`"));
    }

    #[test]
    fn a_shared_bucket_is_not_advised_to_pass_late() {
        let advises_late = |key: &str| {
            let rate = Rate { count: 600, period_ns: 60_000_000_000 };
            let limit = Limit::new("api", Quota::TokenBucket { rate, burst: 600 })
                .with_overdraft(Overdraft::new(8));
            let plan = Plan::compile(vec![limit.with_key(key)], Unmatched::Allow);
            let plan = plan.unwrap();
            remedy(&plan, &plan.rules()[0]).contains("when_late")
        };
        assert_eq!(["{key}", "*", "{host}"].map(advises_late), [true, false, false]);
    }
}
