//! `rlbench customers`: what a table of customers costs the limiter, in one process.
//!
//! It loads and reloads a real file as a node does, but without the wait for a quiet file.

pub(crate) mod settings;

use std::fmt::Write;
use std::hint::black_box;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use bench::clock::{self, NS_PER_MS};
use bench::convert::to_ns;
use bench::error::BenchError;
use bench::process::Folder;
use clap::Args;
use config::HostContext;
use limiter::internals::{BATCH_MAX, CUSTOMERS_MAX};
use limiter::{Limiter, Plan, Request, StoreConfig};
use rng::{Rng, mix};
use serde::Serialize;

use crate::procfs::{self, Machine};
use crate::report::{Page, Report, Table, median};

const KEY_BYTES: usize = 20;
const CHECKS_PER_ROUND: usize = 1 << 19;
/// A small table gets shorter rounds.
const ROUND_CHECKS_PER_KEY_MAX: usize = 8;
const ROUNDS: usize = 15;
/// The allocator has returned freed memory after this time.
const SETTLE: Duration = Duration::from_secs(3);
/// No bucket runs empty or fills up during a run.
const LIMIT: &str = "[[limit]]\nname = 'api'\nrate = '100/d'\nburst = 10000\n";
const TABLE: &str = "customers = 'customers.csv'\n\
                     plan = [{ name = 'p0', rate = '200/d', burst = 20000 }, \
                     { name = 'p1', rate = '300/d', burst = 30000 }, \
                     { name = 'p2', rate = '500/d', burst = 50000 }]\n";

/// Options of `rlbench customers`.
#[derive(Clone, Debug, Args)]
pub(crate) struct CustomersOptions {
    /// Customers in the table; each number is one case: up to 2000000
    #[arg(long, value_delimiter = ',', default_value = "100000,1000000", value_name = "N,...",
          value_parser = clap::value_parser!(u64).range(1..=CUSTOMERS_MAX as u64))]
    rows: Vec<u64>,
    /// Instead, compare limits with and without a lockout, and tables with and without billing days
    #[arg(long)]
    pub(crate) settings: bool,
}

/// The report of `rlbench customers`.
#[derive(Debug, Serialize)]
pub(crate) struct CustomersReport {
    machine: Machine,
    cases: Vec<CustomersCase>,
    /// The time to refuse a file with one row too many.
    refusal_ms: f64,
}

#[derive(Debug, Serialize)]
struct CustomersCase {
    rows: u64,
    load_ms: f64,
    /// The growth of resident memory, without the keys.
    bytes_per_row: f64,
    single: CheckCost,
    batched: CheckCost,
    reloads: Vec<ReloadCost>,
}

#[derive(Debug, Serialize)]
struct CheckCost {
    plain_ns: f64,
    customer_ns: f64,
    /// The median of the ratios within rounds.
    ratio: f64,
}

#[derive(Debug, Serialize)]
struct ReloadCost {
    changed_percent: u64,
    reload_ms: f64,
    longest_check_ms: f64,
    /// The same for as long a time without a reload.
    longest_idle_check_ms: f64,
}

/// Runs the benchmark.
///
/// # Errors
/// Fails if the files cannot be written or read.
pub(crate) fn run(options: &CustomersOptions) -> Result<CustomersReport, BenchError> {
    let cases = options.rows.iter().map(|rows| measure(*rows)).collect::<Result<_, _>>()?;
    let folder = Folder::new()?;
    let file = write_table(&folder, CUSTOMERS_MAX as u64 + 1, |_| 0)?;
    let started_ns = clock::now_ns();
    if load(&file).is_ok() {
        return Err(BenchError::new("a table with too many rows was accepted"));
    }
    Ok(CustomersReport { machine: Machine::this(), cases, refusal_ms: ms_since(started_ns) })
}

