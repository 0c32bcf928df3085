//! The report of `rlbench abuse`, as text and JSON.

use bench::clock::NS_PER_S;
use serde::Serialize;

use super::clients::GarbageCounters;
use super::listener::AbusedListener;
use super::{AbuseObservation, AbuseOptions, AbusePhase, Round};
use crate::procfs::{Machine, MachineTime};
use crate::report::{Page, Report, Table, median};
use crate::traffic::LoadTally;

const NS_PER_US: f64 = 1e3;

/// The results for all listeners.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct AbuseReport {
    machine: Machine,
    idle: u64,
    garbage: u64,
    messages_per_s: u64,
    checks_per_s: u64,
    rounds: u64,
    phase_seconds: f64,
    /// The CPUs of the node and the bench, if pinned.
    pin: Option<String>,
    #[serde(rename = "doors")]
    listeners: Vec<ListenerFigures>,
}

/// The pooled figures of a listener's quiet, control or abused phases.
#[derive(Clone, Debug, Serialize)]
pub(super) struct PooledPhases {
    answered: u64,
    /// Checks that got an error or no response.
    errors: u64,
    /// Checks that were due but not sent.
    unsent: u64,
    p50_us: f64,
    p99_us: f64,
    p999_us: f64,
    max_us: f64,
    /// The p99 of the send delay, which is included in the latency.
    late_p99_us: f64,
    idle_percent: f64,
    /// In percent of one CPU.
    node_cpu_percent: f64,
    /// Includes both the client and the abuse.
    bench_cpu_percent: f64,
}

/// The results for one listener.
#[derive(Clone, Debug, Serialize)]
pub(super) struct ListenerFigures {
    #[serde(rename = "door")]
    listener: AbusedListener,
    /// The p99 of each round's quiet, control and abused phase.
    rounds_p99_us: Vec<[f64; 3]>,
    without: PooledPhases,
    #[serde(rename = "aside")]
    control: PooledPhases,
    with: PooledPhases,
    /// The abused p99 divided by the quiet p99: median, minimum and maximum of the rounds, then
    /// pooled.
    ratio_median: f64,
    ratio_least: f64,
    ratio_most: f64,
    ratio_in_all: f64,
    /// The abused p99 divided by the control p99, which isolates the listener's own effect.
    own_ratio_median: f64,
    own_ratio_in_all: f64,
    #[serde(flatten)]
    sent: GarbageCounters,
    /// CPU time of the garbage sender in percent of one CPU, including the warm-up before its
    /// phases.
    abuse_cpu_percent: f64,
    /// Fewest connections that were open at the end of a phase.
    open_min: u64,
    /// Errors that the node counted at the listener.
    node_errors: u64,
    idle_closed: u64,
    /// Growth of the node's resident memory per idle connection, in the first round.
    bytes_per_idle: u64,
}

impl PooledPhases {
    fn new<'p>(phases: impl Iterator<Item = &'p AbusePhase>) -> Self {
        let (mut tally, mut machine) = (LoadTally::new(), MachineTime::default());
        let (mut elapsed_ns, mut node_ns, mut bench_ns) = (0_u64, 0_u64, 0_u64);
        for phase in phases {
            tally.add(&phase.tally);
            machine = machine.plus(phase.machine);
            elapsed_ns += phase.elapsed_ns;
            node_ns += phase.node_ns;
            bench_ns += phase.bench_ns;
        }
        let us = |quantile| tally.latency.at(quantile) as f64 / NS_PER_US;
        let percent = |ns: u64| ns as f64 * 100.0 / elapsed_ns.max(1) as f64;
        Self {
            answered: tally.answered,
            errors: tally.failed + tally.lost,
            unsent: tally.unsent,
            p50_us: us(0.5),
            p99_us: us(0.99),
            p999_us: us(0.999),
            max_us: us(1.0),
            late_p99_us: tally.lateness.at(0.99) as f64 / NS_PER_US,
            idle_percent: machine.idle_permille() as f64 / 10.0,
            node_cpu_percent: percent(node_ns),
            bench_cpu_percent: percent(bench_ns),
        }
    }
}

