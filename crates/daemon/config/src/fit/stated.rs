//! What the line `fit_limits = true` adds to the fingerprint.
//!
//! Members of different releases compare that hash, so its form is frozen. The form has one `when_late`
//! for a whole limit, and marks a bucket that stays out of it by an overdraft of 0.

use limiter::internals::{BucketFit, Fitting, Leeway, QuotaFit};
use limiter::{Overdraft, Quota, WhenLate};

use super::limits::has_slots;
use crate::table::limits::ParsedLimit;
use crate::table::region::RegionPart;
use crate::table::reservations::counts_units;

/// The line states `evict` for a limit that has neither slots nor a strict quota, except in a plan.
pub(super) fn state_eviction(parsed: &mut ParsedLimit<'_>, fitting: &Fitting) {
    let limit = &parsed.limit;
    let overrides = limit.overrides().iter().map(|it| &it.quota).zip(&fitting.overrides);
    let rules: Vec<_> = overrides.chain([(limit.quota(), &fitting.fit)]).collect();
    let is_barred = |(quota, fit): &(&Quota, &QuotaFit)| {
        has_slots(quota) || (counts_units(quota) && fit.may_guard_login(quota))
    };
    if rules.iter().any(|(quota, _)| counts_units(quota)) && !rules.iter().any(is_barred) {
        parsed.limit = limit.clone().with_eviction(limit.evicts());
    }
}

/// The `overdraft` and `when_late` that the line states.
pub(super) fn overdraft(
    parsed: &ParsedLimit<'_>,
    fitting: &Fitting,
    share: Option<RegionPart>,
) -> Overdraft {
    let limit = &parsed.limit;
    let written = parsed.overdraft.written();
    let own = Part {
        leeway: fitting.own_leeway(limit.quota()),
        ..Part::new(fitting.fit, limit.quota(), None)
    };
    let overrides = limit.overrides().iter().zip(&fitting.overrides).enumerate();
    let overrides: Vec<_> = overrides
        .map(|(at, (it, fit))| Part::new(*fit, &it.quota, written.of_override(at)))
        .collect();
    let (names, plans): (Vec<_>, Vec<_>) = parsed
        .plan_quotas(share)
        .map(|(name, quota)| (name, Part::new(fitting.fit, &quota, written.of_plan(name))))
        .unzip();

    let parts = || overrides.iter().chain(&plans).chain([&own]);
    let when_late = fitting.fit.when_late.unwrap_or_else(|| {
        let is_barred = (counts_units(limit.quota()) && !fitting.fit.passes_late(limit.quota()))
            || parts().any(|it| it.is_written && it.stays_out() && it.leeway.overdraft > 0);
        let latest = parts().map(|it| it.leeway.when_late).max();
        latest.filter(|_| !is_barred).unwrap_or_default()
    });
    let units = |part: &Part| {
        let is_marked = when_late == WhenLate::Allow && part.stays_out() && !part.is_written;
        if is_marked { 0 } else { part.leeway.overdraft }
    };
    let mut stated = Overdraft::new(units(&own)).with_when_late(when_late);
    for (index, part) in overrides.iter().enumerate() {
        stated = stated.with_override(index, units(part));
    }
    for (name, part) in names.into_iter().zip(&plans) {
        stated = stated.with_plan(name, units(part));
    }
    stated
}

/// One quota of a limit.
struct Part {
    leeway: Leeway,
    /// Whether the file gives it an `overdraft`.
    is_written: bool,
    is_bucket: bool,
}

impl Part {
    fn new(fit: QuotaFit, quota: &Quota, written: Option<u32>) -> Self {
        Self {
            leeway: fit.leeway(quota, written),
            is_written: written.is_some(),
            is_bucket: BucketFit::of(quota, fit.debtor).is_some(),
        }
    }

    /// Whether it is a bucket that does not pass late.
    fn stays_out(&self) -> bool {
        self.is_bucket && self.leeway.when_late == WhenLate::Deny
    }
}
