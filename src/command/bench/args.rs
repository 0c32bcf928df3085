//! The options of `rlnode bench`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, value_parser};
use config::Config;
use config::wait::MAX_WAIT_MAX;
use load_test::clock::NS_PER_S;
use load_test::convert::to_ns;
use load_test::keys::KEYS_MAX;
use load_test::load_test::{OvershootBound, PlanOptions, Thresholds};
use load_test::local::{InjectedFaults, LinkProfile, NodeOutage, parse_outage, parse_percent};
use load_test::units::{parse_duration, parse_nonzero_duration};

use crate::command::credentials::CredentialArgs;
use crate::command::trace_args::TraceArgs;

const DURATION: Duration = Duration::from_secs(6);
const TRACE_DURATION: Duration = Duration::from_mins(1);
/// The local nodes for a file that lists none.
const MEMBERS: usize = 3;
/// More local nodes would keep a small machine from sending the checks on time.
const LISTED_MEMBERS_MAX: usize = 10;
/// A later start is a mistake, such as a time in milliseconds.
const START_AHEAD_S_MAX: u64 = 3600;

/// Load-test a cluster, and say whether its limits hold
#[derive(Debug, Args)]
#[command(after_help = "Exit codes: 0 if the limits hold, 1 if not, 2 if the test cannot tell.")]
pub(crate) struct BenchArgs {
    /// File with the limits [default: ./cluster.toml, else /etc/rlnode/cluster.toml, else two
    /// sample limits; with --nodes, the nodes' own]
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// The same as --config
    #[arg(conflicts_with_all = ["config", "merge"])]
    pub(super) file: Option<PathBuf>,
    /// Test only these limits, overrides as LIMIT/OVERRIDE, or plans as LIMIT/plan:NAME. With
    /// --nodes, this also lets the test use up a bucket that real callers share
    #[arg(long, value_delimiter = ',', value_name = "NAME,...")]
    limit: Vec<String>,
    /// Length of the run: up to 60m [default: 6s, or 1m of a trace]
    #[arg(long, value_name = "TIME", value_parser = parse_nonzero_duration)]
    duration: Option<Duration>,
    /// Ordinary checks per second at each node; floods and bursts come on top
    #[arg(long, default_value_t = 500, value_name = "CHECKS/S", conflicts_with = "trace",
          value_parser = value_parser!(u64).range(1..=1_000_000))]
    rate: u64,
    /// Keys of each limit's ordinary callers, drawn by Zipf's law
    #[arg(long, default_value_t = 100_000, value_name = "COUNT", conflicts_with = "trace",
          value_parser = value_parser!(u64).range(1..=KEYS_MAX))]
    keys: u64,
    /// Play a trace this many times as fast
    #[arg(long, default_value_t = 1, value_name = "FACTOR", requires = "trace",
          value_parser = value_parser!(u64).range(1..=1_000_000))]
    pub(super) speed: u64,
    /// How long a check may wait for the peers: up to 1s [default: what the cluster needs, as the
    /// clients ask; with --throttle 8ms, as for a caller that sets no `max_wait`]
    #[arg(long, value_name = "TIME", value_parser = parse_wait_us,
          default_value_if("throttle", "true", "8ms"))]
    max_wait: Option<u32>,
    /// Seed of the checks' times and nodes
    #[arg(long, default_value_t = 1, value_name = "NUMBER")]
    seed: u64,
    #[command(flatten)]
    pub(super) report: ReportArgs,
    #[command(flatten)]
    pub(super) local: LocalArgs,
    #[command(flatten)]
    pub(super) running: RunningArgs,
    #[command(flatten)]
    pub(super) credentials: CredentialArgs,
    #[command(flatten)]
    pub(super) traces: TraceArgs,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "The verdict")]
pub(super) struct ReportArgs {
    /// Most overshoot, in units or as a part of the burst such as 5% [default: the lowest figure
    /// that `rlnode explain --verbose` gives, plus what an overdraft adds, and none of it may last]
    #[arg(long, value_name = "BOUND", value_parser = parse_overshoot)]
    max_overshoot: Option<OvershootBound>,
    /// Most legitimate checks that may be denied; one key may lose ten times this part [default: 0.5%,
    /// and no bound under faults other than --slow]
    #[arg(long, value_name = "PERCENT", value_parser = parse_percent)]
    max_denied: Option<u32>,
    /// Highest p99 of the latency [default: no bound]
    #[arg(long, value_name = "TIME", value_parser = parse_nonzero_duration)]
    max_latency: Option<Duration>,
    /// Also print the figures that are within their thresholds, and what the test has left out
    #[arg(long, conflicts_with = "json")]
    pub(super) verbose: bool,
    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,
    /// Also write a page with charts to this file
    #[arg(long, value_name = "FILE")]
    pub(super) html: Option<PathBuf>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "A local cluster")]
