//! The command line: options, their bounds and their parsers.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use sim::SimAlgorithm;

use crate::abuse::AbuseOptions;
use crate::fleet::FleetBenchOptions;
use crate::gateway_latency::{GatewayKind, RequestRate, Stage};
use crate::idle::IdleOptions;
use crate::in_process::InProcessOptions;
use crate::keys::KEYS_MAX;
use crate::member_cost::MemberCostOptions;
use crate::overshoot::OvershootOptions;
use crate::pin::{CpuList, Pins};
use crate::reservations::ReservationOptions;
use crate::server::{GivenNode, LoadListener};
use crate::storage::StorageOptions;

/// The largest batch that the published figures use. It is well below the protocol's limit.
const BATCH_MAX: u64 = 64;
/// A node accepts this many connections with its default limits.
const CONNECTIONS_MAX: u64 = 1024;
/// More requests in flight per connection would only lengthen queues.
const WINDOW_MAX: u64 = 256;
const THREADS_MAX: u64 = 64;
/// The highest rate of an open loop, in checks per second.
pub(crate) const RATE_MAX: u64 = 1_000_000_000;
/// The most repetitions of a measurement.
pub(crate) const RUNS_MAX: u64 = 99;
/// Longest duration or warm-up.
const DURATION_MAX: Duration = Duration::from_secs(3600);
/// With a larger exponent, nearly every check uses the same key.
const ZIPF_MAX: f64 = 5.0;
/// The most keys of `growth`, `memory` and `flood`.
const MANY_KEYS_MAX: u64 = 100_000_000;
/// A cluster has at most 64 members, including the sender.
const PEERS_MAX: u64 = 63;
/// The most hot buckets that fit into the memory of a member of `sync`.
const HOT_KEYS_MAX: u64 = 1_000_000;
const PAIRS_MAX: u64 = 1_000;
/// The gateway opens as many connections to the node, and both must fit its limit of open files.
const GATEWAY_CONNECTIONS_MAX: u64 = 256;
/// The values that a node accepts for `sync_interval`.
const SYNC_INTERVAL: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_secs(10);

/// Benchmarks for rlnode, with Redis for comparison.
#[derive(Debug, Parser)]
#[command(version, about, max_term_width = 100)]
pub(crate) struct Cli {
    /// The benchmark to run.
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// A benchmark.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Time per check of rlnode, governor and rateguard, alternately in one process
    Core(InProcessOptions),
    /// Instructions per check, counted by callgrind
    Instructions(InProcessOptions),
    /// Throughput, latency and CPU per check for each listener, and memory per key
    Load(Box<LoadOptions>),
    /// CPU per check and memory per key of a cluster member, next to a standalone node
    Member(MemberCostOptions),
    /// Startup time, and the memory, CPU and wake-ups of a node without load
    Idle(IdleOptions),
    /// File size, startup time, CPU and latency of a node with storage
    Storage(StorageOptions),
    /// CPU and memory per reservation, on a standalone node, a member and its peer
    Reservations(ReservationOptions),
    /// The longest check while tables grow, in CPU time and wall time
    Growth(GrowthOptions),
    /// Table memory and resident memory per key under each algorithm
    Memory(MemoryOptions),
    /// The behaviour of a node that gets more keys than fit under its memory cap
    Flood(FloodOptions),
    /// Overshoot and utilisation of a cluster under various workloads and faults
    Overshoot(Box<OvershootOptions>),
    /// Needless denials, overshoot and cost of a cluster under many keys
    Fleet(FleetBenchOptions),
    /// Bandwidth, CPU and delay of replication
    Sync(SyncOptions),
    /// The latency that a check adds to a request through nginx or Envoy
    Added(AddedOptions),
    /// The effect of idle connections and garbage on a well-behaved client
    Abuse(AbuseOptions),
    /// The child process of `memory`, which measures one algorithm
    #[command(hide = true)]
    MemoryOf(MemoryOfOptions),
    /// The child process of `sync`, which runs the peers
    #[command(hide = true)]
    SyncPeers(SyncPeersOptions),
}

/// Options of `rlbench load`.
#[derive(Clone, Debug, Args)]
pub(crate) struct LoadOptions {
    /// Listeners to measure [default: all, or that of --addr]
    #[arg(long, alias = "door", value_delimiter = ',', value_name = "LISTENER,...")]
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
    /// Measure every listener with batches of 1, 16 and 64; implies --preload
    #[arg(long, conflicts_with_all = ["listener", "batch", "addr"])]
    pub(crate) matrix: bool,
    /// Put the same load on Redis in alternating runs, and report the ratios
    #[arg(long)]
    pub(crate) redis: bool,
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
    /// Print JSON, with every run
    #[arg(long)]
    pub(crate) json: bool,
}

