//! The results of `rlbench fleet`, its goals, and the rules for whether a run counts.

use std::path::PathBuf;

use bench::clock::NS_PER_S;
use bench::convert::to_ns;
use bench::units::ms;
use limiter::Rate;
use serde::Serialize;

use super::judge::ClientFigures;
use super::options::{FleetBenchCase, FleetBenchOptions};
use super::traffic::TrafficKind;
use crate::procfs::Machine;
use crate::report::{GoalResult, median};
use crate::server::NodeFigures;

/// With less idle time, nodes wait for a CPU about as long as for their peers.
const IDLE_PERCENT_MIN: f64 = 20.0;
/// The goal for distant nodes applies up to this size.
const DISTANT_MEMBERS_MAX: usize = 9;
/// From this burst on, the goal for the overshoot is a percentage instead of a number of units.
const LARGE_BURST: u64 = 100;
/// The goal for the latency applies to three members on a LAN, each with this load.
const LATENCY_CHECKS_PER_S: u64 = 5000;

/// The report of `rlbench fleet`.
#[derive(Debug, Serialize)]
pub(crate) struct FleetBenchReport {
    /// Version of the bench.
    version: &'static str,
    pub(super) machine: Machine,
    /// Checks per second of each loaded node, without the bursts.
    pub(super) checks_per_s: u64,
    /// The length of a run.
    pub(super) seconds: u64,
    seed: u64,
    /// The program under test, followed by that of `--before`.
    pub(super) programs: Vec<ProgramRuns>,
}

/// The results of one program.
#[derive(Debug, Serialize)]
pub(super) struct ProgramRuns {
    pub(super) name: &'static str,
    #[serde(skip)]
    pub(super) path: PathBuf,
    pub(super) runs: Vec<FleetBenchRun>,
    /// The goals to which some run applies that counts.
    pub(super) goals: Vec<GoalResult>,
}

/// One run of a case.
#[derive(Clone, Debug, Serialize)]
pub(super) struct FleetBenchRun {
    /// Version of the nodes.
    pub(super) version: String,
    pub(super) members: usize,
    pub(super) round_trip_ms: f64,
    pub(super) workload: TrafficKind,
    pub(super) limit: String,
    #[serde(skip)]
    rate: Rate,
    /// `None` means the node's default.
    pub(super) max_wait_us: Option<u32>,
    /// False if the figures describe a saturated machine.
    pub(super) counts: bool,
    /// The reasons why the run does not count.
    pub(super) remarks: Vec<String>,
    /// The needless denials, in percent of the checks of honest keys.
    pub(super) needless_percent: f64,
    /// The same for the honest bursts alone, if the workload has any.
    pub(super) needless_percent_of_bursts: Option<f64>,
    pub(super) clients: ClientFigures,
    pub(super) nodes: NodeFigures,
}

impl FleetBenchReport {
    /// Judges the runs of `programs` by the goals.
    pub(super) fn new(options: &FleetBenchOptions, mut programs: Vec<ProgramRuns>) -> Self {
        for program in &mut programs {
            program.goals = goals(&program.runs, options.rate);
        }
        Self {
            version: env!("CARGO_PKG_VERSION"),
            machine: Machine::this(),
            checks_per_s: options.rate,
            seconds: options.seconds,
            seed: options.seed,
            programs,
        }
    }
}

impl ProgramRuns {
    /// A program without runs.
    pub(super) fn new(name: &'static str, path: PathBuf) -> Self {
        Self { name, path, runs: Vec::new(), goals: Vec::new() }
    }
}

impl FleetBenchRun {
    /// Combines the figures of a run, and decides whether it counts.
    pub(super) fn new(
        case: &FleetBenchCase,
        version: String,
        clients: ClientFigures,
        nodes: NodeFigures,
    ) -> Self {
        let remarks = saturation(&clients, &nodes);
        let bursts = clients.bursts();
        Self {
            version,
            members: case.traffic.members,
            round_trip_ms: ms(to_ns(case.round_trip)),
            workload: case.traffic.kind,
            limit: case.limit.text.clone(),
            rate: case.limit.rate,
            max_wait_us: case.max_wait_us,
            counts: remarks.is_empty(),
            remarks,
            needless_percent: clients.honest.percent(),
            needless_percent_of_bursts: (bursts.checks > 0).then(|| bursts.percent()),
            clients,
            nodes,
        }
    }

