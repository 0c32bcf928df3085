//! The invariants that must hold at every moment of every run, under any faults.
//!
//! The inspector keeps the *truth* of every key: an exact model that sees each admission when it
//! happens. It compares the levels of the nodes with the truth.

mod agreement;

use limiter::WhenLate;
use limiter::internals::{BucketId, BucketState};

use crate::clock::{MS, SECOND, Wall};
use crate::exact::Exact;
use crate::process::SimProcess;
use crate::reading::ObservedBucket;
use crate::record::KeyOvershoot;
use crate::scenario::Scenario;
use crate::simulation::Simulation;

/// The number of violations kept per run. The first ones show the cause.
const VIOLATIONS_MAX: usize = 20;
/// The quiet time after which all nodes know all usage.
const QUIET_NS: u64 = SECOND;
/// How long a batch of a quiet node may stay unacknowledged. It allows for a lost packet or two.
const OPEN_NS: u64 = 700 * MS;

/// A sliding log divides its period into `GRAINS` for unpublished usage, and into `CLASSES` for a
/// backlog.
const GRAINS: u64 = 1_024;
const CLASSES: u64 = 16;

/// A shorter partition may end before any node notices it.
const UNNOTICED_NS: u64 = 700 * MS;

#[derive(Clone, Debug)]
struct KeyTruth {
    bucket: BucketId,
    /// All usage, in the windows of the node that admitted it.
    truth: Exact,
    /// All usage, in the windows of the true wall clock. `None` means that it equals `truth`.
    by_true: Option<Exact>,
    /// Ticks that crashes may have lost, or whose window is uncertain, since the truth was last
    /// full.
    lost: i128,
    /// When `lost` last grew.
    lost_ns: u64,
    /// The time of the last admission.
    admitted_ns: u64,
    /// The time of the last request.
    requested_ns: u64,
    /// The inspector's `degraded_ns` when the truth and every level were last full.
    degraded_ns: u64,
    /// The inspector's `overlapped_ns` at the same time.
    overlapped_ns: u64,
}

impl KeyTruth {
    /// Whether a wall clock that is `ahead_ns` ahead is so close to an edge that its window is
    /// uncertain.
    fn is_at_edge(&self, now_ns: u64, ahead_ns: i64, slew_ppm: u64) -> bool {
        let (Some(from_edge_ns), Some(window_ns)) =
            (self.truth.from_edge_ns(now_ns, ahead_ns), self.truth.forgets_after_ns())
        else {
            return false;
        };
        slew_ppm > 0 && from_edge_ns <= (window_ns + 2 * SECOND) / 1_000_000 * slew_ppm
    }

    /// Allows the cluster to lose `ticks` of usage.
    fn lose(&mut self, now_ns: u64, ticks: i128) {
        self.lost += ticks;
        self.lost_ns = now_ns;
    }
}

/// Keeps the truth of every key and collects invariant violations.
#[derive(Clone, Debug)]
pub(crate) struct Inspector {
    keys: Vec<KeyTruth>,
    violations: Vec<(u64, String)>,
    /// The longest time that published usage takes to reach a linked peer.
    transit_ns: u64,
    /// Greatest drift between two clocks, in millionths.
    drift_ppm: u64,
    /// The greatest drift between a node's monotonic clock and its wall clock. One of them ends a
    /// window, and the other begins the next.
    slew_ppm: u64,
    /// Whether to check levels, which requires the same parameters on all nodes.
    compares: bool,
    /// The last time at which the cluster was degraded.
    degraded_at_ns: u64,
    /// The total time for which the cluster was degraded.
    degraded_ns: u64,
    /// The total time for which groups overlapped.
    overlapped_ns: u64,
    inspected_ns: u64,
}

