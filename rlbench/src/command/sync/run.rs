//! One run: the cluster forms, the peers record the member and play that back, and the member must
//! show that it has applied everything.

use std::panic::resume_unwind;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use load_test::clock::{self, NS_PER_MS, NS_PER_S};
use load_test::convert::{to_ns, to_usize};
use load_test::error::BenchError;
use load_test::generator::ServerAddress;
use load_test::histogram::TimeHistogram;
use load_test::keys::Keys;
use load_test::process::Process;
use member::DEFAULT_FAILURE_TIMEOUT;
use rustix::process::getpid;

use super::host::{HostFiles, KEY_CHECKS_PER_MINUTE, RealHost};
use super::links::{PEERS_THREAD, PeerLinks};
use super::options::SyncOptions;
use super::peers::PeerCounts;
use super::report::{FleetLoad, MemberFigures, SizingFault, SizingRun};
use super::script::{BucketTable, RECORDING_NS, Script, usage};
use crate::procfs::{self, Machine, MachineTime};
use crate::traffic::{LoadTally, LoadTarget, Shape, SteadyClient, Until};

/// The name of the member's replication thread.
const SYNC_THREAD: &str = "rlnode-sync";
/// Deltas carry levels once the membership has been stable for two seconds.
const SETTLING: Duration = Duration::from_millis(2200);
/// The weight of the samples follows an average of the load.
const WEIGHT_SETTLING: Duration = Duration::from_secs(6);
/// The member's log of received usage is full after one and a half seconds.
pub(super) const WARM_UP: Duration = Duration::from_secs(2);
/// How long the member may take for the last batches, and to show them in its metrics.
const DRAIN_NS_MAX: u64 = 3 * NS_PER_S;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The member must acknowledge this percentage of the deltas, and answer as many of its own checks.
const KEPT_UP_PERCENT: u64 = 97;
/// A batch that has waited this long for its acknowledgement is in a queue.
const QUEUE_NS_MIN: u64 = 50 * NS_PER_MS;
/// A member whose own round is later than this holds usage back, or lets it expire. That saves work
/// which a fleet within its ceiling must do.
const ROUND_BEHIND_MS_MAX: u64 = 200;
/// Peers that are later than this send their batches in bursts, which no real fleet does.
const PEERS_LATE_NS_MAX: u64 = 250 * NS_PER_MS;
/// Other programs that use this percentage of a CPU may be why the member falls behind.
const OTHERS_CPU_PERCENT_MAX: u64 = 30;
/// The frames of checks in flight. They cover a short stall of the member.
const WINDOW: usize = 64;
/// The usage of a witness key, which stays visible for half a minute.
const WITNESS_UNITS: i64 = 50;

/// Measures a new member, which runs `program`.
///
/// # Errors
/// Fails if the member does not start, or cannot be observed.
pub(super) fn measure(
    load: FleetLoad,
    program: &Path,
    options: &SyncOptions,
) -> Result<SizingRun, BenchError> {
    // Real hosts would deny checks then, and send other deltas than a script can.
    if load.hosts * load.checks_per_s * 60 > load.keys * KEY_CHECKS_PER_MINUTE {
        return Ok(SizingRun::Fault(SizingFault::TooFewKeys));
    }
    let files = HostFiles::new(program)?;
    let links = PeerLinks::start(to_usize(load.hosts - 1), &files.credentials)?;
    let cpus = options.pin.as_ref().map(|pins| &pins.server);
    let host = files.start(&links.addresses, to_usize(load.limits), cpus)?;
    if let Some(capacity) = options.capacity {
        links.lock().peers.ask_for_sampling(capacity);
    }
    let stage = Stage { load, host: &host, links: &links };
    host.process.wait_until(|| stage.is_whole())?;

    let (window, tally) = while_checking(load, &host, options, || stage.play(options))?;
    let window = window?;
    // An overloaded member may fail its client too, but the overload is the finding.
    if let Some(fault) = window.fault() {
        let is_excused = fault == SizingFault::Behind && window.is_disturbed(Machine::this().cpus);
        return Ok(SizingRun::Fault(if is_excused { SizingFault::MachineBusy } else { fault }));
    }
    let tally = tally?;
    Ok(match stage.verify(&tally)? {
        Some(fault) => SizingRun::Fault(fault),
        None => SizingRun::Figures(window.figures(&tally)),
    })
}

