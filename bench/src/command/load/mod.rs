//! `rlbench load`: measures every case on every server. The runs are interleaved, so other activity
//! on the machine affects all servers alike.

mod case;
mod measure;
mod options;
mod page;
mod report;

use bench::error::BenchError;
use bench::pin::Pins;
use rustix::process::Pid;

use self::report::{CaseReport, LoadFigures, LoadReport, MeasuredServer};
use crate::server::{DEFAULT_MEMORY_MIB, NodeConfig, PreloadMemory, Server, preload, turns};
pub(crate) use options::LoadOptions;

/// Runs the benchmark.
///
/// # Errors
/// Fails if a server does not start or does not answer.
pub(crate) fn run(options: &LoadOptions) -> Result<LoadReport, BenchError> {
    let pins = options.pin.clone();
    let cells = case::plan(options, pins.as_ref())?;
    let servers = start_servers(options, pins.as_ref())?;
    for server in &servers {
        server.pause()?;
    }
    let memory = preload_all(&servers, options, pins.as_ref())?;
    let mut figures: Vec<Vec<Vec<LoadFigures>>> =
        vec![vec![Vec::new(); servers.len()]; cells.len()];
    for run in 0..options.runs {
        for (case, of_case) in cells.iter().zip(&mut figures) {
            for at in turns(run, servers.len()) {
                let server = &servers[at];
                let seed = run + 1;
                of_case[at]
                    .push(while_resumed(server, || measure::measure(server, case, options, seed))?);
            }
        }
    }
    let subjects = servers.iter().zip(memory).map(subject).collect();
    let mut report = LoadReport::new(options, pins, subjects);
    let summary = |(case, runs)| CaseReport::new(case, &report.subjects, runs);
    report.cells = cells.into_iter().zip(figures).map(summary).collect();
    for server in servers {
        server.stop()?;
    }
    Ok(report)
}

/// Returns the node, followed by the servers that it is compared with. Redis is the first of them.
fn start_servers(options: &LoadOptions, pins: Option<&Pins>) -> Result<Vec<Server>, BenchError> {
    let (cpus, limit) = (pins.map(|pins| &pins.server), options.limit());
    let program = options.rlnode.as_deref();
    let config = NodeConfig { program, cpus, limit, memory_mib: DEFAULT_MEMORY_MIB, overrides: "" };
    let start = if options.member { Server::start_member } else { Server::start_node };
    let mut servers = vec![match &options.addr {
        Some(node) => Server::given_node(node.clone(), options.pid.and_then(Pid::from_raw)),
        None => start(&config)?,
    }];
    if options.redis {
        servers.push(Server::start_redis(&options.redis_server, cpus, limit)?);
    }
    if options.echo {
        servers.push(Server::start_echo(cpus)?);
    }
    if options.member {
        servers.push(Server::start_node(&config)?.named("standalone"));
    }
    if let Some(before) = options.before.as_deref() {
        servers.push(start(&NodeConfig { program: Some(before), ..config })?.named("before"));
    }
    Ok(servers)
}

/// Creates every key on every server, if requested, and returns each server's memory growth.
fn preload_all(
    servers: &[Server],
    options: &LoadOptions,
    pins: Option<&Pins>,
) -> Result<Vec<Option<PreloadMemory>>, BenchError> {
    if !options.has_preload() {
        return Ok(vec![None; servers.len()]);
    }
    if let Some(pins) = pins {
        pins.client.pin_this_thread()?;
    }
    servers
        .iter()
        .map(|server| {
            while_resumed(server, || preload(server, options.keys, server.preload_rate()))
        })
        .collect()
}

/// Resumes `server` for the duration of `work`. It stays paused otherwise, because a node's sweeps
/// or Redis's timers would take CPU time from the measured server.
fn while_resumed<T>(
    server: &Server,
    work: impl FnOnce() -> Result<T, BenchError>,
) -> Result<T, BenchError> {
    server.resume()?;
    let done = work()?;
    server.pause()?;
    Ok(done)
}

fn subject((server, memory): (&Server, Option<PreloadMemory>)) -> MeasuredServer {
    MeasuredServer { name: server.name, version: server.version.clone(), memory }
}
