//! `rlbench flood`: sends a node more new keys than fit into its memory. It verifies that memory
//! stays bounded, a drained key stays denied, every check is answered, and the node releases the
//! memory afterwards.

use std::panic;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, ScopedJoinHandle};
use std::time::Duration;

use clap::Args;
use load_test::clock::{self, NS_PER_S};
use load_test::convert::to_usize;
use load_test::error::BenchError;
use load_test::keys::{Keys, key_text};
use load_test::local::StatusExcerpt;
use load_test::pin::Pins;
use serde::Serialize;

use crate::procfs::Machine;
use crate::report::table::decimals;
use crate::report::{Page, Report, Table};
use crate::server::{LoadLimit, LoadListener, NodeConfig, Server};
use crate::traffic::{LoadTally, Shape, SteadyClient, Until};

/// The most keys of a flood.
const KEYS_MAX: u64 = 100_000_000;
/// Checks in each frame of the flood.
const BATCH: u64 = 64;
/// Frames of the flood in flight.
const WINDOW: usize = 8;
/// The capacity of each bucket of the flood.
const BURST: u64 = 10;
/// The number of the drained key, outside the range of any flood.
const DRAINED: u64 = u64::MAX;
/// The capacity of the drained key's bucket, which gains one unit per day.
const DRAINED_BURST: u64 = 5;
/// Checks of the drained key per second, in an open loop.
const PROBES_PER_S: u64 = 1000;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Memory that a node may use beyond its tables and its initial size: connection buffers, including
/// freed ones that the allocator keeps.
const BUFFERS_BYTES: u64 = 8 << 20;
/// The tables count as empty at the peak number of entries divided by this, plus the drained key.
const REMAINING_OF: u64 = 1000;
const BYTES_PER_MIB: u64 = 1 << 20;
const NS_PER_US: f64 = 1e3;

/// Options of `rlbench flood`.
#[derive(Clone, Debug, Args)]
pub(crate) struct FloodOptions {
    /// Distinct keys of the flood: up to 100000000
    #[arg(long, default_value_t = 20_000_000, value_name = "N",
          value_parser = clap::value_parser!(u64).range(1..=KEYS_MAX))]
    pub(crate) keys: u64,
    /// Memory that the node may use for its tables, in MiB
    #[arg(long, default_value_t = 256, value_name = "MIB",
          value_parser = clap::value_parser!(u64).range(1..=1 << 20))]
    pub(crate) memory_mib: u64,
    /// Seconds until a bucket of the flood is idle: 12 to 600. A node sweeps its tables every ten
    /// seconds, so entries are gone within twice this time
    #[arg(long, default_value_t = 15, value_name = "SECONDS",
          value_parser = clap::value_parser!(u64).range(12..=600))]
    pub(crate) rest_s: u64,
    /// CPUs of the node and of this program, such as `0:1` [default: anywhere]
    #[arg(long, value_name = "SERVER:CLIENT")]
    pub(crate) pin: Option<Pins>,
    /// Path of rlnode [default: next to this program]
    #[arg(long, value_name = "PATH")]
    pub(crate) rlnode: Option<PathBuf>,
}

/// The report of `rlbench flood`.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct FloodReport {
    machine: Machine,
    version: String,
    keys: u64,
    memory_mib: u64,
    rest_s: u64,
    /// Checks of the flood per second.
    checks_per_s: f64,
    allowed: u64,
    denied: u64,
    /// The capacity of the tables.
    entries_max: u64,
    /// Checks that found the tables full.
    full: u64,
    evicted: u64,
    claims: Vec<FloodClaim>,
}

/// A guarantee of the node, and whether it held.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct FloodClaim {
    what: &'static str,
    measured: String,
    holds: bool,
}

/// The node's latest and peak memory use.
#[derive(Clone, Copy, Debug, Default)]
struct MemoryWatch {
    rss_bytes: u64,
    rss_peak_bytes: u64,
    entries: u64,
    entries_peak: u64,
}

