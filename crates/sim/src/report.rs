//! The figures of a run: overshoot, utilisation, fairness, waits and level errors.
#![expect(clippy::float_arithmetic, reason = "floats only summarise a finished run")]

use compact::CompactSort;

use crate::clock::{MS, SECOND};
use crate::exact::Exact;
use crate::record::{RunRecord, SimOutcome};
use crate::scenario::{Scenario, SimAlgorithm};
use crate::simulation::Simulation;

/// The figures of a run.
#[derive(Clone, Debug, Default)]
pub struct SimReport {
    /// The overshoot in units, for the key where it is the largest fraction of the capacity.
    pub overshoot_units: f64,
    /// That overshoot as a percentage of the capacity.
    pub overshoot_percent: f64,
    /// The scenario time of that overshoot, in seconds.
    pub overshoot_at_s: f64,
    /// The first key's worst overshoot in any ten seconds, as a percentage of capacity plus refill.
    /// It is 0 for windows and logs.
    pub ten_s_percent: f64,
    /// The admitted units, as a percentage of `central`.
    pub utilisation_percent: f64,
    /// Jain's fairness index of the units admitted per node. 1 means equal amounts.
    pub jain: f64,
    /// The units that an exact central limiter admits.
    pub central: u64,
    /// Requests denied.
    pub rejected: u64,
    /// Those of them with the reason `share`.
    pub rejected_for_share: u64,
    /// The percentage of checks that were deferred.
    pub deferred_percent: f64,
    /// The median wait of deferred checks, in ms.
    pub wait_p50_ms: f64,
    /// The 99th percentile of those waits, in ms.
    pub wait_p99_ms: f64,
    /// For leaky queues: the units that left above rate × time plus one call, in the worst window.
    pub departures_units: f64,
    /// The calls that left a node's queue before an earlier call of that node.
    pub overtakes: u64,
    /// The longest queue delay, in ms.
    pub delay_max_ms: f64,
    /// The most batches that one node sent in one second.
    pub batches_max: u64,
    /// Units admitted by each node.
    pub admitted: Vec<u64>,
    /// Units requested from each node.
    pub offered: Vec<u64>,
    /// The minimum of level minus truth over all probes, in units.
    pub level_low: f64,
    /// The maximum of level minus truth over all probes, in units.
    pub level_high: f64,
    /// The probes at which some node did not accept checks.
    pub probes_missed: u64,
}

/// Runs `scenario` and computes its figures.
///
/// # Errors
/// Fails if the limiter rejects the parameters.
pub fn simulate(scenario: &Scenario) -> Result<(RunRecord, SimReport), String> {
    let record = Simulation::run(scenario.clone())?;
    let mut with_clients = scenario.clone();
    with_clients.arrivals.extend(&record.requests);
    let report = SimReport::of(&with_clients, &record);
    Ok((record, report))
}

impl SimReport {
    /// Computes the figures from the `record` of `scenario`.
    pub fn of(scenario: &Scenario, record: &RunRecord) -> Self {
        let mut report = Self::default();
        report.flow(scenario, record);
        report.overshoot(record);
        report.ten_s_percent = ten_s_percent(scenario, record);
        report.waits(record);
        report.departures(scenario, record);
        report.levels(scenario, record);
        report.batches_max = record.batches.values().max().copied().unwrap_or(0);
        report
    }

    /// Largest difference of a level from the truth, in units; infinite if a node was missing.
    pub fn level_error(&self) -> f64 {
        if self.probes_missed > 0 { f64::INFINITY } else { self.level_high.max(-self.level_low) }
    }

    fn flow(&mut self, scenario: &Scenario, record: &RunRecord) {
        let central = |limit: &usize| scenario.truth[*limit].exact(scenario.unix_ns);
        let mut centrals: Vec<Exact> = scenario.keys.iter().map(central).collect();
        self.admitted = vec![0; scenario.nodes];
        self.offered = vec![0; scenario.nodes];
        for (index, arrival) in scenario.arrivals.iter().enumerate() {
            if centrals[arrival.key].try_spend(arrival.at_ns, arrival.cost) {
                self.central += arrival.cost;
            }
            let node = record.deciders[index];
            self.offered[node] += arrival.cost;
            if record.outcomes[index].allowed {
                self.admitted[node] += arrival.cost;
            } else {
                self.rejected += 1;
                self.rejected_for_share += u64::from(record.outcomes[index].share);
            }
        }
        let admitted: u64 = self.admitted.iter().sum();
        self.utilisation_percent = percent(admitted as f64, self.central as f64);
        let active = self.admitted.iter().zip(&self.offered).filter(|(_, offered)| **offered > 0);
        let shares: Vec<f64> = active.map(|(admitted, _)| *admitted as f64).collect();
        let squares: f64 = shares.iter().map(|share| share * share).sum();
        let sum: f64 = shares.iter().sum();
        self.jain = if squares > 0.0 { sum * sum / (shares.len() as f64 * squares) } else { 1.0 };
    }

