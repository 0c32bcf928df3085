//! The demo's actions, and the scripts that schedule them.

use std::fmt;

use compact::CompactSort;

use super::format::{letter, node_name, seconds};

/// The most steps in a script, ample for a demo.
pub(super) const STEPS_MAX: usize = 64;
/// Latest time of a step, in milliseconds.
const AT_MS_MAX: u64 = 3_600_000;
/// How long the demo continues after the last step, to show its effect.
const AFTER_MS: u64 = 2_500;
/// The default script. It isolates the last node and crashes the second.
const AUTO: &str = "3s lull, 4.5s burst, 7s cut LAST, 12s heal LAST, 14.5s kill b, 19s join b, \
                    21.5s lull, 23s burst";
/// The list of actions, for error messages.
const WORDS: &str = "lull, burst, cut NODE, heal NODE, kill NODE, join NODE and quit";

/// An action of a script or a key. Nodes are identified by index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Pauses the traffic, so that the bucket fills.
    Lull,
    /// Sends a bucket's worth of calls to every running node at once.
    Burst,
    /// Drops all packets to and from the node.
    Isolate(usize),
    /// Reconnects the node.
    Reconnect(usize),
    /// Crashes the node, like `kill -9`.
    Kill(usize),
    /// Restarts the node with empty state.
    Join(usize),
    /// Ends the demo.
    Quit,
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lull => f.write_str("lull"),
            Self::Burst => f.write_str("burst"),
            Self::Isolate(node) => write!(f, "cut {}", letter(*node)),
            Self::Reconnect(node) => write!(f, "heal {}", letter(*node)),
            Self::Kill(node) => write!(f, "kill {}", letter(*node)),
            Self::Join(node) => write!(f, "join {}", letter(*node)),
            Self::Quit => f.write_str("quit"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ScriptStep {
    /// Since the calls began, in milliseconds.
    at_ms: u64,
    action: Action,
}

/// Actions in the order of their times.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Script {
    steps: Vec<ScriptStep>,
    done: usize,
}

/// An invalid step in a script.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct ScriptError {
    /// The step, counted from 1.
    number: usize,
    /// The text of the step.
    step: String,
    fault: StepError,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum StepError {
    Empty,
    Time(String),
    TooLate,
    Action(String),
    NoNode(&'static str),
    Node { text: String, members: usize },
    Trailing(String),
    TooMany,
}

impl fmt::Display for ScriptError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "step {} of the script, `{}`: ", self.number, self.step.escape_debug())?;
        match &self.fault {
            StepError::Empty => f.write_str("it is empty; write steps such as `4s cut c`"),
            StepError::Time(text) => {
                write!(
                    f,
                    "`{}` is not a time; write one such as `4s`, `4.5s` or `800ms`",
                    text.escape_debug()
                )
            }
            StepError::TooLate => write!(f, "no step may come later than {}", seconds(AT_MS_MAX)),
            StepError::Action(text) => {
                write!(f, "`{}` is not an action; the actions are {WORDS}", text.escape_debug())
            }
            StepError::NoNode(word) => write!(f, "say which node, as in `{word} a`"),
            StepError::Node { text, members } => {
                let names: Vec<_> = (0..*members).map(node_name).collect();
                let names = names.join(", ");
                write!(f, "there is no node `{}`; the nodes are {names}", text.escape_debug())
            }
            StepError::Trailing(text) => {
                write!(f, "`{}` is unexpected; put a comma between steps", text.escape_debug())
            }
            StepError::TooMany => {
                write!(f, "a script has at most {STEPS_MAX} steps; leave some out")
            }
        }
    }
}

impl Script {
    /// Returns the default script for `members` nodes, which must be a valid demo size.
    pub(super) fn auto(members: usize) -> Self {
        let last = node_name(members.saturating_sub(1));
        Self::parse(&AUTO.replace("LAST", &last), members).expect("the default script is valid")
    }

    /// Parses steps such as `2s burst, 4s isolated c`, in any order.
    ///
    /// # Errors
    /// Reports the first invalid step.
    pub(super) fn parse(text: &str, members: usize) -> Result<Self, ScriptError> {
        let mut steps = Vec::new();
        for (number, step) in (1..).zip(text.split(',')) {
            let step = step.trim();
            let error = |fault| ScriptError { number, step: step.to_owned(), fault };
            if number > STEPS_MAX {
                return Err(error(StepError::TooMany));
            }
            steps.push(parse_step(step, members).map_err(error)?);
        }
        // The sort is stable, so simultaneous steps keep their written order.
        steps.compact_sort_by_key(|step| step.at_ms);
        Ok(Self { steps, done: 0 })
    }

    /// Takes the next action that is due. Call it until it returns `None`.
    pub(super) fn due(&mut self, now_ms: u64) -> Option<Action> {
        let step = self.steps.get(self.done).filter(|step| step.at_ms <= now_ms)?;
        self.done += 1;
        Some(step.action)
    }

    /// Returns the next action and its time, if any.
    pub(super) fn next(&self) -> Option<(u64, Action)> {
        self.steps.get(self.done).map(|step| (step.at_ms, step.action))
    }

    /// Cancels the remaining steps.
    pub(super) fn stop(&mut self) {
        self.steps.truncate(self.done);
    }

