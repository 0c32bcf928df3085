//! Whether the node keeps up with its checks. The daemon finds the symptoms of each second, and the
//! reports show those that last.

use std::collections::VecDeque;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::Node;
use super::labels::ListenerKind;

/// A worker that needs this long to turn to a new task is starved. Clients give up after 20 ms by
/// default, but a healthy host that is busy has occasional pauses of that length.
pub const STARVED_MS: u64 = 50;
/// The node remembers this many seconds.
const WINDOW_S: usize = 10;
/// A symptom lasts if so many of them have it. That is longer than a burst or a restart takes, and
/// lets the report end six seconds after the overload.
const LASTING_S: usize = 5;

/// The symptoms that a node has had in half of the last ten seconds. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Overload {
    /// Whether its UDP sockets drop at least 1 % of their datagrams.
    pub is_dropping: bool,
    /// Whether its workers need over 50 ms to turn to new input.
    pub is_starved: bool,
    /// The listeners with a socket whose input does not run dry.
    pub backlogs: Vec<String>,
}

impl Overload {
    /// Whether it has any symptom.
    pub fn is_present(&self) -> bool {
        self.is_dropping || self.is_starved || !self.backlogs.is_empty()
    }
}

/// The symptoms of one second, with the meanings of [`Overload`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Symptoms {
    /// See [`Overload::is_dropping`].
    pub is_dropping: bool,
    /// See [`Overload::is_starved`].
    pub is_starved: bool,
    /// By the kind of listener.
    pub backlogs: [bool; ListenerKind::ALL.len()],
}

#[derive(Debug, Default)]
pub(super) struct OverloadLog(Mutex<Seconds>);

#[derive(Debug, Default)]
struct Seconds {
    /// The newest comes first.
    recent: VecDeque<Symptoms>,
    with_symptoms: u64,
}

impl Node {
    /// Records that the last `seconds` have had these `symptoms`.
    pub fn record_symptoms(&self, symptoms: Symptoms, seconds: u64) {
        let mut log = self.overload.0.lock();
        (0..seconds).take(WINDOW_S).for_each(|_| log.recent.push_front(symptoms));
        log.recent.truncate(WINDOW_S);
        if symptoms != Symptoms::default() {
            log.with_symptoms += seconds;
        }
    }

    /// The recent symptoms of an overload.
    pub fn overload(&self) -> Overload {
        let log = self.overload.0.lock();
        let lasts = |has: &dyn Fn(&Symptoms) -> bool| {
            log.recent.iter().filter(|it| has(it)).count() >= LASTING_S
        };
        let has_backlog = |listener: &ListenerKind| lasts(&|it| it.backlogs[*listener as usize]);
        let backlogs = ListenerKind::ALL.into_iter().filter(has_backlog);
        Overload {
            is_dropping: lasts(&|it| it.is_dropping),
            is_starved: lasts(&|it| it.is_starved),
            backlogs: backlogs.map(|it| it.as_str().to_owned()).collect(),
        }
    }

    /// The seconds since the start that have had any symptom.
    pub fn overloaded_s(&self) -> u64 {
        self.overload.0.lock().with_symptoms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_symptom_shows_after_five_seconds_of_ten_and_ends_within_six() {
        let node = Node::with_burst(1);
        let starved = Symptoms { is_starved: true, ..Symptoms::default() };
        let shows_after = |symptoms, seconds| {
            node.record_symptoms(symptoms, seconds);
            node.overload().is_present()
        };
        assert!(!shows_after(starved, 4));
        assert!(!shows_after(Symptoms::default(), 5));
        assert!(shows_after(starved, 1));
        assert!(shows_after(starved, 3_600));
        assert!(shows_after(Symptoms::default(), 5));
        assert!(!shows_after(Symptoms::default(), 1));
        assert_eq!(node.overloaded_s(), 3_605);
    }

    #[test]
    fn only_the_symptoms_that_last_are_named() {
        let node = Node::with_burst(1);
        let mut symptoms = Symptoms { is_dropping: true, ..Symptoms::default() };
        symptoms.backlogs[ListenerKind::Spoe as usize] = true;
        node.record_symptoms(symptoms, 4);
        node.record_symptoms(Symptoms { is_starved: true, ..symptoms }, 1);
        let want = Overload { is_dropping: true, is_starved: false, backlogs: vec!["spoe".into()] };
        assert_eq!(node.overload(), want);
    }
}