/// Measures the percentage of a CPU that a standalone node needs for the checks of one host. Returns
/// `None` if it does not keep up with them.
///
/// # Errors
/// Fails if the node does not start, or cannot be observed.
pub(super) fn measure_standalone(
    load: FleetLoad,
    program: &Path,
    options: &SyncOptions,
) -> Result<Option<f64>, BenchError> {
    let cpus = options.pin.as_ref().map(|pins| &pins.server);
    let host = HostFiles::new(program)?.start(&[], to_usize(load.limits), cpus)?;
    host.process.wait_until(|| host.status().is_ok())?;
    let observe = || -> Result<f64, BenchError> {
        pause(&host.process, WARM_UP)?;
        let start_ns = clock::now_ns();
        let cpu_ns = procfs::cpu_ns(host.process.pid())?;
        pause(&host.process, options.duration)?;
        let used_ns = procfs::cpu_ns(host.process.pid())?.saturating_sub(cpu_ns);
        Ok(100.0 * used_ns as f64 / (clock::now_ns() - start_ns) as f64)
    };
    let (percent, tally) = while_checking(load, &host, options, observe)?;
    Ok(has_kept_up(load, &tally?).then_some(percent?))
}

/// Sends `host` its own checks for as long as `observe` runs.
fn while_checking<T>(
    load: FleetLoad,
    host: &RealHost,
    options: &SyncOptions,
    observe: impl FnOnce() -> T,
) -> Result<(T, Result<LoadTally, BenchError>), BenchError> {
    let shape = Shape {
        connections: 1,
        window: WINDOW,
        checks: to_usize(options.batch),
        checks_per_s: Some(load.checks_per_s),
    };
    // Checks over UDP would count as packets of the replication.
    let target = LoadTarget::frames(ServerAddress::Unix(host.socket()));
    let keys = Keys::uniform(load.keys, 1).with_addresses(true);
    let mut client = SteadyClient::open(&target, shape, keys)?;
    let stop = AtomicBool::new(false);
    Ok(thread::scope(|scope| {
        let checking = scope.spawn(|| client.run(Until::Stopped(&stop)));
        let observed = observe();
        stop.store(true, Ordering::Relaxed);
        (observed, checking.join().unwrap_or_else(|panic| resume_unwind(panic)))
    }))
}

fn has_kept_up(load: FleetLoad, tally: &LoadTally) -> bool {
    let due = load.checks_per_s * (tally.elapsed_ns / NS_PER_MS) / 1000;
    tally.decided() * 100 >= due * KEPT_UP_PERCENT
}

struct Stage<'s> {
    load: FleetLoad,
    host: &'s RealHost,
    links: &'s PeerLinks,
}

