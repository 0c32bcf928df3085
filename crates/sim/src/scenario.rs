//! The description of a run: nodes, limits, requests and faults.

use crate::process::KeyRequest;
use limiter::internals::{Leeway, QuotaFit};
use limiter::{
    CustomerPlan, CustomerTable, Limit, Overdraft, Plan, PlanError, Quota, Rate, Selector,
    Unmatched, WhenLate, Window,
};

use crate::client::RetryingClient;
use crate::clock::{DriftingClock, MS, SECOND, Wall};
use crate::exact::Exact;
use crate::gateway::GatewayLoad;
use crate::network::LinkMatrix;
use crate::workload::Arrival;

/// A rate limiting algorithm, without its parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SimAlgorithm {
    /// A token bucket.
    TokenBucket,
    /// A leaky bucket as a meter.
    LeakyBucket,
    /// A leaky bucket as a queue.
    LeakyQueue,
    /// Windows counted from the Unix epoch.
    FixedWindow,
    /// Windows that also count the weighted previous window.
    SlidingWindow,
    /// A log of the time of every unit.
    SlidingLog,
}

impl SimAlgorithm {
    /// Every algorithm.
    pub const ALL: [Self; 6] = [
        Self::TokenBucket,
        Self::LeakyBucket,
        Self::LeakyQueue,
        Self::FixedWindow,
        Self::SlidingWindow,
        Self::SlidingLog,
    ];

    /// The name on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::TokenBucket => "token-bucket",
            Self::LeakyBucket => "leaky-bucket",
            Self::LeakyQueue => "leaky-queue",
            Self::FixedWindow => "fixed-window",
            Self::SlidingWindow => "sliding-window",
            Self::SlidingLog => "sliding-log",
        }
    }

    /// Parses the name of an algorithm.
    pub fn from_word(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|algorithm| algorithm.as_str() == word)
    }

    /// Whether the algorithm refills continuously.
    pub fn is_bucket(self) -> bool {
        matches!(self, Self::TokenBucket | Self::LeakyBucket | Self::LeakyQueue)
    }

    /// Whether the algorithm assigns usage to windows of the wall clock.
    pub fn has_windows(self) -> bool {
        matches!(self, Self::FixedWindow | Self::SlidingWindow)
    }
}

/// How the members share a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// With the `overdraft` and `when_late` that a node chooses for a limit with only a name and a rate.
    Default,
    /// Without an overdraft.
    Balanced,
}

impl Mode {
    /// Both modes, in the order of a table's columns.
    pub const ALL: [Self; 2] = [Self::Default, Self::Balanced];

    /// The name on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::Balanced => "balanced",
        }
    }

    /// Parses the name of a mode.
    pub fn from_word(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mode| mode.as_str() == word)
    }
}

/// A midnight in 2027, so that a run starts at the edge of any window of a usual length.
pub(crate) const MIDNIGHT_NS: u64 = 20_833 * 86_400 * SECOND;

/// The settings of one simulated limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitSpec {
    /// The algorithm.
    pub algorithm: SimAlgorithm,
    /// The capacity in units: the burst of a bucket, or the count of a window or log.
    pub burst: u64,
    /// The refill rate. The period of a window or log is the time that an empty bucket takes to
    /// fill.
    pub rate: Rate,
    /// The longest wait of a deferred check, in ns.
    pub max_wait_ns: u64,
    /// The limit's `overdraft` and `when_late`.
    pub leeway: Leeway,
}

impl LimitSpec {
    /// A `balanced` token bucket that refills `count` units per `period_ns`, with a `max_wait` of 5
    /// ms.
    pub fn balanced(burst: u64, count: u64, period_ns: u64) -> Self {
        let rate = Rate { count, period_ns };
        let algorithm = SimAlgorithm::TokenBucket;
        Self { algorithm, burst, rate, max_wait_ns: 5 * MS, leeway: Leeway::default() }
    }

    /// Replaces `max_wait`.
    #[must_use]
    pub fn with_max_wait(self, max_wait_ns: u64) -> Self {
        Self { max_wait_ns, ..self }
    }

    /// Sets `overdraft`, up to the burst, and `when_late`.
    #[must_use]
    pub fn with_overdraft(self, units: u32, when_late: WhenLate) -> Self {
        let overdraft = u32::try_from(self.burst).map_or(units, |burst| units.min(burst));
        Self { leeway: Leeway { overdraft, when_late }, ..self }
    }

    /// Replaces `overdraft` and `when_late` by those of `mode` on `nodes` members. They depend on the
    /// algorithm, so choose that first.
    #[must_use]
    pub fn in_mode(self, mode: Mode, nodes: usize) -> Self {
        let leeway = match mode {
            Mode::Default => QuotaFit::new(nodes).leeway(&self.quota(), None),
            Mode::Balanced => Leeway::default(),
        };
        Self { leeway, ..self }
    }