impl Inspector {
    pub(crate) fn new(scenario: &Scenario, buckets: Vec<BucketId>) -> Self {
        let key = |(limit, bucket): (&usize, BucketId)| {
            let spec = &scenario.truth[*limit];
            let truth = spec.exact(scenario.unix_ns);
            let is_skewed = scenario.walls.iter().any(|wall| *wall != Wall::default());
            let by_true = (is_skewed && spec.algorithm.has_windows()).then(|| truth.clone());
            KeyTruth {
                bucket,
                truth,
                by_true,
                lost: 0,
                lost_ns: 0,
                admitted_ns: 0,
                requested_ns: 0,
                degraded_ns: 0,
                overlapped_ns: 0,
            }
        };
        let slowest = scenario.links.delay_ns.iter().flatten().max().copied().unwrap_or(0);
        let resent =
            if scenario.links.loss_ppm > 0 { 3 * crate::network::repair_ns(slowest) } else { 0 };
        let rates = scenario.clocks.iter().map(|clock| i64::from(clock.rate_ppm));
        let (slow, fast) = (rates.clone().min().unwrap_or(0), rates.max().unwrap_or(0));
        let own = scenario.clocks.iter().zip(&scenario.walls);
        let slew_ppm = own.map(|(clock, wall)| clock.rate_ppm.abs_diff(wall.rate_ppm).into()).max();
        Self {
            keys: scenario.keys.iter().zip(buckets).map(key).collect(),
            violations: Vec::new(),
            transit_ns: slowest + scenario.links.jitter_ns + resent,
            drift_ppm: (fast - slow).unsigned_abs(),
            slew_ppm: slew_ppm.unwrap_or(0),
            compares: scenario.versions.len() == 1,
            degraded_at_ns: 0,
            degraded_ns: 0,
            overlapped_ns: 0,
            inspected_ns: 0,
        }
    }

    pub(crate) fn violated(&mut self, now_ns: u64, what: String) {
        if self.violations.len() < VIOLATIONS_MAX {
            self.violations.push((now_ns, what));
        }
    }

    /// The true time and the description of each violation.
    pub(crate) fn violations(&self) -> &[(u64, String)] {
        &self.violations
    }

    /// The true level of `key`, in ticks.
    pub(crate) fn truth(&mut self, key: usize, now_ns: u64) -> i128 {
        self.keys[key].truth.level_at(now_ns)
    }

    /// Whether `key` will have `cost` units at `at_ns` if nothing more is admitted.
    pub(crate) fn covers(&self, key: usize, cost: u64, at_ns: u64) -> bool {
        self.keys[key].truth.clone().try_spend(at_ns, cost)
    }

    pub(crate) fn transit_ns(&self) -> u64 {
        self.transit_ns
    }

    /// The level of `key` on `process`, in ticks.
    pub(crate) fn level(&self, process: &SimProcess, key: usize, local_ns: u64) -> i128 {
        let KeyTruth { bucket, .. } = &self.keys[key];
        ObservedBucket::of(process, *bucket, local_ns).level
    }

    pub(crate) fn state(&self, process: &SimProcess, key: usize, local_ns: u64) -> BucketState {
        let KeyTruth { bucket, .. } = &self.keys[key];
        process.limiter.bucket_state(local_ns, *bucket).unwrap_or_default()
    }

    /// Records a request. Peers learn of the demand even if it is denied.
    pub(crate) fn requested(&mut self, now_ns: u64, key: usize) {
        self.keys[key].requested_ns = now_ns;
    }

    /// Records an admission by a node whose wall clock is `ahead_ns` ahead.
    pub(crate) fn admitted(&mut self, (now_ns, ahead_ns): (u64, i64), key: usize, cost: u64) {
        let slew_ppm = self.slew_ppm;
        let key = &mut self.keys[key];
        key.truth.charge_seen(now_ns, ahead_ns, cost);
        if let Some(by_true) = &mut key.by_true {
            by_true.charge(now_ns, cost);
        }
        if key.is_at_edge(now_ns, ahead_ns, slew_ppm) {
            key.lose(now_ns, key.truth.ticks(cost));
        }
        key.admitted_ns = now_ns;
    }

    /// Records that an operator's reset refunded `units`.
    pub(crate) fn refunded(&mut self, now_ns: u64, key: usize, units: u64) {
        let key = &mut self.keys[key];
        key.truth.refund(now_ns, units);
        // A reset takes as long to replicate as usage does.
        key.admitted_ns = now_ns;
    }