impl LoadOptions {
    /// Whether to create every key before the first run.
    pub(crate) fn has_preload(&self) -> bool {
        self.preload || self.matrix
    }
}

/// Options of `rlbench growth`.
#[derive(Clone, Debug, Args)]
pub(crate) struct GrowthOptions {
    /// Keys in the table before anything is measured: up to 100000000
    #[arg(long, default_value_t = 1_000_000, value_name = "N",
          value_parser = clap::value_parser!(u64).range(0..=MANY_KEYS_MAX))]
    pub(crate) from: u64,
    /// Keys in the table at the end
    #[arg(long, default_value_t = 4_000_000, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=MANY_KEYS_MAX))]
    pub(crate) to: u64,
    /// Threads that check at the same time: 1 to 64
    #[arg(long, default_value_t = 1, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=THREADS_MAX))]
    pub(crate) threads: u64,
    /// CPUs to run on, such as `0` or `0-3` [default: anywhere]
    #[arg(long, value_name = "CPUS")]
    pub(crate) pin: Option<CpuList>,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

/// Options of `rlbench memory`.
#[derive(Clone, Debug, Args)]
pub(crate) struct MemoryOptions {
    /// Keys in each table: up to 100000000
    #[arg(long, default_value_t = 1_000_000, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=MANY_KEYS_MAX))]
    pub(crate) keys: u64,
    /// Algorithms [default: all with a distinct table entry]
    #[arg(long, value_delimiter = ',', value_name = "NAME,...", value_parser = parse_algorithm)]
    pub(crate) algorithm: Vec<SimAlgorithm>,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

impl MemoryOptions {
    /// The algorithms to measure. The default omits leaky buckets, which are stored like token
    /// buckets.
    pub(crate) fn algorithms(&self) -> &[SimAlgorithm] {
        const ALL: [SimAlgorithm; 4] = [
            SimAlgorithm::TokenBucket,
            SimAlgorithm::FixedWindow,
            SimAlgorithm::SlidingWindow,
            SimAlgorithm::SlidingLog,
        ];
        if self.algorithm.is_empty() { &ALL } else { &self.algorithm }
    }
}

/// Options of `rlbench memory-of`.
#[derive(Clone, Debug, Args)]
pub(crate) struct MemoryOfOptions {
    /// Algorithm
    #[arg(long, value_name = "NAME", value_parser = parse_algorithm)]
    pub(crate) algorithm: SimAlgorithm,
    /// Keys
    #[arg(long, value_name = "N")]
    pub(crate) keys: u64,
}

/// Options of `rlbench flood`.
#[derive(Clone, Debug, Args)]
pub(crate) struct FloodOptions {
    /// Distinct keys of the flood: up to 100000000
    #[arg(long, default_value_t = 20_000_000, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=MANY_KEYS_MAX))]
    pub(crate) keys: u64,
    /// Memory that the node may use for its tables, in MiB
    #[arg(long, default_value_t = 256, value_name = "MIB",
          value_parser = clap::value_parser!(u64).range(1..=1 << 20))]
    pub(crate) memory_mib: u64,
    /// Seconds until a bucket of the flood is idle: 12 to 600. A node sweeps its tables every ten
    /// seconds, so entries are gone within twice this time
    #[arg(long, default_value_t = 15, value_name = "SECONDS",
          value_parser = clap::value_parser!(u64).range(12..=600))]
    pub(crate) rest_s: u64,
    /// CPUs of the node and of this program, such as `0:1` [default: anywhere]
    #[arg(long, value_name = "SERVER:CLIENT")]
    pub(crate) pin: Option<Pins>,
    /// Path of rlnode [default: next to this program]
    #[arg(long, value_name = "PATH")]
    pub(crate) rlnode: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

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
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

/// Options of `rlbench added`.
#[derive(Clone, Debug, Args)]
pub(crate) struct AddedOptions {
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
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

impl AddedOptions {
    /// The stages to measure.
    pub(crate) fn stages(&self) -> &[Stage] {
        if self.stage.is_empty() { &Stage::ALL } else { &self.stage }
    }
}

/// Options of `rlbench sync-peers`.
#[derive(Clone, Debug, Args)]
pub(crate) struct SyncPeersOptions {
    /// Folder of the measurement
    #[arg(long, value_name = "PATH")]
    pub(crate) folder: PathBuf,
}

/// Parses the name of an algorithm.
pub(crate) fn parse_algorithm(text: &str) -> Result<SimAlgorithm, String> {
    SimAlgorithm::from_word(text).ok_or_else(|| {
        let all = SimAlgorithm::ALL.map(SimAlgorithm::as_str).join(", ");
        format!("there is no algorithm `{text}`; write one of {all}")
    })
}

/// Parses a duration such as `500ms`, `5s` or `2m`.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    let fail = || {
        let most_s = DURATION_MAX.as_secs();
        format!("`{text}` is not a duration up to {most_s}s; write an integer and ms, s or m")
    };
    let unit_at = text.find(|c: char| !c.is_ascii_digit()).ok_or_else(fail)?;
    let (digits, unit) = text.split_at(unit_at);
    let count: u32 = digits.parse().map_err(|_| fail())?;
    let unit = match unit {
        "ms" => Duration::from_millis(1),
        "s" => Duration::from_secs(1),
        "m" => Duration::from_secs(60),
        _ => return Err(fail()),
    };
    unit.checked_mul(count).filter(|duration| *duration <= DURATION_MAX).ok_or_else(fail)
}