    fn is_distant(&self) -> bool {
        self.round_trip_ms > 0.0
    }
}

/// Lists the signs that the machine did not carry the run.
fn saturation(clients: &ClientFigures, nodes: &NodeFigures) -> Vec<String> {
    let mut remarks = Vec::from_iter(clients.sending.delay_remark());
    let NodeFigures { idle_percent, splits, .. } = *nodes;
    if idle_percent < IDLE_PERCENT_MIN {
        remarks.push(format!("the machine was saturated: {idle_percent:.0} % idle"));
    }
    if splits > 0 || clients.apart > 0 {
        remarks.push(format!(
            "nodes lost or regained peers {splits} times, and decided {} checks meanwhile",
            clients.apart
        ));
    }
    let undecided = clients.sending.undecided();
    if undecided > 0 {
        remarks.push(format!("{undecided} of {} checks have no answer", clients.sending.asked));
    }
    remarks
}

/// The median p99 under Zipf's law at `10/s`, divided by that at `100/s`. Only runs of three members
/// on a LAN count.
pub(super) fn latency_ratio(runs: &[FleetBenchRun]) -> Option<f64> {
    let p99_ms = |count: u64| {
        let runs = runs.iter().filter(|run| {
            let is_zipf = run.counts && run.workload == TrafficKind::Zipf && run.members == 3;
            is_zipf && !run.is_distant() && run.rate == Rate { count, period_ns: NS_PER_S }
        });
        median(runs.map(|run| run.clients.p99_ms))
    };
    Some(p99_ms(10)? / p99_ms(100)?)
}

/// Judges the worst run that counts, for each goal that applies to any.
fn goals(runs: &[FleetBenchRun], checks_per_s: u64) -> Vec<GoalResult> {
    let latency = latency_ratio(runs).filter(|_| checks_per_s == LATENCY_CHECKS_PER_S);
    let runs = || runs.iter().filter(|run| run.counts);
    let worst =
        |figure: &dyn Fn(&FleetBenchRun) -> Option<f64>| runs().filter_map(figure).reduce(f64::max);
    // The load around the bursts must not dilute their denials.
    let needless = |run: &FleetBenchRun| {
        run.needless_percent.max(run.needless_percent_of_bursts.unwrap_or_default())
    };
    let as_sent = |run: &FleetBenchRun| run.clients.honest_as_sent.percent();
    let nearby =
        |figure: fn(&FleetBenchRun) -> f64| worst(&|run| (!run.is_distant()).then(|| figure(run)));
    // The node's default wait is too short for distant peers by design.
    let distant = |figure: fn(&FleetBenchRun) -> f64| {
        worst(&|run| {
            let has_goal = run.members <= DISTANT_MEMBERS_MAX && run.max_wait_us.is_some();
            (run.is_distant() && has_goal).then(|| figure(run))
        })
    };
    let large = worst(&|run| {
        let burst = run.rate.count;
        (burst >= LARGE_BURST).then(|| 100.0 * run.clients.overshoot_units / burst as f64)
    });
    let small = worst(&|run| (run.rate.count < LARGE_BURST).then_some(run.clients.overshoot_units));
    let goals = [
        ("needless denials on a LAN, %", nearby(needless), 0.1),
        ("needless denials between distant nodes, %", distant(needless), 0.5),
        ("overshoot, % of a burst of 100 or more", large, 5.0),
        ("overshoot of a smaller burst, units", small, 2.0),
        ("p99 under Zipf: 10/s / 100/s", latency, 2.0),
        ("honest as sent, but denied on a LAN, %", nearby(as_sent), 0.1),
        ("honest as sent, but denied between distant nodes, %", distant(as_sent), 0.5),
    ];
    let judge = |(what, figure, goal): (_, Option<f64>, _)| {
        figure.map(|figure| GoalResult::at_most(what, figure, goal))
    };
    goals.into_iter().filter_map(judge).collect()
}

#[cfg(test)]
mod tests {
    use super::super::judge::DeniedChecks;
    use super::super::options::tests::cases;
    use super::super::traffic::KeyPattern;
    use super::*;
    use crate::traffic::SendFigures;

