//! The report of `rlbench sync`, as text and JSON.

use std::fmt;

use serde::Serialize;

use super::marker::{MarkerKind, MarkerTimes};
use super::sender::{IDLE, WARM_UP};
use crate::cli::SyncOptions;
use crate::clock;
use crate::driver::TimeHistogram;
use crate::error::BenchError;
use crate::procfs::Machine;
use crate::report::{self, ReportTable, decimals};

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
            keys: options.keys,
            interval_ms: options.interval.as_millis(),
            seconds: options.duration.as_secs_f64(),
            cells,
        }
    }

    /// Whether all usage reached all peers, so that the run counts.
    pub(crate) fn holds(&self) -> bool {
        self.cells.iter().all(|cell| cell.faults == SyncAnomalies::default())
    }

    /// Renders the report as JSON.
    pub(crate) fn to_json(&self) -> Result<String, BenchError> {
        report::to_json(self)
    }

    fn cost(&self) -> ReportTable {
        let headings = [
            "peers",
            "checks/s",
            "batches/s",
            "deltas/s",
            "kB/s to each",
            "sender CPU %",
            "idle",
            "ns/delta to each",
            "peer CPU %",
            "idle",
            "ns/delta",
        ];
        let mut table = ReportTable::new(1, &headings);
        for cell in &self.cells {
            let (cost, [sender_ns, peer_ns]) = (&cell.cost, cell.ns_per_delta());
            let figures = [
                cost.spends_per_s,
                cost.batches_per_s,
                cost.deltas_per_s,
                cost.bytes_per_s_and_peer / BYTES_PER_KB,
                cost.sender_cpu_percent,
                cell.idle.sender_cpu_percent,
                sender_ns,
                cost.peer_cpu_percent,
                cell.idle.peer_cpu_percent,
                peer_ns,
            ];
            let mut row = vec![cell.peers.to_string()];
            row.extend(figures.map(decimals));
            table.row(row);
        }
        table
    }

    fn delivery(&self) -> ReportTable {
        let headings =
            ["peers", "replication delay", "p50 ms", "p99 ms", "longest ms", "deliveries"];
        let mut table = ReportTable::new(2, &headings);
        for cell in &self.cells {
            for summary in &cell.delivery {
                let mut row = vec![cell.peers.to_string(), summary.what.to_owned()];
                row.extend([summary.p50_ms, summary.p99_ms, summary.longest_ms].map(decimals));
                row.push(summary.deliveries.to_string());
                table.row(row);
            }
        }
        table
    }
}

impl fmt::Display for SyncReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { machine, keys, interval_ms, seconds, .. } = self;
        writeln!(f, "members on {machine}")?;
        writeln!(
            f,
            "{keys} keys, each checked at one member every {interval_ms} ms: idle for {} s, \
             warm-up {} s, cost measured for {seconds} s, delay for {seconds} s\n",
            IDLE.as_secs(),
            WARM_UP.as_secs(),
        )?;
        writeln!(f, "{}", self.cost())?;
        writeln!(f, "{}", self.delivery())?;
        let sum = |count: fn(&SyncAnomalies) -> u64| -> u64 {
            self.cells.iter().map(|cell| count(&cell.faults)).sum()
        };
        write!(
            f,
            "denied {}, hot buckets refused {}, deltas dropped {}, partitions {}: {}",
            sum(|faults| faults.denied),
            sum(|faults| faults.rows_full),
            sum(|faults| faults.dropped),
            sum(|faults| faults.splits),
            if self.holds() { "the figures count" } else { "the figures DO NOT COUNT" }
        )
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
