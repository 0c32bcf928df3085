//! Finds the settings that have no effect, because the callers do not forward requests, send no
//! endpoints or addresses, ignore the answers, or do not report responses.
//!
//! It never looks at a limit's usage: on a healthy site, no response may fail for days.

use std::collections::HashMap;

use limiter::internals::CountedEvent;
use serving::node::counters::GatewayCounts;
use serving::node::findings::FindingKind;

use super::alarm::Alarm;
use super::{CHECKS_MIN, Found, Observation};

#[derive(Default)]
pub(super) struct Unforwarded {
    settings: Alarm,
    endpoints: Alarm,
    addresses: Alarm,
    without_address: u64,
    answers: Alarm,
    ignored_answers: u64,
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
    /// The most checks that it has missed. The lead itself wavers while requests are under way.
    missed_max: u64,
    alarm: Alarm,
}

impl Unforwarded {
    pub(super) fn poll(&mut self, seen: &Observation<'_>, found: &mut Found) {
        self.poll_settings(seen, found);
        self.poll_endpoints(seen, found);
        self.poll_addresses(seen, found);
        self.poll_answers(seen, found);
        self.poll_reports(seen, found);
        self.poll_rules(seen, found);
    }

    /// Finds that the file has settings for forwarded requests, and all checks are of other kinds.
    fn poll_settings(&mut self, seen: &Observation<'_>, found: &mut Found) {
        let GatewayCounts { forwarded, unforwarded, .. } = seen.gateways;
        let is_unused =
            seen.settings.needs_forwarded_requests() && forwarded == 0 && unforwarded >= CHECKS_MIN;
        if !self.settings.poll(seen.now_ns, is_unused, unforwarded) {
            return;
        }
        let remedy = "use a gateway's current recipe or current middleware, or let the client send \
                      those values and remove the settings";
        found.add(FindingKind::NotForwarded, &seen.settings.needs.forwarding, remedy, |limits| {
            format!(
                "`[request]` and `status` do nothing for {limits}, because no check is a forwarded \
                 request"
            )
        });
    }

    fn poll_endpoints(&mut self, seen: &Observation<'_>, found: &mut Found) {
        let checks = seen.gateways.unforwarded;
        if !self.endpoints.poll(seen.now_ns, !seen.has_endpoints && checks >= CHECKS_MIN, checks) {
            return;
        }
        let remedy = "send the method and the path, or use a gateway's current recipe";
        found.add(FindingKind::MissingAttribute, &seen.settings.needs.path, remedy, |limits| {
            format!("the paths in {limits} match nothing, because no check has an endpoint")
        });
    }

    fn poll_addresses(&mut self, seen: &Observation<'_>, found: &mut Found) {
        self.without_address += seen.sample.without_address;
        let refused = self.without_address;
        if !self.addresses.poll(seen.now_ns, refused >= CHECKS_MIN, refused) {
            return;
        }
        let limits = Vec::from_iter(seen.plan.limits().iter().map(|it| it.name()));
        let remedy = "give its filter `request_attributes: [source.address]`";
        found.add(FindingKind::MissingAttribute, &limits, remedy, |limits| {
            format!(
                "Envoy's requests do not reach {limits}, because they lack the caller's address"
            )
        });
    }

    fn poll_answers(&mut self, seen: &Observation<'_>, found: &mut Found) {
        self.ignored_answers += seen.sample.ignored_answers;
        let ignored = self.ignored_answers;
        if !self.answers.poll(seen.now_ns, ignored >= CHECKS_MIN, ignored) {
            return;
        }
        let limits = Vec::from_iter(seen.plan.limits().iter().map(|it| it.name()));
        let remedy =
            "remove `observability_mode` from its filter, and try limits with `shadow` instead";
        found.add(FindingKind::NotEnforced, &limits, remedy, |limits| {
            format!("Envoy's requests pass despite {limits}, because it ignores the node's answers")
        });
    }

    /// Finds that the node's requests for reports stay unanswered.
    fn poll_reports(&mut self, seen: &Observation<'_>, found: &mut Found) {
        if seen.gateways.reported > self.answered.reported {
            self.answered = seen.gateways;
        }
        let unanswered = seen.gateways.reports_wanted - self.answered.reports_wanted;
        if !self.reports.poll(seen.now_ns, unanswered >= CHECKS_MIN, unanswered) {
            return;
        }
        found.add(
            FindingKind::MissingAttribute,
            &seen.settings.needs.responses,
            REMEDY,
            |limits| {
                format!("nothing counts in {limits}, because the gateway reports no responses")
            },
        );
    }

