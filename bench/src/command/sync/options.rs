//! The options of `rlbench sync`.

use std::path::PathBuf;
use std::time::Duration;

use bench::units::parse_nonzero_duration;
use clap::Args;

use crate::arguments::parse_interval;

/// A cluster has at most 64 members, including the sender.
const PEERS_MAX: u64 = 63;
/// The most hot buckets that fit into the memory of a member of `sync`.
const HOT_KEYS_MAX: u64 = 1_000_000;

/// Options of `rlbench sync`.
#[derive(Clone, Debug, Args)]
pub(crate) struct SyncOptions {
    /// Numbers of peers, each measured separately: 1 to 63
    #[arg(long, value_delimiter = ',', default_value = "2,9", value_name = "N,...",
          value_parser = clap::value_parser!(u64).range(1..=PEERS_MAX))]
    pub(crate) peers: Vec<u64>,
    /// Keys, each checked once per sync round: 1 to 1000000
    #[arg(long, default_value_t = 10_000, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=HOT_KEYS_MAX))]
    pub(crate) keys: u64,
    /// The members' `sync_interval`: 10ms to 10s
    #[arg(long, default_value = "200ms", value_name = "TIME", value_parser = parse_interval)]
    pub(crate) interval: Duration,
    /// How long to measure the cost, and then the delay: up to 3600s
    #[arg(long, default_value = "10s", value_name = "TIME", value_parser = parse_nonzero_duration)]
    pub(crate) duration: Duration,
}

/// Options of `rlbench sync-peers`.
#[derive(Clone, Debug, Args)]
pub(crate) struct SyncPeersOptions {
    /// Folder of the measurement
    #[arg(long, value_name = "PATH")]
    pub(crate) folder: PathBuf,
}
