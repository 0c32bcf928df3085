//! Defines the JSON output of `rlnode compare` for a comparison of algorithms.

use serde::Serialize;
use sim::compare::{
    AlgorithmComparison, AlgorithmMeasurements, ClusterMeasurements, ComparedParameters,
    PeakWindow, Series, SimAlgorithm,
};

use super::trace::TraceReport;

const NS_PER_MS: u64 = 1_000_000;

/// The results of all algorithms for the same traffic.
#[derive(Debug, Serialize)]
pub struct ComparisonReport {
    /// The name of the traffic, or the file of the trace.
    pub traffic: String,
    /// Units in a period.
    pub limit: u64,
    /// Length of the period, in nanoseconds.
    pub period_ns: u64,
    /// Capacity of the buckets.
    pub burst: u64,
    /// The seed of generated traffic. `None` for a trace.
    pub seed: Option<u64>,
    /// Calls that were made.
    pub calls: u64,
    /// Unix time at which the traffic begins, in milliseconds.
    pub from_unix_ms: u64,
    /// The length of the traffic, in milliseconds.
    pub duration_ms: u64,
    /// The size of the simulated cluster, if any.
    pub nodes: Option<usize>,
    /// The algorithms.
    pub algorithms: Vec<AlgorithmReport>,
    /// Statistics from reading the trace, if any.
    pub trace: Option<TraceReport>,
}

/// The results of one algorithm.
#[derive(Debug, Serialize)]
pub struct AlgorithmReport {
    /// Its name.
    pub algorithm: &'static str,
    /// Why the algorithm rejects these parameters, if it does.
    pub refused: Option<String>,
    /// On one exact node.
    pub alone: Option<AlgorithmFigures>,
    /// On the cluster.
    pub cluster: Option<ClusterFigures>,
}

/// The measurements of one algorithm on one exact node.
#[derive(Debug, Serialize)]
pub struct AlgorithmFigures {
    /// Calls that passed.
    pub allowed: u64,
    /// Calls that were denied.
    pub denied: u64,
    /// Units that passed.
    pub units: u64,
    /// The most units that any key got within one second.
    pub worst_second: u64,
    /// The most units that any key got within two seconds.
    pub worst_two_seconds: u64,
    /// The most units that any key got within one period.
    pub worst_period: u64,
    /// The Unix time at which the worst two seconds start, in milliseconds.
    pub worst_two_seconds_from_unix_ms: u64,
    /// The longest run of denials of one key, up to its next allowed call or its last call.
    pub longest_denial_ms: u64,
    /// The longest retry-after of a denied call.
    pub longest_wait_ms: u64,
    /// Denied calls that no wait would have helped.
    pub never: u64,
    /// Allowed calls that had to wait in the queue.
    pub delayed: u64,
    /// The mean wait of the delayed calls.
    pub mean_delay_ms: u64,
    /// The longest wait of the delayed calls.
    pub longest_delay_ms: u64,
    /// `table_bytes` divided by `keys`.
    pub bytes_per_key: u64,
    /// The peak size of the tables.
    pub table_bytes: u64,
    /// The number of keys in those tables.
    pub keys: u64,
    /// Calls that shared the overflow bucket, because the table of a million entries was full.
    pub overflowed: u64,
    /// Calls omitted from the windows and denial times, because too many keys were active.
    pub unmeasured: u64,
    /// Width of a bin of the two series.
    #[serde(rename = "slot_ns")]
    pub bin_ns: u64,
    /// Requested units, by bin.
    pub asked: Vec<u64>,
    /// Admitted units, by bin. Queued units count when they leave the queue.
    pub passed: Vec<u64>,
}

/// The measurements of the same algorithm and traffic on a cluster.
#[derive(Debug, Serialize)]
pub struct ClusterFigures {
    /// Why the cluster could not run, if it could not.
    pub refused: Option<String>,
    /// Calls that passed.
    pub allowed: u64,
    /// Units that passed.
    pub units: u64,
    /// The cluster's units minus those of the exact node.
    pub more_units: i64,
    /// The most units within two seconds.
    pub worst_two_seconds: u64,
    /// The most units within one period.
    pub worst_period: u64,
}

