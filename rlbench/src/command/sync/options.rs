//! The options of `rlbench sync`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use load_test::keys::KEYS_MAX;
use load_test::pin::Pins;
use load_test::units::parse_nonzero_duration;

use crate::arguments::RUNS_MAX;

/// The most members of a cluster.
const HOSTS_MAX: u64 = 64;
/// One client cannot send more.
const CHECKS_PER_S_MAX: u64 = 1_000_000;

/// Options of `rlbench sync`.
#[derive(Clone, Debug, Args)]
pub(crate) struct SyncOptions {
    /// Sizes of the cluster, with the real member: 2 to 64
    #[arg(long, value_delimiter = ',', value_name = "N,...", required = true,
          value_parser = clap::value_parser!(u64).range(2..=HOSTS_MAX))]
    pub(crate) hosts: Vec<u64>,
    /// Keys from which all hosts draw: 1 to 10000000. With the default, nearly every check becomes
    /// a delta
    #[arg(long, default_value_t = 1_000_000, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=KEYS_MAX))]
    pub(crate) keys: u64,
    /// How long each run is measured: up to 3600s
    #[arg(long, default_value = "10s", value_name = "TIME", value_parser = parse_nonzero_duration)]
    pub(crate) duration: Duration,
    /// Checks per second at each host: 10 to 1000000
    #[arg(long, value_delimiter = ',', default_value = "5000", value_name = "N,...",
          value_parser = clap::value_parser!(u64).range(10..=CHECKS_PER_S_MAX))]
    pub(crate) checks: Vec<u64>,
    /// Limits of each check: 1 is a bucket per key, 2 adds one per address, 3 a monthly quota
    #[arg(long, value_delimiter = ',', default_value = "2", value_name = "N,...",
          value_parser = clap::value_parser!(u64).range(1..=3))]
    pub(crate) limits: Vec<u64>,
    /// Make the cluster sample: the peers report an overload, and that they handle this many deltas a second
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) capacity: Option<u64>,
    /// Also measure the CPU that a standalone node needs for the checks of one host
    #[arg(long)]
    pub(crate) standalone: bool,
    /// Search for the most checks that the member carries, starting at --checks
    #[arg(long)]
    pub(crate) ceiling: bool,
    /// Checks in each request to the real member: 1 to 64
    #[arg(long, default_value_t = 1, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=64))]
    pub(crate) batch: u64,
    /// Runs of each case, each with a new member: 1 to 99
    #[arg(long, default_value_t = 1, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=RUNS_MAX))]
    pub(crate) runs: u64,
    /// CPUs of the member, and of the peers and the client, such as 0:1 [default: anywhere]
    #[arg(long, value_name = "SERVER:CLIENT")]
    pub(crate) pin: Option<Pins>,
    /// Path of rlnode [default: next to this program]
    #[arg(long, value_name = "PATH")]
    pub(crate) rlnode: Option<PathBuf>,
    /// Path of another rlnode, whose runs alternate with those of the first
    #[arg(long, value_name = "PATH")]
    pub(crate) before: Option<PathBuf>,
}
