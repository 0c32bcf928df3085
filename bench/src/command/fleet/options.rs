//! The options of `rlbench fleet`, and the cases that they select.

use std::path::PathBuf;
use std::time::Duration;

use bench::convert::to_usize;
use bench::units::parse_duration;
use clap::Args;
use limiter::Rate;

use super::traffic::{TrafficKind, TrafficSpec};
use crate::arguments::RUNS_MAX;

/// The size of the largest cluster.
const MEMBERS_MAX: u64 = 64;
/// With the default wait of this round trip, a check is deferred for 650 ms at most.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(150);
/// A node defers no check for longer.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// The default wait is this time and some round trips, which is more than a healthy cluster needs.
const GENEROUS_WAIT: Duration = Duration::from_millis(50);
const GENEROUS_ROUND_TRIPS: u32 = 4;
/// The search for the worst window keeps every admitted unit of a key in memory.
const BURST_MAX: u64 = 100_000;
/// One thread sends each check in a datagram of its own.
const CHECKS_PER_S_MAX: u64 = 100_000;
const SECONDS_MAX: u64 = 300;
/// Every check and its answer stay in memory, in about 200 bytes.
const CHECKS_MAX: u64 = 5_000_000;

/// Options of `rlbench fleet`.
#[derive(Clone, Debug, Args)]
pub(crate) struct FleetBenchOptions {
    /// Workloads, separated by commas
    #[arg(value_delimiter = ',', default_value = "zipf,new-keys,bursts", value_name = "WORKLOAD")]
    workloads: Vec<TrafficKind>,
    /// Token buckets, written like `rate` in the configuration; the count is the burst: up to 100000
    #[arg(long, value_delimiter = ',', default_value = "5/15m,10/s,100/min,100/s",
          value_name = "RATE,...", value_parser = parse_limit)]
    limit: Vec<SpelledRate>,
    /// Sizes of the cluster: 2 to 64
    #[arg(long, value_delimiter = ',', default_value = "3", value_name = "N,...",
          value_parser = clap::value_parser!(u64).range(2..=MEMBERS_MAX))]
    members: Vec<u64>,
    /// Round trips between any two nodes: up to 150ms
    #[arg(long, value_delimiter = ',', default_value = "0ms", value_name = "TIME,...",
          value_parser = parse_round_trip)]
    round_trip: Vec<Duration>,
    /// Checks per second of each loaded node, without the bursts: 1 to 100000
    #[arg(long, default_value_t = 300, value_name = "CHECKS/S",
          value_parser = clap::value_parser!(u64).range(1..=CHECKS_PER_S_MAX))]
    pub(super) rate: u64,
    /// The `max_wait` of every check: a time up to 1s, `node` for the node's default, or `generous`
    /// for 50 ms and four round trips
    #[arg(long, default_value = "generous", value_name = "WAIT", value_parser = parse_wait)]
    max_wait: WaitOption,
    /// Length of a run: 1 to 300
    #[arg(long, default_value_t = 10, value_name = "SECONDS",
          value_parser = clap::value_parser!(u64).range(1..=SECONDS_MAX))]
    pub(super) seconds: u64,
    /// Runs of each case, interleaved: 1 to 99
    #[arg(long, default_value_t = 1, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=RUNS_MAX))]
    pub(super) runs: u64,
    /// Seed of the first run's schedule; each further run adds 1
    #[arg(long, default_value_t = 1, value_name = "NUMBER")]
    pub(super) seed: u64,
    /// Path of rlnode [default: next to this program]
    #[arg(long, value_name = "PATH")]
    pub(super) rlnode: Option<PathBuf>,
    /// Path of another rlnode, which gets the same checks in alternating runs
    #[arg(long, value_name = "PATH")]
    pub(super) before: Option<PathBuf>,
}

/// A rate, with its text for the configuration.
#[derive(Clone, Debug)]
pub(super) struct SpelledRate {
    pub(super) text: String,
    pub(super) rate: Rate,
}

#[derive(Clone, Copy, Debug)]
enum WaitOption {
    Generous,
    Node,
    Given(Duration),
}

/// One combination of cluster, workload and limit.
#[derive(Clone, Debug)]
pub(super) struct FleetBenchCase {
    pub(super) traffic: TrafficSpec,
    pub(super) limit: SpelledRate,
    pub(super) round_trip: Duration,
    /// `None` means the node's default.
    pub(super) max_wait_us: Option<u32>,
}