    fn overshoot(&mut self, record: &RunRecord) {
        for overshoot in &record.overshoot {
            let units = overshoot.ticks as f64 / overshoot.per_unit.max(1) as f64;
            let of_burst = percent(units, overshoot.burst as f64);
            if of_burst > self.overshoot_percent {
                self.overshoot_units = units;
                self.overshoot_percent = of_burst;
                self.overshoot_at_s = overshoot.at_ns as f64 / SECOND as f64;
            }
        }
    }

    fn waits(&mut self, record: &RunRecord) {
        let mut waits_ns = record.waits_ns.clone();
        waits_ns.compact_sort();
        self.deferred_percent = percent(waits_ns.len() as f64, record.outcomes.len() as f64);
        let at = |share: usize| {
            let index = (waits_ns.len() * share / 100).min(waits_ns.len().saturating_sub(1));
            waits_ns.get(index).map_or(0.0, |wait_ns| *wait_ns as f64 / MS as f64)
        };
        (self.wait_p50_ms, self.wait_p99_ms) = (at(50), at(99));
    }

    /// Measures whether queued calls leave evenly, and in arrival order on each node.
    fn departures(&mut self, scenario: &Scenario, record: &RunRecord) {
        for (key, limit) in scenario.keys.iter().enumerate() {
            let spec = &scenario.truth[*limit];
            if spec.algorithm != SimAlgorithm::LeakyQueue {
                continue;
            }
            let mut leaving = Vec::new();
            let mut last_ns = vec![0; scenario.nodes];
            let mut passed: Vec<usize> = (0..record.outcomes.len())
                .filter(|index| scenario.arrivals[*index].key == key)
                .filter(|index| record.outcomes[*index].allowed)
                .collect();
            passed.compact_sort_by_key(|index| record.outcomes[*index].at_ns);
            for index in passed {
                let SimOutcome { at_ns, delay_ns, .. } = record.outcomes[index];
                let leaves_ns = at_ns + delay_ns;
                leaving.push((leaves_ns, scenario.arrivals[index].cost));
                let last_ns = &mut last_ns[record.deciders[index]];
                self.overtakes += u64::from(leaves_ns < *last_ns);
                *last_ns = leaves_ns.max(*last_ns);
                self.delay_max_ms = self.delay_max_ms.max(delay_ns as f64 / MS as f64);
            }
            leaving.compact_sort();
            let one = leaving.iter().map(|(_, cost)| *cost).max().unwrap_or(1);
            let mut exact = Exact::bucket(one, spec.rate);
            leaving.iter().for_each(|(at_ns, cost)| exact.charge(*at_ns, *cost));
            let units = exact.debt_max().0 as f64 / exact.per_unit() as f64;
            self.departures_units = self.departures_units.max(units);
        }
    }

    fn levels(&mut self, scenario: &Scenario, record: &RunRecord) {
        // A record has no overshoots until its run has ended.
        let Some(per_unit) = record.overshoot.first().map(|overshoot| overshoot.per_unit) else {
            return;
        };
        let mut errors = Vec::new();
        for probe in &record.probes {
            self.probes_missed += u64::from(probe.levels.len() < scenario.nodes);
            let error = |level: &i128| (level - probe.truth) as f64 / per_unit as f64;
            errors.extend(probe.levels.iter().map(error));
        }
        if !errors.is_empty() {
            self.level_low = errors.iter().copied().fold(f64::INFINITY, f64::min);
            self.level_high = errors.iter().copied().fold(f64::NEG_INFINITY, f64::max);
        }
    }
}

