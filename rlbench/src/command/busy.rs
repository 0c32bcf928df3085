//! `rlbench busy`: what legitimate callers and floods get from default and from balanced limits, and what
//! a check costs all members together.

use std::path::{Path, PathBuf};
use std::{panic, thread};

use clap::{Args, ValueEnum, value_parser};
use limiter::Quota;
use load_test::clock::{self, NS_PER_MS, NS_PER_S};
use load_test::convert::to_usize;
use load_test::error::BenchError;
use load_test::keys::draw_below;
use load_test::local::{LocalCluster, LocalClusterConfig, throttle_steps};
use load_test::units::percent;
use rng::Rng;
use serde::Serialize;
use sim::exact::Exact;

use crate::procfs::{Machine, ProcessActivity};
use crate::report::{GoalResult, Page, Report, Table};
use crate::server::{
    ClusterReading, DEFAULT_MEMORY_MIB, LoadListener, NodeFigures, RedisConfig, Server,
};
use crate::traffic::LoadTarget;
use crate::traffic::codec::BucketScript;
use crate::traffic::playback::{self, FrameRecord, RequestNames, ScheduledFrame};

/// Each gets a third of the legitimate checks. A key's number selects its limit, by its remainder.
const MIX: [MixedLimit; 3] = [
    MixedLimit { rate: LOGIN_RATE, calls: 1 },
    MixedLimit { rate: "10/s", calls: 4 },
    MixedLimit { rate: "100/min", calls: 6 },
];
const LOGIN_RATE: &str = "5/15m";
/// The calls of a page are this far apart, so that no client or server can batch them.
const CALL_GAP_NS: u64 = 2 * NS_PER_MS;
/// The quiet time in which a new cluster finishes its start.
const LEAD_NS: u64 = 500 * NS_PER_MS;
/// The budget of a member for advisory flushes, each of which takes one packet per peer.
const ADVISORY_PACKETS_PER_S: f64 = 50.0;
const FLOOD_NS: u64 = 12 * NS_PER_S;
/// A flooding key asks all members at once, this often. On two members, that is four times `10/s`.
const FLOOD_GAP_NS: u64 = 50 * NS_PER_MS;

/// The options of `rlbench busy`. Their bounds keep a run below five million checks.
#[derive(Clone, Debug, Args)]
pub(crate) struct BusyOptions {
    /// Sizes of the cluster: 2 to 64
    #[arg(long, value_delimiter = ',', default_value = "3", value_name = "N,...",
          value_parser = value_parser!(u64).range(2..=64))]
    members: Vec<u64>,
    /// The kinds of limits to measure
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "default,balanced",
        value_name = "KIND,..."
    )]
    limits: Vec<LimitKind>,
    /// Legitimate checks per second at each member: 10 to 2500
    #[arg(long, default_value_t = 100, value_name = "CHECKS/S",
          value_parser = value_parser!(u64).range(10..=2_500))]
    rate: u64,
    /// Length of the legitimate load: 1 to 30
    #[arg(long, default_value_t = 4, value_name = "SECONDS",
          value_parser = value_parser!(u64).range(1..=30))]
    seconds: u64,
    /// Leave out the floods
    #[arg(long)]
    no_flood: bool,
    /// Seed of the legitimate checks' times and members
    #[arg(long, default_value_t = 1, value_name = "NUMBER")]
    seed: u64,
    /// Also send the legitimate checks to this Redis or Valkey
    #[arg(long, value_name = "PATH")]
    redis_server: Option<PathBuf>,
    /// Path of rlnode [default: next to this program]
    #[arg(long, value_name = "PATH")]
    rlnode: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum LimitKind {
    /// With the default `overdraft` and `when_late`
    Default,
    /// The same, but the login has `overdraft = 1`, as its guide recommends
    LoginGuide,
    /// With `overdraft = 0`
    Balanced,
}

/// A token bucket, and the calls of one legitimate caller.
struct MixedLimit {
    rate: &'static str,
    calls: u64,
}

