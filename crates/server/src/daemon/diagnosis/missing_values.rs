//! Finds the rules that do not apply, because the checks lack a value that they need.
//!
//! A value is missing while a long run of checks lacks it, apart from health checks. If it has come
//! before, to any member, the run must also last a minute. A value in a condition is optional, so it
//! is missing only until it has come once.

use std::collections::HashMap;

use compact::SortedMap;
use config::TestingRule;
use config::display::{escaped, toml_string};
use limiter::internals::{Rule, RuleCounts};
use serving::node::Node;
use serving::node::awaited::NeededValue;
use serving::node::evidence::SampledCheck;
use serving::node::findings::FindingKind;
use wire::forwarded::Source;

use super::alarm::{PATIENCE_NS, Run};
use super::{CHECKS_MIN, Found, NAMES_MAX, Observation};

/// Fewer checks that skip a limit may be the first anonymous callers after a start.
const SKIPPED_MIN: u64 = 100;
/// The checks of the whole fleet, of which one should have had a value of a condition.
const UNMATCHED_MIN: u64 = 300;
/// While a value has never come, the node asks its peers about it this often.
const ASK_EVERY_NS: u64 = 10_000_000_000;

#[derive(Default)]
pub(super) struct MissingValues {
    /// The limits that have had checks, by the id of their first rule.
    limits: HashMap<u64, KeyHistory>,
    /// All checks of the node.
    checks: Run,
    asked_ns: Option<u64>,
    /// What the peers have replied then.
    pub(super) of_peers: Vec<NeededValue>,
}

#[derive(Default)]
struct KeyHistory {
    keyed_total: u64,
    skipped_total: u64,
    /// The skipped checks since the last one with a key.
    skipped: Run,
}

impl MissingValues {
    /// Returns whether the peers should be asked now, because they may have had one of the `values`.
    pub(super) fn take_question(&mut self, now_ns: u64, values: &[NeededValue]) -> bool {
        let is_due = self.asked_ns.is_none_or(|ns| now_ns.saturating_sub(ns) >= ASK_EVERY_NS);
        let asks = is_due && values.iter().any(|value| value.checks_without >= Some(CHECKS_MIN));
        if asks {
            self.asked_ns = Some(now_ns);
        }
        asks
    }

    pub(super) fn poll(&mut self, node: &Node, seen: &Observation<'_>, found: &mut Found) {
        let checks = seen.gateways.checks().saturating_sub(self.checks.len);
        self.checks.add(seen.now_ns, checks);
        let testing = |name: &str| seen.settings.needs.values.get(name).map_or(&[][..], |it| it);
        node.count_checks_without(|name, needs_forwarding| {
            seen.sample.estimate(checks, |check| {
                let concerns =
                    |rule: &TestingRule| rule.concerns(&check.endpoint, check.is_forwarded);
                let is_concerned = testing(name).is_empty() || testing(name).iter().any(concerns);
                is_concerned
                    && !check.is_health_check()
                    && (check.is_forwarded || !needs_forwarding)
            })
        });
        let values = node.needed_values();
        let skipping = self.poll_keys(seen, &values);
        for (name, limits) in skipping.iter().take(NAMES_MAX) {
            let remedy = remedy(seen, name) + "; if it is optional, list it under `present`";
            let cause =
                if has_never_come(&values, name) { "no check has had" } else { "they lack" };
            found.add(FindingKind::MissingAttribute, limits, &remedy, |limits| {
                format!("checks skip {limits}, because {cause} `{}`", escaped(name))
            });
        }
        if !self.checks.is_going_on(seen.now_ns) {
            return;
        }
        for value in values.iter().filter(|it| self.checks_without(it) >= UNMATCHED_MIN) {
            let rules = Vec::from_iter(testing(&value.name).iter().map(|rule| &rule.label));
            found.add(FindingKind::MissingAttribute, &rules, &remedy(seen, &value.name), |rules| {
                format!("checks skip {rules}, because no check has had `{}`", escaped(&value.name))
            });
        }
    }

    /// Returns the limits whose checks lack a value of the key, by the name of that value.
    fn poll_keys<'n>(
        &mut self,
        seen: &Observation<'n>,
        values: &[NeededValue],
    ) -> SortedMap<&'n str, Vec<&'n str>> {
        let mut known = std::mem::take(&mut self.limits);
        let mut skipping = SortedMap::<_, Vec<_>>::new();
        let mut counts = seen.rules.iter();
        for rules in seen.plan.rules().chunk_by(|a, b| a.at().limit == b.at().limit) {
            let keyed_total = rules.iter().zip(&mut counts).map(keyed_checks).sum();
            let skipped_total = rules.iter().map(Rule::skipped_count).sum();
            let id = rules[0].id();
            let history = self.limits.entry(id).or_insert(known.remove(&id).unwrap_or_default());
            // A total shrinks when a reload removes an override.
            let has_counted =
                keyed_total > std::mem::replace(&mut history.keyed_total, keyed_total);
            let before = std::mem::replace(&mut history.skipped_total, skipped_total);
            let skipped = skipped_total.saturating_sub(before);
            let Some(name) = rules.iter().find_map(Rule::lacking_field) else { continue };
            let run = &mut history.skipped;
            let selector = seen.plan.limits()[rules[0].at().limit].selector();
            if has_counted || selector.present().contains(name) {
                *run = Run::default();
                rules.iter().for_each(Rule::forget_lacking_field);
                continue;
            }
            let is_new = has_never_come(values, name);
            // Once the value has come, a quiet night is likelier than a fault, whatever the probed path.
            let may_be_night = !is_new && !seen.sample.is_full();
            let is_visit = |check: &SampledCheck| {
                !(check.is_health_check() || (may_be_night && check.is_repeated))
            };
            run.add(seen.now_ns, seen.sample.estimate(skipped, is_visit));
            let has_lasted = is_new || run.length_ns() >= PATIENCE_NS;
            if run.len >= SKIPPED_MIN && has_lasted && run.is_going_on(seen.now_ns) {
                skipping.entry(name).or_default().push(rules[0].limit_name());
            }
        }
        skipping
    }

    /// The checks of the fleet without `value`, or 0 once it has come.
    fn checks_without(&self, value: &NeededValue) -> u64 {
        let Some(own) = value.checks_without else { return 0 };
        let same =
            self.of_peers.iter().filter(|it| it.name == value.name && it.source == value.source);
        same.filter_map(|it| it.checks_without).fold(own, u64::saturating_add)
    }
}

fn has_never_come(values: &[NeededValue], name: &str) -> bool {
    values.iter().any(|value| value.name == name && value.checks_without.is_some())
}

/// The checks that have brought a rule its key. An `unlimited` or `deny` decides without one.
fn keyed_checks((rule, counts): (&Rule, &RuleCounts)) -> u64 {
    let needs_key = rule.quota().algorithm().is_some();
    if needs_key { counts.allowed + counts.denied + counts.shadow_denied } else { 0 }
}

fn remedy(seen: &Observation<'_>, name: &str) -> String {
    if seen.gateways.forwarded > 0 && seen.settings.needs.undeclared.contains_key(name) {
        let setting = format!("{} = \"header:NAME\"", toml_string(name));
        return format!("add `{setting}` to `[request.attributes]`, or let the gateway send it");
    }
    match seen.settings.request.sources().find(|(field, _)| *field == name) {
        None | Some((_, Source::Gateway)) => "send it, or correct its name in the file".to_owned(),
        Some((_, source)) => format!(
            "`[request]` takes it from `{}`; correct that, or let the gateway send it",
            escaped(&source.to_string())
        ),
    }
}
