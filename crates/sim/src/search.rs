//! The random search: loads and bursts on random sets of nodes, with random links and faults.
//!
//! The cluster size, the class and the seed identify a run.
#![expect(clippy::float_arithmetic, reason = "floats only generate scenarios and summaries")]

use compact::CompactSort;
use rng::Rng;

use crate::client::RetryingClient;
use crate::clock::{MS, SECOND};
use crate::network::{LinkMatrix, Partition};
use crate::report::{SimReport, percent, simulate};
use crate::scenario::{LimitSpec, Mode, Scenario, ScriptAction, SimAlgorithm, all_nodes, halves};
use crate::workload::{Arrival, NodeSpread, PoissonLoad, WorkloadBuilder, seconds, to_u64};

/// An hour, in nanoseconds.
const HOUR: u64 = 3_600 * SECOND;

/// The conditions of a random run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// No faults.
    FaultFree,
    /// Delays of up to 20 ms, jitter, loss and clock drift.
    Delays,
    /// No faults, but requests with large costs.
    LargeCosts,
    /// Delays, plus partitions, crashes, restarts, pauses, slow links or full queues.
    Faults,
    /// No faults, but clients that want every unit and obey `retry_after`.
    Clients,
}

impl Class {
    /// Every class.
    pub const ALL: [Self; 5] =
        [Self::FaultFree, Self::Delays, Self::LargeCosts, Self::Faults, Self::Clients];

    /// The name on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::FaultFree => "fault-free",
            Self::Delays => "delays",
            Self::LargeCosts => "large-costs",
            Self::Faults => "faults",
            Self::Clients => "clients",
        }
    }

    /// Parses the name of a class.
    pub fn from_word(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|class| class.as_str() == word)
    }
}

/// The result of one random run.
#[derive(Clone, Debug)]
pub struct SearchRun {
    /// The figures.
    pub report: SimReport,
    /// Capacity, in units.
    pub burst: u64,
    /// The overshoot that its overdraft may add, in % of that.
    pub price_percent: f64,
    /// The invariant violations, and everything that had not settled at the end.
    pub violations: Vec<String>,
    /// The fingerprint of the run.
    pub fingerprint: u64,
}

/// The options that apply to all runs of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SearchOptions {
    /// The algorithm of the limit.
    pub algorithm: SimAlgorithm,
    /// Its overdraft.
    pub mode: Mode,
    /// The maximum wall clock skew, in ms. Runs cap it at half a window, because a node counts
    /// usage from a distant window in its current one.
    pub skew_ms: u64,
}

impl SearchOptions {
    /// The options for `algorithm`, in the default mode and without skew.
    pub fn of(algorithm: SimAlgorithm) -> Self {
        Self { algorithm, mode: Mode::Default, skew_ms: 0 }
    }

    /// Replaces the mode.
    #[must_use]
    pub fn in_mode(self, mode: Mode) -> Self {
        Self { mode, ..self }
    }

    /// Generates a scenario. Its requests and faults are the same for every algorithm. With
    /// windows, the run starts at a random point of a window.
    pub fn scenario(&self, nodes: usize, class: Class, seed: u64) -> Scenario {
        let mut scenario = scenario(nodes, class, seed).by(self.algorithm).in_mode(self.mode);
        if self.algorithm.has_windows() {
            let mut rng = Rng::new(seed).fork(0x5ee);
            let window_ns = scenario.truth[0].window_ns();
            scenario.unix_ns += rng.below(window_ns);
            let skew_ms = self.skew_ms.min(window_ns / MS / 2);
            for node in 0..nodes {
                scenario.skew(node, rng.below(skew_ms + 1).cast_signed());
            }
        }
        scenario
    }

    /// Generates and runs a scenario.
    ///
    /// # Errors
    /// Fails if the limiter rejects the parameters.
    pub fn run(&self, nodes: usize, class: Class, seed: u64) -> Result<SearchRun, String> {
        finding(&self.scenario(nodes, class, seed))
    }
}