/// The result of `rlbench busy`.
#[derive(Debug, Serialize)]
pub(crate) struct BusyReport {
    machine: Machine,
    honest: Vec<HonestRun>,
    floods: Vec<FloodRun>,
    goals: Vec<GoalResult>,
}

/// The legitimate load on one cluster, or on Redis with a connection for each member.
#[derive(Debug, Default, Serialize)]
struct HonestRun {
    members: usize,
    /// The kind of limits, or `Redis script`.
    limits: &'static str,
    is_throttled: bool,
    /// Of all members together.
    checks_per_s: u64,
    denied_percent: f64,
    undecided_percent: f64,
    /// Of all processes of the server, including what they would use without checks.
    cpu_us_per_check: f64,
    nodes: Option<NodeFigures>,
}

/// The units that one flooding key got.
#[derive(Debug, Serialize)]
struct FloodRun {
    members: usize,
    limits: &'static str,
    rate: &'static str,
    asked: u64,
    admitted: u64,
    exact: u64,
    /// The overdrafts of all members but one.
    overdrafts: u64,
}

/// Runs the command. Each phase gets a new cluster, so that none inherits hot buckets or late peers.
///
/// # Errors
/// Fails if a server does not start, exits or does not report its metrics.
pub(crate) fn run(options: &BusyOptions) -> Result<BusyReport, BenchError> {
    let mut honest = Vec::new();
    let mut floods = Vec::new();
    for members in options.members.iter().map(|it| to_usize(*it)) {
        let frames = honest_frames(members, options.rate, options.seconds, options.seed);
        for &kind in &options.limits {
            for is_throttled in [false, true] {
                honest.push(options.on_cluster(members, kind, is_throttled, &frames)?);
            }
            if !options.no_flood {
                let cluster = options.start(members, kind)?;
                let frames = flood_frames(members);
                let seen = play(&frames, &targets(&cluster), clock::now_ns())?;
                floods.extend(FloodRun::all(members, kind, &frames, &seen));
            }
        }
        if let Some(program) = &options.redis_server {
            honest.push(options.on_redis(program, members, &frames)?);
        }
    }
    let goals = goals(&honest, &floods);
    Ok(BusyReport { machine: Machine::this(), honest, floods, goals })
}

impl BusyOptions {
    fn start(&self, members: usize, kind: LimitKind) -> Result<LocalCluster, BenchError> {
        let limits =
            MIX.iter().enumerate().map(|(index, limit)| limit.to_toml(index, kind, members));
        let cluster = LocalCluster::start(&LocalClusterConfig {
            program: self.rlnode.as_deref(),
            pins: None,
            nodes: members,
            relay: None,
            memory_mib: DEFAULT_MEMORY_MIB,
            optional: &[],
            cluster: "",
            limits: &limits.collect::<String>(),
        })?;
        clock::wait_until(clock::now_ns() + LEAD_NS);
        Ok(cluster)
    }

    fn on_cluster(
        &self,
        members: usize,
        kind: LimitKind,
        is_throttled: bool,
        frames: &[ScheduledFrame],
    ) -> Result<HonestRun, BenchError> {
        let mut cluster = self.start(members, kind)?;
        let targets = targets(&cluster);
        let length_ns = self.seconds * NS_PER_S;
        let steps = throttle_steps(if is_throttled { members } else { 0 }, length_ns);
        let before = ClusterReading::of(&cluster)?;
        let started_ns = clock::now_ns();
        let seen = thread::scope(|scope| {
            let playing = scope.spawn(|| play(frames, &targets, started_ns));
            for step in &steps {
                clock::wait_until(started_ns + step.at_ns);
                cluster.perform(step)?;
            }
            playing.join().unwrap_or_else(|panic| panic::resume_unwind(panic))
        })?;
        clock::wait_until(started_ns + length_ns);
        let elapsed_ns = clock::now_ns() - started_ns;
        let nodes = ClusterReading::of(&cluster)?.since(&before, frames.len() as u64);
        let cpu_ns = nodes.cpu_percent / 100.0 * members as f64 * elapsed_ns as f64;
        let run = self.count(members, &seen, cpu_ns);
        Ok(HonestRun { limits: kind.as_str(), is_throttled, nodes: Some(nodes), ..run })
    }

