//! `rlbench growth`: times single checks on the limiter while its tables grow.
//!
//! A check that finds a table full moves the entries to a larger one. The target is that no check
//! takes more than a millisecond of its thread's CPU time. Wall time is reported but not judged,
//! because other programs add to it.

use std::{panic, thread};

use bench::clock;
use bench::convert::to_usize;
use bench::error::BenchError;
use bench::histogram::TimeHistogram;
use bench::keys::key_text;
use bench::pin::CpuList;
use clap::Args;
use limiter::{Limit, Limiter, Plan, Quota, Rate, Request, StoreConfig, Unmatched};
use serde::Serialize;

use crate::arguments::{MANY_KEYS_MAX, THREADS_MAX};
use crate::procfs::Machine;
use crate::report::{Page, Report, Table};
use crate::traffic::codec::ENDPOINT;

/// The target for the CPU time of one check.
const CPU_NS_MAX: u64 = 1_000_000;
/// Enough table memory for the most keys that the command line accepts.
const MEMORY_BYTES: u64 = 8 << 30;
/// The report counts the checks above each of these times.
const THRESHOLDS_US: [u64; 10] = [1, 2, 5, 10, 20, 50, 100, 200, 500, 1000];
const NS_PER_US: u64 = 1000;
const NS_PER_HOUR: u64 = 3600 * clock::NS_PER_S;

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
}

/// The report of `rlbench growth`.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct GrowthReport {
    machine: Machine,
    from: u64,
    to: u64,
    threads: u64,
    /// Entries at the end.
    entries: u64,
    table_bytes_before: u64,
    table_bytes_after: u64,
    /// Thread CPU time per check, including the reading of both clocks.
    cpu: CheckTimes,
    /// Wall time per check.
    wall: CheckTimes,
}

