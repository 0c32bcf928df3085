//! Warns about settings that have no effect, because gateways do not forward requests or do not
//! report responses.
//!
//! It never looks at a limit's usage: on a healthy site, no response may fail for days.

use std::collections::HashMap;

use config::display::escaped;
use limiter::forwarded::CountedEvent;
use limiter::{Plan, RuleCounts};

use crate::node::counters::GatewayCounts;

/// Fewer checks may be an operator's trials.
const CHECKS_MIN: u64 = 10;
/// A response may take this long, and so may an operator who changes the file before the gateway.
const PATIENCE_NS: u64 = 60_000_000_000;

/// The state of the warnings. Each is given once.
#[derive(Default)]
pub(super) struct Unforwarded {
    settings: Alarm,
    reports: Alarm,
    /// The counts when a report last arrived.
    answered: GatewayCounts,
    /// The rules that count responses, by their ids.
    rules: HashMap<u64, WatchedRule>,
}

struct WatchedRule {
    /// The least by which its checks have led the node's forwarded requests. The counters do not say
    /// how a check arrived, but only one that was not forwarded makes this lead grow.
    lead_min: i128,
    alarm: Alarm,
}

impl Unforwarded {
    /// Warns if the file has settings for forwarded requests, and all checks are of other kinds.
    pub(super) fn poll_settings(
        &mut self,
        now_ns: u64,
        has_settings: bool,
        counts: GatewayCounts,
    ) -> Option<String> {
        let is_unused = has_settings && counts.forwarded == 0 && counts.unforwarded >= CHECKS_MIN;
        self.settings.poll(now_ns, is_unused).then(|| {
            format!(
                "`[request]` and `status` have had no effect on this node: none of its {} checks \
                 was a forwarded request; switch the gateway to a recipe that forwards requests",
                counts.unforwarded
            )
        })
    }

    /// Warns if the node's requests for reports stay unanswered.
    pub(super) fn poll_reports(&mut self, now_ns: u64, counts: GatewayCounts) -> Option<String> {
        if counts.reported > self.answered.reported {
            self.answered = counts;
        }
        let unanswered = counts.reports_wanted - self.answered.reports_wanted;
        self.reports.poll(now_ns, unanswered >= CHECKS_MIN).then(|| {
            format!(
                "limits with `count` miss responses on this node: the gateway has reported none of \
                 the last {unanswered}; {REMEDY}"
            )
        })
    }

    /// Warns of each rule that counts responses, and admits checks that can have no report.
    pub(super) fn poll_rules(
        &mut self,
        now_ns: u64,
        plan: &Plan,
        of_rules: &[RuleCounts],
        counts: GatewayCounts,
    ) -> Vec<String> {
        let mut known = std::mem::take(&mut self.rules);
        let mut warnings = Vec::new();
        for (rule, own) in plan.rules().iter().zip(of_rules) {
            let counts_responses =
                matches!(rule.counted_event(), Some(CountedEvent::Response { .. }));
            if !counts_responses || rule.quota().algorithm().is_none() {
                continue;
            }
            let lead = i128::from(own.allowed) - i128::from(counts.forwarded);
            let new = WatchedRule { lead_min: lead, alarm: Alarm::default() };
            let mut watched = known.remove(&rule.id()).unwrap_or(new);
            watched.lead_min = watched.lead_min.min(lead);
            // A forwarded request with several readings can count as several checks of a rule.
            let missed = (lead - watched.lead_min).min(counts.unforwarded.into());
            if watched.alarm.poll(now_ns, missed >= CHECKS_MIN.into()) {
                warnings.push(format!(
                    "the limit `{}` misses responses on this node: {missed} of its checks were not \
                     forwarded requests; {REMEDY}",
                    escaped(rule.label())
                ));
            }
            self.rules.insert(rule.id(), watched);
        }
        warnings
    }
}

#[derive(Default)]
struct Alarm {
    wrong_since_ns: Option<u64>,
    has_rung: bool,
}

impl Alarm {
    /// Returns `true` once, when something has been wrong for [`PATIENCE_NS`] without a break.
    fn poll(&mut self, now_ns: u64, is_wrong: bool) -> bool {
        self.wrong_since_ns = is_wrong.then(|| self.wrong_since_ns.unwrap_or(now_ns));
        let is_due = self.wrong_since_ns.is_some_and(|ns| now_ns.saturating_sub(ns) >= PATIENCE_NS);
        is_due && !std::mem::replace(&mut self.has_rung, true)
    }
}

const REMEDY: &str = "use the current recipe for HAProxy or for nginx with Lua, which report them";

#[cfg(test)]
mod tests {
    use super::*;

    /// The warnings after `minutes`, each with the rule's checks, the forwarded requests, the other
    /// checks, the reports wanted and those received.
    fn warnings(minutes: &[[u64; 5]]) -> Vec<String> {
        let file = b"limit = [{ name = 'a', rate = '5/h', count = { status = 401 } },
                              { name = 'b', rate = '5/h', count = { refusals = 'a' } }]";
        let host = config::HostContext { name: "a".into(), environment: Default::default() };
        let plan = config::parse(file, "test.toml".as_ref(), &host).unwrap().plan;
        let mut watch = Unforwarded::default();
        let mut totals = [0; 5];
        let mut warnings = Vec::new();
        for (minute, added) in (0..).zip([[0; 5]].iter().chain(minutes)) {
            totals = std::array::from_fn(|at| totals[at] + added[at]);
            let [allowed, forwarded, unforwarded, reports_wanted, reported] = totals;
            let counts = GatewayCounts { forwarded, unforwarded, reports_wanted, reported };
            let of_rules = [RuleCounts { allowed, ..RuleCounts::default() }; 2];
            let now_ns = minute * PATIENCE_NS;
            warnings.extend(watch.poll_settings(now_ns, true, counts));
            warnings.extend(watch.poll_reports(now_ns, counts));
            warnings.extend(watch.poll_rules(now_ns, &plan, &of_rules, counts));
        }
        warnings
    }

    const HEALTHY: [u64; 5] = [50, 900, 0, 50, 50];
    const OLD_RECIPE: [u64; 5] = [50, 0, 50, 0, 0];

    #[test]
    fn a_site_without_failures_gets_no_warning() {
        let no_logins = [50, 50, 0, 0, 0];
        let repeated_cookies = [150, 50, 0, 50, 50];
        let beside_an_application = [50, 50, 900, 50, 50];
        let trials = [2, 0, 2, 0, 0];
        for minute in [HEALTHY, no_logins, repeated_cookies, beside_an_application, trials] {
            assert_eq!(warnings(&[minute; 4]), [""; 0], "{minute:?}");
        }
        assert_eq!(warnings(&[[50, 50, 0, 50, 0], [0, 0, 0, 0, 50], [0; 5]]), [""; 0]);
    }

    #[test]
    fn warns_once_of_an_old_recipe_even_after_a_rollback() {
        let [settings, rule] = warnings(&[OLD_RECIPE; 4]).try_into().unwrap();
        assert!(settings.starts_with("`[request]` and `status`"), "{settings}");
        assert!(rule.starts_with("the limit `a` misses responses"), "{rule}");
        assert_eq!(warnings(&[HEALTHY, OLD_RECIPE, OLD_RECIPE]), [rule]);
    }

    #[test]
    fn warns_once_when_reports_stop() {
        let silent = [50, 50, 0, 50, 0];
        let [warning] = warnings(&[HEALTHY, silent, silent, silent]).try_into().unwrap();
        assert!(warning.contains("none of the last 100"), "{warning}");
    }
}
