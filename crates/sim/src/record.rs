//! The raw results of a run: decisions, probes and counters. Reports derive from them.

use cluster::ClusterEvent;
use compact::SortedMap;
use limiter::internals::BucketState;

use crate::clock::SECOND;
use crate::fingerprint::RunFingerprint;
use crate::gateway::GatewayTally;
use crate::invariants::Inspector;
use crate::scenario::Scenario;
use crate::workload::Arrival;

/// The decision on one request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SimOutcome {
    /// Whether the request was admitted.
    pub allowed: bool,
    /// The true time of the decision, in ns.
    pub at_ns: u64,
    /// Whether the check was deferred.
    pub deferred: bool,
    /// Whether the node's share caused a denial, although the cluster had units left.
    pub share: bool,
    /// The decision's `retry_after`, in ns.
    pub retry_ns: u64,
    /// The queue delay before the caller may proceed, in ns.
    pub delay_ns: u64,
}

impl SimOutcome {
    /// The outcome of a request that no node answered.
    pub(crate) fn unanswered(at_ns: u64) -> Self {
        Self { at_ns, ..Self::default() }
    }
}

/// The levels of the first key at one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    /// The scenario time, in ns.
    pub at_ns: u64,
    /// The true level, in ticks.
    pub truth: i128,
    /// The level on each node that accepts checks, in ticks.
    pub levels: Vec<i128>,
    /// The state of the bucket on each of those nodes.
    pub states: Vec<BucketState>,
}

/// The overshoot of one key: the deepest debt of its exact model.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyOvershoot {
    /// The overshoot, in ticks. It is never negative.
    pub ticks: i128,
    /// The lowest true level, in ticks. A positive value is the margin that remained.
    pub least: i128,
    /// Ticks in a unit.
    pub per_unit: u64,
    /// Capacity, in units.
    pub burst: u64,
    /// The scenario time of the overshoot, in ns.
    pub at_ns: u64,
}

impl KeyOvershoot {
    /// The overshoot in units, rounded up: a unit that was admitted too early counts in full.
    pub fn units(&self) -> u64 {
        rounded_up(self.ticks, i128::from(self.per_unit))
    }

    /// What remains if the first `units` of overshoot are allowed.
    #[must_use]
    #[cfg(feature = "experiments")]
    pub(crate) fn beyond(self, units: u64) -> Self {
        let allowed = i128::from(units) * i128::from(self.per_unit);
        Self { ticks: (self.ticks - allowed).max(0), least: self.least + allowed, ..self }
    }

    /// The overshoot in thousandths of the capacity, rounded up.
    pub fn permille(&self) -> u64 {
        rounded_up(self.ticks * 1_000, i128::from(self.per_unit) * i128::from(self.burst))
    }
}

fn rounded_up(part: i128, of: i128) -> u64 {
    let of = of.max(1);
    u64::try_from((part + of - 1) / of).expect("an overshoot is small and not negative")
}

/// The raw results of a run.
#[derive(Clone, Debug)]
pub struct RunRecord {
    /// The requests of the scenario's clients, in scenario time.
    pub requests: Vec<Arrival>,
    /// The outcomes of the scenario's arrivals, followed by those of `requests`.
    pub outcomes: Vec<SimOutcome>,
    /// The node that decided each outcome.
    pub deciders: Vec<usize>,
    /// How long each deferred check waited, in ns.
    pub waits_ns: Vec<u64>,
    /// The number of batches, by node and second of the scenario.
    pub batches: SortedMap<(usize, u64), u64>,
    /// The number of frames that all nodes sent, by second of the scenario.
    pub messages: SortedMap<u64, u64>,
    /// The results of the scenario's probes.
    pub probes: Vec<Probe>,
    /// When each node became ready, in true ns of the run: node, time.
    pub ready_ns: Vec<(usize, u64)>,
    /// The true time, node and text of each cluster note and gateway event, if the scenario keeps
    /// notes.
    pub notes: Vec<(u64, usize, String)>,
    /// The overshoot of each key.
    pub overshoot: Vec<KeyOvershoot>,
    /// How often a peer became unreachable or reachable after the warm-up.
    pub changes: u64,
    /// The longest time until all peers acknowledged a batch sent after the warm-up, in ns. An
    /// unacknowledged batch counts until the end of the run.
    pub acknowledged_ns: u64,
    /// Descriptions of everything that had not settled at the end.
    pub stuck: Vec<String>,
    /// The scenario time in ns and the description of each invariant violation.
    pub violations: Vec<(i64, String)>,
    /// The figures of the gateways, if the scenario has any.
    pub gateways: GatewayTally,
    /// The fingerprint of the run.
    pub fingerprint: RunFingerprint,
    keep_notes: bool,
    warm_up_ns: u64,
}

