//! The results of `rlbench load`: every run, the medians, and the ratios between servers.

use std::collections::BTreeMap;

use load_test::histogram::TimeHistogram;
use load_test::keys::KEY_BYTES;
use load_test::pin::Pins;
use serde::Serialize;

use super::case::LoadCase;
use super::options::LoadOptions;
use crate::procfs::Machine;
use crate::report::median;
use crate::server::{LoadLimit, PreloadMemory};
use crate::traffic::LoadTally;

const NS_PER_US: f64 = 1e3;
const NS_PER_S: f64 = 1e9;

/// The report of `rlbench load`.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct LoadReport {
    /// Version of the bench.
    pub(crate) version: &'static str,
    pub(crate) machine: Machine,
    pub(crate) method: LoadMethod,
    /// The node, followed by the servers that it is compared with.
    pub(crate) subjects: Vec<MeasuredServer>,
    /// The results of each case.
    pub(crate) cells: Vec<CaseReport>,
}

/// How a load was measured.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct LoadMethod {
    /// Repetitions.
    pub(crate) runs: u64,
    /// The length of each run.
    pub(crate) seconds: f64,
    /// The warm-up before each run.
    pub(crate) warmup_seconds: f64,
    /// Distinct keys.
    pub(crate) keys: u64,
    /// Bytes of each key.
    pub(crate) key_bytes: usize,
    /// The exponent of Zipf's law. `None` means uniform keys.
    pub(crate) zipf: Option<f64>,
    /// The rate of an open loop. `None` means a closed loop.
    pub(crate) checks_per_s: Option<u64>,
    /// Threads of the generator.
    pub(crate) threads: u64,
    /// The CPUs of the servers and the generator, if pinned.
    pub(crate) pins: Option<Pins>,
    /// The limit of every key, if the bench started the node with one bucket.
    pub(crate) limit: Option<LoadLimit>,
    /// Whether a check meets a bucket per key, a bucket per address and a calendar month.
    pub(crate) three_limits: bool,
}

/// A measured server.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct MeasuredServer {
    /// Its name.
    pub(crate) name: &'static str,
    /// Its version.
    pub(crate) version: String,
    /// The memory growth, if the keys were preloaded and the process id is known.
    pub(crate) memory: Option<PreloadMemory>,
    /// The memory over the whole load, with `--settle`.
    pub(crate) resident: Option<ResidentMemory>,
}

/// The resident memory of a server that has seen every key.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct ResidentMemory {
    /// Before the first check.
    pub(crate) empty_bytes: u64,
    /// The part that the program's own code takes, at the end.
    pub(crate) code_bytes: u64,
    /// The kernel's high-water mark.
    pub(crate) peak_bytes: u64,
    /// After the wait that follows the last check.
    pub(crate) settled_bytes: u64,
}

impl LoadReport {
    /// Creates a report without cases.
    pub(crate) fn new(
        options: &LoadOptions,
        pins: Option<Pins>,
        subjects: Vec<MeasuredServer>,
    ) -> Self {
        let method = LoadMethod {
            runs: options.runs,
            seconds: options.duration.as_secs_f64(),
            warmup_seconds: options.warmup.as_secs_f64(),
            keys: options.keys,
            key_bytes: KEY_BYTES,
            zipf: options.zipf,
            checks_per_s: options.rate,
            threads: options.threads,
            pins,
            limit: (options.addr.is_none() && !options.three_limits).then_some(options.limit()),
            three_limits: options.three_limits,
        };
        Self {
            version: env!("CARGO_PKG_VERSION"),
            machine: Machine::this(),
            method,
            subjects,
            cells: Vec::new(),
        }
    }
}

/// The results of one case.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct CaseReport {
    #[serde(flatten)]
    pub(crate) case: LoadCase,
    /// Each server's medians over all runs, in the order of the subjects. A server that lacks the
    /// listener has none.
    pub(crate) medians: Vec<Option<LoadFigures>>,
    /// Each server's runs.
    pub(crate) runs: Vec<Vec<LoadFigures>>,
    /// The node's figures divided by those of Redis.
    pub(crate) node_to_redis: Option<Ratios>,
    /// The same for each other server, by its name.
    pub(crate) node_to: BTreeMap<&'static str, Ratios>,
}

