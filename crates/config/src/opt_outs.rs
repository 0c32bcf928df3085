//! The settings that switch off a default of the node, such as `overdraft = 0`.
//!
//! [`Plan::fingerprint`] leaves the defaults out, so that releases can compare it. It therefore takes
//! such a setting for an absent one.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use compact::SortedSet;
use limiter::internals::plans_of;
use limiter::{Limit, Plan, WhenLate};

/// A hash of those settings, which only nodes of one version can compare.
pub fn opt_outs_digest(plan: &Plan) -> String {
    let mut settings = SortedSet::new();
    for rule in plan.rules().iter().filter(|rule| !rule.is_carried()) {
        let limit = &plan.limits()[rule.at().limit];
        let mut add = |is_set: bool, setting: &str| {
            if is_set {
                settings.insert((rule.id(), setting.to_owned()));
            }
        };
        add(!is_fitted(limit), "overdraft");
        add(limit.written_eviction() == Some(false), "evict");
        add(limit.written_deny_in_overrides() == Some(false), "deny_in_overrides");
        let Some(overdraft) = limit.overdraft() else { continue };
        let when_late = overdraft.fitting().and_then(|fitting| fitting.fit.when_late);
        add(when_late == Some(WhenLate::Deny), "when_late");
        if let Some(index) = rule.at().override_index {
            add(overdraft.of_override(index) == Some(0), "overdraft");
            continue;
        }
        let of_table = rule.customers().into_iter().flat_map(|table| table.plans()).cloned();
        for name in of_table.chain(plans_of(limit)).filter_map(|plan| plan.name) {
            add(overdraft.of_plan(&name) == Some(0), &format!("plan {name}"));
        }
    }
    let settings = Vec::from_iter(settings);
    format!("{:016x}", BuildHasherDefault::<DefaultHasher>::default().hash_one(settings))
}

/// Whether the node chooses the overdraft of `limit`.
pub fn is_fitted(limit: &Limit) -> bool {
    limit.overdraft().is_some_and(|overdraft| overdraft.fitting().is_some())
}