    /// Finds each rule that counts responses, and admits checks that can have no report.
    fn poll_rules(&mut self, seen: &Observation<'_>, found: &mut Found) {
        let mut known = std::mem::take(&mut self.rules);
        let mut limits = Vec::new();
        for (rule, own) in seen.plan.rules().iter().zip(seen.rules) {
            let counts_responses =
                matches!(rule.counted_event(), Some(CountedEvent::Response { .. }));
            if !counts_responses || rule.quota().algorithm().is_none() {
                continue;
            }
            let lead = i128::from(own.allowed) - i128::from(seen.gateways.forwarded);
            let new = WatchedRule { lead_min: lead, missed_max: 0, alarm: Alarm::default() };
            let watched = known.remove(&rule.id()).unwrap_or(new);
            let watched = self.rules.entry(rule.id()).or_insert(watched);
            watched.lead_min = watched.lead_min.min(lead);
            // A forwarded request with several readings can count as several checks of a rule.
            let missed = (lead - watched.lead_min).min(seen.gateways.unforwarded.into());
            let missed = u64::try_from(missed).expect("it lies between 0 and a count");
            let is_wrong = missed >= CHECKS_MIN;
            watched.missed_max = if is_wrong { watched.missed_max.max(missed) } else { 0 };
            if watched.alarm.poll(seen.now_ns, is_wrong, watched.missed_max) {
                limits.push(rule.label());
            }
        }
        found.add(FindingKind::MissingAttribute, &limits, REMEDY, |limits| {
            format!("responses go uncounted in {limits}, because their checks are not forwarded")
        });
    }
}

const REMEDY: &str = "count requests instead, or use nginx's module, HAProxy with SPOE, \
                      or Envoy's `ext_proc` with `allow_mode_override`";

#[cfg(test)]
mod tests {
    use limiter::internals::RuleCounts;

    use super::super::alarm::PATIENCE_NS;
    use super::*;

    /// The problems after `minutes`, each with the rule's checks, the forwarded requests, the other
    /// checks, the reports wanted and those received.
    fn problems(minutes: &[[u64; 5]]) -> Vec<String> {
        let file = b"limit = [{ name = 'a', rate = '5/h', status = 403, count = { status = 401 } },
                              { name = 'b', rate = '5/h', count = { refusals = 'a' } }]";
        let host = config::HostContext { name: "a".into(), environment: Default::default() };
        let config = config::parse(file, "test.toml".as_ref(), &host).unwrap();
        let mut watch = Unforwarded::default();
        let mut totals = [0; 5];
        let mut found = Found::default();
        for (minute, added) in (0..).zip([[0; 5]].iter().chain(minutes)) {
            totals = std::array::from_fn(|at| totals[at] + added[at]);
            let [allowed, forwarded, unforwarded, reports_wanted, reported] = totals;
            let seen = Observation {
                now_ns: minute * PATIENCE_NS,
                plan: &config.plan,
                settings: &config.live,
                rules: &[RuleCounts { allowed, ..RuleCounts::default() }; 2],
                gateways: GatewayCounts { forwarded, unforwarded, reports_wanted, reported },
                sample: Default::default(),
                has_endpoints: true,
            };
            found = Found::default();
            watch.poll(&seen, &mut found);
        }
        found.findings.into_iter().map(|it| it.problem).collect()
    }

    const HEALTHY: [u64; 5] = [50, 900, 0, 50, 50];
    const OLD_RECIPE: [u64; 5] = [50, 0, 50, 0, 0];

    #[test]
    fn a_site_without_failures_gets_no_finding() {
        let no_logins = [50, 50, 0, 0, 0];
        let repeated_cookies = [150, 50, 0, 50, 50];
        let beside_an_application = [50, 50, 900, 50, 50];
        let trials = [2, 0, 2, 0, 0];
        for minute in [HEALTHY, no_logins, repeated_cookies, beside_an_application, trials] {
            assert_eq!(problems(&[minute; 4]), [""; 0], "{minute:?}");
        }
        assert_eq!(problems(&[[50, 50, 0, 50, 0], [0, 0, 0, 0, 50], [0; 5]]), [""; 0]);
    }

    #[test]
    fn finds_an_old_recipe_even_after_a_rollback() {
        let [settings, rule] = problems(&[OLD_RECIPE; 4]).try_into().unwrap();
        assert!(settings.starts_with("`[request]` and `status`"), "{settings}");
        assert!(rule.starts_with("responses go uncounted in `a`"), "{rule}");
        assert_eq!(problems(&[HEALTHY, OLD_RECIPE, OLD_RECIPE]), [rule]);
    }

    #[test]
    fn finds_that_reports_stop() {
        let silent = [50, 50, 0, 50, 0];
        let [problem] = problems(&[HEALTHY, silent, silent, silent]).try_into().unwrap();
        assert!(problem.contains("the gateway reports no responses"), "{problem}");
    }
}
