//! Runs one case on one server: a warm-up, then the measurement.

use std::time::Duration;
use std::{panic, thread};

use bench::clock;
use bench::convert::{to_ns, to_usize};
use bench::error::BenchError;
use bench::keys::Keys;

use super::case::LoadCase;
use super::options::LoadOptions;
use super::report::{Cpu, LoadFigures};
use crate::server::Server;
use crate::traffic::{LoadTally, LoadTarget, Shape, SteadyClient, Until};

/// Measures `case` on `server`. `seed` decides the order of keys.
///
/// # Errors
/// Fails if the server does not answer.
pub(super) fn measure(
    server: &Server,
    case: &LoadCase,
    options: &LoadOptions,
    seed: u64,
) -> Result<LoadFigures, BenchError> {
    let target = server.target(case.listener).ok_or_else(|| {
        BenchError::new(format!(
            "{} was given without an address for `{}`",
            server.name, case.listener
        ))
    })?;
    if let Some(cpus) = &case.client_cpus {
        cpus.pin_this_thread()?;
    }
    let mut drivers = open(&target, case, options, seed)?;
    if !options.warmup.is_zero() {
        run_all(&mut drivers, options.warmup)?;
    }
    let cpu = || -> Result<Cpu, BenchError> {
        Ok(Cpu { server_ns: server.cpu_ns()?, client_ns: clock::process_cpu_ns() })
    };
    let before = cpu()?;
    let tally = run_all(&mut drivers, options.duration)?;
    let used = cpu()?.since(before);
    Ok(LoadFigures::new(&tally, used))
}

/// Opens a driver per thread, dividing the connections and any rate between them.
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
            let seed = seed * options.threads + at;
            let keys = match options.zipf {
                Some(exponent) => Keys::zipf(options.keys, exponent, seed),
                None => Keys::uniform(options.keys, seed),
            };
            SteadyClient::open(target, shape, keys)
        })
        .collect()
}

/// Splits `whole` into `parts` nearly equal integers and returns the one at index `at`.
fn part(whole: u64, parts: u64, at: u64) -> u64 {
    whole / parts + u64::from(at < whole % parts)
}

/// Runs all drivers for `time`. A single driver runs on the calling thread.
fn run_all(drivers: &mut [SteadyClient], time: Duration) -> Result<LoadTally, BenchError> {
    let time_ns = to_ns(time);
    let until = Until::Time(clock::now_ns().saturating_add(time_ns));
    if let [driver] = drivers {
        return driver.run(until);
    }
    let tallies: Vec<Result<LoadTally, BenchError>> = thread::scope(|scope| {
        let running: Vec<_> =
            drivers.iter_mut().map(|driver| scope.spawn(move || driver.run(until))).collect();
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
