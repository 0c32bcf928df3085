//! `rlbench added`: measures the CPU time that a request costs a gateway and its node together,
//! beside the same gateway without a limit and with its built-in limiter.

mod backends;
mod envoy;
mod gateway;
mod nginx;
mod options;
mod recipe;
mod sites;

use std::time::Duration;

use clap::ValueEnum;
use load_test::convert::to_usize;
use load_test::error::BenchError;
use load_test::keys::Keys;
use serde::Serialize;

use crate::procfs::Machine;
use crate::report::{GoalResult, Page, Report, Table, median};
use crate::traffic::{LoadTally, Shape, SteadyClient};
use backends::Backends;
use gateway::GatewayProcess;
pub(crate) use options::AddedOptions;
use sites::Site;

/// Unmeasured load before the first round.
const WARM_UP: Duration = Duration::from_secs(1);
const PACED_REQUESTS_PER_S: u64 = 1_500;
const GOALS: [(&str, Site, Traffic, f64); 6] = [
    ("module, saturated", Site::NginxModule, Traffic::Saturated, 1.3),
    ("module, 1,500/s", Site::NginxModule, Traffic::Paced, 1.8),
    ("module, flood", Site::NginxModule, Traffic::Flood, 1.5),
    ("Lua, saturated", Site::NginxLua, Traffic::Saturated, 2.2),
    ("whole policy, saturated", Site::NginxPolicy, Traffic::Saturated, 1.5),
    ("ext_proc, no headers, saturated", Site::EnvoyProcessorBare, Traffic::Saturated, 1.3),
];

/// Runs the benchmark.
///
/// # Errors
/// Fails if a server does not start, or if a request fails or passes without its check.
pub(crate) fn run(options: &AddedOptions) -> Result<CpuReport, BenchError> {
    let application = sites::start_application(options)?;
    if let Some(pins) = &options.pin {
        pins.client.pin_this_thread()?;
    }
    let mut rows = Vec::new();
    let mut version = String::new();
    for traffic in [Traffic::Saturated, Traffic::Paced, Traffic::Flood] {
        let backends = Backends::start(options, traffic.limit_per_minute())?;
        rows.extend(compare(options, traffic, &backends, &application)?);
        version = backends.node().status()?.version;
        backends.stop()?;
    }
    Ok(CpuReport::new(options, version, rows))
}

/// What the gateways receive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Traffic {
    /// Requests within the limit, as fast as the gateway answers them.
    Saturated,
    /// The same at a rate that leaves nothing to batch.
    Paced,
    /// Requests of one key that has spent its limit, as fast as the gateway denies them.
    Flood,
}

impl Traffic {
    fn limit_per_minute(self) -> u64 {
        if self == Self::Flood { 10 } else { 1_000_000 }
    }

    /// Whether the responses in `tally` are those whose cost is wanted.
    fn expects(self, tally: &LoadTally) -> bool {
        let has_verdicts = match self {
            Self::Saturated | Self::Paced => tally.allowed > 0 && tally.denied == 0,
            // The refill lets a few pass.
            Self::Flood => tally.denied > 100 * tally.allowed,
        };
        has_verdicts && tally.failed + tally.lost == 0
    }
}

/// Lets the gateways take turns under `traffic`.
fn compare(
    options: &AddedOptions,
    traffic: Traffic,
    backends: &Backends,
    application: &GatewayProcess,
) -> Result<Vec<Row>, BenchError> {
    let mut turns = Vec::new();
    for site in Site::value_variants().iter().copied().filter(|it| it.is_chosen(options)) {
        if traffic == Traffic::Saturated || site.has_rival() {
            let gateway = site.start(options, backends, application)?;
            turns.push((Row::new(site, traffic, gateway.version.clone()), gateway));
        }
    }
    for round in 0..options.pairs {
        for at in crate::server::turns(round, turns.len()) {
            let (row, gateway) = &mut turns[at];
            let cpu = measure(options, row, gateway, backends, round)?;
            row.rounds.push(cpu);
        }
    }
    Ok(turns.into_iter().map(|(row, _)| row).collect())
}

fn measure(
    options: &AddedOptions,
    row: &Row,
    gateway: &GatewayProcess,
    backends: &Backends,
    round: u64,
) -> Result<RequestCpu, BenchError> {
    let Row { site, traffic, .. } = *row;
    // Without headers, only the flood shows that the node decides.
    let has_headers = site.has_backend() && site != Site::EnvoyProcessorBare;
    let target = if has_headers { gateway.checked("items?page=2") } else { gateway.plain() };
    let connections = to_usize(options.connections);
    let checks_per_s = (traffic == Traffic::Paced).then_some(PACED_REQUESTS_PER_S);
    let shape = Shape { connections, window: 1, checks: 1, checks_per_s };
    let keys = if traffic == Traffic::Flood { 1 } else { options.keys };
    let mut client = SteadyClient::open(&target, shape, Keys::zipf(keys, 1.0, round))?;
    client.run_for(if round == 0 { WARM_UP } else { WARM_UP / 10 })?;
    let used = || Ok::<_, BenchError>([gateway.cpu_ns()?, backends.cpu_ns(site)?]);
    let before = used()?;
    let tally = client.run_for(options.phase)?;
    let after = used()?;
    if !traffic.expects(&tally) {
        let LoadTally { allowed, denied, failed, lost, .. } = tally;
        return Err(BenchError::new(format!(
            "{}, {}, {traffic:?}: unexpected responses: {allowed} allowed, {denied} denied, \
             {failed} failed, {lost} lost",
            gateway.version,
            site.limiter()
        )));
    }
    let us = |at: usize| after[at].saturating_sub(before[at]) as f64 / 1e3 / tally.answered as f64;
    Ok(RequestCpu { gateway_us: us(0), node_us: us(1) })
}