/// Parses a duration of at least a millisecond.
pub(crate) fn parse_nonzero_duration(text: &str) -> Result<Duration, String> {
    let duration = parse_duration(text)?;
    if duration.is_zero() {
        Err(format!("`{text}` is too short; write 1ms or more"))
    } else {
        Ok(duration)
    }
}

/// Parses a sync interval.
pub(crate) fn parse_interval(text: &str) -> Result<Duration, String> {
    let duration = parse_duration(text)?;
    if SYNC_INTERVAL.contains(&duration) {
        Ok(duration)
    } else {
        Err(format!("`{text}` is not a valid sync interval; write 10ms to 10s"))
    }
}

fn parse_http_listener(text: &str) -> Result<LoadListener, String> {
    let listeners = [LoadListener::Http, LoadListener::HttpUnix];
    let listener = listeners.into_iter().find(|listener| listener.as_str() == text);
    listener.ok_or_else(|| {
        format!("`{text}` is not a listener that nginx can use; write `http` or `http-unix`")
    })
}

fn parse_zipf(text: &str) -> Result<f64, String> {
    let exponent = text.parse::<f64>().ok().filter(|&e| e > 0.0 && e <= ZIPF_MAX);
    exponent.ok_or_else(|| format!("`{text}` is not an exponent above 0 and up to {ZIPF_MAX}"))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    fn load(arguments: &str) -> Result<LoadOptions, String> {
        let words = ["rlbench", "load"].into_iter().chain(arguments.split_whitespace());
        match Cli::try_parse_from(words).map_err(|error| error.to_string())?.command {
            Command::Load(options) => Ok(*options),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_definition_is_sound() {
        Cli::command().debug_assert();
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
    fn the_listener_flag_has_an_alias() {
        for command in ["load", "added", "abuse"] {
            let parse = |flag| {
                format!("{:?}", Cli::try_parse_from(["rlbench", command, flag, "http"]).unwrap())
            };
            assert_eq!(parse("--door"), parse("--listener"));
        }
    }

    #[test]
    fn lists_are_separated_by_commas() {
        let options = load("--listener udp,http-unix --batch 1,16,64").unwrap();
        assert_eq!(options.listener, [LoadListener::Udp, LoadListener::HttpUnix]);
        assert_eq!(options.batch, [1, 16, 64]);
        assert!(load("--batch 1,65").is_err());
        assert!(load("--listener tcp").is_err());
    }

    #[test]
    fn times_are_whole_numbers_with_a_unit() {
        assert_eq!(parse_duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(parse_duration("3600s"), Ok(DURATION_MAX));
        assert_eq!(parse_duration("2m"), Ok(Duration::from_secs(120)));
        assert_eq!(parse_duration("0s"), Ok(Duration::ZERO));
        assert!(parse_nonzero_duration("0s").unwrap_err().contains("`0s`"));
        for text in ["", "5", "s", "1.5s", "5 s", "-1s", "3601s", "61m", "99999999999s"] {
            let error = parse_duration(text).unwrap_err();
            assert!(error.contains(&format!("`{text}`")), "{error}");
        }
    }

    #[test]
    fn the_interval_has_the_bounds_of_sync_interval() {
        assert_eq!(parse_interval("10ms"), Ok(Duration::from_millis(10)));
        assert_eq!(parse_interval("10s"), Ok(Duration::from_secs(10)));
        for text in ["9ms", "11s", "0s", "x"] {
            assert!(parse_interval(text).unwrap_err().contains(&format!("`{text}`")), "{text}");
        }
    }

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
        let added = |arguments: &str| {
            let words = ["rlbench", "added"].into_iter().chain(arguments.split_whitespace());
            match Cli::try_parse_from(words).map_err(|error| error.to_string())?.command {
                Command::Added(options) => Ok(options),
                other => Err(format!("{other:?}")),
            }
        };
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
            "--matrix --listener udp",
            "--matrix --addr udp://127.0.0.1:1",
            "--addr udp://127.0.0.1:1 --rlnode x",
            "--pid 1",
        ] {
            assert!(load(arguments).is_err(), "{arguments}");
        }
        assert!(load("--matrix").unwrap().has_preload());
    }
}