    /// The overshoot that the overdraft may add on `nodes` members, in units.
    pub fn price(&self, nodes: usize) -> u64 {
        self.leeway.price(nodes, self.burst)
    }

    /// Replaces the algorithm and keeps the parameters.
    #[must_use]
    pub fn by(self, algorithm: SimAlgorithm) -> Self {
        Self { algorithm, ..self }
    }

    /// The quota that a node's configuration would have.
    pub fn quota(&self) -> Quota {
        let Self { burst, rate, .. } = *self;
        match self.algorithm {
            SimAlgorithm::TokenBucket => Quota::TokenBucket { rate, burst },
            SimAlgorithm::LeakyBucket => Quota::LeakyBucket { rate, burst, queue: false },
            SimAlgorithm::LeakyQueue => Quota::LeakyBucket { rate, burst, queue: true },
            SimAlgorithm::FixedWindow => {
                Quota::FixedWindow { limit: burst, window: Window::Period(self.window_ns()) }
            }
            SimAlgorithm::SlidingWindow => {
                Quota::SlidingWindow { limit: burst, period_ns: self.window_ns() }
            }
            SimAlgorithm::SlidingLog => {
                Quota::SlidingLog { limit: burst, period_ns: self.window_ns() }
            }
        }
    }

    /// Builds the exact model of this limit. `unix_ns` is the Unix time at time 0.
    pub fn exact(&self, unix_ns: u64) -> Exact {
        match self.algorithm {
            SimAlgorithm::FixedWindow => Exact::fixed_window(self.burst, self.window_ns(), unix_ns),
            SimAlgorithm::SlidingWindow => {
                Exact::sliding_window(self.burst, self.window_ns(), unix_ns)
            }
            SimAlgorithm::SlidingLog => Exact::sliding_log(self.burst, self.window_ns()),
            _ => Exact::bucket(self.burst, self.rate),
        }
    }

    /// Time in which an empty bucket fills, in ns.
    pub fn window_ns(&self) -> u64 {
        let ns = u128::from(self.burst) * u128::from(self.rate.period_ns);
        u64::try_from(ns / u128::from(self.rate.count.max(1))).unwrap_or(u64::MAX)
    }
}

/// A scripted action. The first field is the index of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptAction {
    /// Kills the node. It notifies no peer and loses its state.
    Crash(usize),
    /// Starts the node with the limits at this index of [`Scenario::versions`].
    Boot(usize, usize),
    /// Shuts the node down gracefully. It hands over its usage and leaves.
    Leave(usize),
    /// Suspends the node until this time in ns, like SIGSTOP. Its clock keeps running.
    Pause(usize, u64),
    /// An operator removes the second node from the members of the first.
    Forget(usize, usize),
    /// The first node dials the second, whether or not they have a connection.
    Dial(usize, usize),
    /// An operator resets the key with this index. Its limit must be a token bucket or leaky
    /// bucket.
    Reset(usize, usize),
}

/// The description of a run. Its times are *scenario times*, which count from the end of the
/// warm-up.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// The seed of all randomness.
    pub seed: u64,
    /// The number of nodes. They all start at once.
    pub nodes: usize,
    /// The versions of the configuration. All nodes start with the first.
    pub versions: Vec<Vec<LimitSpec>>,
    /// The limits against which the run measures admissions.
    pub truth: Vec<LimitSpec>,
    /// For each key, the index of its limit.
    pub keys: Vec<usize>,
    /// Each node has room for at least this many buckets.
    pub entries_min: u64,
    /// A table lists this many of the first keys of the first limit.
    pub customers: usize,
    /// The time between two sync rounds, in ns.
    pub sync_interval_ns: u64,
    /// The time after which nodes forget a silent member, in ns.
    pub forget_after_ns: u64,
    /// The same for an isolated group, if it forgets at all.
    pub forget_isolated_after_ns: Option<u64>,
    /// How long a node keeps its whole tail after its start or isolation, in ns.
    pub keep_for_ns: u64,
    /// Whether the nodes wait for late peers, instead of skipping them.
    pub waits_for_late_peers: bool,
    /// The links between nodes.
    pub links: LinkMatrix,
    /// The monotonic clock of each node.
    pub clocks: Vec<DriftingClock>,
    /// The wall clock of each node.
    pub walls: Vec<Wall>,
    /// Whether light sync rounds follow the wall clocks. Otherwise the seed chooses their phases.
    pub has_rounds_in_step: bool,
    /// The true Unix time when the run begins, in ns.
    pub unix_ns: u64,
    /// The scripted actions, with their times in ns.
    pub script: Vec<(u64, ScriptAction)>,
    /// The requests, in time order.
    pub arrivals: Vec<Arrival>,
    /// Clients that send checks until `end_ns`, each for its own key. Only for runs without faults.
    pub clients: Vec<RetryingClient>,
    /// Gateways that reserve and settle. They need a scenario without `keys`.
    pub gateways: Option<GatewayLoad>,
    /// When all levels of the first key are read, in ns.
    pub probes: Vec<u64>,
    /// The probability that a node dials a connected peer again, in parts per million.
    pub extra_dials_ppm: u64,
    /// The earliest start of the final quiet time, in ns.
    pub end_ns: u64,
    /// The length of the final quiet time, in ns.
    pub quiet_ns: u64,
    /// Time between two inspections of all nodes, in ns.
    pub inspect_every_ns: u64,
    /// Time that the cluster has for forming before the run begins, in ns.
    pub warm_up_ns: u64,
    /// Whether the record keeps the clusters' notes.
    pub keep_notes: bool,
}

