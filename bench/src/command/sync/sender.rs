//! The sender's process. It generates the load and measures the cost and delay of replicating it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{panic, thread};

use bench::clock;
use bench::convert::to_ns;
use bench::error::BenchError;
use bench::keys::key_text;
use bench::process::Process;
use limiter::{Answer, Request};
use member::Member;
use rustix::process::getpid;
use tokio::runtime::Runtime;

use super::control::{ControlChannel, ControlRequest, MarkerArrivals, PeerCounters};
use super::fleet::{LOAD_ENDPOINT, SyncCluster};
use super::marker::{Marker, MarkerKind};
use super::report::{Delivery, SyncAnomalies, SyncCase, SyncCost};
use crate::procfs;

/// The name of the member's replication thread.
pub(super) const SYNC_THREAD: &str = "rlnode-sync";
/// Unmeasured load at the start. Members begin to exchange levels in the third second.
pub(super) const WARM_UP: Duration = Duration::from_secs(3);
/// The length of the baseline without load, which begins after `QUIET_TIME`.
pub(super) const IDLE: Duration = Duration::from_secs(3);
const QUIET_TIME: Duration = Duration::from_secs(1);
/// How often the load thread performs the checks that are due.
const SPEND_EVERY: Duration = Duration::from_millis(1);
/// The gap between early markers, long enough to stay within the flush budget.
const EARLY_EVERY: Duration = Duration::from_millis(40);
/// The golden ratio's fraction, in thousandths. Its multiples spread evenly over the interval.
const GOLDEN_PERMILLE: u64 = 618;

/// A sender and its peers, linked.
pub(super) struct SyncSender<'a> {
    pub(super) fleet: &'a SyncCluster,
    pub(super) member: &'a Member,
    pub(super) process: &'a Process,
    pub(super) control: ControlChannel,
    pub(super) runtime: Runtime,
}

/// The counters at one moment, or the difference between two samples.
struct Sample {
    at_ns: u64,
    sync_cpu_ns: u64,
    spends: u64,
    batches: u64,
    deltas: u64,
    bytes: u64,
    faults: SyncAnomalies,
    peers_cpu_ns: u64,
}

impl Sample {
    fn since(&self, before: &Self) -> Self {
        Self {
            at_ns: self.at_ns.saturating_sub(before.at_ns),
            sync_cpu_ns: self.sync_cpu_ns.saturating_sub(before.sync_cpu_ns),
            spends: self.spends - before.spends,
            batches: self.batches - before.batches,
            deltas: self.deltas - before.deltas,
            bytes: self.bytes - before.bytes,
            faults: self.faults,
            peers_cpu_ns: self.peers_cpu_ns.saturating_sub(before.peers_cpu_ns),
        }
    }
}

