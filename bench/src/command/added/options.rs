//! The options of `rlbench added`.

use std::path::PathBuf;
use std::time::Duration;

use bench::keys::KEYS_MAX;
use bench::pin::Pins;
use bench::units::parse_nonzero_duration;
use clap::Args;

use super::gateway::GatewayKind;
use super::rate::RequestRate;
use super::stage::Stage;
use crate::server::LoadListener;

const PAIRS_MAX: u64 = 1_000;
/// The gateway opens as many connections to the node, and both must fit its limit of open files.
const GATEWAY_CONNECTIONS_MAX: u64 = 256;

/// Options of `rlbench added`.
#[derive(Clone, Debug, Args)]
pub(crate) struct AddedOptions {
    /// Measure the CPU time per request instead: of nginx, HAProxy and Caddy with their node, beside
    /// their built-in limiters and Redis. Run it under `scripts/nginx-module`. With `--front envoy`,
    /// compare Envoy's `ext_proc` with its descriptors
    #[arg(long, conflicts_with_all = ["rate", "stage", "listener"])]
    pub(crate) cpu: bool,
    /// With --cpu: CPUs of the gateways and their node, and of all else, such as `0:1` [default: anywhere]
    #[arg(long, requires = "cpu", value_name = "SERVER:CLIENT")]
    pub(crate) pin: Option<Pins>,
    /// Requests per second, open loop: 200 to 1000000, or `auto`: the highest rate from 10000
    /// downwards that leaves 30 % of the machine idle
    #[arg(long, default_value = "auto", value_name = "REQUESTS/S")]
    pub(crate) rate: RequestRate,
    /// Stages to measure, in order [default: all]
    #[arg(long, value_delimiter = ',', value_name = "STAGE,...")]
    pub(crate) stage: Vec<Stage>,
    /// Pairs of phases in each stage, one without and one with the check: 1 to 1000
    #[arg(long, default_value_t = 20, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=PAIRS_MAX))]
    pub(crate) pairs: u64,
    /// How long each phase lasts: up to 3600s
    #[arg(long, default_value = "1s", value_name = "TIME", value_parser = parse_nonzero_duration)]
    pub(crate) phase: Duration,
    /// Connections to the gateway, for each of the two pages: 1 to 256
    #[arg(long, default_value_t = 32, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=GATEWAY_CONNECTIONS_MAX))]
    pub(crate) connections: u64,
    /// Distinct keys: 1 to 10000000
    #[arg(long, default_value_t = 10_000, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=KEYS_MAX))]
    pub(crate) keys: u64,
    /// Listener that nginx sends checks to: http or http-unix
    #[arg(long, alias = "door", default_value = "http", value_name = "LISTENER",
          value_parser = parse_http_listener)]
    pub(crate) listener: LoadListener,
    /// Gateway to measure
    #[arg(long, default_value = "nginx", value_name = "GATEWAY")]
    pub(crate) front: GatewayKind,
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

impl AddedOptions {
    /// The stages to measure.
    pub(crate) fn stages(&self) -> &[Stage] {
        if self.stage.is_empty() { &Stage::ALL } else { &self.stage }
    }
}

fn parse_http_listener(text: &str) -> Result<LoadListener, String> {
    let listeners = [LoadListener::Http, LoadListener::HttpUnix];
    let listener = listeners.into_iter().find(|listener| listener.as_str() == text);
    listener.ok_or_else(|| {
        format!("`{text}` is not a listener that nginx can use; write `http` or `http-unix`")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nginx_needs_an_http_listener() {
        assert_eq!(parse_http_listener("http"), Ok(LoadListener::Http));
        assert_eq!(parse_http_listener("http-unix"), Ok(LoadListener::HttpUnix));
        for text in ["udp", "unix", "", "HTTP"] {
            assert!(
                parse_http_listener(text).unwrap_err().contains(&format!("`{text}`")),
                "{text}"
            );
        }
    }

    #[test]
    fn parses_the_defaults_and_bounds_of_added() {
        let added = crate::arguments::parse::<AddedOptions>;
        let options = added("").unwrap();
        assert_eq!((options.rate, options.listener), (RequestRate::Auto, LoadListener::Http));
        assert_eq!((options.pairs, options.phase), (20, Duration::from_secs(1)));
        assert_eq!(options.stages(), Stage::ALL);
        let options = added("--stage denied,bursts-one-paused").unwrap();
        assert_eq!(options.stages(), [Stage::Denied, Stage::BurstsOnePaused]);
        let options =
            added("--rate 500 --pairs 1000 --connections 256 --listener http-unix").unwrap();
        assert_eq!((options.rate, options.pairs), (RequestRate::Given(500), PAIRS_MAX));
        for arguments in [
            "--rate 199",
            "--pairs 0",
            "--pairs 1001",
            "--connections 257",
            "--listener udp",
            "--phase 0s",
        ] {
            assert!(added(arguments).is_err(), "{arguments}");
        }
    }
}