/// The measurements that decide the claims.
struct Evidence {
    memory_bytes: u64,
    rest_s: u64,
    rss_start_bytes: u64,
    watch: MemoryWatch,
    /// Time from the end of the flood until the entries were gone. `None` means that they outlasted
    /// the deadline.
    entries_back_after_ns: Option<u64>,
    flood: LoadTally,
    probes: LoadTally,
}

/// Runs the benchmark.
///
/// # Errors
/// Fails if the node does not start, exits, or does not report its status.
pub(crate) fn run(options: &FloodOptions) -> Result<FloodReport, BenchError> {
    let server = start(options)?;
    if let Some(pins) = &options.pin {
        pins.client.pin_this_thread()?;
    }
    drain(&server)?;
    let rss_start_bytes = rss_bytes(&server)?;
    let stop = AtomicBool::new(false);
    let (probes, flooded) = thread::scope(|scope| {
        let probing = scope.spawn(|| probe(&server, &stop));
        let flooded = flood_and_wait(&server, options);
        stop.store(true, Ordering::Relaxed);
        (join(probing), flooded)
    });
    let Flooded { tally, watch, entries_back_after_ns, status } = flooded?;
    server.stop()?;
    let checks_per_s = tally.decided() as f64 * NS_PER_S as f64 / tally.elapsed_ns.max(1) as f64;
    let (allowed, denied) = (tally.allowed, tally.denied);
    let evidence = Evidence {
        memory_bytes: options.memory_mib * BYTES_PER_MIB,
        rest_s: options.rest_s,
        rss_start_bytes,
        watch,
        entries_back_after_ns,
        flood: tally,
        probes: probes?,
    };
    Ok(FloodReport {
        machine: Machine::this(),
        version: status.version,
        keys: options.keys,
        memory_mib: options.memory_mib,
        rest_s: options.rest_s,
        checks_per_s,
        allowed,
        denied,
        entries_max: status.entries_max,
        full: status.full,
        evicted: status.evicted,
        claims: evidence.claims(),
    })
}

fn start(options: &FloodOptions) -> Result<Server, BenchError> {
    let drained = key_text(DRAINED);
    let drained = String::from_utf8_lossy(&drained);
    let overrides = format!(
        "\n[[limit.override]]\nname = 'drained'\nkeys = ['{drained}']\nrate = '1/1d'\n\
         burst = {DRAINED_BURST}\n"
    );
    Server::start_node(&NodeConfig {
        program: options.rlnode.as_deref(),
        cpus: options.pin.as_ref().map(|pins| &pins.server),
        memory_mib: options.memory_mib,
        optional: &[],
        tables: LoadLimit { period_ms: options.rest_s * 1000, burst: BURST }.to_toml() + &overrides,
    })
}

fn client(
    server: &Server,
    listener: LoadListener,
    shape: Shape,
    keys: Keys,
) -> Result<SteadyClient, BenchError> {
    let target = server.target(listener).expect("a started node has every listener");
    SteadyClient::open(&target, shape, keys)
}

/// Uses up all units of the key [`DRAINED`].
fn drain(server: &Server) -> Result<(), BenchError> {
    let shape = Shape { connections: 1, window: 1, checks: 1, checks_per_s: None };
    let mut client = client(server, LoadListener::Unix, shape, Keys::sequence(DRAINED, 1))?;
    let tally = client.run(Until::Sent(DRAINED_BURST + 1))?;
    if (tally.allowed, tally.denied) == (DRAINED_BURST, 1) {
        return Ok(());
    }
    Err(BenchError::new(format!(
        "a key with {DRAINED_BURST} units was allowed {} and denied {} of {} checks",
        tally.allowed,
        tally.denied,
        DRAINED_BURST + 1
    )))
}

/// Checks the drained key at a constant rate until `stop` is set.
fn probe(server: &Server, stop: &AtomicBool) -> Result<LoadTally, BenchError> {
    let shape =
        Shape { connections: 1, window: WINDOW, checks: 1, checks_per_s: Some(PROBES_PER_S) };
    client(server, LoadListener::Udp, shape, Keys::sequence(DRAINED, 1))?.run(Until::Stopped(stop))
}