impl ListenerFigures {
    /// Summarises `rounds`, which must not be empty.
    pub(super) fn new(
        listener: AbusedListener,
        rounds: &[Round],
        seen: &[AbuseObservation],
    ) -> Self {
        let p99 = |phase: &AbusePhase| phase.tally.latency.at(0.99) as f64 / NS_PER_US;
        let of = |round: &Round| [&round.without, &round.control, &round.with].map(p99);
        let rounds_p99_us: Vec<[f64; 3]> = rounds.iter().map(of).collect();
        let ratios = || rounds_p99_us.iter().map(|[without, _, with]| with / without.max(0.001));
        let own_ratios =
            || rounds_p99_us.iter().map(|[_, control, with]| with / control.max(0.001));
        let without = PooledPhases::new(rounds.iter().map(|round| &round.without));
        let control = PooledPhases::new(rounds.iter().map(|round| &round.control));
        let with = PooledPhases::new(rounds.iter().map(|round| &round.with));
        let sent = seen.iter().fold(GarbageCounters::default(), |sum, seen| sum.plus(seen.sent));
        let abused_ns = rounds.iter().fold(0, |sum, round| sum + round.with.elapsed_ns)
            + seen.len() as u64 * NS_PER_S / 2;
        // Only the first round shows the growth. Later rounds reuse memory that the allocator has
        // kept.
        let bytes_per_idle = seen[0].idle_bytes;
        Self {
            listener,
            ratio_median: median(ratios()).expect("there is at least one round"),
            ratio_least: ratios().reduce(f64::min).expect("there is at least one round"),
            ratio_most: ratios().reduce(f64::max).expect("there is at least one round"),
            ratio_in_all: with.p99_us / without.p99_us.max(0.001),
            own_ratio_median: median(own_ratios()).expect("there is at least one round"),
            own_ratio_in_all: with.p99_us / control.p99_us.max(0.001),
            rounds_p99_us,
            without,
            control,
            with,
            sent,
            abuse_cpu_percent: sent.cpu_ns as f64 * 100.0 / abused_ns.max(1) as f64,
            open_min: seen.iter().map(|seen| seen.open).min().expect("there is at least one round"),
            node_errors: seen.iter().map(|seen| seen.errors).sum(),
            idle_closed: seen.iter().map(|seen| seen.idle_closed).sum(),
            bytes_per_idle,
        }
    }

    fn loses_no_answer(&self) -> bool {
        self.with.errors == 0
    }
}

impl AbuseReport {
    /// Creates an empty report.
    pub(super) fn new(options: &AbuseOptions) -> Self {
        Self {
            machine: Machine::this(),
            idle: options.idle,
            garbage: options.garbage,
            messages_per_s: options.messages,
            checks_per_s: options.rate,
            rounds: options.rounds,
            phase_seconds: options.phase.as_secs_f64(),
            pin: options.pin.as_ref().map(|pins| format!("{}:{}", pins.server, pins.client)),
            listeners: Vec::new(),
        }
    }

    /// Adds a listener's figures, dividing its memory growth by the number of idle connections.
    pub(super) fn push(&mut self, mut listener: ListenerFigures) {
        listener.bytes_per_idle /= self.idle.max(1);
        self.listeners.push(listener);
    }

    fn ratio_table(&self) -> Table<&ListenerFigures> {
        Table::of(&self.listeners)
            .label("listener", |it| it.listener.as_str())
            .column("p99 µs, quiet", |it| it.without.p99_us)
            .column("control", |it| it.control.p99_us)
            .column("abused", |it| it.with.p99_us)
            .column("abused / quiet", |it| it.ratio_median)
            .column("pooled", |it| it.ratio_in_all)
            .column("abused / control", |it| it.own_ratio_median)
            .column("pooled", |it| it.own_ratio_in_all)
            .column("errors", |it| it.with.errors)
            .column("bytes per idle connection", |it| it.bytes_per_idle)
    }

    fn phase_table(&self) -> Table<(AbusedListener, &'static str, &PooledPhases)> {
        let phases = self.listeners.iter().flat_map(|it| {
            [("quiet", &it.without), ("control", &it.control), ("abused", &it.with)]
                .map(|(name, phases)| (it.listener, name, phases))
        });
        Table::of(phases)
            .label("listener", |it| it.0.as_str())
            .label("phase", |it| it.1)
            .column("p50 µs", |it| it.2.p50_us)
            .column("p99.9 µs", |it| it.2.p999_us)
            .column("max µs", |it| it.2.max_us)
            .column("late p99 µs", |it| it.2.late_p99_us)
            .column("answered", |it| it.2.answered)
            .column("errors", |it| it.2.errors)
            .column("unsent", |it| it.2.unsent)
            .column("idle %", |it| it.2.idle_percent)
            .column("node CPU %", |it| it.2.node_cpu_percent)
            .column("bench CPU %", |it| it.2.bench_cpu_percent)
    }