impl FleetBenchOptions {
    /// Lists every combination of the options.
    ///
    /// # Errors
    /// Fails if a run has too many checks.
    pub(super) fn cases(&self) -> Result<Vec<FleetBenchCase>, String> {
        let (checks_per_s, seconds) = (self.rate, self.seconds);
        let mut cases = Vec::new();
        for &members in &self.members {
            let checks = members * checks_per_s * seconds;
            if checks > CHECKS_MAX {
                return Err(format!(
                    "a run of {checks} checks exceeds {CHECKS_MAX}; lower --rate or --seconds"
                ));
            }
            let members = to_usize(members);
            for &round_trip in &self.round_trip {
                let max_wait_us = self.max_wait.to_us(round_trip);
                for &kind in &self.workloads {
                    cases.extend(self.limit.iter().cloned().map(|limit| {
                        let burst = limit.rate.count;
                        let traffic = TrafficSpec { kind, members, checks_per_s, seconds, burst };
                        FleetBenchCase { traffic, limit, round_trip, max_wait_us }
                    }));
                }
            }
        }
        Ok(cases)
    }
}

impl WaitOption {
    fn to_us(self, round_trip: Duration) -> Option<u32> {
        let wait = match self {
            Self::Generous => GENEROUS_WAIT + GENEROUS_ROUND_TRIPS * round_trip,
            Self::Node => return None,
            Self::Given(wait) => wait,
        };
        Some(u32::try_from(wait.as_micros()).expect("a wait is at most a second"))
    }
}

fn parse_limit(text: &str) -> Result<SpelledRate, String> {
    let rate = config::parse_rate(text)?;
    if rate.count > BURST_MAX {
        return Err(format!("`{text}` has a burst above {BURST_MAX}; write a shorter period"));
    }
    Ok(SpelledRate { text: text.trim().to_owned(), rate })
}

fn parse_round_trip(text: &str) -> Result<Duration, String> {
    let round_trip = parse_duration(text).ok().filter(|time| *time <= ROUND_TRIP_MAX);
    round_trip.ok_or_else(|| format!("`{text}` is not a valid round trip; write 0ms to 150ms"))
}

fn parse_wait(text: &str) -> Result<WaitOption, String> {
    match (text, parse_duration(text)) {
        ("generous", _) => Ok(WaitOption::Generous),
        ("node", _) => Ok(WaitOption::Node),
        (_, Ok(wait)) if wait <= WAIT_MAX => Ok(WaitOption::Given(wait)),
        _ => Err(format!("`{text}` is not a valid wait; write 0ms to 1s, `node` or `generous`")),
    }
}

#[cfg(test)]
pub(super) mod tests {

    use super::*;

    pub(in crate::command::fleet) fn cases(arguments: &str) -> Result<Vec<FleetBenchCase>, String> {
        crate::arguments::parse::<FleetBenchOptions>(arguments)?.cases()
    }

    #[test]
    fn every_combination_is_a_case() {
        let bursts: Vec<_> = cases("zipf").unwrap().iter().map(|it| it.traffic.burst).collect();
        assert_eq!(bursts, [5, 10, 100, 100]);
        assert_eq!(cases("--members 3,64 --round-trip 0ms,150ms").unwrap().len(), 2 * 2 * 3 * 4);
    }

    #[test]
    fn the_default_wait_follows_the_round_trip() {
        let wait_us = |arguments| cases(arguments).unwrap()[0].max_wait_us;
        assert_eq!(wait_us(""), Some(50_000));
        assert_eq!(wait_us("--round-trip 150ms"), Some(650_000));
        assert_eq!(wait_us("--round-trip 150ms --max-wait 1s"), Some(1_000_000));
        assert_eq!(wait_us("--max-wait node"), None);
    }

    #[test]
    fn rejects_values_beyond_the_bounds() {
        for (arguments, value) in [
            ("--members 65", "65"),
            ("--round-trip 151ms", "`151ms`"),
            ("--max-wait 1001ms", "`1001ms`"),
            ("--limit 100001/s", "`100001/s`"),
            ("--limit 5", "`5`"),
            ("--members 64 --rate 10000", "6400000"),
        ] {
            let error = cases(arguments).unwrap_err();
            assert!(error.contains(value), "{error}");
        }
    }
}
