//! The options of `rlbench sync`.

use std::path::PathBuf;
use std::time::Duration;

use bench::keys::KEYS_MAX;
use bench::pin::Pins;
use bench::units::parse_nonzero_duration;
use clap::Args;

use crate::arguments::{RUNS_MAX, parse_interval};

/// A cluster has at most 64 members, including the sender.
const PEERS_MAX: u64 = 63;
/// The most hot buckets that fit into the memory of a member of `sync`.
pub(super) const HOT_KEYS_MAX: u64 = 1_000_000;
const DEFAULT_HOT_KEYS: u64 = 10_000;
/// With this many keys, nearly every check of a host becomes a delta.
const DEFAULT_FLEET_KEYS: u64 = 1_000_000;
/// One client cannot send more.
const CHECKS_PER_S_MAX: u64 = 1_000_000;

/// Options of `rlbench sync`.
#[derive(Clone, Debug, Args)]
pub(crate) struct SyncOptions {
    /// Numbers of peers, each measured separately: 1 to 63
    #[arg(long, value_delimiter = ',', default_value = "2,9", value_name = "N,...",
          value_parser = clap::value_parser!(u64).range(1..=PEERS_MAX))]
    pub(crate) peers: Vec<u64>,
    /// Keys, each checked once per sync round: 1 to 1000000 [default: 10000]. With --hosts, the
    /// keys from which all hosts draw: 1 to 10000000 [default: 1000000]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=KEYS_MAX))]
    keys: Option<u64>,
    /// The members' `sync_interval`: 10ms to 10s
    #[arg(long, default_value = "200ms", value_name = "TIME", value_parser = parse_interval)]
    pub(crate) interval: Duration,
    /// How long to measure the cost, and then the delay: up to 3600s
    #[arg(long, default_value = "10s", value_name = "TIME", value_parser = parse_nonzero_duration)]
    pub(crate) duration: Duration,
    #[command(flatten)]
    pub(crate) sizing: SizingOptions,
}

impl SyncOptions {
    /// The keys of the sender.
    pub(super) fn hot_keys(&self) -> u64 {
        self.keys.unwrap_or(DEFAULT_HOT_KEYS)
    }

    /// The keys of a cluster with scripted peers.
    pub(super) fn fleet_keys(&self) -> u64 {
        self.keys.unwrap_or(DEFAULT_FLEET_KEYS)
    }
}

/// The options that put one real member beside scripted peers.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "One real member beside scripted peers")]
pub(crate) struct SizingOptions {
    /// Sizes of the cluster, with the real member: 2 to 64
    #[arg(long, value_delimiter = ',', value_name = "N,...",
          conflicts_with_all = ["peers", "interval"],
          value_parser = clap::value_parser!(u64).range(2..=PEERS_MAX + 1))]
    pub(crate) hosts: Vec<u64>,
    /// Checks per second at each host: 10 to 1000000
    #[arg(long, value_delimiter = ',', default_value = "5000", value_name = "N,...",
          requires = "hosts", value_parser = clap::value_parser!(u64).range(10..=CHECKS_PER_S_MAX))]
    pub(crate) checks: Vec<u64>,
    /// Limits of each check: 1 is a bucket per key, 2 adds one per address, 3 a monthly quota
    #[arg(long, value_delimiter = ',', default_value = "2", value_name = "N,...",
          requires = "hosts", value_parser = clap::value_parser!(u64).range(1..=3))]
    pub(crate) limits: Vec<u64>,
    /// Make the cluster sample: the peers report an overload, and that they handle this many deltas a second
    #[arg(long, value_name = "N", requires = "hosts", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) capacity: Option<u64>,
    /// Also measure the CPU that a standalone node needs for the checks of one host
    #[arg(long, requires = "hosts")]
    pub(crate) standalone: bool,
    /// Search for the most checks that the member carries, starting at --checks
    #[arg(long, requires = "hosts")]
    pub(crate) ceiling: bool,
    /// Checks in each request to the real member: 1 to 64
    #[arg(long, default_value_t = 1, value_name = "N", requires = "hosts",
          value_parser = clap::value_parser!(u64).range(1..=64))]
    pub(crate) batch: u64,
    /// Runs of each case, each with a new member: 1 to 99
    #[arg(long, default_value_t = 1, value_name = "N", requires = "hosts",
          value_parser = clap::value_parser!(u64).range(1..=RUNS_MAX))]
    pub(crate) runs: u64,
    /// CPUs of the member, and of the peers and the client, such as 0:1 [default: anywhere]
    #[arg(long, value_name = "SERVER:CLIENT", requires = "hosts")]
    pub(crate) pin: Option<Pins>,
    /// Path of rlnode [default: next to this program]
    #[arg(long, value_name = "PATH", requires = "hosts")]
    pub(crate) rlnode: Option<PathBuf>,
    /// Path of another rlnode, whose runs alternate with those of the first
    #[arg(long, value_name = "PATH", requires = "hosts")]
    pub(crate) before: Option<PathBuf>,
}

/// Options of `rlbench sync-peers`.
#[derive(Clone, Debug, Args)]
pub(crate) struct SyncPeersOptions {
    /// Folder of the measurement
    #[arg(long, value_name = "PATH")]
    pub(crate) folder: PathBuf,
}