fn finding(scenario: &Scenario) -> Result<SearchRun, String> {
    let (record, report) = simulate(scenario)?;
    let at = |at_ns: i64| at_ns as f64 / SECOND as f64;
    let violations =
        record.violations.iter().map(|(at_ns, what)| format!("{:.4} s: {what}", at(*at_ns)));
    let stuck = record.stuck.iter().map(|what| format!("at the end: {what}"));
    let limit = scenario.truth[0];
    Ok(SearchRun {
        burst: limit.burst,
        price_percent: percent(limit.price(scenario.nodes) as f64, limit.burst as f64),
        violations: violations.chain(stuck).collect(),
        fingerprint: record.fingerprint.hash(),
        report,
    })
}

/// Generates a scenario with a balanced token bucket.
pub fn scenario(nodes: usize, class: Class, seed: u64) -> Scenario {
    let mut rng = Rng::new(seed).fork(nodes as u64 * 16 + class as u64);
    if class == Class::Clients {
        return clients(nodes, &mut rng);
    }
    let has_delays = matches!(class, Class::Delays | Class::Faults);
    let (mut spec, pace) = limit(&mut rng);
    let delay_max_us = if has_delays { rng.one_of(&[1_000, 5_000, 20_000]) } else { 1_000 };
    let is_slow = has_delays && rng.below(3) == 0;
    if delay_max_us > 1_000 || is_slow {
        spec = spec.with_max_wait(20 * MS);
    }
    let mut scenario = Scenario::new(nodes, spec, rng.next_u64());
    scenario.keys = vec![0; rng.one_of(&[1, 1, 1, 6])];
    let end_ns = load(&mut scenario, class, pace, &mut rng);
    if has_delays {
        delays(&mut scenario, delay_max_us, is_slow, &mut rng);
    }
    if class == Class::Delays {
        drifts(&mut scenario, &mut rng);
    }
    if class == Class::Faults {
        faults(&mut scenario, end_ns, &mut rng);
    }
    scenario.inspect_every_ns = 5 * MS;
    scenario.end_ns = end_ns.max(scenario.last_ns() + SECOND);
    // A flapping peer becomes reachable only after its link has been stable for ten seconds.
    let counted_ns = if class == Class::Faults { 14 * SECOND } else { 4 * SECOND };
    scenario.quiet_ns = counted_ns + (2 * spec.window_ns()).min(10 * SECOND);
    scenario
}

/// Draws the delays, the loss and the jitter of the links. `is_slow` puts the last node far away.
pub(crate) fn delays(scenario: &mut Scenario, delay_max_us: u64, is_slow: bool, rng: &mut Rng) {
    let nodes = scenario.nodes;
    if delay_max_us > 1_000 {
        for delay_ns in scenario.links.delay_ns.iter_mut().flatten() {
            *delay_ns = rng.between(200, delay_max_us) * 1_000;
        }
    }
    if is_slow {
        for node in 0..nodes {
            scenario.links.delay_ns[node][nodes - 1] = 15 * MS;
            scenario.links.delay_ns[nodes - 1][node] = 15 * MS;
        }
    }
    scenario.links.loss_ppm = rng.one_of(&[0, 0, 20_000, 100_000]);
    scenario.links.jitter_ns = rng.one_of(&[0, MS / 2, 5 * MS]);
}

/// Lets each monotonic clock drift by up to 100 ppm.
pub(crate) fn drifts(scenario: &mut Scenario, rng: &mut Rng) {
    for node in 0..scenario.nodes {
        let rate_ppm = i32::try_from(rng.below(201)).expect("the draw is at most 200") - 100;
        scenario.drift(node, rate_ppm);
    }
}