impl SyncSender<'_> {
    /// Measures the baseline, then checks each of `keys` keys once per sync round. Under that load
    /// it measures the cost and then the delay, each for `duration`.
    ///
    /// # Errors
    /// Fails if a member or a process stops working.
    pub(super) fn measure(
        &mut self,
        keys: u64,
        duration: Duration,
    ) -> Result<SyncCase, BenchError> {
        self.pause(QUIET_TIME)?;
        let before = self.sample()?;
        self.pause(IDLE)?;
        let idle = self.sample()?.since(&before);
        let stop = AtomicBool::new(false);
        let load = Load { member: self.member, process: self.process, keys, fleet: self.fleet };
        let (measured, denied) = thread::scope(|scope| {
            let spending = scope.spawn(|| load.spend(&stop));
            let measured = self.measure_under_load(duration);
            stop.store(true, Ordering::Relaxed);
            let denied = spending.join().unwrap_or_else(|panic| panic::resume_unwind(panic));
            (measured, denied)
        });
        let denied = denied?;
        let (loaded, delivery) = measured?;
        let faults = SyncAnomalies { denied, ..self.sample()?.faults };
        let (idle, loaded) = (self.cost(&idle), self.cost(&loaded));
        let peers = self.fleet.size() - 1;
        Ok(SyncCase { peers, cost: loaded, idle, delivery: delivery.summaries(), faults })
    }

    fn measure_under_load(&mut self, duration: Duration) -> Result<(Sample, Delivery), BenchError> {
        self.pause(WARM_UP)?;
        let before = self.sample()?;
        self.pause(duration)?;
        let loaded = self.sample()?.since(&before);
        Ok((loaded, self.deliver(duration)?))
    }

    fn pause(&self, time: Duration) -> Result<(), BenchError> {
        super::pause(self.process, time)
    }

    fn sample(&mut self) -> Result<Sample, BenchError> {
        let status = self.runtime.block_on(self.member.status_now());
        let (counts, shares) = (&status.cluster.counts, &status.cluster.shares);
        let at_ns = clock::now_ns();
        let sync_cpu_ns = procfs::thread_cpu_ns(getpid(), SYNC_THREAD)?;
        let peers: PeerCounters = self.request(ControlRequest::PeerCounters)?;
        Ok(Sample {
            at_ns,
            sync_cpu_ns,
            spends: self.member.limiter().counts().rules.iter().map(|rule| rule.allowed).sum(),
            batches: counts.batches_sent,
            deltas: counts.deltas_sent,
            bytes: counts.bytes_sent,
            faults: SyncAnomalies {
                denied: 0,
                rows_full: shares.rows_full + peers.rows_full,
                dropped: shares.dropped + peers.dropped,
                splits: counts.splits + peers.splits,
            },
            peers_cpu_ns: peers.cpu_ns,
        })
    }

    fn request<T: serde::de::DeserializeOwned>(
        &mut self,
        request: ControlRequest,
    ) -> Result<T, BenchError> {
        self.control.send(&request)?;
        self.receive()
    }

    fn receive<T: serde::de::DeserializeOwned>(&mut self) -> Result<T, BenchError> {
        let reply = self.control.receive()?;
        reply.ok_or_else(|| self.process.failed("exited during the measurement"))
    }

    /// Sends markers for `duration`, at least one of each kind. Every sync round gets one marker at
    /// a varying phase, and early markers fill the time before it.
    fn deliver(&mut self, duration: Duration) -> Result<Delivery, BenchError> {
        let ns = to_ns(duration);
        let until_ns = clock::now_ns().saturating_add(ns);
        let mut delivery = Delivery::new();
        let mut number = 0;
        for round in 1_u64.. {
            let phase_ns = self.fleet.interval_ns() / 1000 * (round * GOLDEN_PERMILLE % 1000);
            let round_marker_ns = clock::now_ns() + phase_ns;
            let early_every_ns = to_ns(EARLY_EVERY);
            loop {
                number += 1;
                self.mark(Marker::new(MarkerKind::Early, number), &mut delivery)?;
                let left_ns = round_marker_ns.saturating_sub(clock::now_ns());
                self.pause(Duration::from_nanos(left_ns.min(early_every_ns)))?;
                if left_ns < early_every_ns {
                    break;
                }
            }
            number += 1;
            self.mark(Marker::new(MarkerKind::SyncRound, number), &mut delivery)?;
            if clock::now_ns() >= until_ns {
                break;
            }
        }
        Ok(delivery)
    }

    /// Checks `marker` and records when each peer learns of it. The watch is requested before the
    /// check.
    fn mark(&mut self, marker: Marker, delivery: &mut Delivery) -> Result<(), BenchError> {
        self.control.send(&ControlRequest::Watch(marker))?;
        let spent = marker.spend(self.member, self.fleet.size(), clock::now_ns())?;
        let MarkerArrivals(seen_ns) = self.receive()?;
        let seen_ns = seen_ns.ok_or_else(|| BenchError::new("a peer never received a marker"))?;
        for seen_ns in seen_ns {
            delivery.record(marker.kind, spent, seen_ns);
        }
        Ok(())
    }

    fn cost(&self, sample: &Sample) -> SyncCost {
        let peers = (self.fleet.size() - 1) as f64;
        let elapsed_ns = sample.at_ns.max(1) as f64;
        let per_second = |count: u64| count as f64 * clock::NS_PER_S as f64 / elapsed_ns;
        let percent = |cpu_ns: u64| 100.0 * cpu_ns as f64 / elapsed_ns;
        SyncCost {
            spends_per_s: per_second(sample.spends),
            batches_per_s: per_second(sample.batches),
            deltas_per_s: per_second(sample.deltas),
            bytes_per_s_and_peer: per_second(sample.bytes) / peers,
            sender_cpu_percent: percent(sample.sync_cpu_ns),
            peer_cpu_percent: percent(sample.peers_cpu_ns) / peers,
        }
    }
}

/// The steady background load.
struct Load<'a> {
    member: &'a Member,
    process: &'a Process,
    fleet: &'a SyncCluster,
    keys: u64,
}

impl Load<'_> {
    /// Checks keys at a constant rate until `stop` is set. Returns the number of denials.
    fn spend(&self, stop: &AtomicBool) -> Result<u64, BenchError> {
        let (mut spent, mut denied) = (0, 0);
        let began_ns = clock::now_ns();
        while !stop.load(Ordering::Relaxed) {
            let passed_ns = clock::now_ns().saturating_sub(began_ns);
            let due = u128::from(self.keys) * u128::from(passed_ns)
                / u128::from(self.fleet.interval_ns());
            // Catch up by at most one pass over the keys, so that a lagging thread still notices
            // `stop`.
            let due = u64::try_from(due).unwrap_or(u64::MAX).min(spent + self.keys);
            for number in spent..due {
                denied += u64::from(!self.spend_one(number % self.keys)?);
            }
            spent = due;
            super::pause(self.process, SPEND_EVERY)?;
        }
        Ok(denied)
    }

    fn spend_one(&self, number: u64) -> Result<bool, BenchError> {
        let key = key_text(number);
        let request = Request::check(LOAD_ENDPOINT.as_bytes(), &key);
        let answer = self.member.check(clock::now_ns(), &request, false);
        let answer = answer.map_err(|error| BenchError::because("invalid check", error))?;
        Ok(matches!(answer, Answer::Decided(decision) if decision.verdict.allowed))
    }
}