    /// Records the exit of `process`, which may lose its unreplicated usage.
    pub(crate) fn exited(&mut self, process: &SimProcess, now_ns: u64, local_ns: u64) {
        for key in &mut self.keys {
            let reading = ObservedBucket::of(process, key.bucket, local_ns);
            let in_flight = u64::try_from(reading.unacknowledged).unwrap_or(0);
            key.lose(now_ns, key.truth.ticks(in_flight) + reading.unreplicated.max(0));
        }
        self.degraded_at_ns = now_ns;
    }

    pub(crate) fn overshoot(&self, key: usize) -> KeyOvershoot {
        let KeyTruth { truth, by_true, .. } = &self.keys[key];
        let truth = by_true.as_ref().unwrap_or(truth);
        let (ticks, at_ns) = truth.debt_max();
        let (per_unit, burst) = (truth.per_unit(), truth.capacity());
        KeyOvershoot { ticks, least: truth.least(), per_unit, burst, at_ns }
    }
}

impl Simulation {
    /// Checks every key on every node.
    pub(crate) fn inspect(&mut self) {
        let is_healthy = self.is_healthy();
        let now_ns = self.now_ns;
        if !is_healthy {
            self.inspector.degraded_at_ns = now_ns;
            self.inspector.degraded_ns += now_ns - self.inspector.inspected_ns;
            if self.is_overlapped() {
                self.inspector.overlapped_ns += now_ns - self.inspector.inspected_ns;
            }
        }
        self.inspector.inspected_ns = now_ns;
        for key in 0..self.inspector.keys.len() {
            let readings = self.readings(key);
            if readings.iter().any(|(_, reading)| reading.earmarked > 0) {
                // An earmark causes another batch later, when the node uses or releases it.
                self.inspector.requested(now_ns, key);
            }
            self.check_debts(key, &readings);
            if self.inspector.compares {
                self.check_levels(key, &readings, is_healthy);
            }
        }
    }

    /// Reads `key` on every node that accepts checks.
    fn readings(&self, key: usize) -> Vec<(usize, ObservedBucket)> {
        let KeyTruth { bucket, .. } = &self.inspector.keys[key];
        let running = self.nodes.iter().enumerate().filter_map(|(node, at)| {
            let process = at.process.as_ref().filter(|process| process.accepting)?;
            let local_ns = self.scenario.clocks[node].local(self.now_ns);
            Some((node, ObservedBucket::of(process, *bucket, local_ns)))
        });
        running.collect()
    }

    /// Whether `node` has received all of its peers' usage of `key`.
    pub(crate) fn knows_all_usage(&self, node: usize, key: usize) -> bool {
        self.readings(key)
            .iter()
            .all(|(other, reading)| *other == node || reading.unacknowledged == 0)
    }

    /// Whether all nodes run and reach each other.
    fn is_healthy(&self) -> bool {
        // An unnoticed partition still delays frames by more than the link's delay.
        let is_partitioned = self.scenario.links.partitions.iter().any(|partition| {
            let is_short = partition.to_ns - partition.from_ns < UNNOTICED_NS;
            is_short && (partition.from_ns..partition.to_ns + UNNOTICED_NS).contains(&self.now_ns)
        });
        !is_partitioned
            && self.nodes.iter().all(|node| {
                let process = node.process.as_ref();
                node.paused_until_ns <= self.now_ns
                    && process.is_some_and(|process| {
                        process.accepting
                            && process.cluster.members_and_reached()
                                == (self.nodes.len(), self.nodes.len())
                    })
            })
    }

    /// Whether some node is in two groups, as in a partial partition or halfway through a resync.
    /// The nodes that reach k members then do not form groups of k.
    fn is_overlapped(&self) -> bool {
        let processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
        let mut reaching = vec![0; self.nodes.len() + 1];
        processes.for_each(|process| reaching[process.cluster.members_and_reached().1] += 1);
        reaching.iter().enumerate().any(|(reached, nodes)| reached > 0 && nodes % reached != 0)
    }

