//! The report of `rlbench sync --hosts`. A case with a fault shows that instead of any figure.

use serde::Serialize;

use super::options::SyncOptions;
use super::run::WARM_UP;
use crate::procfs::Machine;
use crate::report::{Page, Report, Table, median};

/// The results of all cases.
#[derive(Debug, Serialize)]
pub(crate) struct SizingReport {
    machine: Machine,
    keys: u64,
    /// The measured time of each run.
    seconds: f64,
    /// Whether each cell is the result of a search for the ceiling.
    is_search: bool,
    cells: Vec<SizingCase>,
}

/// The size and the load of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(super) struct FleetLoad {
    /// The members, including the real one.
    pub(super) hosts: u64,
    /// The checks of each host.
    pub(super) checks_per_s: u64,
    /// The limits that every check meets.
    pub(super) limits: u64,
    pub(super) keys: u64,
}

/// The runs of one program under one load.
#[derive(Debug, Serialize)]
pub(super) struct SizingCase {
    #[serde(flatten)]
    pub(super) load: FleetLoad,
    pub(super) program: &'static str,
    pub(super) runs: Vec<SizingRun>,
    /// What a standalone node has needed for the same checks after each run, if it has kept up.
    pub(super) standalone_cpu_percent: Vec<Option<f64>>,
    /// What has ended the search for the ceiling.
    pub(super) ceiling: Option<Ceiling>,
}

/// The lowest rate of a search that did not count.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Ceiling {
    pub(super) fails_at_checks_per_s: u64,
    pub(super) fault: SizingFault,
}

/// The outcome of one run.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum SizingRun {
    Figures(MemberFigures),
    Fault(SizingFault),
}

/// What the real member has used. A CPU figure is in percent of one CPU.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct MemberFigures {
    /// The units of a sample, or 1.
    pub(super) weight: f64,
    /// The deltas and batches from all peers.
    pub(super) deltas_per_s: f64,
    pub(super) batches_per_s: f64,
    pub(super) process_cpu_percent: f64,
    pub(super) sync_cpu_percent: f64,
    /// The same CPU times, divided by the deltas from the peers.
    pub(super) process_ns_per_delta: f64,
    pub(super) sync_ns_per_delta: f64,
    /// The UDP payload of all links.
    pub(super) mbit_per_s_in: f64,
    pub(super) mbit_per_s_out: f64,
    /// The UDP datagrams of both directions together.
    pub(super) packets_per_s: f64,
    /// Resident memory at the end.
    pub(super) memory_mib: f64,
    /// The time from a peer's batch to its acknowledgement.
    pub(super) ack_p99_ms: f64,
    /// The member's own checks that it denied, in the whole run.
    pub(super) denied_checks: f64,
    /// The thread of all scripted peers.
    pub(super) peers_cpu_percent: f64,
}

/// Why a run does not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum SizingFault {
    Behind,
    Partition,
    MemoryFull,
    Unapplied,
    OwnChecks,
    PeersLate,
    MachineBusy,
    TooFewKeys,
}

impl SizingFault {
    fn as_str(self) -> &'static str {
        match self {
            Self::Behind => "the member fell behind",
            Self::Partition => "the member lost a peer",
            Self::MemoryFull => "the member's memory was full",
            Self::Unapplied => "the member did not apply all deltas",
            Self::OwnChecks => "the member's own checks fell behind",
            Self::PeersLate => "the scripted peers fell behind",
            Self::MachineBusy => "other programs slowed the member down",
            Self::TooFewKeys => "the keys would exceed their limit; raise `--keys`",
        }
    }

    /// Whether this shows a bound of the member, and not one of the bench.
    fn is_overload(self) -> bool {
        matches!(self, Self::Behind | Self::Partition | Self::MemoryFull)
    }
}

impl SizingCase {
    pub(super) fn new(load: FleetLoad, program: &'static str) -> Self {
        Self { load, program, runs: Vec::new(), standalone_cpu_percent: Vec::new(), ceiling: None }
    }

    /// Returns the first fault of any run.
    pub(super) fn fault(&self) -> Option<SizingFault> {
        self.runs.iter().find_map(|run| match run {
            SizingRun::Fault(fault) => Some(*fault),
            SizingRun::Figures(_) => None,
        })
    }

    /// Returns `figure` of each run, unless any has a fault.
    fn each(&self, figure: fn(&MemberFigures) -> f64) -> Option<Vec<f64>> {
        let of_run = |run: &SizingRun| match run {
            SizingRun::Figures(figures) => Some(figure(figures)),
            SizingRun::Fault(_) => None,
        };
        self.runs.iter().map(of_run).collect()
    }

