//! The log of the demo's events and their observed outcomes.

use std::collections::VecDeque;

use super::format::{duration, seconds};
use super::script::Action;
use super::tally::Burst;
use super::view::FleetView;
use crate::number::grouped;

/// Events that are kept; older ones are dropped.
const EVENTS_MAX: usize = 100;
/// How long a burst may take to be answered, in milliseconds.
const BURST_MS_MAX: u64 = 2_000;

/// An entry of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DemoEvent {
    /// Number of the event, from 0.
    pub(super) number: u64,
    /// When, in milliseconds since the calls began.
    pub(super) at_ms: u64,
    /// The description.
    pub(super) what: String,
    /// The short label below the chart. `None` means that the event changed nothing.
    pub(super) mark: Option<String>,
    /// `None` until an outcome is observed.
    pub(super) outcome: Option<EventOutcome>,
}

/// The observed effect of an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct EventOutcome {
    /// The time since the event, in milliseconds.
    pub(super) after_ms: u64,
    /// The description.
    pub(super) what: String,
}

impl DemoEvent {
    /// `7.0 s  cut C off`.
    pub(super) fn line(&self) -> String {
        format!("{:>7}  {}", seconds(self.at_ms), self.what)
    }

    /// Formats the outcome, if any: `7.5 s  0.6 s after cut C: A and B hold 2/3, C 1/3`.
    pub(super) fn outcome_line(&self) -> Option<String> {
        let outcome = self.outcome.as_ref()?;
        let at = seconds(self.at_ms + outcome.after_ms);
        let mark = self.mark.as_deref().expect("only actions have outcomes");
        Some(format!("{at:>7}  {} after {mark}: {}", duration(outcome.after_ms), outcome.what))
    }

    /// Event and outcome in one line.
    pub(super) fn whole_line(&self) -> String {
        match &self.outcome {
            Some(outcome) => {
                format!("{}; {} later {}", self.line(), duration(outcome.after_ms), outcome.what)
            }
            None => self.line(),
        }
    }
}

/// The most recent events.
#[derive(Debug, Default)]
pub(super) struct DemoEventLog {
    events: VecDeque<DemoEvent>,
    /// The number of events so far, including dropped ones.
    count: u64,
    /// The event after which the cluster is not steady yet, if any.
    unsteady: Option<u64>,
    /// The number of the burst that is not answered yet.
    burst: Option<u64>,
}

impl DemoEventLog {
    /// Logs a message about an event that changed nothing.
    pub(super) fn note(&mut self, at_ms: u64, what: String) {
        self.add(at_ms, what, None);
    }

    /// Logs `action`. [`Self::observe`] adds its outcome later.
    pub(super) fn begin(&mut self, at_ms: u64, action: Action, what: String) {
        let number = self.add(at_ms, what, Some(action.to_string()));
        match action {
            Action::Lull | Action::Quit => {}
            Action::Burst => self.burst = Some(number),
            Action::Isolate(_) | Action::Reconnect(_) | Action::Kill(_) | Action::Join(_) => {
                if let Some(earlier) = self.unsteady.replace(number) {
                    self.conclude(earlier, at_ms, "the next event began".to_owned());
                }
            }
        }
    }

    fn add(&mut self, at_ms: u64, what: String, mark: Option<String>) -> u64 {
        let number = self.count;
        self.count += 1;
        if self.events.len() == EVENTS_MAX {
            self.events.pop_front();
        }
        self.events.push_back(DemoEvent { number, at_ms, what, mark, outcome: None });
        number
    }

    /// Records the outcomes that have become visible.
    pub(super) fn observe(&mut self, now_ms: u64, fleet_view: &FleetView<'_>, burst: Burst) {
        if let Some(number) = self.unsteady.filter(|_| fleet_view.is_steady()) {
            self.unsteady = None;
            self.conclude(number, now_ms, fleet_view.quotas());
        }
        let began_ms = self.burst.and_then(|number| self.event(number)).map_or(0, |it| it.at_ms);
        let is_over =
            burst.answered >= burst.calls || now_ms.saturating_sub(began_ms) > BURST_MS_MAX;
        if let Some(number) = self.burst.filter(|_| is_over) {
            self.burst = None;
            let (admitted, central) = (grouped(burst.admitted), grouped(burst.central));
            let what = format!("{admitted} had passed (central: {central})");
            self.conclude(number, now_ms, what);
        }
    }

    /// Returns whether a burst still awaits decisions.
    pub(super) fn is_in_burst(&self) -> bool {
        self.burst.is_some()
    }

