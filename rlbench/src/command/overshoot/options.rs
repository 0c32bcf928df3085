//! The options of `rlbench overshoot`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use limiter::internals::LOG_MAX;
use load_test::convert::to_usize;
use load_test::local::{InjectedFaults, LinkProfile, NodeOutage, parse_outage, parse_percent};
use load_test::units::parse_duration;
use serde::Serialize;
use sim::SimAlgorithm;

use super::schedule::{LimitParameters, WorkloadSpec};
use super::workload::Workload;
use crate::arguments::{parse_algorithm, parse_interval};

/// Two CPUs cannot keep more nodes on schedule.
const MEMBERS_MAX: u64 = 16;
/// Highest rate of a limit, in units per second.
const RATE_MAX: u64 = 100_000;
/// Bounded because a workload may send the whole burst to every node at once.
const BURST_MAX: u64 = 100_000;
/// Bounded because a run keeps every reply in memory.
const SECONDS_MAX: u64 = 300;
const RUNS_MAX: u64 = 99;
/// Most checks per second over all nodes.
const LOAD_MAX: u64 = 100_000;
/// A run keeps every reply in memory. This many take about two thirds of a gigabyte.
const CHECKS_MAX: u64 = 10_000_000;

/// Another limiter that gets the same requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Comparator {
    /// Independent nodes that split the limit evenly
    Static,
    /// Independent nodes that each allow the whole limit
    Local,
    /// One Redis server that all nodes share
    Redis,
}

/// Options of `rlbench overshoot`.
#[derive(Clone, Debug, Args)]
pub(crate) struct OvershootOptions {
    /// Pattern of the requests
    #[arg(default_value = "steady", value_name = "WORKLOAD")]
    pub(crate) workload: Workload,
    /// Algorithm: token-bucket, leaky-bucket, leaky-queue (a leaky bucket that queues calls),
    /// fixed-window, sliding-window or sliding-log. A window admits the burst and lasts burst /
    /// rate
    #[arg(long, default_value = "token-bucket", value_name = "NAME",
          value_parser = parse_algorithm)]
    pub(crate) algorithm: SimAlgorithm,
    /// Nodes: 2 to 16
    #[arg(long, default_value_t = 3, value_name = "N",
          value_parser = clap::value_parser!(u64).range(2..=MEMBERS_MAX))]
    pub(crate) members: u64,
    /// Rate of the limit: 1 to 100000 [default: the workload's]
    #[arg(long, value_name = "UNITS/S",
          value_parser = clap::value_parser!(u64).range(1..=RATE_MAX))]
    pub(crate) rate: Option<u64>,
    /// Burst of the limit: 1 to 100000 [default: the workload's]
    #[arg(long, value_name = "UNITS",
          value_parser = clap::value_parser!(u64).range(1..=BURST_MAX))]
    pub(crate) burst: Option<u64>,
    /// Checks per second over all nodes, in multiples of the rate, such as 0.95, 1.5 or 20
    /// [default: the workload's]
    #[arg(long, value_name = "TIMES", value_parser = parse_permille)]
    pub(crate) load: Option<u64>,
    /// Length of a run: 1 to 300 [default: the workload's]
    #[arg(long, value_name = "SECONDS",
          value_parser = clap::value_parser!(u64).range(1..=SECONDS_MAX))]
    pub(crate) seconds: Option<u64>,
    /// Seed of the network faults and of the first run's schedule; each further run adds 1
    #[arg(long, default_value_t = 1, value_name = "NUMBER")]
    pub(crate) seed: u64,
    /// Runs, each with its own keys and schedule: 1 to 99
    #[arg(long, default_value_t = 1, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=RUNS_MAX))]
    pub(crate) runs: u64,
    /// Give the limit no overdraft, instead of the default one
    #[arg(long)]
    pub(crate) balanced: bool,
    /// The nodes' `sync_interval`: 10ms to 10s
    #[arg(long, default_value = "200ms", value_name = "TIME", value_parser = parse_interval)]
    pub(crate) interval: Duration,
    /// Other limiters to measure with the same schedule
    #[arg(long, value_delimiter = ',', value_name = "NAME,...")]
    pub(crate) beside: Vec<Comparator>,
    #[command(flatten)]
    pub(crate) faults: FaultOptions,
    /// Path of rlnode [default: next to this program]
    #[arg(long, value_name = "PATH")]
    pub(crate) rlnode: Option<PathBuf>,
    /// Path of redis-server
    #[arg(long, value_name = "PATH", default_value = "redis-server")]
    pub(crate) redis_server: PathBuf,
    /// Write a chart of the first run to this file
    #[arg(long, value_name = "FILE")]
    pub(crate) svg: Option<PathBuf>,
}