impl CaseReport {
    /// Summarises a case. `runs` holds at least one run for each server that has its listener.
    pub(crate) fn new(
        case: LoadCase,
        servers: &[MeasuredServer],
        runs: Vec<Vec<LoadFigures>>,
    ) -> Self {
        let medians = runs
            .iter()
            .map(|runs| (!runs.is_empty()).then(|| LoadFigures::median_of(runs)))
            .collect();
        let others = servers.iter().zip(&runs).skip(1).filter(|(_, runs)| !runs.is_empty());
        let node_to: BTreeMap<_, _> = others
            .map(|(other, theirs)| (other.name, Ratios::median_of(&runs[0], theirs)))
            .collect();
        Self { case, medians, runs, node_to_redis: node_to.get("redis").copied(), node_to }
    }
}

/// CPU time of both sides in a run, in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cpu {
    /// The server's time, if its process id is known.
    pub(crate) server_ns: Option<u64>,
    /// The time of one of its peers, if those get no checks.
    pub(crate) peer_ns: Option<u64>,
    /// This program's time.
    pub(crate) client_ns: u64,
}

/// The figures of one run, or the medians of several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub(crate) struct LoadFigures {
    /// Checks decided per second.
    pub(crate) checks_per_s: f64,
    /// The median latency of a request, in microseconds.
    pub(crate) p50_us: f64,
    pub(crate) p90_us: f64,
    pub(crate) p99_us: f64,
    pub(crate) p999_us: f64,
    pub(crate) max_us: f64,
    /// The server's CPU time per check in microseconds, if its process id is known.
    pub(crate) server_cpu_us: Option<f64>,
    /// The same for one of its peers, if those get no checks.
    pub(crate) peer_cpu_us: Option<f64>,
    /// CPU time of the generator for each check, in microseconds.
    pub(crate) client_cpu_us: f64,
    /// Checks denied.
    pub(crate) denied: f64,
    /// Checks answered with an error, or not at all.
    pub(crate) errors: f64,
    /// The p99 of an open loop's send delay, which is included in the latency. A request is late if
    /// the generator wakes late or every connection's window is full.
    pub(crate) late_p99_us: f64,
    /// Open loop: checks that were due and not sent by the end.
    pub(crate) unsent: f64,
}

impl LoadFigures {
    /// Computes the figures of one run.
    pub(crate) fn new(tally: &LoadTally, cpu: Cpu) -> Self {
        let decided = tally.decided().max(1) as f64;
        let by_check = |ns: u64| ns as f64 / NS_PER_US / decided;
        let us = |times: &TimeHistogram, quantile| times.at(quantile) as f64 / NS_PER_US;
        let latency = &tally.latency;
        Self {
            checks_per_s: tally.decided() as f64 * NS_PER_S / tally.elapsed_ns.max(1) as f64,
            p50_us: us(latency, 0.5),
            p90_us: us(latency, 0.9),
            p99_us: us(latency, 0.99),
            p999_us: us(latency, 0.999),
            max_us: us(latency, 1.0),
            server_cpu_us: cpu.server_ns.map(by_check),
            peer_cpu_us: cpu.peer_ns.map(by_check),
            client_cpu_us: by_check(cpu.client_ns),
            denied: tally.denied as f64,
            errors: (tally.failed + tally.lost) as f64,
            late_p99_us: us(&tally.lateness, 0.99),
            unsent: tally.unsent as f64,
        }
    }

