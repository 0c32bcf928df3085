//! `fit_limits`: tells the limiter what it needs to fit a limit, besides the rates.
//!
//! The limiter then gives each bucket its own `overdraft` and `when_late`, also one whose rate comes
//! from a table or an operator.

use limiter::internals::{Fitting, QuotaFit};
use limiter::{Quota, Selector, WhenLate};

use super::{debtor_of, stated};
use crate::table::limits::ParsedLimit;
use crate::table::region::RegionPart;

/// The fleet to which a file fits its limits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FittedFleet {
    pub(crate) hosts: usize,
    /// Whether the file says `fit_limits = true`.
    pub(crate) is_stated: bool,
}

/// Fits a limit, whose quotas `share` has divided, to the `fleet`.
pub(crate) fn fit_limit(
    parsed: &mut ParsedLimit<'_>,
    fleet: FittedFleet,
    share: Option<RegionPart>,
) {
    if parsed.names("overdraft") || parsed.limit.is_exact() || has_slots(parsed.limit.quota()) {
        return;
    }
    let mut fitting = fitting_of(parsed, fleet.hosts, share);
    if fleet.is_stated {
        stated::state_eviction(parsed, &fitting);
        fitting.stated = Some(stated::overdraft(parsed, &fitting, share));
    }
    if !parsed.limit.is_per_node() {
        parsed.overdraft.fit(fitting, &parsed.span);
        parsed.fitted_hosts = Some(fleet.hosts);
    }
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
    Fitting { fit, overrides, is_own_late, stated: None }
}

pub(super) fn has_slots(quota: &Quota) -> bool {
    matches!(quota, Quota::Concurrency { .. })
}

fn has_endpoint(selector: &Selector) -> bool {
    selector.endpoints().next().is_some()
}
