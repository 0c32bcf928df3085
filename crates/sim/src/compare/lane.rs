//! Feeds calls to one algorithm on a standalone node, and measures the decisions.

use limiter::{Request, RequestError, StoreConfig};

use super::SimAlgorithm;
use super::exact_node::ExactNode;
use super::meter::{AlgorithmMeasurements, DecisionMeter};
use super::parameters::ComparedParameters;
use super::series::Series;

/// The maximum number of keys whose windows and denials are tracked at one time.
pub const MEASURED_KEYS_MAX: usize = 200_000;

/// Enough for `ENTRIES_MAX` keys with any algorithm except the sliding log.
const MEMORY_BYTES: u64 = 1 << 30;
const ENTRIES_MAX: u64 = 1_000_000;

/// The number of calls between two samples of the memory.
const USAGE_EVERY: u64 = 1_024;

/// One call of the compared traffic.
#[derive(Clone, Copy, Debug)]
pub struct ComparedCall<'a> {
    /// The Unix time of the call, in nanoseconds.
    pub unix_ns: u64,
    /// The identity of the caller.
    pub key: &'a [u8],
    /// The cost, in units.
    pub cost: u64,
}

/// One algorithm's run in a comparison.
#[derive(Debug)]
pub struct AlgorithmRun {
    node: ExactNode,
    meter: DecisionMeter,
    calls: u64,
}

impl AlgorithmRun {
    /// Starts a node at `start_unix_ns`. The bins of its series are initially `bin_ns` wide.
    ///
    /// # Errors
    /// Fails with a message for the user if the algorithm does not support the parameters.
    pub fn new(
        algorithm: SimAlgorithm,
        parameters: &ComparedParameters,
        start_unix_ns: u64,
        bin_ns: u64,
    ) -> Result<Self, String> {
        let node = ExactNode::new(parameters.plan(algorithm)?, store(ENTRIES_MAX), start_unix_ns);
        let series = Series::new(start_unix_ns, bin_ns);
        let meter = DecisionMeter::new(parameters.rate.period_ns, MEASURED_KEYS_MAX, series);
        Ok(Self { node, meter, calls: 0 })
    }

    /// Decides `call` and returns whether it is admitted. A call that is out of order is decided at
    /// the time of the previous one.
    ///
    /// # Errors
    /// Fails without counting the call if its key exceeds the limiter's bounds.
    pub fn handle_call(&mut self, call: &ComparedCall<'_>) -> Result<bool, RequestError> {
        let ComparedCall { unix_ns, key, cost } = *call;
        let request = Request::check(b"", key).with_cost(cost);
        let decision = self.node.decide(unix_ns, &request)?;
        self.meter.handle(unix_ns, key, cost, &decision.verdict);
        let allowed = decision.verdict.allowed;
        if self.calls.is_multiple_of(USAGE_EVERY) {
            self.sample_memory();
        }
        self.calls += 1;
        Ok(allowed)
    }

    /// Ends the run and returns its measurements.
    pub fn finish(mut self) -> AlgorithmMeasurements {
        self.sample_memory();
        self.meter.memory().overflowed = self.node.limiter().counts().full;
        self.meter.finish()
    }

    fn sample_memory(&mut self) {
        self.meter.memory().sample(self.node.limiter().usage());
    }
}

/// A store of at most `entries_max` entries. Further keys share one bucket.
pub(super) fn store(entries_max: u64) -> StoreConfig {
    StoreConfig::new(MEMORY_BYTES, *b"compare, no node").with_entries_max(Some(entries_max))
}