    /// Returns whether any event still awaits its outcome.
    pub(super) fn is_open(&self) -> bool {
        self.burst.is_some() || self.unsteady.is_some()
    }

    /// All events that are kept, the latest last.
    pub(super) fn events(&self) -> impl DoubleEndedIterator<Item = &DemoEvent> {
        self.events.iter()
    }

    fn event(&self, number: u64) -> Option<&DemoEvent> {
        self.events.iter().find(|event| event.number == number)
    }

    fn conclude(&mut self, number: u64, now_ms: u64, what: String) {
        if let Some(event) = self.events.iter_mut().find(|event| event.number == number) {
            let after_ms = now_ms.saturating_sub(event.at_ms);
            event.outcome = Some(EventOutcome { after_ms, what });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::view::NodeView;
    use super::super::view::tests::{connected, up};
    use super::*;

    const NONE_ISOLATED: [bool; 3] = [false; 3];
    const C_ISOLATED: [bool; 3] = [false, false, true];

    fn lines(event_log: &DemoEventLog) -> Vec<String> {
        event_log.events().map(DemoEvent::whole_line).collect()
    }

    #[test]
    fn a_partition_is_logged_with_its_quotas_and_delay() {
        let mut event_log = DemoEventLog::default();
        event_log.begin(7_000, Action::Isolate(2), "cut C off".to_owned());
        event_log.observe(
            7_100,
            &FleetView { nodes: &connected(), isolated: &C_ISOLATED },
            Burst::default(),
        );
        assert!(event_log.is_open());
        assert_eq!(lines(&event_log), ["  7.0 s  cut C off"]);
        let nodes = [up(3, &[1]), up(3, &[0]), up(3, &[])];
        event_log.observe(
            7_515,
            &FleetView { nodes: &nodes, isolated: &C_ISOLATED },
            Burst::default(),
        );
        assert!(!event_log.is_open());
        assert_eq!(lines(&event_log), ["  7.0 s  cut C off; 0.6 s later A and B hold 2/3, C 1/3"]);
        let event = event_log.events().next().expect("an event");
        let want = "  7.5 s  0.6 s after cut C: A and B hold 2/3, C 1/3";
        assert_eq!(event.outcome_line().as_deref(), Some(want));
    }

    #[test]
    fn a_new_event_supersedes_an_unsteady_one() {
        let mut event_log = DemoEventLog::default();
        event_log.begin(1_000, Action::Kill(1), "kill B".to_owned());
        event_log.begin(1_200, Action::Join(1), "start B".to_owned());
        event_log.observe(
            1_300,
            &FleetView { nodes: &[NodeView::dead(); 3], isolated: &NONE_ISOLATED },
            Burst::default(),
        );
        let want = [
            "  1.0 s  kill B; 0.2 s later the next event began",
            "  1.2 s  start B; 0.1 s later no node is running",
        ];
        assert_eq!(lines(&event_log), want);
    }

    #[test]
    fn a_burst_ends_when_answered_or_timed_out() {
        let mut event_log = DemoEventLog::default();
        let nodes = connected();
        let fleet_view = FleetView { nodes: &nodes, isolated: &NONE_ISOLATED };
        let mut burst = Burst { calls: 600, answered: 599, admitted: 187, central: 188 };
        event_log.begin(4_500, Action::Burst, "burst".to_owned());
        event_log.observe(4_600, &fleet_view, burst);
        assert!(event_log.is_in_burst());
        burst.answered = 600;
        event_log.observe(4_610, &fleet_view, burst);
        let want = "  4.5 s  burst; 0.2 s later 187 had passed (central: 188)";
        assert_eq!(lines(&event_log), [want]);
        event_log.begin(9_000, Action::Burst, "burst".to_owned());
        burst.answered = 400;
        event_log.observe(11_000, &fleet_view, burst);
        assert!(event_log.is_in_burst());
        event_log.observe(11_001, &fleet_view, burst);
        assert!(!event_log.is_in_burst());
    }

    #[test]
    fn old_events_are_dropped_and_their_outcome_with_them() {
        let mut event_log = DemoEventLog::default();
        event_log.begin(1, Action::Kill(0), "kill A".to_owned());
        for _ in 0..EVENTS_MAX {
            event_log.note(2, "nothing".to_owned());
        }
        event_log.observe(
            3,
            &FleetView { nodes: &connected(), isolated: &NONE_ISOLATED },
            Burst::default(),
        );
        assert_eq!(event_log.events().count(), EVENTS_MAX);
        assert!(event_log.events().all(|event| event.outcome.is_none() && event.mark.is_none()));
        assert!(!event_log.is_open());
    }
}