/// Generates clients with a random limit, cost, `max_wait` and link delay.
fn clients(nodes: usize, rng: &mut Rng) -> Scenario {
    let burst = rng.one_of(&[1, 2, 5, 10, 20, 100, 1000]);
    let period_ns = rng.one_of(&[SECOND, 5 * SECOND, 60 * SECOND, HOUR]);
    let spec =
        LimitSpec::balanced(burst, burst, period_ns).with_max_wait(rng.one_of(&[0, 5, 5, 25]) * MS);
    let mut scenario = Scenario::new(nodes, spec, rng.next_u64());
    scenario.links = LinkMatrix::even(nodes, rng.one_of(&[MS / 5, MS, MS, 15 * MS]));
    scenario.keys = vec![0; rng.one_of(&[1, 1, 1, 4, 30])];
    for key in 0..scenario.keys.len() {
        let cost = if rng.below(3) == 0 { rng.between(1, burst) } else { burst.div_ceil(100) };
        let first = Arrival { at_ns: rng.below(100 * MS), node: rng.index(nodes), key, cost };
        scenario.clients.push(RetryingClient { first, pause_ns: rng.one_of(&[1, 10, 50]) * MS });
    }
    scenario.end_ns = 7 * SECOND;
    scenario.inspect_every_ns = 100 * MS;
    scenario
}

/// Draws a limit and its nominal load in units per second. That load is the rate, or a fraction of
/// the capacity if the limit refills too slowly for a short run.
fn limit(rng: &mut Rng) -> (LimitSpec, f64) {
    let burst = rng.one_of(&[50, 100, 300, 1000, 1000, 3000]);
    if rng.below(5) == 0 {
        return (LimitSpec::balanced(burst, burst, HOUR), burst as f64 / 20.0);
    }
    let count = rng.one_of(&[100, 1000, 1000]);
    let burst = burst / if count == 100 { 2 } else { 1 };
    (LimitSpec::balanced(burst, count, SECOND), count as f64)
}

/// Adds segments of load and bursts, and returns their end time.
fn load(scenario: &mut Scenario, class: Class, pace: f64, rng: &mut Rng) -> u64 {
    let spec = scenario.truth[0];
    let mut workload = WorkloadBuilder::new(rng.next_u64());
    let mut at_ns = SECOND / 2;
    for _ in 0..rng.between(3, 12) {
        let nodes = some_nodes(scenario.nodes, rng);
        let key = rng.index(scenario.keys.len());
        let length_ns = MS
            * match rng.below(4) {
                0 => rng.between(10, 200),
                1 => 200 * rng.between(1, 5),
                2 => rng.between(300, 2_300),
                _ => rng.between(1_000, 4_000),
            };
        let times = rng.one_of(&[0.0, 0.0, 0.5, 0.95, 1.5, 5.0, 20.0]);
        let part = if rng.below(3) == 0 { rng.one_of(&[0.1, 0.24, 0.5, 1.0, 1.5]) } else { 0.0 };
        let within_ns = rng.one_of(&[MS / 2, 3 * MS, 10 * MS, 100 * MS]);
        let is_large = class == Class::LargeCosts && rng.below(3) == 0;
        let cost = if is_large { rng.between(1, spec.burst / 20 + 1) } else { 1 };
        for node in &nodes {
            let count = to_u64(spec.burst as f64 * part) / cost;
            workload.costly_burst((*node, key), (count, cost), at_ns, within_ns);
        }
        if times > 0.0 {
            let load = PoissonLoad { key, per_s: pace * times / cost as f64, cost };
            workload.poisson(&NodeSpread::Even(nodes), load, at_ns, at_ns + length_ns);
        }
        // Segments of different keys overlap.
        at_ns += if scenario.keys.len() > 1 { length_ns / 2 } else { length_ns };
    }
    scenario.arrivals = workload.done();
    at_ns.max(scenario.last_ns())
}

fn some_nodes(nodes: usize, rng: &mut Rng) -> Vec<usize> {
    match rng.below(4) {
        0 => vec![rng.index(nodes)],
        1 => vec![rng.index(nodes), rng.index(nodes)],
        2 => {
            let bits = rng.next_u64();
            let some: Vec<usize> = (0..nodes).filter(|node| bits >> node & 1 == 1).collect();
            if some.is_empty() { vec![0] } else { some }
        }
        _ => (0..nodes).collect(),
    }
}

