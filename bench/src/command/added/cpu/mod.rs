//! `rlbench added --cpu`: measures the CPU time that a request costs a gateway and its node together,
//! beside the same gateway without a limit and with its built-in limiter.

mod sites;

use bench::convert::to_usize;
use bench::error::BenchError;
use bench::keys::Keys;
use bench::local::{LocalCluster, LocalClusterConfig, LocalNode, OptionalListener};
use serde::Serialize;

use super::gateway::GatewayProcess;
use super::{AddedOptions, GATEWAY_NODE, MEMORY_MIB, NODES, WARM_UP};
use crate::procfs::{self, Machine};
use crate::report::{GoalResult, Page, Report, Table, median};
use crate::traffic::{Shape, SteadyClient};
use sites::Site;

/// No key reaches it, so every request goes on to the application.
const LIMIT: &str =
    "[request]\nkey = 'header:X-Api-Key'\n[[limit]]\nname = 'per-key'\nrate = '1000000/min'\n";
const GOALS: [(&str, Site, f64); 2] = [
    ("nginx with Lua / limit_req", Site::NginxLua, 2.2),
    ("HAProxy with SPOE / stick table", Site::HaproxySpoe, 2.0),
];

/// Runs the benchmark.
///
/// # Errors
/// Fails if a node or a gateway does not start, or if a request fails or passes without its check.
pub(crate) fn run(options: &AddedOptions) -> Result<CpuReport, BenchError> {
    let fleet = LocalCluster::start(&LocalClusterConfig {
        pins: options.pin.as_ref(),
        program: options.rlnode.as_deref(),
        nodes: NODES,
        relay: None,
        optional: &[OptionalListener::Spoe],
        memory_mib: MEMORY_MIB,
        cluster: "",
        limits: LIMIT,
    })?;
    let node = &fleet.nodes()[GATEWAY_NODE];
    let application = sites::start_application(options)?;
    let start =
        |site: Site| site.start(options, &node.listeners, &application).map(|it| (site, it));
    let gateways: Vec<_> = Site::ALL.into_iter().map(start).collect::<Result<_, _>>()?;
    if let Some(pins) = &options.pin {
        pins.client.pin_this_thread()?;
    }
    let mut rows: Vec<_> =
        gateways.iter().map(|(site, it)| Row::new(*site, it.version.clone())).collect();
    for round in 0..options.pairs {
        // Every second round reverses the order, to cancel any effect of it.
        let mut turns: Vec<_> = gateways.iter().zip(&mut rows).collect();
        if round % 2 == 1 {
            turns.reverse();
        }
        for ((site, gateway), row) in turns {
            row.rounds.push(measure(options, *site, gateway, node, round)?);
        }
    }
    let report = CpuReport::new(options, node.status()?.version, rows);
    drop(gateways);
    fleet.stop()?;
    Ok(report)
}

/// Sends requests as fast as the gateway answers them.
fn measure(
    options: &AddedOptions,
    site: Site,
    gateway: &GatewayProcess,
    node: &LocalNode,
    round: u64,
) -> Result<RequestCpu, BenchError> {
    let target = if site.has_node() { gateway.checked("items?page=2") } else { gateway.plain() };
    let connections = to_usize(options.connections);
    let shape = Shape { connections, window: 1, checks: 1, checks_per_s: None };
    let mut client = SteadyClient::open(&target, shape, Keys::zipf(options.keys, 1.0, round))?;
    client.run_for(if round == 0 { WARM_UP } else { WARM_UP / 10 })?;
    let used = || Ok::<_, BenchError>([gateway.cpu_ns()?, procfs::cpu_ns(node.pid())?]);
    let before = used()?;
    let tally = client.run_for(options.phase)?;
    let after = used()?;
    if tally.allowed == 0 || tally.denied + tally.failed + tally.lost > 0 {
        let name = site.limiter();
        return Err(BenchError::new(format!("{}, {name}: a request has failed", gateway.version)));
    }
    let us = |at: usize| after[at].saturating_sub(before[at]) as f64 / 1e3 / tally.allowed as f64;
    Ok(RequestCpu { gateway_us: us(0), node_us: if site.has_node() { us(1) } else { 0.0 } })
}

/// The CPU time of one request.
#[derive(Clone, Copy, Debug, Serialize)]
struct RequestCpu {
    gateway_us: f64,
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
    gateway: String,
    rounds: Vec<RequestCpu>,
}

impl Row {
    fn new(site: Site, gateway: String) -> Self {
        Self { site, gateway, rounds: Vec::new() }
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
        let goal = |(what, site, most): (_, Site, _)| {
            let measured = ratio(&rows, site, site.built_in()).unwrap_or(f64::NAN);
            GoalResult::at_most(what, measured, most)
        };
        Self {
            machine: Machine::this(),
            rlnode,
            connections: options.connections,
            keys: options.keys,
            phase_seconds: options.phase.as_secs_f64(),
            goals: GOALS.map(goal).into(),
            rows,
        }
    }
}

/// The median of the ratios within each round, which cancels the slow periods of the machine.
fn ratio(rows: &[Row], site: Site, base: Option<Site>) -> Option<f64> {
    let rounds = |site: Site| rows.iter().find(|row| row.site == site).map(|row| &row.rounds);
    let pairs = rounds(site)?.iter().zip(rounds(base?)?);
    median(pairs.map(|(own, base)| own.total_us() / base.total_us()))
}

impl Report for CpuReport {
    fn page(&self) -> Page {
        let Self { machine, rlnode, connections, keys, phase_seconds, rows, goals } = self;
        let method = format!(
            "rlnode {rlnode} on {machine}\n{connections} connections for {keys} keys; medians of \
             phases of {phase_seconds} s"
        );
        let costs = Table::of(rows)
            .label("gateway", |it| it.gateway.clone())
            .label("limiter", |it| it.site.limiter())
            .column("µs per request", |it| median(it.rounds.iter().map(RequestCpu::total_us)))
            .column("of which the node", |it| median(it.rounds.iter().map(|it| it.node_us)))
            .column("/ no limit", |it| ratio(rows, it.site, Some(it.site.unlimited())))
            .column("/ built-in", |it| ratio(rows, it.site, it.site.built_in()));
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
        let row = |site, rounds: [(f64, f64); 3]| Row {
            rounds: rounds.map(|(gateway_us, node_us)| RequestCpu { gateway_us, node_us }).into(),
            ..Row::new(site, String::new())
        };
        let rows = vec![
            row(Site::NginxLimitReq, [(10.0, 0.0), (40.0, 0.0), (10.0, 0.0)]),
            row(Site::NginxLua, [(15.0, 5.0), (60.0, 20.0), (90.0, 0.0)]),
        ];
        let options = crate::arguments::parse::<AddedOptions>("--cpu").unwrap();
        let report = CpuReport::new(&options, String::new(), rows);
        assert_eq!(ratio(&report.rows, Site::NginxLua, Site::NginxLua.built_in()), Some(2.0));
        assert!(report.goals[0].is_met && !report.holds(), "HAProxy has no figure");
    }
}