    fn on_redis(
        &self,
        program: &Path,
        members: usize,
        frames: &[ScheduledFrame],
    ) -> Result<HonestRun, BenchError> {
        // The script does the same work for any bucket that admits the check.
        let script = |digest: &str| BucketScript::per_second(digest, 10, 10);
        let redis = Server::start_redis_with(RedisConfig::plain(program), script)?;
        let pid = redis.pid().expect("the bench has started it");
        let targets = vec![redis.target(LoadListener::Redis).expect("it has a port"); members];
        let before = ProcessActivity::of(pid)?;
        let started_ns = clock::now_ns();
        let seen = play(frames, &targets, started_ns)?;
        clock::wait_until(started_ns + self.seconds * NS_PER_S);
        let cpu_ns = ProcessActivity::of(pid)?.cpu_ns_since(&before) as f64;
        Ok(HonestRun { limits: "Redis script", ..self.count(members, &seen, cpu_ns) })
    }

    /// The figures that any server has.
    fn count(&self, members: usize, seen: &[FrameRecord], cpu_ns: f64) -> HonestRun {
        let checks = seen.len() as u64;
        let denied: u64 = seen.iter().map(|it| it.answered.denied).sum();
        let decided = denied + seen.iter().map(|it| it.answered.allowed).sum::<u64>();
        HonestRun {
            members,
            checks_per_s: self.rate * members as u64,
            denied_percent: percent(denied, checks),
            undecided_percent: percent(checks - decided, checks),
            cpu_us_per_check: cpu_ns / 1e3 / decided.max(1) as f64,
            ..HonestRun::default()
        }
    }
}

impl LimitKind {
    fn as_str(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::LoginGuide => "login-guide",
            Self::Balanced => "balanced",
        }
    }
}

impl MixedLimit {
    /// The `overdraft` and `when_late` of this limit. The file must spell out even the defaults,
    /// because the node would take the endpoint that selects the limit for that of a login.
    fn settings(&self, kind: LimitKind, members: usize) -> (u32, &'static str) {
        if kind == LimitKind::Balanced {
            return (0, "deny");
        }
        if kind == LimitKind::LoginGuide && self.rate == LOGIN_RATE {
            return (1, "deny");
        }
        let rate = config::parse_rate(self.rate).expect("the mix has valid rates");
        let quota = Quota::TokenBucket { rate, burst: rate.count };
        let leeway = limiter::internals::QuotaFit::new(members).leeway(&quota, None);
        (
            leeway.overdraft,
            if leeway.when_late == limiter::WhenLate::Allow { "allow" } else { "deny" },
        )
    }

    fn to_toml(&self, index: usize, kind: LimitKind, members: usize) -> String {
        let rate = self.rate;
        let (overdraft, when_late) = self.settings(kind, members);
        format!(
            "[[limit]]\nname = 'l{index}'\nendpoint = '/{index}'\nrate = '{rate}'\n\
             overdraft = {overdraft}\nwhen_late = '{when_late}'\n"
        )
    }
}