/// Injects one kind of fault, repeatedly until `end_ns`.
pub(crate) fn faults(scenario: &mut Scenario, end_ns: u64, rng: &mut Rng) {
    let nodes = scenario.nodes;
    let every_ns = seconds(1.0) + rng.below(2 * SECOND);
    let down_ns = every_ns * rng.between(20, 80) / 100;
    let (a, b) = if rng.below(2) == 0 { halves(nodes) } else { (1, all_nodes(nodes) & !1) };
    let one_way = rng.below(3) == 0;
    scenario.extra_dials_ppm = rng.one_of(&[0, 0, 50_000]);
    let times = || (1..).map(move |k| SECOND + (k - 1) * every_ns).take_while(|at| *at < end_ns);
    match rng.below(7) {
        0 => scenario.links.partitions.extend(times().map(|from_ns| Partition {
            from_ns,
            to_ns: from_ns + down_ns,
            a,
            b,
            one_way,
        })),
        1 => {
            let from_ns = SECOND + end_ns / 5;
            let to_ns = from_ns + end_ns * 2 / 5;
            scenario.links.partitions.push(Partition { from_ns, to_ns, a, b, one_way });
        }
        2 => {
            for (node, at_ns) in times().enumerate().take(nodes.min(5)) {
                scenario.script.push((at_ns, ScriptAction::Leave(node)));
                scenario.script.push((at_ns + every_ns * 2 / 5, ScriptAction::Boot(node, 0)));
            }
        }
        3 => {
            for (node, at_ns) in times().enumerate().take(nodes.min(3)) {
                scenario.script.push((at_ns, ScriptAction::Crash(node)));
                scenario.script.push((at_ns + down_ns, ScriptAction::Boot(node, 0)));
            }
        }
        4 => {
            let pause = |at_ns| (at_ns, ScriptAction::Pause(0, at_ns + down_ns));
            scenario.script.extend(times().map(pause));
        }
        5 => {
            // A slow peer, and send queues so small that they overflow and close connections.
            scenario.links.bytes_per_s[nodes - 1] = Some(rng.one_of(&[2_000, 20_000]));
            scenario.links.queue_bytes_max = rng.one_of(&[4_000, 64_000]);
        }
        _ => {
            // Partitions alternate with pauses and crashes.
            for (index, at_ns) in times().enumerate() {
                let partition = Partition { from_ns: at_ns, to_ns: at_ns + down_ns, a, b, one_way };
                match index % 4 {
                    0 | 2 => scenario.links.partitions.push(partition),
                    1 => scenario.script.push((at_ns, ScriptAction::Pause(0, at_ns + down_ns))),
                    _ => {
                        scenario.script.push((at_ns, ScriptAction::Crash(nodes - 1)));
                        scenario.script.push((at_ns + down_ns, ScriptAction::Boot(nodes - 1, 0)));
                    }
                }
            }
        }
    }
    scenario.script.compact_sort_by_key(|(at_ns, _)| *at_ns);
}

/// Runs `seeds` seeds from `first` for each size, class and mode. Passes `emit` one summary line for each
/// of those, and one line per failed run. Returns the number of failed runs.
///
/// # Errors
/// Fails if the limiter rejects the parameters.
pub fn search(
    options: SearchOptions,
    sizes: &[usize],
    classes: &[Class],
    modes: &[Mode],
    (first, seeds): (u64, u64),
    mut emit: impl FnMut(&str),
) -> Result<u64, String> {
    let mut violations = 0;
    for &nodes in sizes {
        for (class, mode) in classes.iter().flat_map(|it| modes.iter().map(|mode| (*it, *mode))) {
            let name = format!("N = {nodes}, {}, {}", class.as_str(), mode.as_str());
            let mut findings = Vec::new();
            for seed in first..first + seeds {
                let finding = options.in_mode(mode).run(nodes, class, seed)?;
                if let Some(fault) = finding.violations.first() {
                    violations += 1;
                    let more = finding.violations.len() - 1;
                    emit(&format!("BROKEN: {name}, seed {seed}: {fault} (and {more} more)"));
                }
                findings.push((seed, finding));
            }
            emit(&summary(&name, &findings));
        }
    }
    Ok(violations)
}

