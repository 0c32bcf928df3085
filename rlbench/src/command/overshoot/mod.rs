//! `rlbench overshoot`: measures the overshoot, utilisation and latency of one limit on real nodes,
//! under various workloads and faults. The schedule is drawn from a seed in advance, so every
//! compared limiter gets the same requests.

mod contender;
mod excess;
mod fleet;
mod measure;
mod options;
mod page;
mod picture;
mod report;
mod schedule;
mod workload;

use std::{fs, panic, thread};

use load_test::clock::{self, NS_PER_MS};
use load_test::error::BenchError;
use load_test::local::InjectedFaults;

use crate::traffic::codec::ENDPOINT;
use crate::traffic::playback::{self, RequestNames, ScheduledFrame};
use contender::{Contender, exchange};
use fleet::{NodesConfig, OvershootNodes};
use measure::RunFigures;
pub(crate) use options::OvershootOptions;
use picture::Picture;
pub(crate) use report::OvershootReport;
use report::{ContenderRuns, OvershootMethod, OvershootRun, RunData, Skipped};
use schedule::{WorkloadSpec, draw};

/// The delay between connecting and the start of the schedule.
const LEAD_NS: u64 = 50 * NS_PER_MS;

/// Runs the benchmark and draws the chart, if requested.
///
/// # Errors
/// Fails if the options conflict, a node does not start or exits, or the chart cannot be written.
pub(crate) fn run(options: &OvershootOptions) -> Result<OvershootReport, BenchError> {
    let spec = options.spec().map_err(BenchError::new)?;
    let faults = options.faults(&spec).map_err(BenchError::new)?;
    let config = NodesConfig {
        program: options.rlnode.as_deref(),
        members: spec.members,
        algorithm: spec.algorithm,
        limit: spec.limit,
        is_balanced: options.balanced,
        interval: options.interval,
        faults: &faults,
        seed: options.seed,
    };
    let plans: Vec<_> = (0..options.runs)
        .map(|run| options.seed.wrapping_add(run))
        .map(|seed| (seed, draw(&spec, seed)))
        .collect();
    let bench = Bench { spec, faults: &faults, plans: &plans };
    let mut sides = vec![bench.measure(Contender::Cluster(OvershootNodes::cluster(&config)?))?];
    let mut skipped = Vec::new();
    for &kind in &options.beside {
        match Contender::comparator(kind, options, &config, &spec) {
            Ok(contender) => sides.push(bench.measure(contender)?),
            Err(why) => skipped.push(Skipped { name: kind.as_str(), why: why.to_string() }),
        }
    }
    let method = OvershootMethod::new(options, &spec, &faults);
    let overshoot = OvershootReport::new(method, sides, skipped);
    if let Some(path) = &options.svg {
        let svg =
            Picture { spec: &spec, frames: &plans[0].1, sides: &overshoot.contenders }.to_svg();
        fs::write(path, svg).map_err(|error| {
            BenchError::because(format!("cannot write `{}`", path.display()), error)
        })?;
    }
    Ok(overshoot)
}

/// The setup that all contenders share.
struct Bench<'b> {
    spec: WorkloadSpec,
    faults: &'b InjectedFaults,
    /// The seed and schedule of each run.
    plans: &'b [(u64, Vec<ScheduledFrame>)],
}

impl Bench<'_> {
    /// Performs every run on `contender`, then stops it.
    fn measure(&self, mut contender: Contender) -> Result<ContenderRuns, BenchError> {
        let mut runs = Vec::new();
        for (number, (seed, frames)) in self.plans.iter().enumerate() {
            runs.push(self.run(&mut contender, number, *seed, frames)?);
        }
        let side =
            ContenderRuns { name: contender.name(), version: contender.version().to_owned(), runs };
        contender.stop()?;
        Ok(side)
    }

    fn run(
        &self,
        contender: &mut Contender,
        number: usize,
        seed: u64,
        frames: &[ScheduledFrame],
    ) -> Result<OvershootRun, BenchError> {
        contender.wait_until_steady()?;
        // Each run has fresh keys.
        let prefix = format!("overshoot-{number}-");
        let naming = RequestNames { endpoints: vec![ENDPOINT.into()], prefix };
        let targets = contender.targets();
        let steps = self.faults.steps();
        let before = contender.snapshot()?;
        let (now_ns, unix_ns) = (clock::now_ns(), clock::unix_ns() + LEAD_NS);
        let lead_ns = self.spec.begins_after_ns(unix_ns);
        let (started_ns, unix_ns) = (now_ns + LEAD_NS + lead_ns, unix_ns + lead_ns);
        let (seen, performed) = thread::scope(|scope| {
            let performing = scope.spawn(|| contender.perform(&steps, started_ns));
            let seen = playback::run(frames, &targets, &naming, started_ns);
            (seen, performing.join().unwrap_or_else(|panic| panic::resume_unwind(panic)))
        });
        performed?;
        let seen = seen?;
        contender.wait_until_steady()?;
        let after = contender.snapshot()?;
        Ok(OvershootRun::new(RunData {
            seed,
            unix_ns,
            figures: RunFigures::of(&self.spec, unix_ns, frames, &seen),
            exchange: exchange(before.as_ref(), after.as_ref()),
            reports_partitions: contender.reports_partitions(),
            may_partition: self.faults.may_partition(),
            seen,
        }))
    }
}