    /// Debt is bounded: twice what all nodes can have in flight, and ten seconds of refill.
    fn check_debts(&mut self, key: usize, readings: &[(usize, ObservedBucket)]) {
        let truth = &self.inspector.keys[key].truth;
        let units = truth.capacity() * self.nodes.len() as u64;
        let missing = 2 * truth.ticks(units) + truth.on_average(10 * SECOND);
        // A group may add its unreplicated usage to a level that is already in debt.
        let least = truth.full() - 2 * missing;
        for (node, reading) in readings {
            if reading.level < least {
                let what = format!(
                    "node {node}: key {key} has {} ticks, below the debt bound {least}",
                    reading.level
                );
                self.inspector.violated(self.now_ns, what);
            }
        }
    }

    /// Checks that the cluster neither creates units nor loses usage. No level may exceed the truth
    /// plus the peers' usage in flight, and all levels must agree after a quiet second.
    fn check_levels(&mut self, key: usize, readings: &[(usize, ObservedBucket)], is_healthy: bool) {
        let now_ns = self.now_ns;
        let inspector = &mut self.inspector;
        let (transit_ns, drift_ppm) = (inspector.transit_ns, inspector.drift_ppm);
        let (degraded_at_ns, all_degraded_ns) = (inspector.degraded_at_ns, inspector.degraded_ns);
        let all_overlapped_ns = inspector.overlapped_ns;
        let interval_ns = self.scenario.sync_interval_ns;
        let is_at_edge = |(node, _): &&(usize, ObservedBucket)| {
            let ahead_ns = self.scenario.walls[*node].ahead_ns(now_ns);
            inspector.keys[key].is_at_edge(now_ns, ahead_ns, inspector.slew_ppm)
        };
        let readings: Vec<_> = readings.iter().filter(|it| !is_at_edge(it)).copied().collect();
        let KeyTruth {
            truth,
            lost,
            lost_ns,
            admitted_ns,
            requested_ns,
            degraded_ns,
            overlapped_ns,
            ..
        } = &mut inspector.keys[key];
        let is_full = truth.level_at(now_ns) == truth.full();
        // Usage from a backlog expires with the newest entry of its class.
        let forgets_ns = truth.forgets_after_ns().map(|ns| ns + ns / CLASSES);
        if is_full || forgets_ns.is_some_and(|ns| now_ns - *lost_ns > ns) {
            *lost = 0;
        }
        // A level that is too low recovers when it is full. One that is too high recovers when the
        // truth is full.
        let is_idle = is_full && readings.iter().all(|(_, reading)| reading.level == truth.full());
        if is_idle || forgets_ns.is_some_and(|ns| now_ns - degraded_at_ns > ns) {
            *degraded_ns = all_degraded_ns;
            *overlapped_ns = all_overlapped_ns;
        }
        // During a resync, usage on its way to a returning member does not count as in flight.
        if !is_healthy || (degraded_at_ns > 0 && now_ns - degraded_at_ns < QUIET_NS) {
            return;
        }
        let has_third_node = readings.len() > 2;
        // Clock drift accumulates for as long as the bucket is not full.
        let since_full_ns = now_ns - truth.full_at_ns();
        let drift_ns =
            forgets_ns.map_or(since_full_ns, |ns| ns.min(since_full_ns)) / 1_000_000 * drift_ppm;
        let degraded_ns = all_degraded_ns - *degraded_ns;
        // Level correction also lowers a level for a third node's usage that only one side has
        // received.
        let band = truth.ticks(2 + truth.capacity() / 100);
        let correction = if has_third_node { 2 * band + truth.full() / 50 } else { 0 };
        let unacknowledged: i64 = readings.iter().map(|(_, reading)| reading.unacknowledged).sum();
        let quiet_ns = now_ns - degraded_at_ns.max(*admitted_ns);
        let is_quiet = quiet_ns > QUIET_NS + transit_ns;
        let lost = *lost;
        // Overlapping groups together repay unreplicated usage faster than the limit's rate.
        let overlap = truth.on_average(all_overlapped_ns - *overlapped_ns);
        // Late usage lowers a level. A full bucket starts to refill only when the usage arrives.
        // While members are missing, a group with a full level repays only at its partition quota
        // of the rate. A log dates usage at its arrival minus the reported age, which is that of
        // the newest entry in its grain or class.
        let late_ns = match forgets_ns {
            Some(ns) if degraded_ns > 0 => ns / CLASSES,
            Some(ns) => (ns / GRAINS).max(MS),
            None if degraded_ns > 0 => SECOND + degraded_ns,
            None => 2 * interval_ns,
        };
        let mut violations = Vec::new();
        let mut deviations = Vec::new();
        let mut apart = 0;
        for (node, reading) in &readings {
            let ahead_ns = self.scenario.walls[*node].ahead_ns(now_ns);
            let level = truth.level_seen(now_ns, ahead_ns);
            let slack =
                truth.ticks(1) + truth.refilled_after(now_ns, ahead_ns, transit_ns + drift_ns);
            let unknown = i128::from(unacknowledged - reading.unacknowledged) * truth.ticks(1);
            let most = level + unknown + lost + slack + overlap;
            if reading.level > most {
                violations.push(format!(
                    "node {node}: key {key} is at {} ticks, but the true level is {level} and \
                     the tolerance is {}: {readings:?}",
                    reading.level,
                    most - level
                ));
            }
            let is_silent = is_quiet && now_ns - *requested_ns > QUIET_NS + OPEN_NS + transit_ns;
            if is_silent && reading.open_batches > 0 {
                violations.push(format!("node {node}: key {key} is quiet but has an open batch"));
            }
            deviations.push((*node, reading.level - level));
            let refilled_before = truth.refilled_before(now_ns, ahead_ns, late_ns + transit_ns);
            apart = apart.max(slack + refilled_before + lost + correction);
        }
        if is_quiet && let Some(what) = unequal(&deviations, apart) {
            violations.push(format!("key {key}: {what}: {readings:?}"));
        }
        for what in violations {
            inspector.violated(now_ns, what);
        }
    }