    fn median(&self, figure: fn(&MemberFigures) -> f64) -> Option<f64> {
        median(self.each(figure)?.into_iter())
    }

    /// Returns the median CPU of the standalone nodes, unless any has fallen behind.
    fn standalone_median(&self) -> Option<f64> {
        let each: Option<Vec<_>> = self.standalone_cpu_percent.iter().copied().collect();
        median(each?.into_iter())
    }
}

impl SizingReport {
    pub(super) fn new(options: &SyncOptions, cells: Vec<SizingCase>) -> Self {
        Self {
            machine: Machine::this(),
            keys: options.keys,
            seconds: options.duration.as_secs_f64(),
            is_search: options.ceiling,
            cells,
        }
    }

    /// Starts a table with the columns that name a case.
    fn cases(&self) -> Table<&SizingCase> {
        let has_before = self.cells.iter().any(|it| it.program != self.cells[0].program);
        Table::of(&self.cells)
            .column("hosts", |it| it.load.hosts)
            .column("checks/s each", |it| it.load.checks_per_s)
            .column("limits", |it| it.load.limits)
            .label("program", |it| has_before.then_some(it.program))
    }

    /// Returns the median ratio of the thread's CPU per delta, over the pairs of runs.
    fn ratio_to_before(&self, case: &SizingCase) -> Option<f64> {
        let is_before = |it: &&SizingCase| it.load == case.load && it.program != case.program;
        let is_first_program = case.program == self.cells[0].program;
        let before = self.cells.iter().find(is_before).filter(|_| is_first_program)?;
        let ours = case.each(|it| it.sync_ns_per_delta)?;
        let theirs = before.each(|it| it.sync_ns_per_delta)?;
        median(ours.iter().zip(theirs).map(|(ours, theirs)| ours / theirs))
    }
}

impl Report for SizingReport {
    fn page(&self) -> Page {
        let Self { machine, keys, seconds, .. } = self;
        let method = format!(
            "one real member and scripted peers on {machine}\n\
             all hosts check {keys} keys at random: warm-up {} s, measured for {seconds} s",
            WARM_UP.as_secs()
        );
        let cost = self
            .cases()
            .column("weight", |it| it.median(|it| it.weight).filter(|it| *it > 1.0))
            .column("deltas/s", |it| it.median(|it| it.deltas_per_s))
            .column("process CPU %", |it| it.median(|it| it.process_cpu_percent))
            .column("standalone CPU %", |it| it.standalone_median())
            .column("thread CPU %", |it| it.median(|it| it.sync_cpu_percent))
            .column("thread ns/delta", |it| it.median(|it| it.sync_ns_per_delta))
            .column("/ before", |it| self.ratio_to_before(it))
            .column("Mbit/s in", |it| it.median(|it| it.mbit_per_s_in))
            .column("Mbit/s out", |it| it.median(|it| it.mbit_per_s_out))
            .column("packets/s", |it| it.median(|it| it.packets_per_s))
            .column("MiB", |it| it.median(|it| it.memory_mib))
            .label("DOES NOT COUNT", |it| it.fault().map(SizingFault::as_str))
            .column("fails at checks/s", |it| it.ceiling.map(|it| it.fails_at_checks_per_s))
            .label("because", |it| it.ceiling.map(|it| it.fault.as_str()));
        let details = self
            .cases()
            .column("batches/s", |it| it.median(|it| it.batches_per_s))
            .column("process ns/delta", |it| it.median(|it| it.process_ns_per_delta))
            .column("acknowledged, p99 ms", |it| it.median(|it| it.ack_p99_ms))
            .column("own checks denied", |it| it.median(|it| it.denied_checks))
            .column("peers' CPU %", |it| it.median(|it| it.peers_cpu_percent));
        let verdict = match (self.holds(), self.is_search) {
            (true, _) => "the figures count",
            (false, true) => "a search DID NOT FIND the member's ceiling",
            (false, false) => "some runs DO NOT COUNT",
        };
        Page::new(method).table(cost).detail(details).notes([verdict])
    }

    /// Whether every case counts, and every search has ended at a bound of the member.
    fn holds(&self) -> bool {
        let has_ceiling = |case: &SizingCase| case.ceiling.is_some_and(|it| it.fault.is_overload());
        self.cells.iter().all(|it| it.fault().is_none() && (!self.is_search || has_ceiling(it)))
    }
}