/// `part` as a percentage of `whole`, or 100 if `whole` is zero.
pub fn percent(part: f64, whole: f64) -> f64 {
    if whole > 0.0 { part / whole * 100.0 } else { 100.0 }
}

fn ten_s_percent(scenario: &Scenario, record: &RunRecord) -> f64 {
    let mut admitted: Vec<(u64, u64)> = Vec::new();
    for (arrival, outcome) in scenario.arrivals.iter().zip(&record.outcomes) {
        if arrival.key == 0 && outcome.allowed {
            admitted.push((outcome.at_ns, arrival.cost));
        }
    }
    admitted.compact_sort();
    let Some((first_ns, _)) = admitted.first().copied() else { return 0.0 };
    let spec = &scenario.truth[scenario.keys[0]];
    if !spec.algorithm.is_bucket() {
        return 0.0;
    }
    let refill = 10.0 * SECOND as f64 * spec.rate.count as f64 / spec.rate.period_ns as f64;
    let most = spec.burst as f64 + refill;
    let (mut from, mut units, mut worst) = (0, 0, 0.0_f64);
    for (at_ns, cost) in &admitted {
        units += cost;
        while at_ns - admitted[from].0 > 10 * SECOND {
            units -= admitted[from].1;
            from += 1;
        }
        if at_ns - first_ns >= 10 * SECOND {
            worst = worst.max(percent(units as f64 - most, most));
        }
    }
    worst
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::SimOutcome;
    use crate::scenario::LimitSpec;
    use crate::workload::{NodeSpread, PoissonLoad, WorkloadBuilder};

    /// A Poisson load, and a record in which every request was admitted at once.
    fn all_passed(per_s: f64, burst: u64, seconds: u64) -> (Scenario, RunRecord) {
        let mut scenario = Scenario::new(2, LimitSpec::balanced(burst, 100, SECOND), 1);
        let mut workload = WorkloadBuilder::new(1);
        workload.poisson(&NodeSpread::all(2), PoissonLoad::of(per_s), 0, seconds * SECOND);
        scenario.arrivals = workload.done();
        let mut record = RunRecord::new(&scenario);
        for (index, arrival) in scenario.arrivals.iter().enumerate() {
            let outcome =
                SimOutcome { allowed: true, at_ns: arrival.at_ns, ..SimOutcome::default() };
            record.outcomes[index] = outcome;
            record.deciders[index] = arrival.node;
        }
        (scenario, record)
    }

    #[test]
    fn a_flow_that_fits_has_full_utilisation_and_is_even() {
        let (scenario, record) = all_passed(80.0, 1000, 60);
        let report = SimReport::of(&scenario, &record);
        assert!((report.utilisation_percent - 100.0).abs() < 1e-9);
        assert!(report.jain > 0.999 && report.rejected == 0);
        assert!(report.ten_s_percent <= 0.0);
    }

    #[test]
    fn a_flow_that_does_not_fit_shows_in_ten_seconds() {
        let (scenario, record) = all_passed(200.0, 100, 60);
        let report = SimReport::of(&scenario, &record);
        assert!(report.utilisation_percent > 180.0 && report.ten_s_percent > 70.0);
    }

    #[test]
    fn calls_that_wait_their_turn_leave_evenly_and_in_order() {
        let (mut scenario, mut record) = all_passed(300.0, 100, 1);
        let report = SimReport::of(&scenario, &record);
        assert!(report.departures_units.abs() < 1e-9, "a token bucket has no queue");
        scenario = scenario.by(SimAlgorithm::LeakyQueue);
        record.deciders.fill(0);
        // One departure every 10 ms matches the rate.
        for (index, outcome) in record.outcomes.iter_mut().enumerate() {
            outcome.delay_ns = index as u64 * 10 * MS + SECOND - outcome.at_ns;
        }
        let report = SimReport::of(&scenario, &record);
        assert!(report.departures_units.abs() < 1e-9 && report.overtakes == 0);
        // One call leaves half a step early, 5 ms after its predecessor.
        record.outcomes[7].delay_ns -= 5 * MS;
        let report = SimReport::of(&scenario, &record);
        assert!((report.departures_units - 0.5).abs() < 1e-9 && report.overtakes == 0);
        record.outcomes[9].delay_ns -= 25 * MS;
        let report = SimReport::of(&scenario, &record);
        assert!(report.departures_units > 1.0 && report.overtakes > 0);
    }
}