#[derive(Clone, Debug, Serialize)]
struct CheckTimes {
    p50_us: f64,
    p99_us: f64,
    p9999_us: f64,
    worst_us: f64,
    /// Checks that took longer than each of [`THRESHOLDS_US`].
    above: Vec<Above>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
struct Above {
    us: u64,
    checks: u64,
}

impl CheckTimes {
    fn of(times: &TimeHistogram) -> Self {
        let us = |quantile| times.at(quantile) as f64 / NS_PER_US as f64;
        let above = |us: u64| Above { us, checks: times.above(us * NS_PER_US) };
        Self {
            p50_us: us(0.5),
            p99_us: us(0.99),
            p9999_us: us(0.9999),
            worst_us: us(1.0),
            above: THRESHOLDS_US.map(above).into(),
        }
    }
}

struct Measured {
    cpu: TimeHistogram,
    wall: TimeHistogram,
}

/// Runs the benchmark.
///
/// # Errors
/// Fails if `--from` is not below `--to`, or the thread cannot be pinned.
pub(crate) fn run(options: &GrowthOptions) -> Result<GrowthReport, BenchError> {
    let GrowthOptions { from, to, threads, .. } = *options;
    if from >= to {
        return Err(BenchError::new(format!("`--from {from}` is not below `--to {to}`")));
    }
    if let Some(cpus) = &options.pin {
        cpus.pin_this_thread()?;
    }
    let limiter = limiter()?;
    for number in 0..from {
        check(&limiter, clock::now_ns(), number);
    }
    let table_bytes_before = limiter.usage().table_bytes;
    let measured = thread::scope(|scope| {
        let running: Vec<_> = (0..threads)
            .map(|at| {
                let limiter = &limiter;
                scope.spawn(move || grow(limiter, (from + at..to).step_by(to_usize(threads))))
            })
            .collect();
        let joined = running.into_iter().map(thread::ScopedJoinHandle::join);
        let each = joined.map(|joined| joined.unwrap_or_else(|panic| panic::resume_unwind(panic)));
        each.fold(
            Measured { cpu: TimeHistogram::new(), wall: TimeHistogram::new() },
            |mut sum, one| {
                sum.cpu.add(&one.cpu);
                sum.wall.add(&one.wall);
                sum
            },
        )
    });
    let usage = limiter.usage();
    Ok(GrowthReport {
        machine: Machine::this(),
        from,
        to,
        threads,
        entries: usage.entries,
        table_bytes_before,
        table_bytes_after: usage.table_bytes,
        cpu: CheckTimes::of(&measured.cpu),
        wall: CheckTimes::of(&measured.wall),
    })
}

fn limiter() -> Result<Limiter, BenchError> {
    let rate = Rate { count: 1, period_ns: NS_PER_HOUR };
    limiter_of(Quota::TokenBucket { rate, burst: 100 }, MEMORY_BYTES)
}

/// Creates a limiter with one per-key limit. Keys stay in its table throughout a run if `quota`
/// takes an hour to refill.
pub(crate) fn limiter_of(quota: Quota, memory_bytes: u64) -> Result<Limiter, BenchError> {
    let plan = Plan::compile(vec![Limit::new("per-key", quota)], Unmatched::Allow)
        .map_err(|error| BenchError::because("invalid limit", error))?;
    let config = StoreConfig::new(memory_bytes, *b"rlbench's secret");
    Ok(Limiter::new(plan, config))
}

/// Times a check of each new key. One clock reading ends a check and starts the next, so no time
/// goes unmeasured.
fn grow(limiter: &Limiter, numbers: impl Iterator<Item = u64>) -> Measured {
    let mut measured = Measured { cpu: TimeHistogram::new(), wall: TimeHistogram::new() };
    let (mut cpu_ns, mut wall_ns) = (clock::thread_cpu_ns(), clock::now_ns());
    for number in numbers {
        check(limiter, wall_ns, number);
        let (cpu_after_ns, wall_after_ns) = (clock::thread_cpu_ns(), clock::now_ns());
        measured.cpu.record(cpu_after_ns.saturating_sub(cpu_ns));
        measured.wall.record(wall_after_ns.saturating_sub(wall_ns));
        (cpu_ns, wall_ns) = (cpu_after_ns, wall_after_ns);
    }
    measured
}

fn check(limiter: &Limiter, now_ns: u64, number: u64) {
    let key = key_text(number);
    let decision = limiter.decide(now_ns, &Request::check(ENDPOINT.as_bytes(), &key));
    debug_assert!(decision.is_ok_and(|decision| decision.verdict.allowed), "a new key is admitted");
}

impl Report for GrowthReport {
    fn page(&self) -> Page {
        let Self { machine, from, to, threads, entries, cpu, wall, .. } = self;
        let [before, after] = [self.table_bytes_before, self.table_bytes_after]
            .map(|bytes| bytes as f64 / f64::from(1 << 20));
        let times = Table::of([("CPU time", cpu), ("wall time", wall)])
            .label("a check while the tables grow", |it| it.0)
            .column("p50 µs", |it| it.1.p50_us)
            .column("p99 µs", |it| it.1.p99_us)
            .column("p99.99 µs", |it| it.1.p9999_us)
            .column("longest µs", |it| it.1.worst_us);
        let slow = Table::of(cpu.above.iter().zip(&wall.above))
            .column("checks above, µs", |it| it.0.us)
            .column("CPU", |it| it.0.checks)
            .column("wall", |it| it.1.checks);
        let method = format!(
            "the limiter on {machine}\nfrom {from} to {to} keys in {threads} thread(s); {entries} \
             entries, tables {before:.1} to {after:.1} MiB"
        );
        Page::new(method).table(times).detail(slow).notes([format!(
            "no check takes more than {} µs of its thread's CPU time: {}",
            CPU_NS_MAX / NS_PER_US,
            if self.holds() { "holds" } else { "DOES NOT HOLD" }
        )])
    }

    /// Whether every check met the target and every key is in the table.
    fn holds(&self) -> bool {
        self.entries == self.to && self.cpu.worst_us <= CPU_NS_MAX as f64 / NS_PER_US as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_quantiles_and_counts_above_each_threshold() {
        let mut times = TimeHistogram::new();
        for us in [1, 3, 3, 2000] {
            times.record(us * NS_PER_US);
        }
        let spread = CheckTimes::of(&times);
        assert!((spread.p50_us - 3.0).abs() < 0.01 && (spread.worst_us - 2000.0).abs() < 2.0);
        let above = |us| spread.above.iter().find(|above| above.us == us).unwrap().checks;
        assert_eq!((above(2), above(5), above(1000)), (3, 1, 1));
    }

    #[test]
    fn every_key_is_in_the_table_whatever_the_number_of_threads() {
        for threads in [1, 3] {
            let options = GrowthOptions { from: 100, to: 1000, threads, pin: None };
            let growth = run(&options).unwrap();
            assert_eq!(growth.entries, 1000);
            assert!(growth.table_bytes_after > growth.table_bytes_before);
        }
    }

    #[test]
    fn a_growth_that_does_not_grow_is_refused() {
        let options = GrowthOptions { from: 10, to: 10, threads: 1, pin: None };
        assert!(run(&options).unwrap_err().to_string().contains("`--from 10`"));
    }
}