#[group(conflicts_with = "nodes")]
pub(super) struct LocalArgs {
    /// Nodes to start; they are called a, b, c and so on [default: as many as the file lists, up to
    /// 10, or else 3]
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u8).range(1..=26))]
    members: Option<u8>,
    /// Round trip between the nodes, such as 40ms
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    round_trip: Option<Duration>,
    /// Cut a node off from its peers for a time, such as a@2s..4s
    #[arg(long, value_delimiter = ',', value_name = "NODE@FROM..TO", value_parser = parse_outage)]
    partition: Vec<NodeOutage>,
    /// Kill a node, and start it again
    #[arg(long, value_delimiter = ',', value_name = "NODE@FROM..TO", value_parser = parse_outage)]
    crash: Vec<NodeOutage>,
    /// Pause a node, and resume it
    #[arg(long, value_delimiter = ',', value_name = "NODE@FROM..TO", value_parser = parse_outage)]
    pause: Vec<NodeOutage>,
    /// Stop a node for 150 ms of every 300, and judge the clients of the others as without a fault
    #[arg(long, value_delimiter = ',', value_name = "NODE@FROM..TO", value_parser = parse_outage)]
    slow: Vec<NodeOutage>,
    /// Make all nodes short of CPU: stop each for 30 ms of every 100, and judge denials as without a
    /// fault
    #[arg(long, conflicts_with_all = ["pause", "slow"])]
    pub(super) throttle: bool,
    /// Program to start as the nodes [default: this one]
    #[arg(long, value_name = "PATH")]
    pub(super) rlnode: Option<PathBuf>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Running nodes")]
pub(super) struct RunningArgs {
    /// Test these nodes: the HTTP port or the unix socket of each
    #[arg(long, value_delimiter = ',', value_name = "ADDRESS,...")]
    pub(super) nodes: Vec<String>,
    /// Start without asking
    #[arg(long)]
    pub(super) yes: bool,
    /// Send only this host's part of a test that every host starts at this Unix time, as from
    /// `date +%s`
    #[arg(long, value_name = "SECONDS", requires_all = ["nodes", "save"], value_parser = parse_start)]
    pub(super) start: Option<u64>,
    /// File for this host's part
    #[arg(long, value_name = "FILE", requires = "start")]
    pub(super) save: Option<PathBuf>,
    /// Judge the parts that all hosts have saved, instead of running a test
    #[arg(long, value_name = "FILE", num_args = 1..,
          conflicts_with_all = ["nodes", "LocalArgs", "config", "limit", "duration", "rate", "keys",
                                "max_wait", "seed", "trace"])]
    pub(super) merge: Vec<PathBuf>,
}

impl BenchArgs {
    pub(super) fn plan_options(&self) -> PlanOptions {
        let default = if self.traces.is_empty() { DURATION } else { TRACE_DURATION };
        PlanOptions {
            named: self.limit.clone(),
            length_ns: to_ns(self.duration.unwrap_or(default)),
            checks_per_s: self.rate,
            keys: self.keys,
            seed: self.seed,
            max_wait_us: self.max_wait,
            start_unix_ns: self.running.start.map(|seconds| seconds * NS_PER_S),
        }
    }
}

impl ReportArgs {
    pub(super) fn thresholds(&self) -> Thresholds {
        Thresholds {
            overshoot: self.max_overshoot,
            denied_ppm: self.max_denied,
            latency: self.max_latency,
        }
    }
}

impl LocalArgs {
    /// The nodes to start for `config`.
    pub(super) fn members(&self, config: &Config) -> usize {
        let listed = config.cluster.as_ref().and_then(|it| it.expected_members());
        let default = listed.filter(|it| *it > 1).map_or(MEMBERS, |it| it.min(LISTED_MEMBERS_MAX));
        self.members.map_or(default, usize::from)
    }

    pub(super) fn faults(&self) -> InjectedFaults {
        InjectedFaults {
            link: LinkProfile {
                delay: self.round_trip.unwrap_or_default() / 2,
                ..LinkProfile::default()
            },
            kill: self.crash.clone(),
            pause: self.pause.clone(),
            cut: self.partition.clone(),
            slow: self.slow.clone(),
        }
    }
}

fn parse_overshoot(text: &str) -> Result<OvershootBound, String> {
    if text.ends_with('%') {
        return parse_percent(text).map(OvershootBound::Ppm);
    }
    let units = text.parse().map(OvershootBound::Units);
    units.map_err(|_| format!("`{text}` is no bound; write whole units such as 2, or 5%"))
}

fn parse_wait_us(text: &str) -> Result<u32, String> {
    let wait = Some(parse_duration(text)?).filter(|wait| *wait <= MAX_WAIT_MAX);
    let us = wait.and_then(|wait| wait.as_micros().try_into().ok());
    us.ok_or_else(|| format!("`{text}` is longer than a node waits; write 1s or less"))
}

fn parse_start(text: &str) -> Result<u64, String> {
    let now_s = load_test::clock::unix_ns() / NS_PER_S;
    let start = text.parse().ok().filter(|it| (now_s..=now_s + START_AHEAD_S_MAX).contains(it));
    start.ok_or_else(|| {
        format!(
            "`{text}` is not a Unix time within the next hour; in a minute it is {}",
            now_s + 60
        )
    })
}
