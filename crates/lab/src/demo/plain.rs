//! The demo without a terminal: a line for each second and each event, and the summary at the end.

use std::io::{self, Write};

use super::dashboard::Dashboard;
use super::event_log::{DemoEvent, DemoEventLog};
use super::format::{letter, letters, percent, seconds, tenths};
use super::tally::DemoFigures;
use super::view::NodeView;
use crate::number::grouped;

const MS_PER_S: u64 = 1_000;

/// Writes the plain output and remembers its progress.
#[derive(Debug, Default)]
pub(super) struct LineReporter {
    /// The last second written.
    seconds: u64,
    /// The number of events written.
    events: u64,
    /// The written events whose outcome is still pending.
    open: Vec<u64>,
}

impl LineReporter {
    /// Writes the lines that are new since the last call.
    ///
    /// # Errors
    /// Fails if writing to `out` fails.
    pub(super) fn write(
        &mut self,
        dashboard: &Dashboard<'_>,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        self.write_events(dashboard.event_log, out)?;
        let elapsed = dashboard.figures.elapsed_ms(dashboard.now_ns) / MS_PER_S;
        if dashboard.has_begun && elapsed > self.seconds {
            self.seconds = elapsed;
            writeln!(out, "{}", second_line(dashboard))?;
        }
        out.flush()
    }

    fn write_events(&mut self, event_log: &DemoEventLog, out: &mut dyn Write) -> io::Result<()> {
        for event in event_log.events() {
            if event.number >= self.events {
                self.events = event.number + 1;
                writeln!(out, "{}", event.line())?;
                self.open.push(event.number);
            }
            if let Some(line) = event.outcome_line()
                && let Some(position) = self.open.iter().position(|number| *number == event.number)
            {
                self.open.remove(position);
                writeln!(out, "{line}")?;
            }
        }
        // Events that the log has dropped never get an outcome.
        let kept = event_log.events().next().map_or(0, |event| event.number);
        self.open.retain(|number| *number >= kept);
        Ok(())
    }
}

/// Formats the rates of the last second, the totals and the nodes' states.
fn second_line(dashboard: &Dashboard<'_>) -> String {
    let figures = dashboard.figures;
    let last_second = figures.last_second(dashboard.now_ns);
    let nodes = 0..dashboard.fleet_view.nodes.len();
    let admitted: Vec<_> = nodes
        .map(|node| format!("{} {}", letter(node), grouped(last_second.admitted[node])))
        .collect();
    format!(
        "{:>7}  calls {}/s, admitted {}/s ({}); total {} of {}; {}",
        seconds(figures.elapsed_ms(dashboard.now_ns)),
        grouped(last_second.calls.iter().sum()),
        grouped(last_second.admitted.iter().sum()),
        admitted.join(", "),
        grouped(figures.totals().admitted),
        grouped(figures.allowance(dashboard.now_ns)),
        states(dashboard.fleet_view.nodes),
    )
}

/// `A and B split 2/3, C split 1/3`.
fn states(nodes: &[NodeView]) -> String {
    let state = |view: &NodeView| match view.members {
        0 => view.state_name().to_owned(),
        members => format!("{} {}/{members}", view.state_name(), view.reached),
    };
    // A list keeps the states in order of first appearance.
    let mut groups: Vec<(String, Vec<usize>)> = Vec::new();
    for (node, view) in nodes.iter().enumerate() {
        let state = state(view);
        match groups.iter_mut().find(|(other, _)| *other == state) {
            Some((_, members)) => members.push(node),
            None => groups.push((state, vec![node])),
        }
    }
    let texts: Vec<_> =
        groups.iter().map(|(state, nodes)| format!("{} {state}", letters(nodes))).collect();
    texts.join(", ")
}

