//! The report of `rlbench sync`, as text and JSON.

use bench::clock;
use bench::histogram::TimeHistogram;
use serde::Serialize;

use super::marker::{MarkerKind, MarkerTimes};
use super::options::SyncOptions;
use super::sender::{IDLE, WARM_UP};
use crate::procfs::Machine;
use crate::report::{Page, Report, Table};

const BYTES_PER_KB: f64 = 1e3;

/// The results for all numbers of peers.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct SyncReport {
    machine: Machine,
    keys: u64,
    interval_ms: u128,
    /// The length of the cost measurement, and also of the delay measurement.
    seconds: f64,
    cells: Vec<SyncCase>,
}

/// The results for one number of peers.
#[derive(Clone, Debug, Serialize)]
pub(super) struct SyncCase {
    pub(super) peers: usize,
    /// The cost under load.
    #[serde(flatten)]
    pub(super) cost: SyncCost,
    /// The baseline, with all links open and no load.
    pub(super) idle: SyncCost,
    pub(super) delivery: [DelayFigures; 3],
    pub(super) faults: SyncAnomalies,
}

/// The traffic and CPU time of replication.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct SyncCost {
    /// Units that the sender admitted per second.
    pub(super) spends_per_s: f64,
    /// Batches that the sender wrote per second; each goes to every peer.
    pub(super) batches_per_s: f64,
    /// Deltas in those batches per second.
    pub(super) deltas_per_s: f64,
    /// Bytes per second sent to each peer, excluding the overhead of QUIC.
    pub(super) bytes_per_s_and_peer: f64,
    /// CPU time of the sender's sync thread, in percent of one CPU.
    pub(super) sender_cpu_percent: f64,
    /// CPU time of the peers' process, divided by the peers.
    pub(super) peer_cpu_percent: f64,
}

impl SyncCase {
    /// CPU nanoseconds above the baseline: per delta and peer at the sender, and per delta at a
    /// peer.
    fn ns_per_delta(&self) -> [f64; 2] {
        const NS_PER_PERCENT_AND_S: f64 = clock::NS_PER_S as f64 / 100.0;
        let (loaded, idle) = (&self.cost, &self.idle);
        let sender = (loaded.sender_cpu_percent - idle.sender_cpu_percent) / self.peers as f64;
        let peer = loaded.peer_cpu_percent - idle.peer_cpu_percent;
        [sender, peer].map(|percent| percent * NS_PER_PERCENT_AND_S / loaded.deltas_per_s)
    }
}

/// Events at any member that invalidate the run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct SyncAnomalies {
    /// Checks of the load that were denied.
    pub(super) denied: u64,
    /// Buckets that did not fit into the table of hot buckets.
    pub(super) rows_full: u64,
    /// Received deltas that were dropped for lack of space.
    pub(super) dropped: u64,
    /// Partitions that the members detected.
    pub(super) splits: u64,
}

/// The quantiles of one kind of replication delay.
#[derive(Clone, Debug, Serialize)]
pub(super) struct DelayFigures {
    what: &'static str,
    /// Samples over all peers.
    deliveries: u64,
    p50_ms: f64,
    p99_ms: f64,
    longest_ms: f64,
}

/// Histograms of the replication delay.
pub(super) struct Delivery {
    early: DelayHistogram,
    with_wait: DelayHistogram,
    from_round: DelayHistogram,
}

struct DelayHistogram {
    count: u64,
    times: TimeHistogram,
}

impl DelayHistogram {
    fn new() -> Self {
        Self { count: 0, times: TimeHistogram::new() }
    }

    fn record(&mut self, ns: u64) {
        self.count += 1;
        self.times.record(ns);
    }

    fn summary(&self, what: &'static str) -> DelayFigures {
        let ms = |quantile| self.times.at(quantile) as f64 / clock::NS_PER_MS as f64;
        let (p50_ms, p99_ms, longest_ms) = (ms(0.5), ms(0.99), ms(1.0));
        DelayFigures { what, deliveries: self.count, p50_ms, p99_ms, longest_ms }
    }
}

impl Delivery {
    pub(super) fn new() -> Self {
        Self {
            early: DelayHistogram::new(),
            with_wait: DelayHistogram::new(),
            from_round: DelayHistogram::new(),
        }
    }

    /// Records that a marker was first seen at a peer at `seen_ns`.
    pub(super) fn record(&mut self, kind: MarkerKind, spent: MarkerTimes, seen_ns: u64) {
        let taken_ns = seen_ns.saturating_sub(spent.at_ns);
        match kind {
            MarkerKind::Early => self.early.record(taken_ns),
            MarkerKind::SyncRound => {
                self.with_wait.record(taken_ns);
                // A marker checked during a sync round can leave with it, before the recorded next
                // round is due.
                if let Some(taken_ns) = seen_ns.checked_sub(spent.round_ns) {
                    self.from_round.record(taken_ns);
                }
            }
        }
    }