fn measure(rows: u64) -> Result<CustomersCase, BenchError> {
    let folder = Folder::new()?;
    let keys: Vec<u8> = (0..rows).flat_map(|row| key_of(row).into_bytes()).collect();
    let keys = keys.as_chunks::<KEY_BYTES>().0;
    let start = |file: &Path| {
        Ok::<_, BenchError>(Limiter::new(load(file)?, StoreConfig::new(256 << 20, [7; 16])))
    };
    let plain = start(&folder.write("plain.toml", LIMIT)?)?;
    let file = write_table(&folder, rows, |row| row)?;

    let (before, started_ns) = (settled_bytes()?, clock::now_ns());
    let limiter = start(&file)?;
    let load_ms = ms_since(started_ns);
    let bytes_per_row =
        settled_bytes()?.saturating_sub(before) as f64 / rows as f64 - KEY_BYTES as f64;

    for limiter in [&plain, &limiter] {
        check_each(limiter, keys, 1);
    }
    let [single, batched] = [1, BATCH_MAX].map(|batch| compare([&plain, &limiter], keys, batch));
    let mut reloads = Vec::new();
    // The first step moves one row in a hundred to the next plan, and the second step all.
    for (step, changed_percent) in [(0, 1), (1, 100)] {
        write_table(&folder, rows, |row| row + u64::from(row % 100 == 0) + step)?;
        let (reload_ms, longest_check_ms) = while_checking(&limiter, keys, || {
            let replaced = limiter.replace(clock::now_ns(), load(&file)?);
            replaced.map(drop).map_err(|error| BenchError::because("the reload failed", error))
        })?;
        let until_ns = clock::now_ns() + to_ns(Duration::from_secs_f64(reload_ms / 1e3));
        let (_, longest_idle_check_ms) = while_checking(&limiter, keys, || {
            clock::wait_until(until_ns);
            Ok(())
        })?;
        reloads.push(ReloadCost {
            changed_percent,
            reload_ms,
            longest_check_ms,
            longest_idle_check_ms,
        });
    }
    Ok(CustomersCase { rows, load_ms, bytes_per_row, single, batched, reloads })
}

/// The keys are in no order, which is the worst case for a load.
fn key_of(row: u64) -> String {
    format!("cus_{:016x}", mix(row))
}

/// Writes the table and the configuration, and returns the path of the latter.
fn write_table(
    folder: &Folder,
    rows: u64,
    plan: impl Fn(u64) -> u64,
) -> Result<PathBuf, BenchError> {
    let mut text = String::from("key,plan\n");
    for row in 0..rows {
        let _ = writeln!(text, "{},p{}", key_of(row), plan(row) % 3);
    }
    folder.write("customers.csv", &text)?;
    folder.write("cluster.toml", &format!("{LIMIT}{TABLE}"))
}

fn load(file: &Path) -> Result<Plan, BenchError> {
    let host = HostContext { name: "bench".into(), environment: Default::default() };
    config::load(file, &host)
        .map(|it| it.plan)
        .map_err(|errors| BenchError::new(errors.to_string()))
}

fn settled_bytes() -> Result<u64, BenchError> {
    clock::wait_until(clock::now_ns() + to_ns(SETTLE));
    procfs::rss_bytes(rustix::process::getpid())
}

/// Checks random keys on the plain limiter and on the other one, in turns.
fn compare(limiters: [&Limiter; 2], keys: &[[u8; KEY_BYTES]], batch: usize) -> CheckCost {
    let mut rng = Rng::new(1);
    let checks = CHECKS_PER_ROUND.min(ROUND_CHECKS_PER_KEY_MAX * keys.len());
    let round = |_| {
        // A copy in sequence keeps the cache misses of the keys themselves out of the time.
        let chosen: Vec<_> = (0..checks).map(|_| keys[rng.index(keys.len())]).collect();
        limiters.map(|limiter| {
            let started_ns = clock::thread_cpu_ns();
            check_each(limiter, &chosen, batch);
            (clock::thread_cpu_ns() - started_ns) as f64 / checks as f64
        })
    };
    let rounds: Vec<_> = (0..ROUNDS).map(round).collect();
    let of =
        |value: fn(&[f64; 2]) -> f64| median(rounds.iter().map(value)).expect("there are rounds");
    CheckCost {
        plain_ns: of(|it| it[0]),
        customer_ns: of(|it| it[1]),
        ratio: of(|it| it[1] / it[0]),
    }
}

