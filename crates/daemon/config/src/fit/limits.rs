//! `fit_limits`: fills in the `overdraft`, `when_late` and `evict` that a limit leaves out.
//!
//! The result is a limit that the file could have spelled out. Nothing beyond this crate knows of the
//! shorthand.
//!
//! A quota is *strict* if it may guard a login, and must then neither pass late nor be evicted. But
//! those two settings hold for a whole limit. A strict override therefore keeps its limit from
//! evicting, and stays out of `when_late` by having no overdraft. That costs less than to take
//! `when_late` from the limit's page loads.

use limiter::{Limit, Overdraft, Quota, Selector, WhenLate};

use super::{BucketFit, QuotaFit};
use crate::table::limits::ParsedLimit;
use crate::table::region::RegionPart;
use crate::table::reservations::counts_units;

/// Fits a limit, whose quotas `share` has divided, to so many `hosts`.
pub(crate) fn fit_limit(parsed: &mut ParsedLimit<'_>, hosts: usize, share: Option<RegionPart>) {
    let opts_out = parsed.names("overdraft") || parsed.names("accuracy");
    if opts_out || parsed.exact.is_some() || has_slots(&parsed.limit.quota) {
        return;
    }
    let parts = parts_of(parsed, hosts, share);
    let is_strict = has_endpoint(&parsed.limit.selector)
        || parsed.lockout.is_some()
        || parsed.count.is_some()
        || parts.iter().any(|part| part.place == Place::Limit && part.is_strict);
    if !parsed.names("evict") && !is_strict && suits_eviction(&parsed.limit, &parts) {
        parsed.evict = Some(parsed.span.clone());
    }
    let lateness = match parsed.overdraft.written().when_late() {
        WhenLate::Allow => Lateness::Written,
        WhenLate::Deny if parsed.names("when_late") || is_strict => Lateness::Denied,
        WhenLate::Deny if suits_when_late(&parts) => Lateness::Fitted,
        WhenLate::Deny => Lateness::Denied,
    };
    if parts.iter().any(|part| part.overdraft(lateness) > 0) {
        parsed.overdraft.replace(to_overdraft(&parts, lateness), &parsed.span);
    }
    parsed.fitted_hosts = Some(hosts);
}

/// Why a limit has `when_late = "allow"`, if it does.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lateness {
    Denied,
    Fitted,
    Written,
}

/// One quota of a limit that counts units.
struct Part {
    place: Place,
    /// The `overdraft` that the file gives it.
    written: Option<u32>,
    /// The one that suits its rate.
    fitting: u32,
    is_strict: bool,
    /// Only a token or leaky bucket follows `when_late`.
    is_bucket: bool,
}

#[derive(PartialEq, Eq)]
enum Place {
    Limit,
    Override(usize),
    Plan(String),
}

impl Part {
    fn overdraft(&self, lateness: Lateness) -> u32 {
        if let Some(written) = self.written {
            return written;
        }
        if lateness == Lateness::Denied || !self.is_bucket {
            return self.fitting;
        }
        if self.is_strict && self.place != Place::Limit {
            return 0;
        }
        // `when_late` is an error without an overdraft, and a further host must not cause an error.
        if lateness == Lateness::Written {
            return self.fitting.max(1);
        }
        self.fitting
    }
}

fn parts_of(parsed: &ParsedLimit<'_>, hosts: usize, share: Option<RegionPart>) -> Vec<Part> {
    let mut parts = Vec::new();
    let mut add = |place: Place, quota: &Quota, written: Option<u32>, has_endpoint: bool| {
        if !counts_units(quota) {
            return;
        }
        let fit = QuotaFit::new(quota, hosts);
        let is_queue = matches!(quota, Quota::LeakyBucket { queue: true, .. });
        parts.push(Part {
            place,
            written,
            fitting: fit.overdraft,
            is_strict: has_endpoint || is_queue || !fit.is_lenient,
            is_bucket: BucketFit::of(quota).is_some(),
        });
    };
    let written = parsed.overdraft.written();
    add(Place::Limit, &parsed.limit.quota, None, false);
    for (index, it) in parsed.limit.overrides.iter().enumerate() {
        add(
            Place::Override(index),
            &it.quota,
            written.of_override(index),
            has_endpoint(&it.selector),
        );
    }
    for (name, quota) in parsed.plan_quotas(share) {
        add(Place::Plan(name.into()), &quota, written.of_plan(name), false);
    }
    parts
}

fn has_slots(quota: &Quota) -> bool {
    matches!(quota, Quota::Concurrency { .. })
}

fn has_endpoint(selector: &Selector) -> bool {
    selector.endpoints().next().is_some()
}

/// Plans do not matter, because a limit never evicts the keys of its table.
fn suits_eviction(limit: &Limit, parts: &[Part]) -> bool {
    if limit.overrides.iter().any(|it| has_slots(&it.quota)) {
        return false;
    }
    let is_safe = |part: &Part| !part.is_strict || matches!(part.place, Place::Plan(_));
    !parts.is_empty() && parts.iter().all(is_safe)
}

/// Whether some bucket would pass late, and no strict one, whose overdraft the file may have set.
fn suits_when_late(parts: &[Part]) -> bool {
    let would_pass = |part: &&Part| part.is_bucket && part.overdraft(Lateness::Fitted) > 0;
    let mut passing = parts.iter().filter(would_pass).peekable();
    passing.peek().is_some() && passing.all(|part| !part.is_strict)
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
    match lateness {
        Lateness::Denied => overdraft,
        Lateness::Fitted | Lateness::Written => overdraft.with_when_late(WhenLate::Allow),
    }
}