impl Scenario {
    /// `nodes` nodes with one limit, one key, 1 ms links and no faults.
    pub fn new(nodes: usize, spec: LimitSpec, seed: u64) -> Self {
        Self {
            seed,
            nodes,
            versions: vec![vec![spec]],
            truth: vec![spec],
            keys: vec![0],
            entries_min: 40_000,
            customers: 0,
            sync_interval_ns: 200 * MS,
            forget_after_ns: 60 * SECOND,
            forget_isolated_after_ns: None,
            // This ends within the warm-up, so that a run meets a cluster that has long been
            // running.
            keep_for_ns: 2 * SECOND,
            waits_for_late_peers: false,
            links: LinkMatrix::even(nodes, MS),
            clocks: (0..nodes).map(|node| clock_of(node, 0)).collect(),
            walls: vec![Wall::default(); nodes],
            has_rounds_in_step: true,
            unix_ns: MIDNIGHT_NS,
            script: Vec::new(),
            arrivals: Vec::new(),
            clients: Vec::new(),
            gateways: None,
            probes: Vec::new(),
            extra_dials_ppm: 0,
            end_ns: 0,
            quiet_ns: 3 * SECOND,
            inspect_every_ns: 20 * MS,
            warm_up_ns: 6 * SECOND,
            keep_notes: false,
        }
    }

    /// Adds a limit, and one key for it.
    pub fn add_limit(&mut self, spec: LimitSpec) {
        for version in &mut self.versions {
            version.push(spec);
        }
        self.truth.push(spec);
        self.keys.push(self.truth.len() - 1);
    }

    /// Sets the drift of the monotonic clock of `node`, in parts per million.
    pub fn drift(&mut self, node: usize, rate_ppm: i32) {
        self.clocks[node] = clock_of(node, rate_ppm);
    }

    /// Sets how far the wall clock of `node` is ahead, in ms.
    pub fn skew(&mut self, node: usize, ahead_ms: i64) {
        self.walls[node].ahead_ms = ahead_ms;
    }

    /// The Unix time in ns on the wall clock of `node`.
    pub(crate) fn wall_ns(&self, node: usize, now_ns: u64) -> u64 {
        (self.unix_ns + now_ns).saturating_add_signed(self.walls[node].ahead_ns(now_ns))
    }

    /// Replaces the algorithm of every limit.
    #[must_use]
    pub fn by(mut self, algorithm: SimAlgorithm) -> Self {
        let limits = self.versions.iter_mut().flatten().chain(&mut self.truth);
        limits.for_each(|spec| *spec = spec.by(algorithm));
        self
    }

    /// Gives every limit an overdraft, as [`LimitSpec::with_overdraft`] does.
    #[must_use]
    pub fn with_overdraft(mut self, units: u32, when_late: WhenLate) -> Self {
        let limits = self.versions.iter_mut().flatten().chain(&mut self.truth);
        limits.for_each(|spec| *spec = spec.with_overdraft(units, when_late));
        self
    }

    /// Applies [`LimitSpec::in_mode`] to every limit.
    #[must_use]
    pub fn in_mode(mut self, mode: Mode) -> Self {
        let limits = self.versions.iter_mut().flatten().chain(&mut self.truth);
        limits.for_each(|spec| *spec = spec.in_mode(mode, self.nodes));
        self
    }

