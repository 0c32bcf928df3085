//! `rlbench fleet`: measures needless denials, overshoot and cost of real nodes under many keys.
//!
//! `traffic` draws the checks, `judge` evaluates the answers, and `report` and `page` present the
//! results. Only this module starts nodes and sends checks.

mod judge;
mod options;
mod page;
mod report;
mod traffic;

use std::path::Path;

use bench::clock::{self, NS_PER_MS};
use bench::error::BenchError;
use bench::local::{LocalCluster, LocalClusterConfig, OptionalListener, delaying_relay, program};

use crate::server::{ClusterReading, DEFAULT_MEMORY_MIB, LoadListener, turns};
use crate::traffic::playback::{self, RequestNames};
use judge::ClientFigures;
use options::FleetBenchCase;
pub(crate) use options::FleetBenchOptions;
pub(crate) use report::FleetBenchReport;
use report::{FleetBenchRun, ProgramRuns};
use traffic::TrafficSchedule;

/// The quiet time before the first check, in which a new cluster finishes its start.
const LEAD_NS: u64 = 100 * NS_PER_MS;

/// Runs every case on every program.
///
/// # Errors
/// Fails if a run is too large, or if a node does not start, exits or does not report its metrics.
pub(crate) fn run(options: &FleetBenchOptions) -> Result<FleetBenchReport, BenchError> {
    let cases = options.cases().map_err(BenchError::new)?;
    let mut programs = vec![ProgramRuns::new("rlnode", program(options.rlnode.as_deref())?)];
    if let Some(before) = &options.before {
        programs.push(ProgramRuns::new("before", program(Some(before))?));
    }
    for run in 0..options.runs {
        for (number, case) in (run..).zip(&cases) {
            let schedule = TrafficSchedule::draw(&case.traffic, options.seed.wrapping_add(run));
            for index in turns(number, programs.len()) {
                let program = &mut programs[index];
                program.runs.push(measure(&program.path, case, &schedule)?);
            }
        }
    }
    Ok(FleetBenchReport::new(options, programs))
}

/// Plays `schedule` on a new cluster, so that no run inherits hot buckets or a spent flush budget.
fn measure(
    program: &Path,
    case: &FleetBenchCase,
    schedule: &TrafficSchedule,
) -> Result<FleetBenchRun, BenchError> {
    let cluster = LocalCluster::start(&LocalClusterConfig {
        program: Some(program),
        pins: None,
        nodes: case.traffic.members,
        relay: delaying_relay(case.round_trip),
        optional: &[OptionalListener::Envoy],
        memory_mib: DEFAULT_MEMORY_MIB,
        cluster: "",
        limits: &format!(
            "[[limit]]\nname = 'fleet'\noverdraft = 0\nrate = '{}'\n",
            case.limit.text
        ),
    })?;
    let version = cluster.nodes()[0].status()?.version;
    let targets: Vec<_> = cluster.nodes().iter().map(|node| LoadListener::Udp.of(node)).collect();
    let naming = RequestNames {
        endpoints: vec!["GET /".into()],
        prefix: "fleet-".into(),
        max_wait_us: case.max_wait_us,
    };
    clock::wait_until(clock::now_ns() + LEAD_NS);
    let before = ClusterReading::of(&cluster)?;
    let seen = playback::run(&schedule.frames, &targets, &naming, clock::now_ns())?;
    let after = ClusterReading::of(&cluster)?;
    let clients = ClientFigures::of(case.limit.rate, schedule, &seen);
    let nodes = after.since(&before, clients.decided);
    Ok(FleetBenchRun::new(case, version, clients, nodes))
}
