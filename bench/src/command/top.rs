//! `rlbench top`: what the heavy hitters of `rlnode top` cost a check, in one process.

use std::hint::black_box;

use bench::clock;
use bench::error::BenchError;
use clap::Args;
use limiter::{Limit, Limiter, Plan, Quota, Rate, Request, StoreConfig, Unmatched};
use serde::Serialize;

use crate::procfs::Machine;
use crate::report::{Page, Report, Table, median};

const KEYS: usize = 10_000;
const MINUTE_NS: u64 = 60_000_000_000;
/// Each case has this many minutes of the limiters' clock.
const MINUTES: u64 = 5;

/// Options of `rlbench top`.
#[derive(Clone, Debug, Args)]
pub(crate) struct TopOptions {
    /// Checks per second on the limiter's clock; each number is one case: 1000 to 1000000
    #[arg(long, value_delimiter = ',', default_value = "1000,10000,100000,1000000",
          value_name = "N,...", value_parser = clap::value_parser!(u64).range(1_000..=1_000_000))]
    rate: Vec<u64>,
}

/// The report of `rlbench top`.
#[derive(Debug, Serialize)]
pub(crate) struct TopReport {
    machine: Machine,
    cases: Vec<TopCase>,
}

#[derive(Debug, Serialize)]
struct TopCase {
    rate: u64,
    outcome: &'static str,
    off_ns: f64,
    on_ns: f64,
}

/// Runs the benchmark.
///
/// # Errors
/// Fails if the limiter refuses the limit.
pub(crate) fn run(options: &TopOptions) -> Result<TopReport, BenchError> {
    let keys: Vec<_> = (0..KEYS).map(|key| format!("customer-key-{key:07}")).collect();
    let requests: Vec<_> = keys.iter().map(|key| Request::check(b"", key.as_bytes())).collect();
    let mut cases = Vec::new();
    for (outcome, burst) in [("admitted", 1_000_000), ("denied", 1)] {
        for &rate in &options.rate {
            let limiters = [start(burst)?, start(burst)?];
            limiters[1].enable_top(0);
            let rounds = usize::try_from(rate * 60).expect("the rate is bounded") / KEYS;
            let minutes: Vec<_> = (0..MINUTES)
                .map(|it| minute(&limiters, &requests, it * MINUTE_NS, rounds))
                .collect();
            let of = |side: usize| median(minutes.iter().map(|it| it[side])).unwrap_or_default();
            cases.push(TopCase { rate, outcome, off_ns: of(0), on_ns: of(1) });
        }
    }
    Ok(TopReport { machine: Machine::this(), cases })
}

fn start(burst: u64) -> Result<Limiter, BenchError> {
    let rate = Rate { count: burst, period_ns: 1_440 * MINUTE_NS };
    let limits = vec![Limit::new("api", Quota::TokenBucket { rate, burst })];
    let plan = Plan::compile(limits, Unmatched::Allow)
        .map_err(|error| BenchError::because("the limit is invalid", error))?;
    Ok(Limiter::new(plan, StoreConfig::new(256 << 20, [7; 16])))
}

/// Returns each limiter's CPU time per check in one minute. They take turns at going first.
fn minute(
    limiters: &[Limiter; 2],
    requests: &[Request<'_>],
    now_ns: u64,
    rounds: usize,
) -> [f64; 2] {
    let mut spent_ns = [0; 2];
    limiters.iter().for_each(|limiter| limiter.sweep(now_ns, 0));
    for round in 0..rounds {
        for side in [round % 2, 1 - round % 2] {
            let started_ns = clock::thread_cpu_ns();
            for request in requests {
                black_box(&limiters[side].decide(now_ns, request));
            }
            spent_ns[side] += clock::thread_cpu_ns() - started_ns;
        }
    }
    spent_ns.map(|ns| ns as f64 / (rounds * requests.len()) as f64)
}

impl Report for TopReport {
    fn page(&self) -> Page {
        let table = Table::of(&self.cases)
            .label("checks", |it| it.outcome)
            .column("per second", |it| it.rate)
            .column("without `top`, ns", |it| it.off_ns)
            .column("with it, ns", |it| it.on_ns)
            .column("ratio", |it| it.on_ns / it.off_ns)
            .column("added, % of a core", |it| (it.on_ns - it.off_ns) * it.rate as f64 / 1e7);
        Page::new(format!("the limiter on {}", self.machine)).table(table)
    }

    fn holds(&self) -> bool {
        true
    }
}