/// Formats the final summary: the measurements and the outcome of each event.
pub(super) fn summary(figures: &DemoFigures, event_log: &DemoEventLog, now_ns: u64) -> String {
    let limit = figures.limit();
    let totals = figures.totals();
    let allowance = figures.allowance(now_ns);
    let central = figures.central_admitted();
    let worst = figures.worst_overshoot_milli();
    let elapsed = seconds(figures.elapsed_ms(now_ns));
    let denied = totals.denied_limit + totals.denied_share;
    let mut lines = vec![
        format!(
            "{} of {} calls were admitted; burst {} + {}/s x {elapsed} is {}",
            grouped(totals.admitted),
            grouped(totals.calls),
            limit.burst,
            limit.per_s,
            grouped(allowance),
        ),
        format!(
            "an exact central limiter admits {}; the cluster admits {} % of that",
            grouped(central),
            percent(totals.admitted, central),
        ),
        if worst == 0 {
            "worst of all windows: none was above burst + rate x its length".to_owned()
        } else {
            format!(
                "worst of all windows: {} above burst + rate x its length ({} % of the burst)",
                tenths(worst),
                tenths(worst * 100 / limit.burst),
            )
        },
        format!(
            "{} were denied, {} of them because a node had used up its share",
            grouped(denied),
            grouped(totals.denied_share),
        ),
        format!("{} were deferred for the peers' acknowledgement", grouped(totals.deferred)),
    ];
    lines.extend(event_log.events().map(DemoEvent::whole_line));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use limiter::Reason;

    use super::super::LIMIT;
    use super::super::script::Action;
    use super::super::tally::{Burst, CallOrigin, CallTally};
    use super::super::view::FleetView;
    use super::super::view::tests::{connected, up};
    use super::*;

    const BEGAN_NS: u64 = 5_000_000_000;
    const ISOLATED: [bool; 3] = [false, false, true];

    fn tally(admitted: u64) -> CallTally {
        let mut tally = CallTally::new(LIMIT, BEGAN_NS).expect("a limit");
        for call in 0..admitted {
            let (now_ns, node) = (BEGAN_NS + call * 4_000_000, usize::from(call % 3 == 0));
            tally.record_call(now_ns, node, CallOrigin::Steady);
            tally.record_decision(now_ns, node, CallOrigin::Steady, Reason::Ok, false);
        }
        tally.record_call(BEGAN_NS + 1, 2, CallOrigin::Steady);
        tally.record_decision(BEGAN_NS + 1, 2, CallOrigin::Steady, Reason::Share, true);
        tally
    }

    /// Returns the lines that `plain` writes at time `ms`.
    fn written(
        plain: &mut LineReporter,
        tally: &CallTally,
        event_log: &DemoEventLog,
        ms: u64,
    ) -> Vec<String> {
        let dashboard = Dashboard {
            now_ns: BEGAN_NS + ms * 1_000_000,
            figures: tally.figures(),
            fleet_view: FleetView { nodes: &connected(), isolated: &ISOLATED },
            event_log,
            next: None,
            has_begun: true,
        };
        let mut out = Vec::new();
        plain.write(&dashboard, &mut out).expect("a vector takes everything");
        String::from_utf8(out).expect("text").lines().map(str::to_owned).collect()
    }

    #[test]
    fn there_is_a_line_for_each_second_and_each_event() {
        let (tally, mut event_log, mut plain) =
            (tally(240), DemoEventLog::default(), LineReporter::default());
        assert_eq!(written(&mut plain, &tally, &event_log, 0), [""; 0]);
        let line = "  1.0 s  calls 241/s, admitted 240/s (A 160, B 80, C 0); total 240 of 410; \
                    A, B and C synced 3/3";
        assert_eq!(written(&mut plain, &tally, &event_log, 1_050), [line]);
        assert_eq!(written(&mut plain, &tally, &event_log, 1_090), [""; 0], "once");

        event_log.begin(1_100, Action::Isolate(2), "cut C off".to_owned());
        assert_eq!(written(&mut plain, &tally, &event_log, 1_100), ["  1.1 s  cut C off"]);
        let split = [up(3, &[1]), up(3, &[0]), up(3, &[])];
        event_log.observe(
            1_600,
            &FleetView { nodes: &split, isolated: &ISOLATED },
            Burst::default(),
        );
        let line = "  1.6 s  0.5 s after cut C: A and B hold 2/3, C 1/3";
        assert_eq!(written(&mut plain, &tally, &event_log, 1_600), [line]);
        assert_eq!(written(&mut plain, &tally, &event_log, 1_700), [""; 0], "once");
    }

    #[test]
    fn groups_nodes_by_state() {
        let nodes = [up(3, &[2]), NodeView::dead(), up(3, &[0])];
        assert_eq!(states(&nodes), "A and C split 2/3, B dead");
    }

    #[test]
    fn the_summary_reports_the_measurements() {
        let mut event_log = DemoEventLog::default();
        event_log.note(700, "nothing".to_owned());
        let text = summary(tally(240).figures(), &event_log, BEGAN_NS + 1_000_000_000);
        let want = "240 of 241 calls were admitted; burst 200 + 200/s x 1.0 s is 400\n\
                    an exact central limiter admits 241; the cluster admits 100 % of \
                    that\n\
                    worst of all windows: none was above burst + rate x its length\n\
                    1 were denied, 1 of them because a node had used up its share\n\
                    1 were deferred for the peers' acknowledgement\n  0.7 s  nothing";
        assert_eq!(text, want);
    }

    #[test]
    fn the_summary_says_by_how_much_the_limit_was_broken() {
        let mut tally = CallTally::new(LIMIT, BEGAN_NS).expect("a limit");
        for _ in 0..203 {
            tally.record_decision(BEGAN_NS, 0, CallOrigin::Steady, Reason::Ok, false);
        }
        let text = summary(tally.figures(), &DemoEventLog::default(), BEGAN_NS);
        let want = "worst of all windows: 3 above burst + rate x its length (1.5 % of the burst)";
        assert!(text.contains(want), "{text}");
    }
}
