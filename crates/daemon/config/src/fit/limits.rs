//! `fit_limits`: fills in the `overdraft`, `when_late` and `evict` that a limit leaves out.
//!
//! The result is a limit that the file could have spelled out. Nothing beyond this crate knows of the
//! shorthand.
//!
//! A quota is *strict* if it may guard a login, and must then neither pass late nor be evicted. But
//! those two settings hold for a whole limit. A strict override therefore keeps its limit from
//! evicting, and stays out of `when_late` by having no overdraft. That costs less than to take
//! `when_late` from the limit's page loads.
//!
//! A bucket that visitors share stays out of `when_late` in the same way, unless it repays that price
//! within seconds. It may still evict.

use limiter::{Limit, Overdraft, Quota, Selector, WhenLate};

use super::{BucketFit, Debtor, QuotaFit};
use crate::table::limits::ParsedLimit;
use crate::table::region::RegionPart;
use crate::table::reservations::counts_units;

/// Fits a limit, whose quotas `share` has divided, to so many `hosts`.
pub(crate) fn fit_limit(parsed: &mut ParsedLimit<'_>, hosts: usize, share: Option<RegionPart>) {
    if parsed.names("overdraft") || parsed.limit.is_exact() || has_slots(parsed.limit.quota()) {
        return;
    }
    let parts = parts_of(parsed, hosts, share);
    if !parsed.names("evict") && may_evict(&parsed.limit, &parts) {
        parsed.limit = parsed.limit.clone().with_eviction(true);
    }
    let lateness = choose_lateness(parsed, &parts);
    if !parsed.limit.is_per_node() && parts.iter().any(|part| part.overdraft(lateness) > 0) {
        parsed.overdraft.replace(to_overdraft(&parts, lateness), &parsed.span);
    }
    parsed.fitted_hosts = Some(hosts);
}

/// One quota of a limit that counts units.
struct Part {
    place: Place,
    /// The `overdraft` that the file gives it.
    written: Option<u32>,
    fit: QuotaFit,
    /// Its rate is slow, or it has an endpoint, a queue, a lockout or `count`.
    is_strict: bool,
    /// It is not strict, and whoever repays the price of `when_late` can afford it.
    suits_when_late: bool,
    /// It is an override with an endpoint of its own, such as a login within a site.
    has_own_endpoint: bool,
    /// Only a token or leaky bucket follows `when_late`.
    is_bucket: bool,
}

#[derive(PartialEq, Eq)]
enum Place {
    Limit,
    Override(usize),
    Plan(String),
}

/// Which buckets of a limit pass late, besides those whose overdraft the file sets.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lateness {
    /// None, because the limit has `when_late = "deny"`.
    Denied,
    /// Those that it suits.
    Fitted,
    /// The file asks for it, so those with a quick refill do, even on the limit's endpoint.
    Quick,
    /// The file asks for it although none is such a bucket, so it means the limit's own.
    Own,
}

impl Part {
    fn overdraft(&self, lateness: Lateness) -> u32 {
        if let Some(written) = self.written {
            return written;
        }
        if !self.is_bucket {
            return self.fit.overdraft;
        }
        // A written `when_late` is an error without an overdraft, and a further host must cause none.
        let at_least_one = self.fit.overdraft.max(1);
        match lateness {
            Lateness::Denied => self.fit.overdraft,
            Lateness::Fitted if self.suits_when_late => self.fit.overdraft,
            Lateness::Quick if self.fit.refills_quickly && !self.has_own_endpoint => at_least_one,
            Lateness::Own if self.place == Place::Limit => at_least_one,
            Lateness::Fitted | Lateness::Quick | Lateness::Own => 0,
        }
    }

    fn passes_late(&self, lateness: Lateness) -> bool {
        self.is_bucket && self.overdraft(lateness) > 0
    }
}

fn parts_of(parsed: &ParsedLimit<'_>, hosts: usize, share: Option<RegionPart>) -> Vec<Part> {
    let limit = &parsed.limit;
    let are_all_strict = has_endpoint(limit.selector())
        || limit.lockout().is_some()
        || limit.counted_event().is_some();
    let debtor = Debtor::of(limit);
    let mut parts = Vec::new();
    let mut add = |place: Place, quota: &Quota, selector: &Selector, written: Option<u32>| {
        if !counts_units(quota) {
            return;
        }
        let is_queue = matches!(quota, Quota::LeakyBucket { queue: true, .. });
        let is_strict_at_any_rate = are_all_strict || has_endpoint(selector) || is_queue;
        let fit = QuotaFit::for_limit(quota, hosts, is_strict_at_any_rate, debtor);
        let is_strict = is_strict_at_any_rate || !fit.refills_quickly;
        let bucket = BucketFit::of(quota, debtor);
        let suits_when_late = !is_strict && bucket.is_some_and(|it| it.suits_when_late(hosts));
        let is_bucket = bucket.is_some();
        let has_own_endpoint = matches!(place, Place::Override(_)) && has_endpoint(selector);
        parts.push(Part {
            place,
            written,
            fit,
            is_strict,
            suits_when_late,
            has_own_endpoint,
            is_bucket,
        });
    };
    let written = parsed.overdraft.written();
    add(Place::Limit, limit.quota(), limit.selector(), None);
    for (index, it) in limit.overrides().iter().enumerate() {
        add(Place::Override(index), &it.quota, &it.selector, written.of_override(index));
    }
    for (name, quota) in parsed.plan_quotas(share) {
        add(Place::Plan(name.into()), &quota, limit.selector(), written.of_plan(name));
    }
    parts
}

fn has_slots(quota: &Quota) -> bool {
    matches!(quota, Quota::Concurrency { .. })
}

fn has_endpoint(selector: &Selector) -> bool {
    selector.endpoints().next().is_some()
}

fn may_evict(limit: &Limit, parts: &[Part]) -> bool {
    if parts.is_empty() || limit.overrides().iter().any(|it| has_slots(&it.quota)) {
        return false;
    }
    // A limit never evicts the keys of its table.
    parts.iter().all(|part| !part.is_strict || matches!(part.place, Place::Plan(_)))
}

fn choose_lateness(parsed: &ParsedLimit<'_>, parts: &[Part]) -> Lateness {
    let has_effect = |lateness| parts.iter().any(|part| part.passes_late(lateness));
    if parsed.overdraft.written().when_late() == WhenLate::Allow {
        return if has_effect(Lateness::Quick) { Lateness::Quick } else { Lateness::Own };
    }
    if parsed.names("when_late") || !has_effect(Lateness::Fitted) {
        return Lateness::Denied;
    }
    for part in parts.iter().filter(|part| !part.suits_when_late) {
        // The limit's own quota has most of the traffic, and so does not give up its overdraft.
        if part.place == Place::Limit || part.passes_late(Lateness::Fitted) {
            return Lateness::Denied;
        }
    }
    Lateness::Fitted
}

fn to_overdraft(parts: &[Part], lateness: Lateness) -> Overdraft {
    let own = parts.iter().find(|part| part.place == Place::Limit);
    let mut overdraft = Overdraft::new(own.map_or(0, |part| part.overdraft(lateness)));
    for part in parts {
        overdraft = match &part.place {
            Place::Limit => overdraft,
            Place::Override(index) => overdraft.with_override(*index, part.overdraft(lateness)),
            Place::Plan(name) => overdraft.with_plan(name, part.overdraft(lateness)),
        };
    }
    if lateness == Lateness::Denied {
        return overdraft;
    }
    overdraft.with_when_late(WhenLate::Allow)
}
