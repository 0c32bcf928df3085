//! The options of `rlbench added`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use load_test::keys::KEYS_MAX;
use load_test::pin::Pins;
use load_test::units::parse_nonzero_duration;

use super::gateway::GatewayKind;
use super::sites::Site;

const PAIRS_MAX: u64 = 1_000;
/// The gateway opens as many connections to the node, and both must fit its limit of open files.
const GATEWAY_CONNECTIONS_MAX: u64 = 256;

/// Options of `rlbench added`.
#[derive(Clone, Debug, Args)]
pub(crate) struct AddedOptions {
    /// CPUs of the gateways and their node, and of all else, such as `0:1` [default: anywhere]
    #[arg(long, value_name = "SERVER:CLIENT")]
    pub(crate) pin: Option<Pins>,
    /// Rounds, in which each site has one phase: 1 to 1000
    #[arg(long, default_value_t = 20, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=PAIRS_MAX))]
    pub(crate) pairs: u64,
    /// How long each phase lasts: up to 3600s
    #[arg(long, default_value = "1s", value_name = "TIME", value_parser = parse_nonzero_duration)]
    pub(crate) phase: Duration,
    /// Connections to the gateway: 1 to 256
    #[arg(long, default_value_t = 32, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=GATEWAY_CONNECTIONS_MAX))]
    pub(crate) connections: u64,
    /// Distinct keys: 1 to 10000000
    #[arg(long, default_value_t = 10_000, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=KEYS_MAX))]
    pub(crate) keys: u64,
    /// Gateways to measure
    #[arg(long, default_value = "nginx", value_name = "GATEWAY")]
    pub(crate) front: GatewayKind,
    /// Measure only these sites [default: all of --front]
    #[arg(long, value_delimiter = ',', value_name = "SITE,...", conflicts_with = "front")]
    pub(crate) site: Vec<Site>,
    /// Path of Envoy [default: `envoy` in PATH]
    #[arg(long, value_name = "PATH")]
    pub(crate) envoy: Option<PathBuf>,
    /// Path of nginx [default: `nginx` in PATH, /usr/sbin or /usr/local/sbin]
    #[arg(long, value_name = "PATH")]
    pub(crate) nginx: Option<PathBuf>,
    /// Path of rlnode [default: next to this program]
    #[arg(long, value_name = "PATH")]
    pub(crate) rlnode: Option<PathBuf>,
}