    pub(super) fn summaries(&self) -> [DelayFigures; 3] {
        [
            self.early.summary("early flush: from the check"),
            self.from_round.summary("sync round: from its due time"),
            self.with_wait.summary("sync round: from the check"),
        ]
    }
}

impl SyncReport {
    pub(super) fn new(options: &SyncOptions, cells: Vec<SyncCase>) -> Self {
        Self {
            machine: Machine::this(),
            keys: options.hot_keys(),
            interval_ms: options.interval.as_millis(),
            seconds: options.duration.as_secs_f64(),
            cells,
        }
    }
}

impl Report for SyncReport {
    fn page(&self) -> Page {
        let Self { machine, keys, interval_ms, seconds, cells } = self;
        let method = format!(
            "members on {machine}\n{keys} keys, each checked at one member every {interval_ms} ms: \
             idle for {} s, warm-up {} s, cost measured for {seconds} s, delay for {seconds} s",
            IDLE.as_secs(),
            WARM_UP.as_secs()
        );
        let cost = Table::of(cells)
            .column("peers", |it| it.peers)
            .column("batches/s", |it| it.cost.batches_per_s)
            .column("deltas/s", |it| it.cost.deltas_per_s)
            .column("kB/s to each peer", |it| it.cost.bytes_per_s_and_peer / BYTES_PER_KB)
            .column("sender CPU %", |it| it.cost.sender_cpu_percent)
            .column("without load", |it| it.idle.sender_cpu_percent)
            .column("ns/delta to each", |it| it.ns_per_delta()[0])
            .column("peer CPU %", |it| it.cost.peer_cpu_percent)
            .column("without load", |it| it.idle.peer_cpu_percent)
            .column("ns/delta", |it| it.ns_per_delta()[1]);
        let delays = cells.iter().flat_map(|case| case.delivery.iter().map(|it| (case.peers, it)));
        let delays = Table::of(delays)
            .column("peers", |it| it.0)
            .label("time until a peer has the usage", |it| it.1.what)
            .column("p50 ms", |it| it.1.p50_ms)
            .column("p99 ms", |it| it.1.p99_ms)
            .column("longest ms", |it| it.1.longest_ms)
            .column("deliveries", |it| it.1.deliveries);
        let faults = Table::of(cells)
            .column("peers", |it| it.peers)
            .column("denied", |it| it.faults.denied)
            .column("hot buckets refused", |it| it.faults.rows_full)
            .column("deltas dropped", |it| it.faults.dropped)
            .column("partitions", |it| it.faults.splits);
        let verdict = if self.holds() { "the figures count" } else { "the figures DO NOT COUNT" };
        Page::new(method).table(cost).table(delays).detail(faults).notes([verdict])
    }

    /// Whether all usage reached all peers, so that the run counts.
    fn holds(&self) -> bool {
        self.cells.iter().all(|cell| cell.faults == SyncAnomalies::default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = clock::NS_PER_MS;

    #[test]
    fn a_sync_round_is_timed_from_the_check_and_from_its_due_time() {
        let spent = MarkerTimes { at_ns: 100 * MS, round_ns: 150 * MS };
        let mut delivery = Delivery::new();
        delivery.record(MarkerKind::SyncRound, spent, 153 * MS);
        delivery.record(MarkerKind::Early, spent, 101 * MS);
        let summaries = delivery.summaries();
        let p50_ms = summaries.each_ref().map(|summary| summary.p50_ms.round());
        assert_eq!(p50_ms.map(|ms| format!("{ms}")), ["1", "3", "53"]);
        assert!(summaries.iter().all(|summary| summary.deliveries == 1));
    }

    #[test]
    fn cost_per_delta_excludes_the_baseline() {
        let idle = SyncCost {
            spends_per_s: 0.0,
            batches_per_s: 0.0,
            deltas_per_s: 0.0,
            bytes_per_s_and_peer: 0.0,
            sender_cpu_percent: 1.0,
            peer_cpu_percent: 2.0,
        };
        let cost = SyncCost {
            deltas_per_s: 50_000.0,
            sender_cpu_percent: 3.0,
            peer_cpu_percent: 2.5,
            ..idle
        };
        let delivery = Delivery::new().summaries();
        let cell = SyncCase { peers: 4, cost, idle, delivery, faults: SyncAnomalies::default() };
        assert_eq!(cell.ns_per_delta().map(|ns| ns.round().to_string()), ["100", "100"]);
    }

    #[test]
    fn a_marker_that_arrives_before_its_round_does_not_time_that_round() {
        let mut delivery = Delivery::new();
        delivery.record(
            MarkerKind::SyncRound,
            MarkerTimes { at_ns: 100 * MS, round_ns: 300 * MS },
            101 * MS,
        );
        let [_, from_round, with_wait] = delivery.summaries();
        assert_eq!((from_round.deliveries, with_wait.deliveries), (0, 1));
    }
}