    /// The time of the last scheduled event, at which the final quiet time starts.
    pub fn last_ns(&self) -> u64 {
        let last_arrival_ns = self.arrivals.last().map_or(0, |arrival| arrival.at_ns);
        let done = self.script.iter().map(|(at_ns, action)| match action {
            ScriptAction::Pause(_, to_ns) => *to_ns,
            ScriptAction::Crash(_) | ScriptAction::Boot(..) | ScriptAction::Leave(_) => *at_ns,
            ScriptAction::Forget(..) | ScriptAction::Dial(..) | ScriptAction::Reset(..) => *at_ns,
        });
        let probed = self.probes.last().copied().unwrap_or(0);
        let done = done.max().unwrap_or(0);
        self.end_ns.max(last_arrival_ns).max(done).max(probed).max(self.links.partitions_end_ns())
    }

    /// Compiles the limits of one version.
    ///
    /// # Errors
    /// Fails if the limiter rejects the parameters.
    pub fn plan(&self, version: usize) -> Result<Plan, PlanError> {
        let limit = |(index, spec): (usize, &LimitSpec)| {
            let overdraft =
                Overdraft::new(spec.leeway.overdraft).with_when_late(spec.leeway.when_late);
            Limit::new(format!("limit-{index}"), spec.quota())
                .with_selector(Selector::default().with_endpoints([endpoint(index)]))
                .with_overdraft(overdraft)
        };
        let mut limits: Vec<_> = self.versions[version].iter().enumerate().map(limit).collect();
        if let Some(GatewayLoad { slots, lease_ns, on_expiry, .. }) = self.gateways {
            limits[0] = limits[0].clone().with_on_expiry(on_expiry);
            limits.push(Limit::new("slots", Quota::Concurrency { limit: slots, lease_ns }));
        }
        let first = limits.first().filter(|_| self.customers > 0).cloned();
        let plan = Plan::compile(limits, Unmatched::Deny)?;
        let Some(limit) = first else { return Ok(plan) };
        let mut table = CustomerTable::builder(&limit).expect("the limit counts single keys");
        let id = table.add_plan(CustomerPlan::new(None, limit.quota().clone())).expect("it suits");
        for key in 0..self.customers {
            table.add_row(KeyRequest::new(0, key).costing(1).key, id).expect("the key is new");
        }
        Ok(plan.with_customers(limit.name(), table.finish()).expect("the table suits its limit"))
    }
}

/// The endpoint whose requests the limit at `index` counts.
pub(crate) fn endpoint(index: usize) -> String {
    format!("/limit/{index}")
}

/// Monotonic clocks are days apart, so that code which compares them across nodes fails.
fn clock_of(node: usize, rate_ppm: i32) -> DriftingClock {
    DriftingClock { offset_ns: (node as u64 * 977_777 + 3) * SECOND, rate_ppm }
}

/// The bit mask of all `nodes` nodes.
pub fn all_nodes(nodes: usize) -> u64 {
    (0..nodes).map(|node| 1 << node).sum()
}

/// The bit masks of the first half of the nodes, rounded down, and of the rest.
pub fn halves(nodes: usize) -> (u64, u64) {
    let first = all_nodes(nodes / 2);
    (first, all_nodes(nodes) & !first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn halves_are_disjoint_and_cover_all_nodes() {
        for nodes in [2, 3, 5, 10, 50] {
            let (a, b) = halves(nodes);
            assert_eq!((a & b, a | b), (0, all_nodes(nodes)));
        }
    }

    #[test]
    fn an_algorithm_is_named_by_its_word() {
        for algorithm in SimAlgorithm::ALL {
            assert_eq!(SimAlgorithm::from_word(algorithm.as_str()), Some(algorithm));
        }
        assert_eq!(SimAlgorithm::from_word("bucket"), None);
    }

    #[test]
    fn a_window_is_as_long_as_an_empty_bucket_takes_to_fill() {
        let spec = LimitSpec::balanced(50, 1000, SECOND);
        for algorithm in SimAlgorithm::ALL {
            let (spec, mut exact) = (spec.by(algorithm), spec.by(algorithm).exact(0));
            assert!(exact.try_spend(0, 50) && !exact.try_spend(0, 1), "{algorithm:?}");
            assert_eq!(exact.capacity(), 50);
            // At the start of a sliding window, the previous one still counts in full.
            let back_ns =
                spec.window_ns() * if algorithm == SimAlgorithm::SlidingWindow { 2 } else { 1 };
            assert!(!exact.try_spend(back_ns - 1, 50), "{algorithm:?}");
            assert!(exact.try_spend(back_ns, 50), "{algorithm:?}");
        }
    }

    #[test]
    fn every_key_is_counted_in_its_limit() {
        let mut scenario = Scenario::new(2, LimitSpec::balanced(9, 1, SECOND), 1);
        scenario.add_limit(LimitSpec::balanced(5, 1, SECOND));
        assert_eq!(scenario.keys, [0, 1]);
        assert_eq!(scenario.plan(0).unwrap().rules().len(), 2);
    }
}
