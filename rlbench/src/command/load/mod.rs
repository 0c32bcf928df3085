//! `rlbench load`: measures every case on every server. The runs are interleaved, so other activity
//! on the machine affects all servers alike.

mod case;
mod measure;
mod options;
mod page;
mod report;

use std::time::Duration;

use load_test::error::BenchError;
use load_test::keys::Keys;
use load_test::local::OptionalListener;
use load_test::pin::Pins;
use rustix::process::Pid;

use self::report::{CaseReport, LoadFigures, LoadReport, MeasuredServer, ResidentMemory};
use crate::procfs;
use crate::server::{
    DEFAULT_MEMORY_MIB, LoadListener, NodeConfig, PreloadMemory, RedisConfig, Server, THREE_LIMITS,
    preload_from, turns,
};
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
    let empty_bytes = servers.iter().map(Server::rss_bytes).collect::<Result<Vec<_>, _>>()?;
    let memory = preload_all(&servers, options, pins.as_ref())?;
    let mut figures: Vec<Vec<Vec<LoadFigures>>> =
        vec![vec![Vec::new(); servers.len()]; cells.len()];
    let mut seed = 0;
    for run in 0..options.runs {
        for (case, of_case) in cells.iter().zip(&mut figures) {
            // With the keys of the case before, only a server that skipped it would meet new ones.
            seed += 1;
            for at in turns(run, servers.len()) {
                let server = &servers[at];
                of_case[at].extend(while_resumed(server, || {
                    measure::measure(server, case, options, seed)
                })?);
            }
        }
    }
    let mut subjects: Vec<_> = servers.iter().zip(memory).map(subject).collect();
    if let Some(time) = options.settle {
        settle(&servers, options, time)?;
        for ((subject, server), empty_bytes) in subjects.iter_mut().zip(&servers).zip(empty_bytes) {
            subject.resident = server.pid().zip(empty_bytes).map(resident).transpose()?;
        }
    }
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
    let redis = RedisConfig { program: &options.redis_server, cpus };
    let has_redis_listener = options.listener.contains(&LoadListener::Redis);
    let optional: &[_] = if has_redis_listener { &[OptionalListener::Redis] } else { &[] };
    let tables = if options.three_limits { THREE_LIMITS.into() } else { limit.to_toml() };
    let config = NodeConfig { program, cpus, memory_mib: DEFAULT_MEMORY_MIB, optional, tables };
    let start = if options.member { Server::start_member } else { Server::start_node };
    let mut servers = vec![match &options.addr {
        Some(node) => Server::given_node(node.clone(), options.pid.and_then(Pid::from_raw)),
        None => start(&config)?,
    }];
    if options.redis && options.three_limits {
        servers.push(Server::start_redis_with_three_limits(redis)?);
    } else if options.redis {
        servers.push(Server::start_redis(redis, limit)?);
    }
    if options.echo {
        servers.push(Server::start_echo(cpus)?);
    }
    if options.member {
        servers.push(Server::start_node(&config)?.named("standalone"));
    }
    if options.three_limits {
        let config = NodeConfig { tables: limit.to_toml(), ..config };
        servers.push(Server::start_node(&config)?.named("one-bucket"));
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
    servers.iter().map(|server| check_every_key(server, options, server.preload_rate())).collect()
}

/// Gives every server the keys that the runs have missed, at the rate of the runs. Then lets all
/// of them run for `time`, in which they drop their full buckets and release memory.
fn settle(servers: &[Server], options: &LoadOptions, time: Duration) -> Result<(), BenchError> {
    for server in servers {
        check_every_key(server, options, options.rate.or(server.preload_rate()))?;
    }
    servers.iter().try_for_each(Server::resume)?;
    servers[0].watch_for(time)
}

fn check_every_key(
    server: &Server,
    options: &LoadOptions,
    checks_per_s: Option<u64>,
) -> Result<Option<PreloadMemory>, BenchError> {
    let sequence = Keys::sequence(0, options.keys).with_addresses(options.three_limits);
    while_resumed(server, || preload_from(server, sequence, options.keys, checks_per_s))
}

fn resident((pid, empty_bytes): (Pid, u64)) -> Result<ResidentMemory, BenchError> {
    let settled_bytes = procfs::rss_bytes(pid)?;
    // The kernel's counters of pages are approximate, so its mark can lie below a later reading.
    let peak_bytes = procfs::peak_rss_bytes(pid)?.max(settled_bytes);
    Ok(ResidentMemory {
        empty_bytes,
        peak_bytes,
        settled_bytes,
        code_bytes: procfs::code_bytes(pid)?,
    })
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
    MeasuredServer { name: server.name, version: server.version.clone(), memory, resident: None }
}