    fn abuse_table(&self) -> Table<&ListenerFigures> {
        Table::of(&self.listeners)
            .label("listener", |it| it.listener.as_str())
            .column("messages", |it| it.sent.messages)
            .column("refused", |it| it.sent.refused)
            .column("unsent", |it| it.sent.unsent)
            .column("reopened", |it| it.sent.reopened)
            .column("abuse CPU %", |it| it.abuse_cpu_percent)
            .column("min open", |it| it.open_min)
            .column("node's errors", |it| it.node_errors)
            .column("idle closed", |it| it.idle_closed)
            .column("holds", |it| it.loses_no_answer())
    }
}

impl Report for AbuseReport {
    fn page(&self) -> Page {
        let Self { idle, garbage, messages_per_s, checks_per_s, rounds, phase_seconds, .. } = self;
        let pin = self.pin.as_ref().map_or_else(String::new, |pin| format!(", pinned {pin}"));
        let method = format!(
            "rlnode {} on {}{pin}\n{idle} idle connections and {garbage} that send \
             {messages_per_s} garbage messages/s; the client sends {checks_per_s} checks/s; \
             {rounds} rounds of three phases, {phase_seconds} s each",
            env!("CARGO_PKG_VERSION"),
            self.machine
        );
        let holds = if self.holds() { "yes" } else { "NO" };
        let page = Page::new(method).table(self.ratio_table());
        page.detail(self.phase_table()).detail(self.abuse_table()).notes([
            "A ratio is the median of the rounds. pooled: the ratio over all rounds.",
            "control: the abuse goes to another node, which shows the cost of sharing the CPUs.",
            "abused / control: the listener's own effect.",
            "reopened: garbage connections that the node closed and the sender opened again.",
            "abuse CPU: the garbage sender's time, which bench CPU includes.",
            "udp has no connections and gets only garbage.",
            &format!("the client loses no answer: {holds}"),
        ])
    }

    /// Whether the client got every response at every listener.
    fn holds(&self) -> bool {
        !self.listeners.is_empty() && self.listeners.iter().all(ListenerFigures::loses_no_answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn phase(ns: u64, lost: u64) -> AbusePhase {
        let mut tally = LoadTally { answered: 10, lost, ..LoadTally::new() };
        tally.latency.record(ns);
        let machine = MachineTime { idle: 1, total: 2 };
        AbusePhase { tally, elapsed_ns: NS_PER_S, node_ns: NS_PER_S / 4, bench_ns: 1, machine }
    }

    fn abuse(listeners: Vec<ListenerFigures>) -> AbuseReport {
        AbuseReport {
            machine: Machine::this(),
            idle: 10,
            garbage: 2,
            messages_per_s: 100,
            checks_per_s: 50,
            rounds: 1,
            phase_seconds: 1.0,
            pin: None,
            listeners,
        }
    }

    #[test]
    fn only_a_lost_answer_fails_the_run() {
        let figures = |with_ns, lost| {
            let (without, control) = (phase(100_000, 0), phase(150_000, 0));
            let rounds = [Round { without, control, with: phase(with_ns, lost) }];
            ListenerFigures::new(AbusedListener::Stream, &rounds, &[AbuseObservation::default()])
        };
        assert!(abuse(vec![figures(300_000, 0)]).holds());
        assert!(!abuse(vec![figures(100_000, 1)]).holds());
        assert!(!abuse(Vec::new()).holds());
        let text = abuse(vec![figures(100_000, 1)]).page().to_text();
        assert!(text.ends_with("loses no answer: NO"), "{text}");
    }

    #[test]
    fn memory_per_connection_comes_from_the_first_round() {
        let round = || Round { without: phase(1, 0), control: phase(2, 0), with: phase(6, 0) };
        let rounds = [round(), round()];
        let seen = [
            AbuseObservation { idle_bytes: 40_960, open: 12, ..AbuseObservation::default() },
            AbuseObservation { open: 9, ..AbuseObservation::default() },
        ];
        let mut abuse = abuse(Vec::new());
        abuse.push(ListenerFigures::new(AbusedListener::Http, &rounds, &seen));
        let json: serde_json::Value = serde_json::to_value(&abuse).unwrap();
        assert_eq!(json["doors"][0]["bytes_per_idle"], 4_096);
        assert_eq!(json["doors"][0]["open_min"], 9);
        assert_eq!(json["doors"][0]["door"], "http");
        assert_eq!(json["doors"][0]["with"]["node_cpu_percent"], 25.0);
        assert_eq!(json["doors"][0]["ratio_median"], 6.0);
        assert_eq!(json["doors"][0]["own_ratio_median"], 3.0);
    }
}