const NOTES_MAX: usize = 50_000;

impl RunRecord {
    pub(crate) fn new(scenario: &Scenario) -> Self {
        let requests = scenario.arrivals.len();
        Self {
            requests: Vec::new(),
            outcomes: vec![SimOutcome::default(); requests],
            deciders: vec![0; requests],
            waits_ns: Vec::new(),
            batches: SortedMap::new(),
            messages: SortedMap::new(),
            probes: Vec::new(),
            ready_ns: Vec::new(),
            notes: Vec::new(),
            overshoot: Vec::new(),
            changes: 0,
            acknowledged_ns: 0,
            stuck: Vec::new(),
            violations: Vec::new(),
            gateways: GatewayTally::default(),
            fingerprint: RunFingerprint::default(),
            keep_notes: scenario.keep_notes,
            warm_up_ns: scenario.warm_up_ns,
        }
    }

    /// Converts true time to scenario time, which is negative during the warm-up.
    pub fn scenario_ns(&self, at_ns: u64) -> i64 {
        at_ns.cast_signed() - self.warm_up_ns.cast_signed()
    }

    pub(crate) fn requested(&mut self, request: Arrival) {
        self.requests.push(Arrival { at_ns: request.at_ns - self.warm_up_ns, ..request });
        self.outcomes.push(SimOutcome::default());
        self.deciders.push(request.node);
    }

    pub(crate) fn decided(
        &mut self,
        node: usize,
        index: usize,
        requested_ns: u64,
        outcome: SimOutcome,
    ) {
        self.outcomes[index] = outcome;
        self.deciders[index] = node;
        if outcome.deferred {
            self.waits_ns.push(outcome.at_ns - requested_ns);
        }
    }

    pub(crate) fn batch(&mut self, node: usize, now_ns: u64) {
        if let Some(at_ns) = now_ns.checked_sub(self.warm_up_ns) {
            *self.batches.entry((node, at_ns / SECOND)).or_default() += 1;
        }
    }

    pub(crate) fn message(&mut self, now_ns: u64) {
        if let Some(at_ns) = now_ns.checked_sub(self.warm_up_ns) {
            *self.messages.entry(at_ns / SECOND).or_default() += 1;
        }
    }

    pub(crate) fn ready(&mut self, node: usize, now_ns: u64) {
        self.ready_ns.push((node, now_ns));
    }

    /// Records that a batch stayed unacknowledged for `within_ns`.
    pub(crate) fn acknowledged(&mut self, within_ns: u64) {
        self.acknowledged_ns = self.acknowledged_ns.max(within_ns);
    }

    pub(crate) fn event(&mut self, now_ns: u64, node: usize, event: &ClusterEvent) {
        let is_change = matches!(event, ClusterEvent::Lost { .. } | ClusterEvent::Counted { .. });
        self.changes += u64::from(now_ns >= self.warm_up_ns && is_change);
        self.narrate(now_ns, node, || format!("{event:?}"));
    }

    /// Adds `text` to the notes, if the scenario keeps them.
    pub(crate) fn narrate(&mut self, now_ns: u64, node: usize, text: impl FnOnce() -> String) {
        if self.keep_notes && self.notes.len() < NOTES_MAX {
            self.notes.push((now_ns, node, text()));
        }
    }

    pub(crate) fn close(
        &mut self,
        scenario: &Scenario,
        fingerprint: RunFingerprint,
        stuck: Vec<String>,
        inspector: &Inspector,
    ) {
        (self.fingerprint, self.stuck) = (fingerprint, stuck);
        self.overshoot = (0..scenario.keys.len()).map(|key| inspector.overshoot(key)).collect();
        for overshoot in &mut self.overshoot {
            overshoot.at_ns = overshoot.at_ns.saturating_sub(self.warm_up_ns);
        }
        let violations = inspector.violations().iter();
        self.violations =
            violations.map(|(at_ns, what)| (self.scenario_ns(*at_ns), what.clone())).collect();
    }
}
