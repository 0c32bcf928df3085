//! The results of `rlbench overshoot`, and the rules for whether a run counts.

use load_test::clock::NS_PER_MS;
use load_test::convert::to_ns;
use load_test::local::InjectedFaults;
use serde::Serialize;

use super::fleet::ReplicationCounters;
use super::measure::RunFigures;
use super::options::OvershootOptions;
use super::schedule::{LimitParameters, WorkloadSpec};
use super::workload::Workload;
use crate::procfs::Machine;
use crate::traffic::playback::FrameRecord;

/// The report of `rlbench overshoot`.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct OvershootReport {
    /// Version of the bench.
    pub(super) version: &'static str,
    pub(super) machine: Machine,
    pub(super) method: OvershootMethod,
    /// The cluster under test, followed by the compared limiters.
    pub(super) contenders: Vec<ContenderRuns>,
    /// Limiters that could not start.
    pub(super) skipped: Vec<Skipped>,
}

/// The parameters of the measurement.
#[derive(Clone, Debug, Serialize)]
pub(super) struct OvershootMethod {
    pub(super) workload: Workload,
    pub(super) members: usize,
    pub(super) algorithm: &'static str,
    pub(super) limit: LimitParameters,
    /// The load as a multiple of the rate. `None` for workloads that consist of bursts.
    pub(super) load: Option<f64>,
    pub(super) seconds: u64,
    pub(super) seed: u64,
    pub(super) runs: u64,
    /// The sync interval.
    pub(super) interval_ms: u64,
    /// A description of the injected faults, or an empty string.
    #[serde(rename = "trouble")]
    pub(super) faults: String,
}

/// The results of one contender, with at least one run.
#[derive(Clone, Debug, Serialize)]
pub(super) struct ContenderRuns {
    pub(super) name: &'static str,
    pub(super) version: String,
    pub(super) runs: Vec<OvershootRun>,
}

/// A contender that was not measured.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Skipped {
    pub(super) name: &'static str,
    pub(super) why: String,
}

/// One run of a contender.
#[derive(Clone, Debug, Serialize)]
pub(super) struct OvershootRun {
    pub(super) seed: u64,
    /// False after an unplanned partition or unanswered check. The figures then describe an
    /// overloaded machine.
    pub(super) counts: bool,
    /// Notes on partitions, missing replies and late requests.
    pub(super) remarks: Vec<String>,
    #[serde(flatten)]
    pub(super) figures: RunFigures,
    /// Replication counters, if the contender reports them.
    pub(super) exchange: Option<ReplicationCounters>,
    /// Unix time at which it began.
    #[serde(skip)]
    pub(super) unix_ns: u64,
    #[serde(skip)]
    pub(super) seen: Vec<FrameRecord>,
}

/// The measurements from which a [`OvershootRun`] is built.
#[derive(Debug)]
pub(super) struct RunData {
    pub(super) seed: u64,
    /// Unix time at which it began.
    pub(super) unix_ns: u64,
    pub(super) figures: RunFigures,
    pub(super) exchange: Option<ReplicationCounters>,
    /// Whether the contender's replies report partitions.
    pub(super) reports_partitions: bool,
    /// Whether the injected faults can cause a partition.
    pub(super) may_partition: bool,
    pub(super) seen: Vec<FrameRecord>,
}

impl OvershootRun {
    pub(super) fn new(data: RunData) -> Self {
        let RunData { seed, unix_ns, figures, exchange, reports_partitions, may_partition, seen } =
            data;
        let steps = exchange.map_or(0, |exchange| exchange.splits);
        let apart = if reports_partitions { figures.apart } else { 0 };
        let is_split = steps > 0 || apart > 0;
        let mut remarks = Vec::new();
        if is_split {
            let how = format!(
                "nodes lost or regained peers {steps} times; {apart} checks were decided while \
                 peers were unreachable"
            );
            remarks.push(match may_partition {
                true => format!("as expected with these faults, {how}"),
                false => format!("does not count: {how}, without a planned fault"),
            });
        }
        let sending = &figures.sending;
        let missing = sending.undecided();
        let is_silent = missing > 0 && !may_partition;
        if missing > 0 {
            let how = format!("{missing} of {} checks have no answer", sending.asked);
            remarks.push(match may_partition {
                true => {
                    format!("as expected with these faults, {how}; the central limiter skips them")
                }
                false => format!("does not count: {how}"),
            });
        }
        remarks.extend(sending.delay_remark());
        Self {
            seed,
            counts: (!is_split || may_partition) && !is_silent,
            remarks,
            figures,
            exchange,
            unix_ns,
            seen,
        }
    }
}

impl OvershootMethod {
    pub(super) fn new(
        options: &OvershootOptions,
        spec: &WorkloadSpec,
        faults: &InjectedFaults,
    ) -> Self {
        let has_load = !spec.workload.has_own_load();
        let interval_ms = to_ns(options.interval) / NS_PER_MS;
        Self {
            workload: spec.workload,
            members: spec.members,
            algorithm: spec.algorithm.as_str(),
            limit: spec.limit,
            load: has_load.then(|| spec.load_permille as f64 / 1000.0),
            seconds: spec.seconds,
            seed: options.seed,
            runs: options.runs,
            interval_ms,
            faults: faults.to_string(),
        }
    }
}

impl OvershootReport {
    pub(super) fn new(
        method: OvershootMethod,
        contenders: Vec<ContenderRuns>,
        skipped: Vec<Skipped>,
    ) -> Self {
        let (version, machine) = (env!("CARGO_PKG_VERSION"), Machine::this());
        Self { version, machine, method, contenders, skipped }
    }
}
