//! Keeps the load for one rule below the *caps*: the buckets of other rules that its calls share.
//!
//! A used-up cap, such as that of `key = "*"`, would deny every call and leave the rule untested.

use std::collections::HashMap;
use std::time::Duration;

use compact::SortedSet;
use limiter::{Op, ReserveOptions};

use super::limits::{Limits, TestedRule};
use super::probe::Probe;
use super::recording::Check;
use super::traffic::{DrawnCheck, Pattern};

/// Returns the checks that fit, for a run that starts at about `unix_ns`.
///
/// Ordinary checks leave three quarters of each cap and steady callers half, so that bursts and
/// floods find room. Those leave a quarter, which keeps every check honest as far as the cap is
/// concerned. A steady caller that loses checks is not near its limit, so `left_out` names its rule.
pub(super) fn fit(
    limits: &Limits,
    probes: &[Probe<'_>],
    mut drawn: Vec<DrawnCheck>,
    unix_ns: u64,
    left_out: &mut Vec<String>,
) -> Vec<Check> {
    let caps_of = |probe: &Probe<'_>| (probe.target.number(), of(limits, probe));
    let caps: HashMap<_, _> = probes.iter().map(caps_of).collect();
    let mut slowed = SortedSet::new();
    if caps.values().any(|it| !it.is_empty()) {
        let exact = limits.exact(unix_ns);
        drawn.sort_by_key(|it| it.check.due_ns);
        drawn.retain(|DrawnCheck { check, target, pattern }| {
            let request = || check.call.to_request().with_details(true);
            let Ok(peek) = exact.decide(check.due_ns, &request().with_op(Op::Peek)) else {
                return true;
            };
            let quarters = match pattern {
                Pattern::Ordinary => 3,
                Pattern::Steady => 2,
                Pattern::BurstOrFlood => 1,
            };
            let is_low = |it: &limiter::Verdict<'_>| {
                caps[target].iter().any(|cap| cap.rule.is_called(it.limit_name))
                    && (!it.allowed || it.remaining < it.limit.map(|units| units / 4 * quarters))
            };
            if peek.details.iter().any(is_low) {
                if *pattern == Pattern::Steady {
                    slowed.insert(*target);
                }
                return false;
            }
            let ttl = check.hold_ns.map(Duration::from_nanos);
            let options = ReserveOptions::default().with_ttl(ttl);
            match ttl {
                Some(_) => exact.reserve(check.due_ns, &[request()], &options).is_ok(),
                None => exact.decide(check.due_ns, &request()).is_ok(),
            }
        });
    }
    left_out.extend(slowed.into_iter().map(|number| {
        format!(
            "steady callers near the limit of `{}`: a shared limit has no room for them; remove \
             that from a copy of the file",
            limits.rule(number).name()
        )
    }));
    drawn.into_iter().map(|it| it.check).collect()
}

/// The caps that the calls of `probe` meet.
pub(super) fn of<'l>(limits: &'l Limits, probe: &Probe<'_>) -> Vec<TestedRule<'l>> {
    let shared = probe.shared_rules(limits).into_iter().map(|number| limits.rule(number));
    shared.filter(|it| it.number() != probe.target.number() && !it.limit.is_shadow()).collect()
}
