//! The options of `rlbench load`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use load_test::keys::KEYS_MAX;
use load_test::pin::Pins;
use load_test::units::{parse_duration, parse_nonzero_duration};

use crate::arguments::{RATE_MAX, RUNS_MAX, THREADS_MAX};
use crate::server::{GivenNode, LoadLimit, LoadListener};

/// The largest batch that the published figures use. It is well below the protocol's limit.
const BATCH_MAX: u64 = 64;
/// A node accepts this many connections with its default limits.
const CONNECTIONS_MAX: u64 = 1024;
/// More requests in flight per connection would only lengthen queues.
const WINDOW_MAX: u64 = 256;
/// With a larger exponent, nearly every check uses the same key.
const ZIPF_MAX: f64 = 5.0;

/// Options of `rlbench load`.
#[derive(Clone, Debug, Args)]
pub(crate) struct LoadOptions {
    /// Listeners to measure [default: all but auth and redis, or that of --addr]
    #[arg(long, value_delimiter = ',', value_name = "LISTENER,...")]
    pub(crate) listener: Vec<LoadListener>,
    /// Checks per frame, or commands per Redis pipeline: 1 to 64
    #[arg(long, value_delimiter = ',', default_value = "1", value_name = "N,...",
          value_parser = clap::value_parser!(u64).range(1..=BATCH_MAX))]
    pub(crate) batch: Vec<u64>,
    /// Connections: 1 to 1024
    #[arg(long, default_value_t = 1, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=CONNECTIONS_MAX))]
    pub(crate) connections: u64,
    /// Frames in flight on each connection: 1 to 256
    #[arg(long, default_value_t = 1, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=WINDOW_MAX))]
    pub(crate) window: u64,
    /// Threads of the load generator, which share the connections: 1 to 64
    #[arg(long, default_value_t = 1, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=THREADS_MAX))]
    pub(crate) threads: u64,
    /// Total checks per second of an open loop; latency counts from the time when a frame was due
    /// [default: closed loop, each response triggers the next frame]
    #[arg(long, value_name = "CHECKS/S",
          value_parser = clap::value_parser!(u64).range(1..=RATE_MAX))]
    pub(crate) rate: Option<u64>,
    /// Distinct keys: 1 to 10000000
    #[arg(long, default_value_t = 1_000_000, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=KEYS_MAX))]
    pub(crate) keys: u64,
    /// Draw keys by Zipf's law with this exponent, above 0 and up to 5 [default: uniform]
    #[arg(long, value_name = "EXPONENT", value_parser = parse_zipf)]
    pub(crate) zipf: Option<f64>,
    /// How long each run is measured: up to 3600s
    #[arg(long, default_value = "5s", value_name = "TIME", value_parser = parse_nonzero_duration)]
    pub(crate) duration: Duration,
    /// Unmeasured load before each run
    #[arg(long, default_value = "1s", value_name = "TIME", value_parser = parse_duration)]
    pub(crate) warmup: Duration,
    /// Runs of each case, interleaved; the report gives their medians: 1 to 99
    #[arg(long, default_value_t = 5, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=RUNS_MAX))]
    pub(crate) runs: u64,
    /// CPUs of the server and of this program, such as `0:1` or `0-3:4,5` [default: anywhere]
    #[arg(long, value_name = "SERVER:CLIENT")]
    pub(crate) pin: Option<Pins>,
    /// Check every key once before the first run, and report the memory per key
    #[arg(long)]
    pub(crate) preload: bool,
    /// After the runs, check every key once, wait this long, and report peak and settled memory
    #[arg(long, value_name = "TIME", value_parser = parse_duration,
          conflicts_with_all = ["addr", "denied"])]
    pub(crate) settle: Option<Duration>,
    /// Apply a bucket per key, a bucket per address and a calendar month [default: one bucket]
    #[arg(long, conflicts_with_all = ["addr", "denied"])]
    pub(crate) three_limits: bool,
    /// Give each key one unit, so that all measured checks are denied; implies --preload
    #[arg(long, conflicts_with = "addr")]
    pub(crate) denied: bool,
    /// Put the same load on Redis in alternating runs, and report the ratios
    #[arg(long)]
    pub(crate) redis: bool,
    /// Put the same load on a blocking echo server, the floor for UDP and the unix sockets
    #[arg(long)]
    pub(crate) echo: bool,
    /// Measure a member of three, and a standalone node beside it. With --rate, its peers get that
    /// load too
    #[arg(long, conflicts_with = "addr")]
    pub(crate) member: bool,
    /// Give the member's peers no checks, even with --rate
    #[arg(long, requires = "member")]
    pub(crate) idle_peers: bool,
    /// Put the same load on another build of rlnode
    #[arg(long, value_name = "PATH", conflicts_with = "addr")]
    pub(crate) before: Option<PathBuf>,
    /// Measure a running node: udp://HOST:PORT, unix://PATH, seqpacket://PATH, http://HOST:PORT or
    /// http-unix://PATH [default: start a node]
    #[arg(long, value_name = "ADDRESS", conflicts_with = "listener")]
    pub(crate) addr: Option<GivenNode>,
    /// Process id of that node, to measure its CPU and memory
    #[arg(long, value_name = "PID", requires = "addr",
          value_parser = clap::value_parser!(i32).range(1..))]
    pub(crate) pid: Option<i32>,
    /// Path of rlnode [default: next to this program]
    #[arg(long, value_name = "PATH", conflicts_with = "addr")]
    pub(crate) rlnode: Option<PathBuf>,
    /// Path of redis-server
    #[arg(long, value_name = "PATH", default_value = "redis-server")]
    pub(crate) redis_server: PathBuf,
}

