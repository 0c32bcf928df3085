//! Finds the limits whose checks name a plan that they lack.
//!
//! Callers may choose that name, and anybody may read a notice. So only the log has it.

use config::display::escaped;
use serving::node::findings::FindingKind;

use super::{Found, Observation};

/// The notice outlasts the last such check by this time, unless a reload comes first.
const NOTICE_NS: u64 = 600_000_000_000;
/// The log gets at most one name in this time.
const LOG_EVERY_NS: u64 = 60_000_000_000;

#[derive(Default)]
pub(super) struct UnknownPlans {
    /// When the log has last got a name, and which.
    logged: Option<(u64, Vec<u8>)>,
}

impl UnknownPlans {
    pub(super) fn poll(&mut self, seen: &Observation<'_>, found: &mut Found) {
        let mut limits = Vec::new();
        for rule in seen.plan.rules() {
            let is_recent = |(at_ns, _): &(u64, _)| seen.now_ns.saturating_sub(*at_ns) < NOTICE_NS;
            let Some((at_ns, name)) = rule.unknown_plan().filter(is_recent) else { continue };
            limits.push(rule.limit_name());
            let is_due = |(logged_ns, logged): &(u64, Vec<u8>)| {
                at_ns >= logged_ns + if *logged == name { NOTICE_NS } else { LOG_EVERY_NS }
            };
            if self.logged.as_ref().is_none_or(is_due) {
                found.warnings.push(format!(
                    "a check has named the plan `{}`, which the limit `{}` lacks; add a \
                     `[[limit.plan]]`, or correct the caller",
                    escaped(&String::from_utf8_lossy(&name)),
                    escaped(rule.limit_name())
                ));
                self.logged = Some((seen.now_ns, name));
            }
        }
        let remedy = "the node's log has the name; add a `[[limit.plan]]`, or correct the caller";
        found.add(FindingKind::UnknownPlan, &limits, remedy, |limits| {
            format!("checks name a plan that {limits} lacks, and get the limit's own quota")
        });
    }
}