/// Measurements of the flood and of the recovery.
struct Flooded {
    tally: LoadTally,
    watch: MemoryWatch,
    entries_back_after_ns: Option<u64>,
    /// The node's status at the end of the flood.
    status: StatusExcerpt,
}

/// Floods the node, then watches it until it has recovered or the deadline has passed.
fn flood_and_wait(server: &Server, options: &FloodOptions) -> Result<Flooded, BenchError> {
    let checks = BATCH.min(options.keys);
    let shape =
        Shape { connections: 1, window: WINDOW, checks: to_usize(checks), checks_per_s: None };
    let mut flooder = client(server, LoadListener::Unix, shape, Keys::sequence(0, options.keys))?;
    let mut watch = MemoryWatch::default();
    let tally = thread::scope(|scope| {
        let flooding = scope.spawn(|| flooder.run(Until::Sent(options.keys.div_ceil(checks))));
        let mut watched = Ok(());
        while watched.is_ok() && !flooding.is_finished() {
            watched = watch.sample(server).and_then(|()| server.watch_for(POLL_INTERVAL));
        }
        watched.and_then(|()| join(flooding))
    })?;
    let ended_ns = clock::now_ns();
    let status = server.status()?;
    watch.sample(server)?;
    let time_ns = 2 * options.rest_s * NS_PER_S;
    let mut entries_back_after_ns = None;
    loop {
        let after_ns = clock::now_ns() - ended_ns;
        if after_ns > time_ns {
            break;
        }
        if watch.entries_are_back() {
            entries_back_after_ns.get_or_insert(after_ns);
            if watch.memory_is_back() {
                break;
            }
        }
        server.watch_for(POLL_INTERVAL)?;
        watch.sample(server)?;
    }
    Ok(Flooded { tally, watch, entries_back_after_ns, status })
}

fn join<T>(running: ScopedJoinHandle<'_, T>) -> T {
    running.join().unwrap_or_else(|panic| panic::resume_unwind(panic))
}

fn rss_bytes(server: &Server) -> Result<u64, BenchError> {
    Ok(server.rss_bytes()?.expect("a started node has a process id"))
}

impl MemoryWatch {
    fn sample(&mut self, server: &Server) -> Result<(), BenchError> {
        self.record(rss_bytes(server)?, server.status()?.entries);
        Ok(())
    }

    fn record(&mut self, rss_bytes: u64, entries: u64) {
        self.rss_bytes = rss_bytes;
        self.rss_peak_bytes = self.rss_peak_bytes.max(rss_bytes);
        self.entries = entries;
        self.entries_peak = self.entries_peak.max(entries);
    }

    fn entries_are_back(&self) -> bool {
        self.entries <= 1 + self.entries_peak / REMAINING_OF
    }

    fn memory_is_back(&self) -> bool {
        self.rss_bytes <= self.rss_peak_bytes / 2
    }
}

impl Evidence {
    fn claims(&self) -> Vec<FloodClaim> {
        let Self { watch, flood, probes, .. } = self;
        let mib = |bytes: u64| decimals(bytes as f64 / BYTES_PER_MIB as f64);
        let seconds = |ns: u64| decimals(ns as f64 / NS_PER_S as f64);
        let us = |quantile| decimals(probes.latency.at(quantile) as f64 / NS_PER_US);
        let rss_bound = self.memory_bytes + self.rss_start_bytes + BUFFERS_BYTES;
        let unanswered = flood.lost + flood.failed + probes.lost + probes.failed;
        vec![
            FloodClaim {
                what: "memory stays within the cap plus the fixed overhead",
                measured: format!(
                    "at most {} of {} MiB: cap {}, at the start {}, buffers {}",
                    mib(watch.rss_peak_bytes),
                    mib(rss_bound),
                    mib(self.memory_bytes),
                    mib(self.rss_start_bytes),
                    mib(BUFFERS_BYTES)
                ),
                holds: watch.rss_peak_bytes <= rss_bound,
            },
            FloodClaim {
                what: "a drained key stays denied, during the flood and after",
                measured: format!("{} of {} checks admitted", probes.allowed, probes.answered),
                holds: probes.allowed == 0 && probes.denied > 0,
            },
            FloodClaim {
                what: "the node answers every check",
                measured: format!(
                    "{unanswered} unanswered; probes: p50 {} us, p99 {} us, longest {} us",
                    us(0.5),
                    us(0.99),
                    us(1.0)
                ),
                holds: unanswered == 0 && probes.answered > 0,
            },
            FloodClaim {
                what: "entries go within twice the time that a bucket needs to become idle",
                measured: format!(
                    "from {} to {}, after {} of {} s",
                    watch.entries_peak,
                    watch.entries,
                    self.entries_back_after_ns.map_or_else(|| "more".into(), seconds),
                    2 * self.rest_s
                ),
                holds: self.entries_back_after_ns.is_some(),
            },
            FloodClaim {
                what: "memory falls by at least half",
                measured: format!(
                    "from {} to {} MiB",
                    mib(watch.rss_peak_bytes),
                    mib(watch.rss_bytes)
                ),
                holds: watch.memory_is_back(),
            },
        ]
    }
}