impl ComparisonReport {
    /// Builds the report of the comparison `found`.
    pub fn new(
        traffic: String,
        parameters: &ComparedParameters,
        found: &AlgorithmComparison,
    ) -> Self {
        // A longer series may have wider bins. The report uses the widest for all.
        let judged = || found.lanes.iter().filter_map(|(_, lane)| lane.as_ref().ok());
        let bin_ns = judged().map(|it| it.series.bin_ns()).max().unwrap_or(1);
        let algorithm =
            |(algorithm, lane): &(SimAlgorithm, Result<AlgorithmMeasurements, String>)| {
                AlgorithmReport {
                    algorithm: algorithm.as_str(),
                    refused: lane.as_ref().err().cloned(),
                    alone: lane
                        .as_ref()
                        .ok()
                        .map(|judgement| AlgorithmFigures::new(judgement, bin_ns)),
                    cluster: None,
                }
            };
        Self {
            traffic,
            limit: parameters.rate.count,
            period_ns: parameters.rate.period_ns,
            burst: parameters.burst,
            seed: None,
            calls: found.calls,
            from_unix_ms: found.start_unix_ns / NS_PER_MS,
            duration_ms: found.duration_ns / NS_PER_MS,
            nodes: None,
            algorithms: found.lanes.iter().map(algorithm).collect(),
            trace: None,
        }
    }

    /// Adds the results of a cluster of `nodes` nodes, given in the order of the algorithms.
    pub fn add_cluster(&mut self, nodes: usize, judged: Vec<Result<ClusterMeasurements, String>>) {
        self.nodes = Some(nodes);
        for (algorithm, judged) in self.algorithms.iter_mut().zip(judged) {
            let alone = algorithm.alone.as_ref().map_or(0, |figures| figures.units);
            algorithm.cluster = Some(ClusterFigures::new(judged, alone));
        }
    }
}

impl AlgorithmFigures {
    fn new(judgement: &AlgorithmMeasurements, bin_ns: u64) -> Self {
        let delays = &judgement.delays;
        let mean_delay_ns = delays.total_ns / u128::from(delays.delayed.max(1));
        let series = judgement.series.clone().widened(bin_ns);
        Self {
            allowed: judgement.allowed,
            denied: judgement.denied,
            units: judgement.units,
            worst_second: judgement.worst_second.units,
            worst_two_seconds: judgement.worst_two_seconds.units,
            worst_period: judgement.worst_period.units,
            worst_two_seconds_from_unix_ms: from_unix_ms(&judgement.worst_two_seconds),
            longest_denial_ms: judgement.longest_denial_ns.div_ceil(NS_PER_MS),
            longest_wait_ms: judgement.longest_wait.to_ms().unwrap_or(0),
            never: judgement.never,
            delayed: delays.delayed,
            mean_delay_ms: u64::try_from(mean_delay_ns)
                .expect("a mean of u64 values")
                .div_ceil(NS_PER_MS),
            longest_delay_ms: delays.longest_ns.div_ceil(NS_PER_MS),
            bytes_per_key: judgement.memory.bytes_per_key(),
            table_bytes: judgement.memory.bytes,
            keys: judgement.memory.keys,
            overflowed: judgement.memory.overflowed,
            unmeasured: judgement.unmeasured,
            bin_ns: series.bin_ns(),
            asked: of(&series, |bin| bin.requested),
            passed: of(&series, |bin| bin.admitted),
        }
    }
}

impl ClusterFigures {
    fn new(judged: Result<ClusterMeasurements, String>, alone: u64) -> Self {
        let (judged, refused) = match judged {
            Ok(judged) => (judged, None),
            Err(why) => (ClusterMeasurements::default(), Some(why)),
        };
        let more = i128::from(judged.units) - i128::from(alone);
        Self {
            allowed: judged.allowed,
            units: judged.units,
            more_units: if refused.is_some() { 0 } else { i64::try_from(more).unwrap_or(i64::MAX) },
            worst_two_seconds: judged.worst_two_seconds.units,
            worst_period: judged.worst_period.units,
            refused,
        }
    }
}

fn from_unix_ms(worst: &PeakWindow) -> u64 {
    worst.from_unix_ns / NS_PER_MS
}

fn of(series: &Series, which: fn(&sim::compare::SeriesBin) -> u64) -> Vec<u64> {
    series.bins().iter().map(which).collect()
}
