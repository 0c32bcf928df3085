//! The tables of `rlbench overshoot`. Each contender's row shows the worst of its runs.

use std::fmt;

use load_test::local::node_name;
use load_test::units::percent;
use sim::SimAlgorithm;

use super::excess::{OvershootFigures, WindowOvershoot};
use super::fleet::ReplicationCounters;
use super::measure::{NodeChecks, RunFigures};
use super::report::{ContenderRuns, OvershootMethod, OvershootReport};
use crate::report::{Page, Report, Table};

const LEGEND: &str = "\
Counts are sums over the runs; other figures come from the worst run.
Overshoot: the units admitted in the worst window above burst + rate x length, or
above the algorithm's own bound. A decision counts only in windows that contain both
its request and its reply. `any N s`: the worst window of N s, in % of its bound.";

impl Report for OvershootReport {
    fn page(&self) -> Page {
        let names: Vec<_> =
            self.contenders.iter().map(|side| format!("{} {}", side.name, side.version)).collect();
        let remarks = self.contenders.iter().flat_map(|side| {
            side.runs.iter().flat_map(|run| {
                run.remarks.iter().map(|it| format!("{}, seed {}: {it}", side.name, run.seed))
            })
        });
        let verdict = match self.holds() {
            true => "no unplanned partition or unanswered check: the figures count",
            false => "the figures DO NOT COUNT",
        };
        Page::new(format!("{} on {}\n{}", names.join(", "), self.machine, self.method))
            .notes(self.skipped.iter().map(|it| format!("SKIPPED {}: {}", it.name, it.why)))
            .table(self.excess())
            .table(self.usage())
            .detail(self.waits())
            .detail(self.sending())
            .detail(self.contenders[0].nodes())
            .notes([LEGEND])
            .notes(remarks.chain([verdict.into()]))
    }

    /// Whether every run of the cluster under test counts.
    fn holds(&self) -> bool {
        self.contenders[0].runs.iter().all(|run| run.counts)
    }
}

impl fmt::Display for OvershootMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.workload.as_str();
        writeln!(f, "{name}: {}", self.workload.help().replace('\n', " "))?;
        write!(
            f,
            "{} nodes, one limit of {}/s with a burst of {}",
            self.members, self.limit.per_s, self.limit.burst
        )?;
        if self.algorithm != SimAlgorithm::TokenBucket.as_str() {
            write!(f, ", counted as a {}", self.algorithm)?;
        }
        if let Some(load) = self.load {
            write!(f, ", load {load} x the rate")?;
        }
        write!(f, ", sync round every {} ms", self.interval_ms)?;
        write!(f, "; {} run(s) of {} s from seed {}", self.runs, self.seconds, self.seed)?;
        if !self.faults.is_empty() {
            write!(f, "\nfaults, for rlnode only: {}", self.faults)?;
        }
        Ok(())
    }
}

impl OvershootReport {
    fn rows(&self, title: &str) -> Table<&ContenderRuns> {
        Table::of(&self.contenders).label(title, |it| it.name)
    }

    fn excess(&self) -> Table<&ContenderRuns> {
        let certain = |side: &ContenderRuns| side.worst_window(|it| it.certain);
        let by_receipt = |side: &ContenderRuns| side.worst_window(|it| it.by_receipt);
        let table = self
            .rows("overshoot")
            .column("units", |side| certain(side).map(|it| it.units))
            .column("% of burst", |side| certain(side).map(|it| it.percent_of_burst))
            .column("window s", |side| certain(side).map(|it| it.window_s))
            .column("by receipt, units", |side| by_receipt(side).map(|it| it.units))
            .column("% of burst", |side| by_receipt(side).map(|it| it.percent_of_burst));
        let lengths = self.contenders[0].runs[0].figures.excess.fixed.iter().map(|it| it.seconds);
        lengths.fold(table, |table, seconds| {
            table.column(&format!("any {seconds} s, %"), |side| {
                let fixed = side.figures().flat_map(|it| &it.excess.fixed);
                fixed.filter(|it| it.seconds == seconds).map(|it| it.percent).reduce(f64::max)
            })
        })
    }