impl Stage<'_> {
    /// Whether the member counts and reaches all hosts.
    fn is_whole(&self) -> bool {
        let cluster = self.host.status().ok().and_then(|status| status.cluster);
        let hosts = to_usize(self.load.hosts);
        cluster.is_some_and(|it| it.members == hosts && it.reached == hosts)
    }

    /// Records the member, lets the peers play, and observes the member.
    fn play(&self, options: &SyncOptions) -> Result<Window, BenchError> {
        let settling = options.capacity.map_or(SETTLING, |_| WEIGHT_SETTLING);
        let settled_ns = clock::now_ns() + to_ns(settling);
        let table = self.host.buckets(self.load.keys);
        self.pause(Duration::from_nanos(settled_ns.saturating_sub(clock::now_ns())))?;
        let script = self.record(table)?;
        self.links.lock().peers.play(clock::now_ns(), script);
        self.pause(WARM_UP)?;
        let first = self.sample()?;
        self.pause(options.duration)?;
        let last = self.sample()?;
        let behind_ms = self.host.behind_ms()?;
        let weight = self.host.sampling_weight()?;
        let witness = |peer| usage(self.host.bucket(witness_key(peer)), WITNESS_UNITS);
        let witnesses: Vec<_> = (1..self.load.hosts).map(witness).collect();
        self.links.lock().peers.finish(&witnesses);
        Ok(Window { first, last, behind_ms, weight })
    }

    fn record(&self, table: BucketTable) -> Result<Script, BenchError> {
        self.links.lock().peers.begin_recording(clock::now_ns());
        self.pause(Duration::from_nanos(RECORDING_NS))?;
        let recording = self.links.lock().peers.take_recording();
        Script::new(recording, table, self.load.checks_per_s)
    }

    /// Reads the counters, and resets the peers' delays.
    fn sample(&self) -> Result<Sample, BenchError> {
        let pid = self.host.process.pid();
        let mut state = self.links.lock();
        let at_ns = clock::now_ns();
        let counts = state.peers.counts.clone();
        state.peers.counts.ack_delays = TimeHistogram::new();
        state.peers.counts.late_ns_max = 0;
        let waiting_ns = state.peers.oldest_in_flight_ns().map_or(0, |sent_ns| at_ns - sent_ns);
        let (bytes_in, bytes_out) = state.member_bytes();
        drop(state);
        Ok(Sample {
            at_ns,
            counts,
            waiting_ns,
            bytes_in,
            bytes_out,
            sync_cpu_ns: procfs::thread_cpu_ns(pid, SYNC_THREAD)?,
            process_cpu_ns: procfs::cpu_ns(pid)?,
            peers_cpu_ns: procfs::thread_cpu_ns(getpid(), PEERS_THREAD)?,
            bench_cpu_ns: clock::process_cpu_ns(),
            machine: MachineTime::now()?,
            datagrams: procfs::udp_datagrams_sent()?,
            rss_bytes: procfs::rss_bytes(pid)?,
        })
    }

    /// Asks the member whether it has applied the peers' deltas in a whole cluster.
    fn verify(&self, tally: &LoadTally) -> Result<Option<SizingFault>, BenchError> {
        let has_all = self.wait_for_last_deltas()?;
        let [splits, unknown, dropped, rows_full] = self.host.metrics([
            "splits_total",
            "unknown_limits_total",
            "dropped_total",
            "rows_full_total",
        ])?;
        if splits > 0 || !self.is_whole() {
            return Ok(Some(SizingFault::Partition));
        }
        if dropped + rows_full > 0 {
            return Ok(Some(SizingFault::MemoryFull));
        }
        // A member applies a batch only after all earlier ones of its origin.
        let mut has_witnesses = true;
        for peer in 1..self.load.hosts {
            has_witnesses &= self.host.has_usage(witness_key(peer))?;
        }
        if !has_all || !has_witnesses || unknown > 0 {
            return Ok(Some(SizingFault::Unapplied));
        }
        Ok((!has_kept_up(self.load, tally)).then_some(SizingFault::OwnChecks))
    }

    /// Returns whether the member acknowledges and counts every delta in time.
    fn wait_for_last_deltas(&self) -> Result<bool, BenchError> {
        let deadline_ns = clock::now_ns() + DRAIN_NS_MAX;
        while clock::now_ns() < deadline_ns {
            self.pause(POLL_INTERVAL)?;
            let [received] = self.host.metrics(["deltas_total{direction=\"received\"}"])?;
            let state = self.links.lock();
            if state.peers.is_drained() && received == state.peers.counts.deltas_sent {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn pause(&self, time: Duration) -> Result<(), BenchError> {
        pause(&self.host.process, time)
    }
}

/// The key that only the last batch of `peer` uses.
fn witness_key(peer: u64) -> u64 {
    u64::MAX - peer
}

/// The counters at one moment.
struct Sample {
    at_ns: u64,
    counts: PeerCounts,
    /// The age of the oldest batch without an acknowledgement.
    waiting_ns: u64,
    bytes_in: u64,
    bytes_out: u64,
    sync_cpu_ns: u64,
    process_cpu_ns: u64,
    peers_cpu_ns: u64,
    bench_cpu_ns: u64,
    machine: MachineTime,
    datagrams: u64,
    rss_bytes: u64,
}

/// The measured time.
struct Window {
    first: Sample,
    last: Sample,
    /// The delay of the member's own sync round at the end.
    behind_ms: u64,
    /// The weight of its samples then.
    weight: u64,
}

impl Window {
    fn increase(&self, counter: impl Fn(&Sample) -> u64) -> u64 {
        counter(&self.last) - counter(&self.first)
    }

    fn fault(&self) -> Option<SizingFault> {
        let counts = &self.last.counts;
        let timeout_ns = to_ns(DEFAULT_FAILURE_TIMEOUT);
        let has_timed_out = counts.ack_delays.at(1.0).max(self.last.waiting_ns) >= timeout_ns;
        let sent = self.increase(|it| it.counts.deltas_sent);
        let acknowledged = self.increase(|it| it.counts.deltas_acknowledged);
        // Under a light load, one batch that is just in flight would look like a queue.
        let has_queue =
            acknowledged * 100 < sent * KEPT_UP_PERCENT && self.last.waiting_ns > QUEUE_NS_MIN;
        let is_round_late = self.behind_ms > ROUND_BEHIND_MS_MAX;
        // Late peers also read their acknowledgements late, which is not the member's fault.
        if counts.late_ns_max > PEERS_LATE_NS_MAX || sent == 0 {
            Some(SizingFault::PeersLate)
        } else if has_timed_out || has_queue || is_round_late || counts.merge_requests > 0 {
            Some(SizingFault::Behind)
        } else {
            (counts.broken_links > 0).then_some(SizingFault::Partition)
        }
    }

    /// Whether other programs have used much of the machine's `cpus`.
    fn is_disturbed(&self, cpus: usize) -> bool {
        let elapsed_ns = self.increase(|it| it.at_ns);
        let busy_permille = 1000 - self.last.machine.since(self.first.machine).idle_permille();
        let busy_ns = elapsed_ns / 1000 * busy_permille * cpus as u64;
        let own_ns = self.process_ns() + self.increase(|it| it.bench_cpu_ns);
        busy_ns.saturating_sub(own_ns) > elapsed_ns / 100 * OTHERS_CPU_PERCENT_MAX
    }

    fn process_ns(&self) -> u64 {
        // The sum loses the time of a thread that ends.
        self.last.process_cpu_ns.saturating_sub(self.first.process_cpu_ns)
    }

    fn figures(&self, tally: &LoadTally) -> MemberFigures {
        const BYTES_PER_MBIT: f64 = 125e3;
        const BYTES_PER_MIB: f64 = (1 << 20) as f64;
        let elapsed_ns = self.increase(|it| it.at_ns) as f64;
        let per_s = |count: u64| count as f64 * NS_PER_S as f64 / elapsed_ns;
        let percent = |cpu_ns: u64| 100.0 * cpu_ns as f64 / elapsed_ns;
        let deltas = self.increase(|it| it.counts.deltas_acknowledged);
        let sync_ns = self.increase(|it| it.sync_cpu_ns);
        let process_ns = self.process_ns();
        MemberFigures {
            weight: self.weight as f64,
            deltas_per_s: per_s(deltas),
            batches_per_s: per_s(self.increase(|it| it.counts.batches_sent)),
            process_cpu_percent: percent(process_ns),
            sync_cpu_percent: percent(sync_ns),
            process_ns_per_delta: process_ns as f64 / deltas as f64,
            sync_ns_per_delta: sync_ns as f64 / deltas as f64,
            mbit_per_s_in: per_s(self.increase(|it| it.bytes_in)) / BYTES_PER_MBIT,
            mbit_per_s_out: per_s(self.increase(|it| it.bytes_out)) / BYTES_PER_MBIT,
            packets_per_s: per_s(self.increase(|it| it.datagrams)),
            memory_mib: self.last.rss_bytes as f64 / BYTES_PER_MIB,
            ack_p99_ms: self.last.counts.ack_delays.at(0.99) as f64 / NS_PER_MS as f64,
            denied_checks: tally.denied as f64,
            peers_cpu_percent: percent(self.increase(|it| it.peers_cpu_ns)),
        }
    }
}

/// Waits for `time`. Fails if `process` exits meanwhile.
fn pause(process: &Process, time: Duration) -> Result<(), BenchError> {
    let has_ended = process.has_ended_within(time);
    if has_ended { Err(process.failed("exited during the measurement")) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::super::peers::ScriptedPeers;
    use super::*;

    fn healthy() -> Window {
        let sample = |deltas| Sample {
            at_ns: 0,
            counts: PeerCounts {
                deltas_sent: deltas,
                deltas_acknowledged: deltas,
                ..ScriptedPeers::new(1, [0; 16]).counts
            },
            waiting_ns: 0,
            bytes_in: 0,
            bytes_out: 0,
            sync_cpu_ns: 0,
            process_cpu_ns: 0,
            peers_cpu_ns: 0,
            bench_cpu_ns: 0,
            machine: MachineTime::default(),
            datagrams: 0,
            rss_bytes: 0,
        };
        Window { first: sample(0), last: sample(100), behind_ms: 0, weight: 1 }
    }

    /// Returns the fault of a healthy window after `change`.
    fn fault(change: impl Fn(&mut Sample)) -> Option<SizingFault> {
        let mut window = healthy();
        change(&mut window.last);
        window.fault()
    }

    #[test]
    fn a_queue_a_timeout_a_lost_link_or_late_peers_spoil_a_run() {
        assert_eq!(fault(|_| {}), None);
        assert_eq!(fault(|it| it.counts.deltas_acknowledged = 96), None);
        let queue = |it: &mut Sample| {
            it.counts.deltas_acknowledged = 96;
            it.waiting_ns = 2 * QUEUE_NS_MIN;
        };
        assert_eq!(fault(queue), Some(SizingFault::Behind));
        assert_eq!(fault(|it| it.waiting_ns = NS_PER_S), Some(SizingFault::Behind));
        assert_eq!(fault(|it| it.counts.merge_requests = 1), Some(SizingFault::Behind));
        assert_eq!(fault(|it| it.counts.broken_links = 1), Some(SizingFault::Partition));
        assert_eq!(fault(|it| it.counts.late_ns_max = NS_PER_S), Some(SizingFault::PeersLate));
    }

    /// The ceiling included loads at which the member applied every delta, but did not send its own.
    #[test]
    fn a_late_round_of_the_member_spoils_a_run() {
        let fault = |behind_ms| Window { behind_ms, ..healthy() }.fault();
        assert_eq!(fault(ROUND_BEHIND_MS_MAX), None);
        assert_eq!(fault(ROUND_BEHIND_MS_MAX + 1), Some(SizingFault::Behind));
    }
}