fn check_each(limiter: &Limiter, keys: &[[u8; KEY_BYTES]], batch: usize) {
    let now_ns = clock::now_ns();
    if batch == 1 {
        for key in keys {
            black_box(&limiter.decide(now_ns, &Request::check(b"", key)));
        }
        return;
    }
    let mut requests = vec![Request::check(b"", b""); batch];
    for keys in keys.chunks(batch) {
        requests.iter_mut().zip(keys).for_each(|(request, key)| request.key = key);
        limiter.decide_batch(now_ns, &requests[..keys.len()], |decision| drop(black_box(decision)));
    }
}

/// Runs `work` while another thread checks without a pause. Returns the time of `work` and that of
/// the longest check, in milliseconds.
fn while_checking(
    limiter: &Limiter,
    keys: &[[u8; KEY_BYTES]],
    work: impl FnOnce() -> Result<(), BenchError>,
) -> Result<(f64, f64), BenchError> {
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let checks = scope.spawn(|| {
            let (mut rng, mut now_ns, mut longest_ns) = (Rng::new(2), clock::now_ns(), 0);
            while !is_done.load(Ordering::Relaxed) {
                black_box(
                    &limiter.decide(now_ns, &Request::check(b"", &keys[rng.index(keys.len())])),
                );
                let before_ns = std::mem::replace(&mut now_ns, clock::now_ns());
                longest_ns = longest_ns.max(now_ns - before_ns);
            }
            longest_ns as f64 / NS_PER_MS as f64
        });
        let started_ns = clock::now_ns();
        let result = work().map(|()| ms_since(started_ns));
        is_done.store(true, Ordering::Relaxed);
        Ok((result?, checks.join().expect("a check does not panic")))
    })
}

fn ms_since(started_ns: u64) -> f64 {
    (clock::now_ns() - started_ns) as f64 / NS_PER_MS as f64
}

impl Report for CustomersReport {
    fn page(&self) -> Page {
        let loads = Table::of(&self.cases)
            .column("customers", |it| it.rows)
            .column("load ms", |it| it.load_ms)
            .column("bytes per row, without the key", |it| it.bytes_per_row);
        let checks = self
            .cases
            .iter()
            .flat_map(|it| [(it.rows, "single", &it.single), (it.rows, "in batches", &it.batched)]);
        let checks = Table::of(checks)
            .column("customers", |it| it.0)
            .label("checks", |it| it.1)
            .column("without a table, ns", |it| it.2.plain_ns)
            .column("with it, ns", |it| it.2.customer_ns)
            .column("ratio", |it| it.2.ratio);
        let reloads =
            self.cases.iter().flat_map(|case| case.reloads.iter().map(|it| (case.rows, it)));
        let reloads = Table::of(reloads)
            .column("customers", |it| it.0)
            .column("that change plan, %", |it| it.1.changed_percent)
            .column("reload ms", |it| it.1.reload_ms)
            .column("longest check, ms", |it| it.1.longest_check_ms)
            .column("without a reload, ms", |it| it.1.longest_idle_check_ms);
        let refusal = Table::of([self.refusal_ms])
            .column("rows of a refused file", |_| CUSTOMERS_MAX as u64 + 1)
            .column("ms", |ms| *ms);
        Page::new(format!("the limiter on {}", self.machine))
            .table(loads)
            .table(checks)
            .table(reloads)
            .table(refusal)
    }

    fn holds(&self) -> bool {
        true
    }
}