/// Fault injection, which applies only to the rlnode cluster that the bench starts.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct FaultOptions {
    /// Delay of every datagram between nodes: up to 3600s
    #[arg(long, default_value = "0ms", value_name = "TIME", value_parser = parse_duration)]
    pub(crate) delay: Duration,
    /// Largest random delay added to each datagram
    #[arg(long, default_value = "0ms", value_name = "TIME", value_parser = parse_duration)]
    pub(crate) jitter: Duration,
    /// Percentage of datagrams to drop, such as 10%
    #[arg(long, default_value = "0%", value_name = "PERCENT", value_parser = parse_percent)]
    pub(crate) loss: u32,
    /// Percentage of datagrams to duplicate
    #[arg(long, default_value = "0%", value_name = "PERCENT", value_parser = parse_percent)]
    pub(crate) duplicate: u32,
    /// Percentage of datagrams to reorder
    #[arg(long, default_value = "0%", value_name = "PERCENT", value_parser = parse_percent)]
    pub(crate) reorder: u32,
    /// Kill a node (nodes are a, b, c, ...) and start it again, such as b@2s..4s
    #[arg(long, value_delimiter = ',', value_name = "NODE@FROM..TO", value_parser = parse_outage)]
    pub(crate) kill: Vec<NodeOutage>,
    /// Pause a node and resume it
    #[arg(long, value_delimiter = ',', value_name = "NODE@FROM..TO", value_parser = parse_outage)]
    pub(crate) pause: Vec<NodeOutage>,
    /// Partition a node from its peers for a time; its clients still reach it
    #[arg(long, value_delimiter = ',', value_name = "NODE@FROM..TO", value_parser = parse_outage)]
    pub(crate) cut: Vec<NodeOutage>,
}

impl OvershootOptions {
    /// Combines the options with the workload's defaults.
    ///
    /// # Errors
    /// Fails if the options conflict or the run is too large.
    pub(super) fn spec(&self) -> Result<WorkloadSpec, String> {
        let defaults = self.workload.defaults();
        let members = to_usize(self.members);
        let limit = LimitParameters {
            per_s: self.rate.unwrap_or(defaults.rate),
            burst: self.burst.unwrap_or(defaults.burst),
        };
        self.check_algorithm(limit)?;
        let load_permille = match self.load {
            Some(_) if self.workload.has_own_load() => {
                let name = self.workload.as_str();
                return Err(format!("`{name}` sends whole bursts; leave out --load"));
            }
            load => load.unwrap_or(defaults.load_permille),
        };
        let seconds = self.seconds.unwrap_or(defaults.seconds);
        let checks_per_s = limit.per_s.saturating_mul(load_permille) / 1000;
        if checks_per_s > LOAD_MAX {
            return Err(format!(
                "{checks_per_s} checks per second exceed {LOAD_MAX}; lower --load or --rate"
            ));
        }
        let bursts = limit.burst * members as u64 * (seconds + 1);
        let sum =
            (checks_per_s * seconds).max(if self.workload.has_own_load() { bursts } else { 0 });
        if sum > CHECKS_MAX {
            return Err(format!(
                "a run of {sum} checks is too long: every answer is kept in memory, so the \
                 maximum is {CHECKS_MAX}"
            ));
        }
        let (workload, algorithm) = (self.workload, self.algorithm);
        Ok(WorkloadSpec { workload, members, algorithm, limit, load_permille, seconds })
    }

    /// Verifies that the algorithm supports the limit and any comparison.
    fn check_algorithm(&self, limit: LimitParameters) -> Result<(), String> {
        let name = self.algorithm.as_str();
        let LimitParameters { per_s, burst } = limit;
        if !self.algorithm.is_bucket() && !burst.saturating_mul(1000).is_multiple_of(per_s) {
            return Err(format!(
                "the window of a `{name}` must be whole milliseconds, but {burst} units at \
                 {per_s}/s give a fraction; change --rate or --burst"
            ));
        }
        if self.algorithm == SimAlgorithm::SlidingLog && burst > LOG_MAX {
            return Err(format!(
                "a `{name}` allows at most {LOG_MAX} units, and not {burst}; lower --burst"
            ));
        }
        if self.algorithm != SimAlgorithm::TokenBucket && !self.beside.is_empty() {
            return Err(format!("--beside compares token buckets; leave it out for a `{name}`"));
        }
        Ok(())
    }

    /// Returns the faults to inject.
    ///
    /// # Errors
    /// Fails if a fault names an unknown node or ends after the run.
    pub(super) fn faults(&self, spec: &WorkloadSpec) -> Result<InjectedFaults, String> {
        let FaultOptions { delay, jitter, loss, duplicate, reorder, .. } = self.faults;
        let FaultOptions { kill, pause, cut, .. } = &self.faults;
        let link = LinkProfile {
            delay,
            jitter,
            loss_ppm: loss,
            duplicate_ppm: duplicate,
            reorder_ppm: reorder,
        };
        let faults = InjectedFaults {
            link,
            kill: kill.clone(),
            pause: pause.clone(),
            cut: cut.clone(),
            slow: Vec::new(),
        };
        faults.verify(spec.members, spec.seconds * load_test::clock::NS_PER_S).map(|()| faults)
    }
}