    /// Checks right after an admission that the node's usage in flight is within its share.
    pub(crate) fn inspect_admission(&mut self, node: usize, key: usize) {
        let process = self.nodes[node].process.as_ref().expect("only running nodes admit");
        let local_ns = self.scenario.clocks[node].local(self.now_ns);
        let reading = ObservedBucket::of(process, self.inspector.keys[key].bucket, local_ns);
        let spec = &self.scenario.truth[self.scenario.keys[key]];
        let late = (spec.leeway.when_late == WhenLate::Allow).then_some(spec.burst);
        if let Some(what) = reading.beyond_allowance(late) {
            self.inspector.violated(self.now_ns, format!("node {node}: key {key} {what}"));
        }
    }

    /// Describes everything that has not settled at the end of a run.
    pub(crate) fn stuck(&self) -> Vec<String> {
        let mut stuck = Vec::new();
        let running = self.nodes.iter().filter(|node| node.process.is_some()).count();
        for (node, at) in self.nodes.iter().enumerate() {
            let Some(process) = at.process.as_ref() else { continue };
            let (members, counted) = process.cluster.members_and_reached();
            if !process.accepting {
                stuck.push(format!("node {node} is not ready"));
            }
            if counted != running || members < counted {
                stuck.push(format!(
                    "node {node} reaches {counted} of {running} ({members} members)"
                ));
            }
            if !process.deferred.is_empty() {
                stuck.push(format!("node {node} has {} deferred checks", process.deferred.len()));
            }
            for (key, known) in self.inspector.keys.iter().enumerate() {
                let local_ns = self.scenario.clocks[node].local(self.now_ns);
                let reading = ObservedBucket::of(process, known.bucket, local_ns);
                if reading.open_batches > 0 || reading.unknown != 0 {
                    stuck.push(format!("node {node} key {key}: {reading:?}"));
                }
            }
        }
        stuck.extend(self.disagreements());
        stuck
    }
}

/// Describes the extreme `deviations` from the truth, if they differ by more than `apart` ticks.
fn unequal(deviations: &[(usize, i128)], apart: i128) -> Option<String> {
    let most = deviations.iter().max_by_key(|(_, ticks)| *ticks)?;
    let least = deviations.iter().min_by_key(|(_, ticks)| *ticks)?;
    (most.1 - least.1 > apart).then(|| {
        format!(
            "after a quiet second, node {} is {} ticks above the true level and node {} is {}; \
             they may differ by {apart}",
            most.0, most.1, least.0, least.1
        )
    })
}
