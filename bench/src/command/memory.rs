//! `rlbench memory`: measures table memory and resident memory per key under each algorithm. It
//! compares them with the bare state: a time and a level, or a timestamp per unit.
//!
//! Each algorithm runs in a fresh process, because an allocator releases little memory.

use std::process::Command;

use bench::clock::NS_PER_S;
use bench::error::BenchError;
use bench::keys::key_text;
use clap::Args;
use limiter::{Limiter, Request};
use rustix::process::getpid;
use serde::{Deserialize, Serialize};
use sim::{LimitSpec, SimAlgorithm};

use super::growth::limiter_of;
use crate::arguments::{MANY_KEYS_MAX, parse_algorithm};
use crate::procfs::{Machine, rss_bytes};
use crate::report::{Page, Report, Table};
use crate::traffic::codec::ENDPOINT;

/// The default cap of a node. A cap far above the need would leave a few keys in each shard, and
/// measure the shards instead of the keys.
const MEMORY_BYTES_MIN: u64 = 1 << 30;
/// What a key may take of the cap besides twice its bare state.
const SPARE_BYTES: u64 = 256;
/// Units per key and hour. Under a sliding log, each key uses them all.
const LIMIT: u64 = 100;
const NS_PER_HOUR: u64 = 3600 * NS_PER_S;
/// Simulated time between checks, which spreads the checks of one key over the run.
const STEP_NS: u64 = 100;
/// Bytes of a level and its time, or of two counts.
const PLAIN_BYTES: u64 = 16;
/// The size of one timestamp in a log.
const TIME_BYTES: u64 = 8;

/// Options of `rlbench memory`.
#[derive(Clone, Debug, Args)]
pub(crate) struct MemoryOptions {
    /// Keys in each table: up to 100000000
    #[arg(long, default_value_t = 1_000_000, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=MANY_KEYS_MAX))]
    pub(crate) keys: u64,
    /// Algorithms [default: all with a distinct table entry]
    #[arg(long, value_delimiter = ',', value_name = "NAME,...", value_parser = parse_algorithm)]
    pub(crate) algorithm: Vec<SimAlgorithm>,
}

impl MemoryOptions {
    /// The algorithms to measure. The default omits leaky buckets, which are stored like token
    /// buckets.
    pub(crate) fn algorithms(&self) -> &[SimAlgorithm] {
        const ALL: [SimAlgorithm; 4] = [
            SimAlgorithm::TokenBucket,
            SimAlgorithm::FixedWindow,
            SimAlgorithm::SlidingWindow,
            SimAlgorithm::SlidingLog,
        ];
        if self.algorithm.is_empty() { &ALL } else { &self.algorithm }
    }
}

/// Options of `rlbench memory-of`.
#[derive(Clone, Debug, Args)]
pub(crate) struct MemoryOfOptions {
    /// Algorithm
    #[arg(long, value_name = "NAME", value_parser = parse_algorithm)]
    pub(crate) algorithm: SimAlgorithm,
    /// Keys
    #[arg(long, value_name = "N")]
    pub(crate) keys: u64,
}

/// The report of `rlbench memory`.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct MemoryReport {
    machine: Machine,
    keys: u64,
    algorithms: Vec<AlgorithmMemory>,
}

/// The results for one algorithm.
#[derive(Clone, Debug, Serialize)]
struct AlgorithmMemory {
    algorithm: &'static str,
    /// Units that each key has used.
    units: u64,
    /// The size of a key's bare state.
    plain_bytes_per_key: u64,
    /// Allocated table bytes per key. A window counts more than that towards the cap.
    table_bytes_per_key: f64,
    /// Growth of resident memory per key.
    resident_bytes_per_key: f64,
    #[serde(flatten)]
    footprint: MemoryFootprint,
}

/// The measurement that a child process reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemoryFootprint {
    /// Entries in the tables.
    entries: u64,
    /// Bytes of the tables.
    table_bytes: u64,
    /// Growth of resident memory since before the first key.
    resident_bytes: u64,
}

/// Runs the benchmark.
///
/// # Errors
/// Fails if a child process cannot start or reports an error.
pub(crate) fn run(options: &MemoryOptions) -> Result<MemoryReport, BenchError> {
    let keys = options.keys;
    let algorithms = options.algorithms().iter().map(|algorithm| {
        let footprint = measure_in_child(*algorithm, keys)?;
        let per_key = |bytes: u64| bytes as f64 / keys as f64;
        Ok(AlgorithmMemory {
            algorithm: algorithm.as_str(),
            units: units(*algorithm),
            plain_bytes_per_key: plain_bytes(*algorithm),
            table_bytes_per_key: per_key(footprint.table_bytes),
            resident_bytes_per_key: per_key(footprint.resident_bytes),
            footprint,
        })
    });
    let algorithms = algorithms.collect::<Result<_, BenchError>>()?;
    Ok(MemoryReport { machine: Machine::this(), keys, algorithms })
}

