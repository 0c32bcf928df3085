//! `fit_limits`: tells the limiter what it needs to fit a limit, besides the rates.
//!
//! The limiter then gives each bucket its own `overdraft` and `when_late`, also one whose rate comes
//! from a table or an operator.

use limiter::internals::{Fitting, QuotaFit};
use limiter::{Quota, Selector, WhenLate};

use super::debtor_of;
use crate::table::limits::ParsedLimit;
use crate::table::region::RegionPart;

/// Fits a limit, whose quotas `share` has divided, to a fleet of so many `hosts`.
pub(crate) fn fit_limit(parsed: &mut ParsedLimit<'_>, hosts: usize, share: Option<RegionPart>) {
    let limit = &parsed.limit;
    let has_slots = matches!(limit.quota(), Quota::Concurrency { .. });
    if parsed.names("overdraft") || limit.is_exact() || limit.is_per_node() || has_slots {
        return;
    }
    let fitting = fitting_of(parsed, hosts, share);
    parsed.overdraft.fit(fitting, &parsed.span);
    parsed.fitted_hosts = Some(hosts);
}

fn fitting_of(parsed: &ParsedLimit<'_>, hosts: usize, share: Option<RegionPart>) -> Fitting {
    let limit = &parsed.limit;
    let written = parsed.overdraft.written();
    let fit = QuotaFit {
        hosts,
        debtor: debtor_of(limit),
        is_strict: has_endpoint(limit.selector())
            || limit.lockout().is_some()
            || limit.counted_event().is_some(),
        when_late: parsed.names("when_late").then(|| written.when_late()),
    };
    let mut overrides = Vec::new();
    let is_late = |fit: QuotaFit, quota: &Quota, units: Option<u32>| {
        fit.leeway(quota, units).when_late == WhenLate::Allow
    };
    let mut plans = parsed.plan_quotas(share);
    let mut has_late_quota = is_late(fit, limit.quota(), None)
        || plans.any(|(name, quota)| is_late(fit, &quota, written.of_plan(name)));
    for (index, it) in limit.overrides().iter().enumerate() {
        let mut own = fit;
        own.is_strict |= has_endpoint(&it.selector);
        // It may be the login of a site whose pages have asked for `when_late`.
        if has_endpoint(&it.selector) && written.of_override(index).is_none() {
            own.when_late = Some(WhenLate::Deny);
        }
        has_late_quota |= is_late(own, &it.quota, written.of_override(index));
        overrides.push(own);
    }
    let is_own_late = fit.when_late == Some(WhenLate::Allow) && !has_late_quota;
    Fitting { fit, overrides, is_own_late }
}

fn has_endpoint(selector: &Selector) -> bool {
    selector.endpoints().next().is_some()
}