impl Report for FloodReport {
    fn page(&self) -> Page {
        let Self { version, machine, keys, rest_s, memory_mib, entries_max, .. } = self;
        let Self { allowed, denied, full, evicted, .. } = self;
        let claims = Table::of(&self.claims)
            .label(&format!("a flood of {} new keys/s", decimals(self.checks_per_s)), |it| it.what)
            .label("holds", |it| it.holds)
            .label("measured", |it| it.measured.clone());
        let method = format!(
            "rlnode {version} on {machine}\n{keys} new keys, each idle after {rest_s} s, into \
             {memory_mib} MiB ({entries_max} entries): {allowed} allowed, {denied} denied; {full} \
             found the tables full, {evicted} entries evicted"
        );
        Page::new(method).table(claims)
    }

    /// Whether every claim holds.
    fn holds(&self) -> bool {
        self.claims.iter().all(|claim| claim.holds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = BYTES_PER_MIB;

    /// Measurements that satisfy every claim.
    fn evidence() -> Evidence {
        let mut watch = MemoryWatch::default();
        watch.record(200 * MIB, 1_000_000);
        watch.record(20 * MIB, 1);
        Evidence {
            memory_bytes: 256 * MIB,
            rest_s: 15,
            rss_start_bytes: 10 * MIB,
            watch,
            entries_back_after_ns: Some(20 * NS_PER_S),
            flood: LoadTally { allowed: 10, ..LoadTally::new() },
            probes: LoadTally { answered: 5, denied: 5, ..LoadTally::new() },
        }
    }

    fn broken(evidence: &Evidence) -> Vec<&'static str> {
        evidence.claims().iter().filter(|claim| !claim.holds).map(|claim| claim.what).collect()
    }

    #[test]
    fn every_claim_holds_when_all_went_as_promised() {
        assert_eq!(broken(&evidence()), Vec::<&str>::new());
    }

    #[test]
    fn each_claim_can_fail() {
        let mut over = evidence();
        over.watch.record(300 * MIB, 1);
        over.watch.record(20 * MIB, 1);
        assert_eq!(broken(&over), ["memory stays within the cap plus the fixed overhead"]);

        let mut forgotten = evidence();
        forgotten.probes.allowed = 1;
        assert_eq!(broken(&forgotten).len(), 1);

        let mut silent = evidence();
        silent.probes.lost = 1;
        assert_eq!(broken(&silent), ["the node answers every check"]);

        let mut kept = evidence();
        kept.entries_back_after_ns = None;
        assert!(broken(&kept)[0].starts_with("entries go"));

        let mut held = evidence();
        held.watch.record(101 * MIB, 1);
        assert_eq!(broken(&held), ["memory falls by at least half"]);
    }

    #[test]
    fn claims_fail_without_probes() {
        let mut unasked = evidence();
        unasked.probes = LoadTally::new();
        assert_eq!(broken(&unasked).len(), 2);
    }
}