    fn usage(&self) -> Table<&ContenderRuns> {
        self.rows("utilisation")
            .column("allowed", |side| side.sum(|it| it.usage.allowed))
            .column("denied", |side| side.sum(|it| it.usage.denied))
            .column("central allows", |side| side.sum(|it| it.usage.central_allowed))
            .column("utilisation %", |side| side.least(|it| Some(it.usage.percent)))
            .column("false denials", |side| side.sum(|it| it.usage.false_denials))
            .column("share denials", |side| side.sum(|it| it.usage.share_denied))
    }

    fn waits(&self) -> Table<&ContenderRuns> {
        let seconds = (self.method.seconds * self.method.runs) as f64;
        let per = |time: f64, count: fn(ReplicationCounters) -> Option<u64>| {
            move |side: &&ContenderRuns| side.exchanged(count).map(|sum| sum as f64 / time)
        };
        self.rows("latency and replication")
            .column("allowed p50 ms", |side| side.most(|it| it.waits.p50_ms))
            .column("p99 ms", |side| side.most(|it| it.waits.p99_ms))
            .column("longest ms", |side| side.most(|it| it.waits.max_ms))
            .column("> 1 ms", |side| side.sum(|it| it.waits.waited))
            .column("p50 ms", |side| side.most(|it| it.waits.waited_p50_ms))
            .column("p99 ms", |side| side.most(|it| it.waits.waited_p99_ms))
            .column("deferred", |side| side.exchanged(|it| Some(it.deferred)))
            .column("batches/s", per(seconds, |it| Some(it.batches)))
            .column("kB/s", per(seconds * 1e3, |it| Some(it.bytes)))
            .column("relayed/s", per(seconds, |it| it.datagrams))
            .column("relayed kB/s", per(seconds * 1e3, |it| it.datagram_bytes))
    }

    fn sending(&self) -> Table<&ContenderRuns> {
        self.rows("load generator")
            .column("checks", |side| side.sum(|it| it.sending.asked))
            .column("in time", |side| side.sum(|it| it.sending.in_time))
            .column("unsent", |side| side.sum(|it| it.sending.unsent))
            .column("unanswered", |side| side.sum(|it| it.sending.unanswered))
            .column("errors", |side| side.sum(|it| it.sending.failed))
            .column("late p50 ms", |side| side.most(|it| it.sending.late_p50_ms))
            .column("p99 ms", |side| side.most(|it| it.sending.late_p99_ms))
            .column("longest ms", |side| side.most(|it| it.sending.late_max_ms))
            .column("bursts sent in ms", |side| {
                side.figures().flat_map(|it| &it.bursts).map(|it| it.sent_ms).reduce(f64::max)
            })
            .column("decided in ms", |side| {
                side.figures().flat_map(|it| &it.bursts).map(|it| it.decided_ms).reduce(f64::max)
            })
    }
}

impl ContenderRuns {
    fn figures(&self) -> impl Iterator<Item = &RunFigures> {
        self.runs.iter().map(|run| &run.figures)
    }

    fn sum(&self, count: impl Fn(&RunFigures) -> u64) -> u64 {
        self.figures().map(count).sum()
    }

    fn most(&self, figure: fn(&RunFigures) -> f64) -> Option<f64> {
        self.figures().map(figure).reduce(f64::max)
    }

    fn least(&self, figure: fn(&RunFigures) -> Option<f64>) -> Option<f64> {
        self.figures().filter_map(figure).reduce(f64::min)
    }

    fn exchanged(&self, count: fn(ReplicationCounters) -> Option<u64>) -> Option<u64> {
        self.runs.iter().map(|run| count(run.exchange?)).sum()
    }

    fn worst_window(
        &self,
        window: fn(&OvershootFigures) -> Option<WindowOvershoot>,
    ) -> Option<WindowOvershoot> {
        self.figures()
            .filter_map(|it| window(&it.excess))
            .max_by(|a, b| a.units.total_cmp(&b.units))
    }

    fn nodes(&self) -> Table<usize> {
        let of = |count: fn(&NodeChecks) -> u64| {
            move |node: &usize| self.sum(|it| count(&it.nodes[*node]))
        };
        let (allowed, decided) = (of(|it| it.allowed), of(|it| it.allowed + it.denied));
        Table::of(0..self.runs[0].figures.nodes.len())
            .label(&format!("node of {}", self.name), |node| node_name(*node))
            .column("checks", of(|it| it.asked))
            .column("allowed", allowed)
            .column("denied", of(|it| it.denied))
            .column("central allows", of(|it| it.central_allowed))
            .column("allowed %", |node| percent(allowed(node), decided(node).max(1)))
    }
}