fn measure_in_child(algorithm: SimAlgorithm, keys: u64) -> Result<MemoryFootprint, BenchError> {
    let own = std::env::current_exe()
        .map_err(|error| BenchError::because("cannot locate rlbench", error))?;
    let fail = |cause: String| {
        BenchError::because(format!("cannot measure a `{}`", algorithm.as_str()), cause)
    };
    let ended = Command::new(own)
        .args(["memory-of", "--algorithm", algorithm.as_str(), "--keys", &keys.to_string()])
        .output()
        .map_err(|error| fail(error.to_string()))?;
    if !ended.status.success() {
        return Err(fail(String::from_utf8_lossy(&ended.stderr).trim().to_owned()));
    }
    serde_json::from_slice(&ended.stdout).map_err(|error| fail(error.to_string()))
}

/// Measures one algorithm in this process and returns the result as JSON.
///
/// # Errors
/// Fails if the limit is invalid or the resident memory cannot be read.
pub(crate) fn run_child(options: &MemoryOfOptions) -> Result<String, BenchError> {
    let footprint = measure(options.algorithm, options.keys)?;
    Ok(serde_json::to_string(&footprint).expect("it has only numbers"))
}

fn measure(algorithm: SimAlgorithm, keys: u64) -> Result<MemoryFootprint, BenchError> {
    let limiter = limiter(algorithm, keys)?;
    let before = rss_bytes(getpid())?;
    let mut now_ns = NS_PER_HOUR;
    for _ in 0..units(algorithm) {
        for number in 0..keys {
            let key = key_text(number);
            let decided = limiter.decide(now_ns, &Request::check(ENDPOINT.as_bytes(), &key));
            let is_allowed = decided.is_ok_and(|decision| decision.verdict.allowed);
            debug_assert!(is_allowed, "every key stays within its limit");
            now_ns += STEP_NS;
        }
    }
    let usage = limiter.usage();
    let resident_bytes = rss_bytes(getpid())?.saturating_sub(before);
    Ok(MemoryFootprint { entries: usage.entries, table_bytes: usage.table_bytes, resident_bytes })
}

fn limiter(algorithm: SimAlgorithm, keys: u64) -> Result<Limiter, BenchError> {
    let quota = LimitSpec::balanced(LIMIT, LIMIT, NS_PER_HOUR).by(algorithm).quota();
    limiter_of(quota, MEMORY_BYTES_MIN.max(keys * (2 * plain_bytes(algorithm) + SPARE_BYTES)))
}

/// Units to use per key. One is enough to create an entry, but a log grows with every unit.
fn units(algorithm: SimAlgorithm) -> u64 {
    if algorithm == SimAlgorithm::SlidingLog { LIMIT } else { 1 }
}

fn plain_bytes(algorithm: SimAlgorithm) -> u64 {
    if algorithm == SimAlgorithm::SlidingLog { LIMIT * TIME_BYTES } else { PLAIN_BYTES }
}

impl Report for MemoryReport {
    fn page(&self) -> Page {
        let Self { machine, keys, algorithms } = self;
        let algorithms = Table::of(algorithms)
            .label("algorithm", |it| it.algorithm)
            .column("units used per key", |it| it.units)
            .column("bare state, bytes/key", |it| it.plain_bytes_per_key)
            .column("table bytes/key", |it| it.table_bytes_per_key)
            .column("resident bytes/key", |it| it.resident_bytes_per_key);
        let all = if self.holds() { "holds" } else { "DOES NOT HOLD" };
        Page::new(format!(
            "the limiter on {machine}\n{keys} keys, each algorithm in its own process"
        ))
        .table(algorithms)
        .notes([format!("every key is in its table: {all}")])
    }

    /// Whether every key is in its table.
    fn holds(&self) -> bool {
        self.algorithms.iter().all(|row| row.footprint.entries == self.keys)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_of_every_algorithm_is_in_its_table() {
        for algorithm in SimAlgorithm::ALL {
            let footprint = measure(algorithm, 500).unwrap();
            assert_eq!(footprint.entries, 500, "{algorithm:?}");
            assert!(
                footprint.table_bytes >= 500 * plain_bytes(algorithm),
                "{algorithm:?}: {footprint:?}"
            );
        }
    }

    #[test]
    fn the_parent_can_parse_the_output_of_the_child() {
        let options = MemoryOfOptions { algorithm: SimAlgorithm::FixedWindow, keys: 10 };
        let reported: MemoryFootprint =
            serde_json::from_str(&run_child(&options).unwrap()).unwrap();
        assert_eq!(reported.entries, 10);
    }

    #[test]
    fn reports_a_missing_key() {
        let footprint = MemoryFootprint { entries: 9, table_bytes: 900, resident_bytes: 1800 };
        let row = AlgorithmMemory {
            algorithm: "sliding-log",
            units: 100,
            plain_bytes_per_key: 800,
            table_bytes_per_key: 90.0,
            resident_bytes_per_key: 180.0,
            footprint,
        };
        let memory = MemoryReport { machine: Machine::this(), keys: 10, algorithms: vec![row] };
        assert!(!memory.holds() && memory.page().to_text().contains("DOES NOT HOLD"));
        let json: serde_json::Value = serde_json::to_value(&memory).unwrap();
        assert_eq!(json["algorithms"][0]["resident_bytes_per_key"], 180.0);
        assert_eq!(json["algorithms"][0]["entries"], 9);
    }
}
