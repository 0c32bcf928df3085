//! Judges a run of a fleet against an exact limiter.
#![expect(clippy::float_arithmetic, reason = "floats only summarise a finished run")]

use compact::CompactSort;

use super::FleetRun;
use super::load::FleetChecks;
use crate::clock::{MS, SECOND};
use crate::record::{KeyOvershoot, RunRecord, SimOutcome};
use crate::report::percent;
use crate::scenario::MIDNIGHT_NS;
use crate::workload::Arrival;

/// The figures of a [`FleetRun`].
///
/// Every bucket starts full, so all busy keys reach their limit at the same time. The costs and the
/// utilisation therefore come from the second half of the load. The errors come from all of it.
/// Under a fault, the figures of honest keys cover only the checks at healthy members.
#[derive(Clone, Debug, PartialEq)]
pub struct FleetFigures {
    /// Of the checks of keys that never exceed their limit, the percentage that was denied.
    pub needless_percent: f64,
    /// The same percentage for the honest bursts alone.
    pub bursts_denied_percent: f64,
    /// The worst overshoot of any key, in units.
    pub overshoot_units: u64,
    /// The admitted units, as a percentage of those that an exact limiter admits.
    pub utilisation_percent: f64,
    /// The percentage of the denials that have the reason `share`.
    pub share_percent: f64,
    /// The percentage of the checks that was deferred.
    pub deferred_percent: f64,
    /// The time within which 99 % of all checks were answered, in ms.
    pub p99_ms: f64,
    /// The same for the checks of keys that never exceed their limit.
    pub honest_p99_ms: f64,
    /// The batches that a member sent per second.
    pub batches_per_s: f64,
    /// The frames that a member sent to each peer per second, with acknowledgements and pings.
    pub messages_per_s: f64,
    /// The violated invariants, and what had not settled at the end.
    pub violations: Vec<String>,
}

impl FleetFigures {
    pub(super) fn of(run: &FleetRun, load: &FleetChecks, record: &RunRecord) -> Self {
        let mut exact = vec![run.limit.exact(MIDNIGHT_NS); load.keys];
        let (mut is_honest, half_s) = (vec![true; load.keys], run.for_s / 2);
        let (mut admitted, mut exactly, mut late) = (0, 0, Vec::new());
        for (arrival, outcome) in load.arrivals.iter().zip(&record.outcomes) {
            let passes = exact[arrival.key].try_spend(arrival.at_ns, arrival.cost);
            is_honest[arrival.key] &= passes;
            if arrival.at_ns >= half_s * SECOND {
                admitted += u64::from(outcome.allowed) * arrival.cost;
                exactly += u64::from(passes) * arrival.cost;
                late.push((arrival, outcome));
            }
        }
        let honest = honest_checks(run, load, record, &is_honest);
        let denied_from = |first_key: usize| {
            let checks = honest.iter().filter(|(it, _)| it.key >= first_key);
            percent_with(checks.map(|(_, outcome)| *outcome), |it| !it.allowed)
        };
        let outcomes = || late.iter().map(|(_, outcome)| *outcome);

        let seconds = half_s..run.for_s;
        let node_seconds = (run.for_s - half_s) as f64 * run.nodes as f64;
        let batches = record.batches.iter().filter(|((_, second), _)| seconds.contains(second));
        let messages = record.messages.range(seconds.clone()).map(|(_, count)| count);
        let violations = record.violations.iter().map(|(_, what)| what).chain(&record.stuck);
        Self {
            needless_percent: denied_from(0),
            bursts_denied_percent: denied_from(load.first_burst),
            overshoot_units: record.overshoot.iter().map(KeyOvershoot::units).fold(0, u64::max),
            utilisation_percent: percent(admitted as f64, exactly as f64),
            share_percent: percent_with(outcomes().filter(|it| !it.allowed), |it| it.share),
            deferred_percent: percent_with(outcomes(), |it| it.deferred),
            p99_ms: p99_ms(record, &late),
            honest_p99_ms: p99_ms(record, &honest),
            batches_per_s: batches.map(|(_, count)| count).sum::<u64>() as f64 / node_seconds,
            messages_per_s: messages.sum::<u64>() as f64 / node_seconds / (run.nodes - 1) as f64,
            violations: violations.cloned().collect(),
        }
    }
}

/// The checks of honest keys that count for the figures.
fn honest_checks<'r>(
    run: &FleetRun,
    load: &'r FleetChecks,
    record: &'r RunRecord,
    is_honest: &[bool],
) -> Vec<(&'r Arrival, &'r SimOutcome)> {
    let is_judged = |arrival: &Arrival, node| {
        is_honest[arrival.key]
            && run.fault.is_none_or(|it| it.is_judged(node, arrival.at_ns, run.for_s * SECOND))
    };
    let checks = load.arrivals.iter().zip(&record.outcomes).zip(&record.deciders);
    checks.filter(|((it, _), node)| is_judged(it, **node)).map(|(check, _)| check).collect()
}

/// The time within which 99 % of `checks` were answered, or 0 if there are none.
fn p99_ms(record: &RunRecord, checks: &[(&Arrival, &SimOutcome)]) -> f64 {
    let mut took_ns: Vec<_> = checks
        .iter()
        .map(|(arrival, outcome)| record.scenario_ns(outcome.at_ns) - arrival.at_ns.cast_signed())
        .collect();
    took_ns.compact_sort();
    took_ns.get(checks.len() * 99 / 100).map_or(0.0, |ns| *ns as f64 / MS as f64)
}

/// The percentage of `outcomes` that `has` selects, or 0 if there are none.
fn percent_with<'r>(
    outcomes: impl Iterator<Item = &'r SimOutcome>,
    has: impl Fn(&SimOutcome) -> bool,
) -> f64 {
    let (with, all) = outcomes.fold((0, 0), |(with, all), it| (with + u64::from(has(it)), all + 1));
    percent(with as f64, all.max(1) as f64)
}