/// The CPU time of one request.
#[derive(Clone, Copy, Debug, Serialize)]
struct RequestCpu {
    gateway_us: f64,
    /// The time of the node, or of Redis in its place.
    node_us: f64,
}

impl RequestCpu {
    fn total_us(&self) -> f64 {
        self.gateway_us + self.node_us
    }
}

#[derive(Clone, Debug, Serialize)]
struct Row {
    site: Site,
    traffic: Traffic,
    gateway: String,
    rounds: Vec<RequestCpu>,
}

impl Row {
    fn new(site: Site, traffic: Traffic, gateway: String) -> Self {
        Self { site, traffic, gateway, rounds: Vec::new() }
    }
}

/// The results of all sites.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct CpuReport {
    machine: Machine,
    rlnode: String,
    connections: u64,
    keys: u64,
    phase_seconds: f64,
    rows: Vec<Row>,
    goals: Vec<GoalResult>,
}

impl CpuReport {
    fn new(options: &AddedOptions, rlnode: String, rows: Vec<Row>) -> Self {
        let is_compared = |site: Site| {
            site.is_chosen(options) && site.base().is_some_and(|base| base.is_chosen(options))
        };
        let goal = |(what, site, traffic, most)| {
            let measured = ratio(&rows, site, traffic).unwrap_or(f64::NAN);
            GoalResult::at_most(what, measured, most)
        };
        Self {
            machine: Machine::this(),
            rlnode,
            connections: options.connections,
            keys: options.keys,
            phase_seconds: options.phase.as_secs_f64(),
            goals: GOALS.into_iter().filter(|it| is_compared(it.1)).map(goal).collect(),
            rows,
        }
    }
}

/// The median of the ratios within each round, which cancels the slow periods of the machine.
fn ratio(rows: &[Row], site: Site, traffic: Traffic) -> Option<f64> {
    let rounds = |site: Site| {
        rows.iter().find(|row| row.site == site && row.traffic == traffic).map(|row| &row.rounds)
    };
    let pairs = rounds(site)?.iter().zip(rounds(site.base()?)?);
    median(pairs.map(|(own, base)| own.total_us() / base.total_us()))
}

impl Report for CpuReport {
    fn page(&self) -> Page {
        let Self { machine, rlnode, connections, keys, phase_seconds, rows, goals } = self;
        let method = format!(
            "rlnode {rlnode} on {machine}\n{connections} connections for {keys} keys; medians of \
             phases of {phase_seconds} s; ratios to the built-in limiter or to descriptors, or \
             else to none"
        );
        let costs = Table::of(rows.iter().filter(|it| it.traffic == Traffic::Saturated))
            .label("gateway", |it| it.gateway.clone())
            .label("limiter", |it| it.site.limiter())
            .column("µs per request", |it| median(it.rounds.iter().map(RequestCpu::total_us)))
            .column("node or Redis", |it| median(it.rounds.iter().map(|it| it.node_us)))
            .column("saturated", |it| ratio(rows, it.site, Traffic::Saturated))
            .column("1,500/s", |it| ratio(rows, it.site, Traffic::Paced))
            .column("flood", |it| ratio(rows, it.site, Traffic::Flood));
        Page::new(method).table(costs).table(GoalResult::table(goals))
    }

    fn holds(&self) -> bool {
        self.goals.iter().all(|goal| goal.is_met)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_includes_the_node_and_compares_within_rounds() {
        let row = |site, traffic, rounds: [(f64, f64); 3]| Row {
            rounds: rounds.map(|(gateway_us, node_us)| RequestCpu { gateway_us, node_us }).into(),
            ..Row::new(site, traffic, String::new())
        };
        let rows = vec![
            row(Site::NginxLimitReq, Traffic::Flood, [(1.0, 0.0); 3]),
            row(Site::NginxLimitReq, Traffic::Saturated, [(10.0, 0.0), (40.0, 0.0), (10.0, 0.0)]),
            row(Site::NginxLua, Traffic::Saturated, [(15.0, 5.0), (60.0, 20.0), (90.0, 0.0)]),
        ];
        let options = crate::arguments::parse::<AddedOptions>("").unwrap();
        let report = CpuReport::new(&options, String::new(), rows);
        assert_eq!(ratio(&report.rows, Site::NginxLua, Traffic::Saturated), Some(2.0));
        assert!(report.goals[3].is_met && !report.holds(), "the module has no figure");
    }
}