    /// The median of each figure.
    fn median_of(runs: &[Self]) -> Self {
        let of = |figure: fn(&Self) -> f64| {
            median(runs.iter().map(figure)).expect("there is at least one run")
        };
        Self {
            checks_per_s: of(|run| run.checks_per_s),
            p50_us: of(|run| run.p50_us),
            p90_us: of(|run| run.p90_us),
            p99_us: of(|run| run.p99_us),
            p999_us: of(|run| run.p999_us),
            max_us: of(|run| run.max_us),
            server_cpu_us: median(runs.iter().filter_map(|run| run.server_cpu_us)),
            peer_cpu_us: median(runs.iter().filter_map(|run| run.peer_cpu_us)),
            client_cpu_us: of(|run| run.client_cpu_us),
            denied: of(|run| run.denied),
            errors: of(|run| run.errors),
            late_p99_us: of(|run| run.late_p99_us),
            unsent: of(|run| run.unsent),
        }
    }
}

/// One server's figures divided by another's. Each ratio is the median over pairs of consecutive
/// runs.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Ratios {
    /// Checks per second.
    pub(crate) checks_per_s: f64,
    /// Median latency.
    pub(crate) p50: f64,
    /// The p99 of the latency.
    pub(crate) p99: f64,
    /// Server CPU time per check, if both process ids are known.
    pub(crate) server_cpu: Option<f64>,
}

impl Ratios {
    fn median_of(runs: &[LoadFigures], of_other: &[LoadFigures]) -> Self {
        let pairs = || runs.iter().zip(of_other);
        let of = |figure: fn(&LoadFigures) -> f64| {
            median(pairs().map(|(one, other)| figure(one) / figure(other)))
                .expect("there is at least one run")
        };
        let cpu =
            pairs().filter_map(|(one, other)| Some(one.server_cpu_us? / other.server_cpu_us?));
        Self {
            checks_per_s: of(|run| run.checks_per_s),
            p50: of(|run| run.p50_us),
            p99: of(|run| run.p99_us),
            server_cpu: median(cpu),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn close(left: f64, right: f64) -> bool {
        (left - right).abs() < 1e-9
    }

    #[test]
    fn figures_are_by_check_and_by_second() {
        let tally = LoadTally {
            allowed: 900,
            denied: 100,
            failed: 3,
            lost: 4,
            elapsed_ns: 500_000_000,
            ..LoadTally::new()
        };
        let cpu = Cpu { server_ns: Some(2_000_000), peer_ns: None, client_ns: 5_000_000 };
        let figures = LoadFigures::new(&tally, cpu);
        assert!(close(figures.checks_per_s, 2000.0));
        assert!(close(figures.server_cpu_us.unwrap(), 2.0));
        assert!(close(figures.client_cpu_us, 5.0));
        assert!(close(figures.denied, 100.0) && close(figures.errors, 7.0));
    }

    #[test]
    fn a_run_without_an_answer_has_figures_too() {
        let figures = LoadFigures::new(
            &LoadTally::new(),
            Cpu { server_ns: None, peer_ns: None, client_ns: 0 },
        );
        assert!(close(figures.checks_per_s, 0.0) && close(figures.p50_us, 0.0));
        assert_eq!(figures.server_cpu_us, None);
    }

    #[test]
    fn ratios_are_taken_pair_by_pair() {
        let run =
            |p50_us, checks_per_s| LoadFigures { p50_us, checks_per_s, ..LoadFigures::default() };
        // The machine was slow for both servers in the second pair.
        let node = [run(10.0, 100.0), run(50.0, 20.0), run(10.0, 100.0)];
        let redis = [run(20.0, 50.0), run(100.0, 10.0), run(20.0, 50.0)];
        let ratios = Ratios::median_of(&node, &redis);
        assert!(close(ratios.p50, 0.5) && close(ratios.checks_per_s, 2.0));
        assert_eq!(ratios.server_cpu, None);
    }

    #[test]
    fn medians_are_taken_figure_by_figure() {
        let run = |p50_us, p99_us| LoadFigures { p50_us, p99_us, ..LoadFigures::default() };
        let median = LoadFigures::median_of(&[run(1.0, 9.0), run(2.0, 8.0), run(3.0, 7.0)]);
        assert!(close(median.p50_us, 2.0) && close(median.p99_us, 8.0));
    }
}