    fn run(arguments: &str, clients: ClientFigures) -> FleetBenchRun {
        let nodes = NodeFigures { idle_percent: 50.0, ..NodeFigures::default() };
        FleetBenchRun::new(&cases(arguments).unwrap()[0], String::new(), clients, nodes)
    }

    /// The figure of the goal whose name starts with `name`, and whether it is met.
    fn goal(runs: &[FleetBenchRun], checks_per_s: u64, name: &str) -> Option<(f64, bool)> {
        let goals = serde_json::to_value(goals(runs, checks_per_s)).unwrap();
        let mut goals = goals.as_array().unwrap().iter();
        let goal = goals.find(|goal| goal["what"].as_str().unwrap().starts_with(name))?;
        Some((goal["measured"].as_f64().unwrap(), goal["is_met"].as_bool().unwrap()))
    }

    #[test]
    fn a_run_does_not_count_on_a_saturated_machine() {
        let sending = SendFigures { asked: 100, in_time: 95, ..SendFigures::default() };
        let nodes = NodeFigures { idle_percent: 20.0, ..NodeFigures::default() };
        let remarks = |sending, apart, nodes| {
            saturation(&ClientFigures { sending, apart, ..ClientFigures::default() }, &nodes)
                .concat()
        };
        assert_eq!(remarks(sending, 0, nodes), "");
        assert!(remarks(SendFigures { in_time: 94, ..sending }, 0, nodes).contains("too slow"));
        assert!(remarks(SendFigures { unanswered: 1, ..sending }, 0, nodes).contains("no answer"));
        assert!(remarks(sending, 1, nodes).contains("lost or regained"));
        assert!(
            remarks(sending, 0, NodeFigures { splits: 1, ..nodes }).contains("lost or regained")
        );
        assert!(
            remarks(sending, 0, NodeFigures { idle_percent: 19.0, ..nodes }).contains("19 % idle")
        );
    }

    #[test]
    fn other_load_does_not_hide_denied_bursts() {
        let clients = ClientFigures {
            honest: DeniedChecks { checks: 100_000, denied: 1 },
            honest_by_pattern: [(KeyPattern::Logins, DeniedChecks { checks: 4, denied: 1 })].into(),
            ..ClientFigures::default()
        };
        let nearby = run("bursts", clients.clone());
        assert_eq!(
            goal(std::slice::from_ref(&nearby), 300, "needless denials on"),
            Some((25.0, false))
        );
        assert_eq!(goal(&[FleetBenchRun { counts: false, ..nearby }], 300, ""), None);
        let distant = |arguments| goal(&[run(arguments, clients.clone())], 300, "needless");
        assert_eq!(distant("--round-trip 40ms --members 9"), Some((25.0, false)));
        assert_eq!(distant("--round-trip 40ms --members 10"), None);
        assert_eq!(distant("--round-trip 40ms --max-wait node"), None);
    }

    #[test]
    fn slow_answers_do_not_hide_denials_from_the_goals() {
        let honest_as_sent = DeniedChecks { checks: 4, denied: 1 };
        let clients = ClientFigures { honest_as_sent, ..ClientFigures::default() };
        for arguments in ["zipf", "zipf --round-trip 150ms"] {
            let runs = [run(arguments, clients.clone())];
            assert_eq!(goal(&runs, 300, "honest as sent"), Some((25.0, false)));
        }
    }

    #[test]
    fn the_goal_for_the_overshoot_depends_on_the_burst() {
        let clients = ClientFigures { overshoot_units: 4.0, ..ClientFigures::default() };
        let of = |arguments| goal(&[run(arguments, clients.clone())], 300, "overshoot");
        assert_eq!(of("--limit 99/s"), Some((4.0, false)));
        assert_eq!(of("--limit 200/s"), Some((2.0, true)));
    }

    #[test]
    fn the_goal_for_the_latency_needs_both_limits_and_its_load() {
        let runs = [("zipf --limit 10/s", 6.0), ("zipf --limit 100/s", 0.5)]
            .map(|(case, p99_ms)| run(case, ClientFigures { p99_ms, ..ClientFigures::default() }));
        assert_eq!(goal(&runs, 5000, "p99"), Some((12.0, false)));
        assert_eq!(goal(&runs, 300, "p99"), None);
        assert_eq!(goal(&runs[..1], 5000, "p99"), None);
    }
}