    /// Returns when the demo may end, in milliseconds: shortly after the last step.
    pub(super) fn end_ms(&self) -> u64 {
        self.steps.last().map_or(0, |step| step.at_ms) + AFTER_MS
    }
}

fn parse_step(step: &str, members: usize) -> Result<ScriptStep, StepError> {
    let mut words = step.split_whitespace();
    let time = words.next().ok_or(StepError::Empty)?;
    let at_ms = parse_ms(time).ok_or_else(|| StepError::Time(time.to_owned()))?;
    if at_ms > AT_MS_MAX {
        return Err(StepError::TooLate);
    }
    let word = words.next().unwrap_or_default();
    let action = match word.to_ascii_lowercase().as_str() {
        "lull" => Action::Lull,
        "burst" => Action::Burst,
        "cut" => Action::Isolate(parse_node("cut", words.next(), members)?),
        "heal" => Action::Reconnect(parse_node("heal", words.next(), members)?),
        "kill" => Action::Kill(parse_node("kill", words.next(), members)?),
        "join" => Action::Join(parse_node("join", words.next(), members)?),
        "quit" => Action::Quit,
        _ => return Err(StepError::Action(word.to_owned())),
    };
    match words.next() {
        None => Ok(ScriptStep { at_ms, action }),
        Some(text) => Err(StepError::Trailing(text.to_owned())),
    }
}

fn parse_node(word: &'static str, text: Option<&str>, members: usize) -> Result<usize, StepError> {
    let text = text.ok_or(StepError::NoNode(word))?;
    (0..members)
        .find(|index| letter(*index).eq_ignore_ascii_case(text))
        .ok_or_else(|| StepError::Node { text: text.to_owned(), members })
}

/// `4s`, `4.5s` or `800ms` in milliseconds.
fn parse_ms(text: &str) -> Option<u64> {
    let whole = |digits: &str| -> Option<u64> {
        let is_number = !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit());
        is_number.then(|| digits.parse().ok()).flatten()
    };
    if let Some(ms) = text.strip_suffix("ms") {
        return whole(ms);
    }
    let (s, fraction) = text.strip_suffix('s').map(|s| s.split_once('.').unwrap_or((s, "0")))?;
    if fraction.len() > 3 {
        return None;
    }
    whole(s)?.checked_mul(1_000)?.checked_add(whole(&format!("{fraction:0<3}"))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(text: &str) -> String {
        Script::parse(text, 3).expect_err(text).to_string()
    }

    #[test]
    fn steps_are_played_in_the_order_of_their_times() {
        let mut script = Script::parse("10s kill b, 2s burst,4.25s CUT C, 800ms lull, 2s quit", 3)
            .expect("a script");
        assert_eq!((script.due(799), script.next()), (None, Some((800, Action::Lull))));
        assert_eq!([script.due(800), script.due(800)], [Some(Action::Lull), None]);
        let late: Vec<_> = std::iter::from_fn(|| script.due(60_000)).collect();
        assert_eq!(late, [Action::Burst, Action::Quit, Action::Isolate(2), Action::Kill(1)]);
        assert_eq!((script.next(), script.end_ms()), (None, 10_000 + AFTER_MS));
    }

    #[test]
    fn a_script_that_is_stopped_plays_no_more() {
        let mut script = Script::auto(3);
        assert!(script.due(5_000).is_some());
        script.stop();
        assert_eq!((script.due(60_000), script.next()), (None, None));
    }

    #[test]
    fn the_script_that_is_shipped_can_be_played_with_any_number_of_nodes() {
        for members in 2..=super::super::MEMBERS_MAX {
            let script = Script::auto(members);
            assert_eq!(script.steps.len(), AUTO.split(',').count(), "{members}");
            assert!(script.steps.iter().any(|step| step.action == Action::Isolate(members - 1)));
        }
    }

    #[test]
    fn a_wrong_step_is_named_with_what_to_do() {
        let cases = [
            ("2s burst,, 3s quit", "step 2 of the script, ``: it is empty; write steps such as"),
            (
                "x burst",
                "step 1 of the script, `x burst`: `x` is not a time; write one such as `4s`",
            ),
            (
                "1s burst, 4.0001s quit",
                "step 2 of the script, `4.0001s quit`: `4.0001s` is not a time",
            ),
            ("-1s burst", "`-1s` is not a time"),
            ("s burst", "`s` is not a time"),
            ("99999999999999999999s quit", "is not a time"),
            ("3601s quit", "no step may come later than 3600.0 s"),
            ("4s explode", "`explode` is not an action; the actions are lull, burst, cut NODE"),
            ("4s", "`` is not an action"),
            ("4s cut", "say which node, as in `cut a`"),
            ("4s heal d", "there is no node `d`; the nodes are a, b, c"),
            ("4s cut c 5s heal c", "`5s` is unexpected; put a comma between steps"),
        ];
        for (text, want) in cases {
            let message = error(text);
            assert!(message.contains(want), "{text}: {message}");
        }
        let longest = vec!["1s burst"; STEPS_MAX].join(",");
        assert!(Script::parse(&longest, 3).is_ok());
        assert!(error(&format!("{longest},1s burst")).contains("at most 64 steps"));
    }
}