impl FloodRun {
    /// Compares each key of [`flood_frames`] with an exact limiter, which gets the decided checks.
    fn all(
        members: usize,
        kind: LimitKind,
        frames: &[ScheduledFrame],
        seen: &[FrameRecord],
    ) -> Vec<Self> {
        let of_key = |(key, limit): (u64, &MixedLimit)| {
            let rate = config::parse_rate(limit.rate).expect("the mix has valid rates");
            let mut exact = Exact::bucket(rate.count, rate);
            let own = || frames.iter().zip(seen).filter(|(it, _)| it.key == key).map(|(_, it)| it);
            let decided = own().filter(|it| it.answered.allowed + it.answered.denied > 0);
            let passed = decided.filter_map(|it| it.sent_ns).filter(|ns| exact.try_spend(*ns, 1));
            let (overdraft, _) = limit.settings(kind, members);
            Self {
                members,
                limits: kind.as_str(),
                rate: limit.rate,
                asked: own().count() as u64,
                admitted: own().map(|it| it.answered.allowed).sum(),
                exact: passed.count() as u64,
                overdrafts: u64::from(overdraft) * (members as u64 - 1),
            }
        };
        (0..).zip(&MIX).map(of_key).collect()
    }
}

/// Each caller has a new key, and sends its calls to one member at a random time.
fn honest_frames(members: usize, rate: u64, seconds: u64, seed: u64) -> Vec<ScheduledFrame> {
    let mut rng = Rng::new(seed);
    let mut frames = Vec::new();
    let limits = MIX.len() as u64;
    for (index, MixedLimit { calls, .. }) in (0..).zip(MIX) {
        for caller in 0..(members as u64 * rate * seconds).div_ceil(limits * calls) {
            let at_ns = draw_below(&mut rng, seconds * NS_PER_S - calls * CALL_GAP_NS);
            let node = rng.index(members);
            let key = caller * limits + index;
            let times_ns = (0..calls).map(|call| at_ns + call * CALL_GAP_NS);
            frames.extend(times_ns.map(|at_ns| ScheduledFrame::single(at_ns, node, key)));
        }
    }
    frames.sort_by_key(|frame| frame.at_ns);
    frames
}

/// One key of each limit asks all members at once, again and again. The keys take turns.
fn flood_frames(members: usize) -> Vec<ScheduledFrame> {
    let limits = MIX.len() as u64;
    let volley = |turn: u64| {
        let at_ns = turn * FLOOD_GAP_NS / limits;
        (0..members).map(move |node| ScheduledFrame::single(at_ns, node, turn % limits))
    };
    (0..(FLOOD_NS / FLOOD_GAP_NS + 1) * limits).flat_map(volley).collect()
}

fn targets(cluster: &LocalCluster) -> Vec<LoadTarget> {
    cluster.nodes().iter().map(|node| LoadListener::Udp.of(node)).collect()
}

fn play(
    frames: &[ScheduledFrame],
    targets: &[LoadTarget],
    started_ns: u64,
) -> Result<Vec<FrameRecord>, BenchError> {
    let endpoints = (0..MIX.len()).map(|index| format!("GET /{index}")).collect();
    let names = RequestNames { endpoints, prefix: "busy-".into() };
    playback::run(frames, targets, &names, started_ns)
}

/// Judges the worst run of the limits that are not balanced, by each goal that has a run.
fn goals(honest: &[HonestRun], floods: &[FloodRun]) -> Vec<GoalResult> {
    let balanced = LimitKind::Balanced.as_str();
    let worst = |figure: fn(&HonestRun, NodeFigures) -> f64| {
        let runs = honest.iter().filter(|it| it.limits != balanced);
        runs.filter_map(|it| Some(figure(it, it.nodes?))).reduce(f64::max)
    };
    let floods = floods.iter().filter(|it| it.limits != balanced);
    let flood = floods.map(|it| it.admitted.saturating_sub(it.overdrafts) as f64 / it.exact as f64);
    let denied = worst(|it, _| it.denied_percent + it.undecided_percent);
    let batches =
        worst(|run, it| it.batches_per_s - ADVISORY_PACKETS_PER_S / (run.members - 1) as f64);
    let goals = [
        ("legitimate checks that waited, %", worst(|_, it| it.deferred_percent), 0.1),
        ("legitimate checks that were denied or undecided, %", denied, 0.1),
        ("batches/s of a member, less its advisory flushes", batches, 6.5),
        ("a flood, less the overdrafts / an exact limiter", flood.reduce(f64::max), 1.05),
    ];
    let judge = |(what, measured, goal): (_, Option<f64>, _)| {
        measured.map(|measured| GoalResult::at_most(what, measured, goal))
    };
    goals.into_iter().filter_map(judge).collect()
}