impl LoadOptions {
    /// Whether to create every key before the first run.
    pub(crate) fn has_preload(&self) -> bool {
        self.preload || self.denied
    }

    /// Whether the peers of a member get checks of their own.
    pub(crate) fn has_loaded_peers(&self) -> bool {
        self.rate.is_some() && !self.idle_peers
    }

    /// The limit of the servers that the bench starts with one bucket.
    pub(crate) fn limit(&self) -> LoadLimit {
        if self.denied { LoadLimit { burst: 1, ..LoadLimit::DEFAULT } } else { LoadLimit::DEFAULT }
    }
}

fn parse_zipf(text: &str) -> Result<f64, String> {
    let exponent = text.parse::<f64>().ok().filter(|&e| e > 0.0 && e <= ZIPF_MAX);
    exponent.ok_or_else(|| format!("`{text}` is not an exponent above 0 and up to {ZIPF_MAX}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(arguments: &str) -> Result<LoadOptions, String> {
        crate::arguments::parse(arguments)
    }

    #[test]
    fn omitted_options_have_defaults() {
        let options = load("").unwrap();
        assert_eq!(options.keys, 1_000_000);
        assert_eq!((options.connections, options.window, options.threads), (1, 1, 1));
        assert_eq!(options.batch, [1]);
        assert_eq!(options.duration, Duration::from_secs(5));
        assert!(!options.redis && !options.has_preload());
    }

    #[test]
    fn enforces_the_bounds_of_numeric_options() {
        for (option, least, most) in [
            ("--batch", 1, BATCH_MAX),
            ("--connections", 1, CONNECTIONS_MAX),
            ("--window", 1, WINDOW_MAX),
            ("--threads", 1, THREADS_MAX),
            ("--rate", 1, RATE_MAX),
            ("--keys", 1, KEYS_MAX),
            ("--runs", 1, RUNS_MAX),
        ] {
            assert!(load(&format!("{option} {least}")).is_ok(), "{option}");
            assert!(load(&format!("{option} {most}")).is_ok(), "{option}");
            assert!(load(&format!("{option} {}", least - 1)).is_err(), "{option}");
            assert!(load(&format!("{option} {}", most + 1)).is_err(), "{option}");
        }
    }

    #[test]
    fn lists_are_separated_by_commas() {
        let options = load("--listener udp,http-unix --batch 1,16,64").unwrap();
        assert_eq!(options.listener, [LoadListener::Udp, LoadListener::HttpUnix]);
        assert_eq!(options.batch, [1, 16, 64]);
        assert!(load("--batch 1,65").is_err());
        assert!(load("--listener sctp").is_err());
    }

    #[test]
    fn an_exponent_lies_above_zero_and_within_bounds() {
        assert_eq!(parse_zipf("0.99"), Ok(0.99));
        assert_eq!(parse_zipf("5"), Ok(5.0));
        for text in ["0", "-1", "5.1", "nan", "inf", "x"] {
            assert!(parse_zipf(text).is_err(), "{text}");
        }
    }

    #[test]
    fn options_that_exclude_each_other_are_refused_together() {
        for arguments in [
            "--addr udp://127.0.0.1:1 --rlnode x",
            "--pid 1",
            "--three-limits --denied",
            "--settle 1s --denied",
            "--idle-peers",
        ] {
            assert!(load(arguments).is_err(), "{arguments}");
        }
        assert!(load("--denied").unwrap().has_preload());
    }
}