/// Formats the worst case and the percentiles of the overshoot and of the unused quota.
fn summary(name: &str, findings: &[(u64, SearchRun)]) -> String {
    let mut overshoot: Vec<(f64, u64)> =
        findings.iter().map(|(seed, finding)| (finding.report.overshoot_percent, *seed)).collect();
    let large = findings.iter().filter(|(_, finding)| finding.burst >= 300);
    let large = large.map(|(_, finding)| finding.report.overshoot_percent).fold(0.0, f64::max);
    let used = findings.iter().filter(|(_, finding)| finding.report.central >= 500);
    let mut lost: Vec<(f64, u64)> =
        used.map(|(seed, f)| (100.0 - f.report.utilisation_percent, *seed)).collect();
    overshoot.compact_sort_by(|a, b| a.0.total_cmp(&b.0));
    lost.compact_sort_by(|a, b| a.0.total_cmp(&b.0));
    let at = |sorted: &[(f64, u64)], share: usize| {
        sorted.get((sorted.len() * share / 100).min(sorted.len().saturating_sub(1))).copied()
    };
    let (worst, seed) = at(&overshoot, 100).unwrap_or_default();
    let (p99, p90) =
        (at(&overshoot, 99).unwrap_or_default().0, at(&overshoot, 90).unwrap_or_default().0);
    let (unused, unused_seed) = at(&lost, 100).unwrap_or_default();
    format!(
        "{name}, {} runs: overshoot worst {worst:.1} % of B \
         (seed {seed}; B >= 300: {large:.1} %), p99 {p99:.1}, p90 {p90:.1}; \
         unused worst {unused:.1} % (seed {unused_seed}), p90 {:.1}, median {:.1}",
        findings.len(),
        at(&lost, 90).unwrap_or_default().0,
        at(&lost, 50).unwrap_or_default().0,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_names_one_scenario() {
        for class in Class::ALL {
            let (first, again) = (scenario(5, class, 3), scenario(5, class, 3));
            assert_eq!(format!("{first:?}"), format!("{again:?}"));
            assert_eq!(Class::from_word(class.as_str()), Some(class));
        }
    }

    #[test]
    fn requests_and_faults_do_not_depend_on_the_algorithm() {
        let bucket = scenario(3, Class::Faults, 7);
        for algorithm in SimAlgorithm::ALL {
            let other = SearchOptions { algorithm, mode: Mode::Balanced, skew_ms: 250 }.scenario(
                3,
                Class::Faults,
                7,
            );
            assert_eq!(other.arrivals, bucket.arrivals);
            assert_eq!(format!("{:?}", other.script), format!("{:?}", bucket.script));
            assert_eq!(other.truth[0], bucket.truth[0].by(algorithm));
            let is_skewed = other.walls.iter().any(|wall| wall.ahead_ms != 0);
            assert_eq!(is_skewed, algorithm.has_windows());
        }
    }

    #[test]
    fn every_node_is_up_when_a_scenario_ends() {
        for seed in 0..200 {
            let mut down = compact::SortedSet::new();
            for (_, action) in scenario(3, Class::Faults, seed).script {
                match action {
                    ScriptAction::Crash(node) | ScriptAction::Leave(node) => down.insert(node),
                    ScriptAction::Boot(node, _) => down.remove(&node),
                    ScriptAction::Pause(..)
                    | ScriptAction::Forget(..)
                    | ScriptAction::Dial(..)
                    | ScriptAction::Reset(..) => false,
                };
            }
            assert!(down.is_empty(), "seed {seed} leaves {down:?}");
        }
    }
}
