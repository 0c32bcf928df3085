//! `rlbench core`: times the variants of each case. They take short turns, so a slow period of the
//! machine affects all of them.

use std::sync::Barrier;
use std::{panic, thread};

use clap::{Args, ValueEnum};
use rng::Rng;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use crate::CoreResult;
use crate::case::CoreCase;
use crate::clock::Stopwatch;
use crate::competitor::Competitor;
use crate::keys::KeyList;
use crate::report::OutputOptions;
use crate::times::{CaseTimes, TimingReport, TurnTime};
use crate::variant::Variant;

/// Checks of each thread in a turn.
const TURN_CHECKS: usize = 40_000;
/// The first keys of a turn are checked once before it, because the last turn displaced the caches.
const WARMUP_CHECKS: usize = TURN_CHECKS / 8;

/// Options of `rlbench core`.
#[derive(Debug, Args)]
pub(crate) struct TimingOptions {
    /// Cases to measure [default: all]
    #[arg(value_name = "CASE")]
    cases: Vec<CoreCase>,
    /// Variants to compare [default: those of the case]
    #[arg(long, value_delimiter = ',', value_name = "VARIANT,...")]
    variants: Vec<Variant>,
    /// Numbers of threads, each with its own CPU [default: 1,2; for `limits` and `matching`, 1]
    #[arg(long, value_delimiter = ',', value_name = "N,...",
          value_parser = clap::value_parser!(u8).range(1..))]
    threads: Vec<u8>,
    /// Rounds, in each of which every variant takes a turn
    #[arg(long, default_value_t = 21, value_name = "N",
          value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    #[command(flatten)]
    pub(crate) output: OutputOptions,
}

/// Runs the benchmark. Fails if a limiter denies a check or lacks room, or if CPUs are missing.
pub(crate) fn run(options: &TimingOptions) -> CoreResult<TimingReport> {
    let mut times = Vec::new();
    for &case in given_or(&options.cases, CoreCase::value_variants()) {
        let variants = given_or(&options.variants, case.variants());
        let fill = |&variant| in_variant(variant, filled(variant, case.keys()));
        let competitors = variants.iter().map(fill).collect::<CoreResult<Vec<_>>>()?;
        let mut rng = Rng::new(1);
        for &threads in given_or(&options.threads, case.threads()) {
            let cpus = last_cpus(threads.into())?;
            let mut turns: Vec<_> = variants.iter().map(|&variant| (variant, Vec::new())).collect();
            let mut order: Vec<_> = competitors.iter().zip(&mut turns).collect();
            for _ in 0..options.rounds {
                for (competitor, (variant, turns)) in &mut order {
                    let turn = take_turn(competitor, &cpus, case.keys(), &mut rng);
                    turns.push(in_variant(*variant, turn)?);
                }
                // Alternating the order cancels its effect.
                order.reverse();
            }
            times.push(CaseTimes::new(case, threads, &turns));
        }
    }
    Ok(TimingReport::new(options.rounds, TURN_CHECKS, times))
}

fn given_or<'a, T>(given: &'a [T], default: &'a [T]) -> &'a [T] {
    if given.is_empty() { default } else { given }
}

fn in_variant<T>(variant: Variant, result: CoreResult<T>) -> CoreResult<T> {
    result.map_err(|error| format!("cannot measure `{variant}`: {error}").into())
}

/// Creates a limiter that has a bucket for every key.
fn filled(variant: Variant, keys: u64) -> CoreResult<Competitor> {
    let competitor = Competitor::new(variant, keys)?;
    for first in (0..keys).step_by(TURN_CHECKS) {
        competitor.check(&KeyList::new((first..keys).take(TURN_CHECKS)))?;
        competitor.sync();
    }
    Ok(competitor)
}

/// Picks `count` of the available CPUs. The first CPU handles the most interrupts, so it comes last.
fn last_cpus(count: usize) -> CoreResult<Vec<usize>> {
    let available = sched_getaffinity(None)?;
    let cpus: Vec<_> =
        (0..CpuSet::MAX_CPU).rev().filter(|&cpu| available.is_set(cpu)).take(count).collect();
    if cpus.len() < count {
        let most = cpus.len();
        return Err(format!("`{count}` threads need as many CPUs; use `--threads {most}`").into());
    }
    Ok(cpus)
}

/// Checks random keys on each of `cpus` at once. One of the threads then runs a sync round.
fn take_turn(
    competitor: &Competitor,
    cpus: &[usize],
    keys: u64,
    rng: &mut Rng,
) -> CoreResult<TurnTime> {
    let barrier = &Barrier::new(cpus.len());
    let work = move |cpu, mut rng: Rng| -> CoreResult<(u64, u64)> {
        let pinned = pin_this_thread(cpu);
        let mut draw = |count| KeyList::new((0..count).map(|_| rng.below(keys)));
        let keys = draw(TURN_CHECKS);
        let warmup = draw(WARMUP_CHECKS);
        barrier.wait();
        // A thread that fails must still reach the barrier, or the others would wait for ever.
        let checks_ns = pinned.and_then(|()| time_checks(competitor, &warmup, &keys));
        let sync_ns = if barrier.wait().is_leader() { competitor.sync() } else { 0 };
        Ok((checks_ns?, sync_ns))
    };
    let results: Vec<_> = thread::scope(|scope| {
        let seeded = cpus.iter().map(|&cpu| (cpu, Rng::new(rng.next_u64())));
        let threads: Vec<_> =
            seeded.map(|(cpu, rng)| scope.spawn(move || work(cpu, rng))).collect();
        threads.into_iter().map(thread::ScopedJoinHandle::join).collect()
    });
    competitor.verify()?;
    let checks = (cpus.len() * TURN_CHECKS) as f64;
    let mut turn = TurnTime::default();
    for result in results {
        let (checks_ns, sync_ns) = result.unwrap_or_else(|panic| panic::resume_unwind(panic))?;
        turn.total_ns += (checks_ns + sync_ns) as f64 / checks;
        turn.sync_ns += sync_ns as f64 / checks;
    }
    Ok(turn)
}

fn pin_this_thread(cpu: usize) -> CoreResult<()> {
    let mut set = CpuSet::new();
    set.set(cpu);
    Ok(sched_setaffinity(None, &set)?)
}

/// Returns the nanoseconds that the checks of `keys` take after a warm-up.
fn time_checks(competitor: &Competitor, warmup: &KeyList, keys: &KeyList) -> CoreResult<u64> {
    competitor.check(warmup)?;
    let stopwatch = Stopwatch::start();
    competitor.check(keys)?;
    Ok(stopwatch.elapsed_ns())
}
