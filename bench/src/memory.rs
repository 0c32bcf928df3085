//! `rlbench memory`: measures table memory and resident memory per key under each algorithm. It
//! compares them with the bare state: a time and a level, or a timestamp per unit.
//!
//! Each algorithm runs in a fresh process, because an allocator releases little memory.

use std::fmt;
use std::process::Command;

use limiter::{Limiter, Request};
use rustix::process::getpid;
use serde::{Deserialize, Serialize};
use sim::{LimitSpec, SimAlgorithm};

use crate::cli::{MemoryOfOptions, MemoryOptions};
use crate::clock::NS_PER_S;
use crate::driver::codec::ENDPOINT;
use crate::error::BenchError;
use crate::growth::limiter_of;
use crate::keys::key_text;
use crate::procfs::{Machine, rss_bytes};
use crate::report::{self, ReportTable, decimals};

/// Enough table memory for the most keys that the command line accepts.
const MEMORY_BYTES: u64 = 64 << 30;
/// Units per key and hour. Under a sliding log, each key uses them all.
const LIMIT: u64 = 100;
const NS_PER_HOUR: u64 = 3600 * NS_PER_S;
/// Simulated time between checks, which spreads the checks of one key over the run.
const STEP_NS: u64 = 100;
/// Bytes of a level and its time, or of two counts.
const PLAIN_BYTES: u64 = 16;
/// The size of one timestamp in a log.
const TIME_BYTES: u64 = 8;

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
    /// Table bytes per key, as the node counts them towards its cap.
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
    report::to_json(&measure(options.algorithm, options.keys)?)
}

fn measure(algorithm: SimAlgorithm, keys: u64) -> Result<MemoryFootprint, BenchError> {
    let limiter = limiter(algorithm)?;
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

fn limiter(algorithm: SimAlgorithm) -> Result<Limiter, BenchError> {
    let quota = LimitSpec::balanced(LIMIT, LIMIT, NS_PER_HOUR).by(algorithm).quota();
    limiter_of(quota, MEMORY_BYTES)
}

/// Units to use per key. One is enough to create an entry, but a log grows with every unit.
fn units(algorithm: SimAlgorithm) -> u64 {
    if algorithm == SimAlgorithm::SlidingLog { LIMIT } else { 1 }
}

fn plain_bytes(algorithm: SimAlgorithm) -> u64 {
    if algorithm == SimAlgorithm::SlidingLog { LIMIT * TIME_BYTES } else { PLAIN_BYTES }
}

impl MemoryReport {
    /// Whether every key is in its table.
    pub(crate) fn holds(&self) -> bool {
        self.algorithms.iter().all(|row| row.footprint.entries == self.keys)
    }

    /// Renders the report as JSON.
    pub(crate) fn to_json(&self) -> Result<String, BenchError> {
        report::to_json(self)
    }
}

impl fmt::Display for MemoryReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "the limiter on {}", self.machine)?;
        writeln!(f, "{} keys, each algorithm in a process of its own\n", self.keys)?;
        let headings = [
            "algorithm",
            "units/key",
            "bare B/key",
            "tables B/key",
            "resident B/key",
            "resident / bare",
            "resident MiB",
        ];
        let mut table = ReportTable::new(1, &headings);
        for row in &self.algorithms {
            table.row(vec![
                row.algorithm.to_owned(),
                row.units.to_string(),
                row.plain_bytes_per_key.to_string(),
                decimals(row.table_bytes_per_key),
                decimals(row.resident_bytes_per_key),
                decimals(row.resident_bytes_per_key / row.plain_bytes_per_key as f64),
                decimals(row.footprint.resident_bytes as f64 / (1 << 20) as f64),
            ]);
        }
        writeln!(f, "{table}")?;
        let all = if self.holds() { "holds" } else { "DOES NOT HOLD" };
        write!(f, "every key is in its table: {all}")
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
        assert!(!memory.holds() && memory.to_string().contains("DOES NOT HOLD"));
        let json: serde_json::Value = serde_json::from_str(&memory.to_json().unwrap()).unwrap();
        assert_eq!(json["algorithms"][0]["resident_bytes_per_key"], 180.0);
        assert_eq!(json["algorithms"][0]["entries"], 9);
    }
}