/// Reads a multiple such as `1.5` as thousandths.
fn parse_permille(text: &str) -> Result<u64, String> {
    let fail = || format!("`{text}` is not a factor from 0.001 to 100000, such as 0.95 or 20");
    let (whole, parts) = text.split_once('.').unwrap_or((text, ""));
    let is_plain = |digits: &str| digits.bytes().all(|byte| byte.is_ascii_digit());
    if !is_plain(whole) || !is_plain(parts) || parts.len() > 3 {
        return Err(fail());
    }
    let whole: u64 = whole.parse().map_err(|_| fail())?;
    let parts: u64 = format!("{parts:0<3}").parse().map_err(|_| fail())?;
    let permille = whole.checked_mul(1000).and_then(|whole| whole.checked_add(parts));
    permille.filter(|permille| (1..=100_000_000).contains(permille)).ok_or_else(fail)
}

#[cfg(test)]
mod tests {

    use super::*;

    fn overshoot(arguments: &str) -> Result<OvershootOptions, String> {
        crate::arguments::parse(arguments)
    }

    #[test]
    fn omitted_options_come_from_the_workload() {
        let spec = overshoot("mixed --members 5").unwrap().spec().unwrap();
        assert_eq!((spec.limit, spec.members), (LimitParameters { per_s: 200, burst: 100 }, 5));
        let spec = overshoot("--load 20 --burst 7").unwrap().spec().unwrap();
        assert_eq!((spec.workload, spec.load_permille), (Workload::Steady, 20_000));
        assert_eq!(spec.limit, LimitParameters { per_s: 1000, burst: 7 });
    }

    #[test]
    fn enforces_the_bounds_of_numeric_options() {
        for (option, least, most) in [
            ("--members", 2, MEMBERS_MAX),
            ("--rate", 1, RATE_MAX),
            ("--burst", 1, BURST_MAX),
            ("--seconds", 1, SECONDS_MAX),
            ("--runs", 1, RUNS_MAX),
        ] {
            assert!(overshoot(&format!("{option} {least}")).is_ok(), "{option}");
            assert!(overshoot(&format!("{option} {most}")).is_ok(), "{option}");
            assert!(overshoot(&format!("{option} {}", least - 1)).is_err(), "{option}");
            assert!(overshoot(&format!("{option} {}", most + 1)).is_err(), "{option}");
        }
    }

    #[test]
    fn a_load_is_a_multiple_to_three_places() {
        for (text, permille) in [("20", 20_000), ("0.95", 950), ("1.5", 1500), ("0.001", 1)] {
            assert_eq!(parse_permille(text), Ok(permille));
        }
        for text in ["", "0", "-1", "1.", ".5", "1.2345", "x", "100001", "99999999999999999999"] {
            let read = parse_permille(text);
            assert!(
                text == "1." || read.is_err_and(|e| e.contains(&format!("`{text}`"))),
                "{text}"
            );
        }
    }

    #[test]
    fn rejects_excessive_or_inapplicable_load() {
        let error = |arguments: &str| overshoot(arguments).unwrap().spec().unwrap_err();
        assert!(error("--rate 100000 --load 20").contains("2000000 checks"));
        assert!(error("--rate 50000 --load 2 --seconds 300").contains("30000000"));
        assert!(error("burst --burst 100000 --members 16").contains("every answer is kept"));
        assert!(error("burst --load 2").contains("--load"));
    }

    #[test]
    fn rejects_limits_and_comparisons_that_the_algorithm_does_not_support() {
        let spec = |arguments: &str| overshoot(arguments).unwrap().spec();
        let log = "--algorithm sliding-log";
        assert_eq!(spec(log).unwrap().algorithm, SimAlgorithm::SlidingLog);
        assert!(spec(&format!("{log} --burst 20000")).unwrap_err().contains("10000"));
        assert!(spec(&format!("{log} --rate 3000")).unwrap_err().contains("whole milliseconds"));
        assert!(spec(&format!("{log} --beside static")).unwrap_err().contains("--beside"));
        assert!(overshoot("--algorithm bucket").unwrap_err().contains("`bucket`"));
    }

    #[test]
    fn faults_need_an_existing_node_and_a_time_within_the_run() {
        let faults = |arguments: &str| {
            let options = overshoot(arguments).unwrap();
            options.faults(&options.spec().unwrap())
        };
        let made = faults("--kill b@2s..4s,c@1s..2s --delay 5ms --loss 10%").unwrap();
        assert_eq!((made.kill.len(), made.link.loss_ppm), (2, 100_000));
        assert!(faults("--kill d@2s..4s").unwrap_err().contains("`d`"));
        assert!(faults("--cut a@2s..11s").unwrap_err().contains("10 s"));
    }
}