impl Report for BusyReport {
    fn page(&self) -> Page {
        let honest = Table::of(&self.honest)
            .column("members", |it| it.members)
            .column("checks/s in all", |it| it.checks_per_s)
            .label("limits", |it| it.limits)
            .label("hosts", |it| if it.is_throttled { "throttled" } else { "healthy" })
            .column("waited %", |it| it.nodes.map(|it| it.deferred_percent))
            .column("denied %", |it| it.denied_percent)
            .column("undecided %", |it| it.undecided_percent)
            .column("batches/s", |it| it.nodes.map(|it| it.batches_per_s))
            .column("CPU µs/check", |it| it.cpu_us_per_check)
            .column("machine idle %", |it| it.nodes.map(|it| it.idle_percent));
        let floods = Table::of(&self.floods)
            .column("members", |it| it.members)
            .label("limits", |it| it.limits)
            .label("flooded limit", |it| it.rate)
            .column("asked", |it| it.asked)
            .column("admitted", |it| it.admitted)
            .column("exact limiter", |it| it.exact)
            .column("overdrafts", |it| it.overdrafts);
        Page::new(format!("legitimate callers, and then floods of 12 s, on {}", self.machine))
            .table(honest)
            .table(floods)
            .table(GoalResult::table(&self.goals))
    }

    fn holds(&self) -> bool {
        self.goals.iter().all(|goal| goal.is_met)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_gets_a_third_of_the_honest_checks() {
        let frames = honest_frames(3, 120, 2, 1);
        for (index, limit) in (0..).zip(MIX) {
            assert_eq!(frames.iter().filter(|it| it.key % 3 == index).count(), 240);
            assert_eq!(frames.iter().filter(|it| it.key == index).count() as u64, limit.calls);
        }
        assert!(frames.iter().all(|it| it.at_ns < 2 * NS_PER_S));
    }

    #[test]
    fn the_default_limits_follow_the_fleet() {
        let settings = |members| MIX.map(|limit| limit.settings(LimitKind::Default, members));
        assert_eq!(settings(3), [(1, "deny"), (8, "allow"), (8, "allow")]);
        assert_eq!(settings(16), [(0, "deny"), (8, "allow"), (6, "allow")]);
    }

    #[test]
    fn a_flood_misses_its_goal_only_beyond_the_overdrafts() {
        let frames = flood_frames(3);
        let floods = |logins: usize| {
            let sent = |it: &ScheduledFrame| {
                let mut record = FrameRecord { sent_ns: Some(it.at_ns), ..FrameRecord::default() };
                record.answered.denied = 1;
                record
            };
            let mut seen: Vec<_> = frames.iter().map(sent).collect();
            let first = frames.iter().zip(&mut seen).filter(|(it, _)| it.key == 0).take(logins);
            first.for_each(|(_, it)| (it.answered.allowed, it.answered.denied) = (1, 0));
            FloodRun::all(3, LimitKind::Default, &frames, &seen)
        };
        assert_eq!(Vec::from_iter(floods(0).iter().map(|it| it.exact)), [5, 130, 120]);
        assert_eq!([7, 8].map(|it| goals(&[], &floods(it))[0].is_met), [true, false]);
    }

    #[test]
    fn balanced_limits_are_not_judged() {
        let run = |limits, denied_percent| HonestRun {
            members: 3,
            limits,
            denied_percent,
            nodes: Some(NodeFigures::default()),
            ..HonestRun::default()
        };
        let missed = |denied_percent| {
            let runs = [run("default", denied_percent), run("balanced", 9.0)];
            goals(&runs, &[]).iter().filter(|it| !it.is_met).count()
        };
        assert_eq!([missed(0.1), missed(0.2)], [0, 1]);
    }
}
