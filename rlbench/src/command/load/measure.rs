//! Runs one case on one server: a warm-up, then the measurement.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{panic, thread};

use load_test::clock;
use load_test::convert::{to_ns, to_usize};
use load_test::error::BenchError;
use load_test::keys::Keys;
use load_test::local::LocalNode;

use super::case::LoadCase;
use super::options::LoadOptions;
use super::report::{Cpu, LoadFigures};
use crate::arguments::RUNS_MAX;
use crate::procfs::ProcessActivity;
use crate::server::Server;
use crate::traffic::{LoadTally, LoadTarget, Shape, SteadyClient, Until};

/// Measures `case` on `server`, if that has its listener. `seed` decides the order of keys.
///
/// # Errors
/// Fails if the server does not answer.
pub(super) fn measure(
    server: &Server,
    case: &LoadCase,
    options: &LoadOptions,
    seed: u64,
) -> Result<Option<LoadFigures>, BenchError> {
    let Some(target) = server.target(case.listener) else { return Ok(None) };
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let peers = server.peers().iter().filter(|_| options.has_loaded_peers());
        let loads: Vec<_> = (1..)
            .zip(peers)
            .map(|(number, peer)| {
                let stop = &stop;
                scope.spawn(move || load_peer(peer, case, options, seed + number * RUNS_MAX, stop))
            })
            .collect();
        let figures = measure_at(&target, server, case, options, seed);
        stop.store(true, Ordering::Relaxed);
        loads
            .into_iter()
            .try_for_each(|it| it.join().unwrap_or_else(|panic| panic::resume_unwind(panic)))
            .and(figures.map(Some))
    })
}

fn measure_at(
    target: &LoadTarget,
    server: &Server,
    case: &LoadCase,
    options: &LoadOptions,
    seed: u64,
) -> Result<LoadFigures, BenchError> {
    if let Some(cpus) = &case.client_cpus {
        cpus.pin_this_thread()?;
    }
    let mut clients = open(target, case, options, seed)?;
    if !options.warmup.is_zero() {
        run_all(&mut clients, options.warmup)?;
    }
    let idle_peer = server.peers().first().filter(|_| !options.has_loaded_peers());
    let peer_activity = || idle_peer.map(|it| ProcessActivity::of(it.pid())).transpose();
    let peer_before = peer_activity()?;
    let (before, client_ns) = (server.activity()?, clock::process_cpu_ns());
    let tally = run_all(&mut clients, options.duration)?;
    let client_ns = clock::process_cpu_ns() - client_ns;
    let server_ns = server.activity()?.zip(before).map(|(now, before)| now.cpu_ns_since(&before));
    let peer_ns = peer_activity()?.zip(peer_before).map(|(now, before)| now.cpu_ns_since(&before));
    Ok(LoadFigures::new(&tally, Cpu { server_ns, peer_ns, client_ns }))
}

/// Gives a peer of the measured member the same open loop, from the peer's own CPUs.
fn load_peer(
    peer: &LocalNode,
    case: &LoadCase,
    options: &LoadOptions,
    seed: u64,
    stop: &AtomicBool,
) -> Result<(), BenchError> {
    if let Some(pins) = &options.pin {
        pins.server.others().pin_this_thread()?;
    }
    let shape = Shape {
        connections: 1,
        window: case.window,
        checks: case.batch,
        checks_per_s: options.rate,
    };
    let mut client = SteadyClient::open(&case.listener.of(peer), shape, keys(options, seed))?;
    client.run(Until::Stopped(stop)).map(drop)
}

fn keys(options: &LoadOptions, seed: u64) -> Keys {
    let keys = match options.zipf {
        Some(exponent) => Keys::zipf(options.keys, exponent, seed),
        None => Keys::uniform(options.keys, seed),
    };
    keys.with_addresses(options.three_limits)
}

/// Opens a client per thread, dividing the connections and any rate between them.
fn open(
    target: &LoadTarget,
    case: &LoadCase,
    options: &LoadOptions,
    seed: u64,
) -> Result<Vec<SteadyClient>, BenchError> {
    let threads = to_usize(options.threads);
    let of_rate = |at: u64| options.rate.map(|rate| part(rate, options.threads, at).max(1));
    (0..options.threads)
        .map(|at| {
            let index = to_usize(at);
            let connections =
                case.connections / threads + usize::from(index < case.connections % threads);
            let shape = Shape {
                connections,
                window: case.window,
                checks: case.batch,
                checks_per_s: of_rate(at),
            };
            SteadyClient::open(target, shape, keys(options, seed * options.threads + at))
        })
        .collect()
}

/// Splits `whole` into `parts` nearly equal integers and returns the one at index `at`.
fn part(whole: u64, parts: u64, at: u64) -> u64 {
    whole / parts + u64::from(at < whole % parts)
}

/// Runs all clients for `time`. A single client runs on the calling thread.
fn run_all(clients: &mut [SteadyClient], time: Duration) -> Result<LoadTally, BenchError> {
    let time_ns = to_ns(time);
    let until = Until::Time(clock::now_ns().saturating_add(time_ns));
    if let [client] = clients {
        return client.run(until);
    }
    let tallies: Vec<Result<LoadTally, BenchError>> = thread::scope(|scope| {
        let running: Vec<_> =
            clients.iter_mut().map(|client| scope.spawn(move || client.run(until))).collect();
        let joined = running.into_iter().map(thread::ScopedJoinHandle::join);
        joined.map(|tally| tally.unwrap_or_else(|panic| panic::resume_unwind(panic))).collect()
    });
    let mut sum = LoadTally::new();
    for tally in tallies {
        sum.add(&tally?);
    }
    Ok(sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_add_up_to_the_whole() {
        for (whole, parts) in [(10, 3), (2, 4), (7, 7), (0, 2)] {
            let sum: u64 = (0..parts).map(|at| part(whole, parts, at)).sum();
            assert_eq!(sum, whole);
        }
        assert_eq!((part(10, 3, 0), part(10, 3, 2)), (4, 3));
    }
}
