//! The one-line text format of an attack: `N=2 seed=7 burst=100 …`.
//!
//! Spaces separate fields, and colons separate the values of a field. Sets of nodes are hexadecimal
//! bit masks.

use std::fmt::{self, Display};
use std::num::NonZeroU32;

use limiter::WhenLate;
use limiter::internals::Leeway;

use super::plan::{
    Attack, AttackFault, END_US_MAX, FAULTS_MAX, KEYS_MAX, LINK_DELAYS_MAX, LinkDelay, MOVES_MAX,
    Move,
};
use crate::scenario::all_nodes;

const NODES_MAX: usize = 50;
/// Bounds both delay and jitter.
const DELAY_US_MAX: u64 = 200_000;
const WAIT_MS_MAX: u64 = 1_000;
const WINDOW_MS_MAX: u64 = 86_400_000;
/// Bounds both the burst and the cost of a request.
const UNITS_MAX: u64 = 1_000_000;

impl Display for Attack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "N={} seed={}", self.nodes, self.seed)?;
        if self.is_in_step {
            write!(f, " rounds=in-step")?;
        }
        if self.leeway.overdraft > 0 {
            let is_late = self.leeway.when_late == WhenLate::Allow;
            write!(f, " overdraft={}:{}", self.leeway.overdraft, u8::from(is_late))?;
        }
        write!(f, " burst={} window={} wait={}", self.burst, self.window_ms, self.wait_ms)?;
        write!(f, " delay={} jitter={} loss={}", self.delay_us, self.jitter_us, self.loss_ppm)?;
        for LinkDelay { from, to, delay_us } in &self.links {
            write!(f, " line={from:x}:{to:x}:{delay_us}")?;
        }
        for step in &self.moves {
            let Move { at_us, nodes, key, count, cost, within_us, step_us } = step;
            write!(f, " ask={at_us}:{nodes:x}:{key}:{count}:{cost}:{within_us}:{step_us}")?;
        }
        for fault in &self.faults {
            match fault {
                AttackFault::Partition { from_us, to_us, nodes, one_way } => {
                    write!(f, " cut={from_us}:{to_us}:{nodes:x}:{}", u8::from(*one_way))?;
                }
                AttackFault::Crash { from_us, to_us, node } => {
                    write!(f, " crash={from_us}:{to_us}:{node}")?;
                }
                AttackFault::Pause { from_us, to_us, node } => {
                    write!(f, " pause={from_us}:{to_us}:{node}")?;
                }
                AttackFault::Restart { from_us, to_us, node } => {
                    write!(f, " restart={from_us}:{to_us}:{node}")?;
                }
            }
        }
        Ok(())
    }
}

impl Attack {
    /// Parses the text format.
    ///
    /// # Errors
    /// Fails on an unknown field, or on a value that is missing or out of range.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut attack = Self {
            nodes: 0,
            seed: 0,
            leeway: Leeway::default(),
            is_in_step: false,
            burst: 0,
            window_ms: 0,
            wait_ms: 0,
            delay_us: 0,
            jitter_us: 0,
            loss_ppm: 0,
            links: Vec::new(),
            moves: Vec::new(),
            faults: Vec::new(),
        };
        for word in text.split_whitespace() {
            attack
                .word(word)
                .ok_or_else(|| format!("`{word}` is not a valid field of an attack"))?;
        }
        attack.check()?;
        Ok(attack)
    }

    fn word(&mut self, word: &str) -> Option<()> {
        let (name, value) = word.split_once('=')?;
        let mut numbers = value.split(':');
        let mut next = || numbers.next();
        match name {
            "N" => self.nodes = number(next())?,
            "rounds" if next()? == "in-step" => self.is_in_step = true,
            "seed" => self.seed = number(next())?,
            "overdraft" => {
                self.leeway.overdraft = number::<NonZeroU32>(next())?.get();
                if number::<u8>(next())? == 1 {
                    self.leeway.when_late = WhenLate::Allow;
                }
            }
            "burst" => self.burst = number(next())?,
            "window" => self.window_ms = number(next())?,
            "wait" => self.wait_ms = number(next())?,
            "delay" => self.delay_us = number(next())?,
            "jitter" => self.jitter_us = number(next())?,
            "loss" => self.loss_ppm = number(next())?,
            "line" => {
                let (from, to, delay_us) = (set(next())?, set(next())?, number(next())?);
                self.links.push(LinkDelay { from, to, delay_us });
            }
            "ask" => {
                let (at_us, nodes, key) = (number(next())?, set(next())?, number(next())?);
                let (count, cost, within_us) = (number(next())?, number(next())?, number(next())?);
                let step_us = number(next())?;
                self.moves.push(Move { at_us, nodes, key, count, cost, within_us, step_us });
            }
            "cut" => {
                let (from_us, to_us, nodes) = (number(next())?, number(next())?, set(next())?);
                let one_way = number::<u8>(next())? == 1;
                self.faults.push(AttackFault::Partition { from_us, to_us, nodes, one_way });
            }
            "crash" | "pause" | "restart" => {
                let (from_us, to_us, node) = (number(next())?, number(next())?, number(next())?);
                self.faults.push(match name {
                    "crash" => AttackFault::Crash { from_us, to_us, node },
                    "pause" => AttackFault::Pause { from_us, to_us, node },
                    _ => AttackFault::Restart { from_us, to_us, node },
                });
            }
            _ => return None,
        }
        numbers.next().is_none().then_some(())
    }

    /// Checks that every value is in range.
    fn check(&self) -> Result<(), String> {
        let within = |what: &str, number: u64, least: u64, most: u64| {
            let is_within = (least..=most).contains(&number);
            is_within
                .then_some(())
                .ok_or_else(|| format!("{what} of `{number}` is not between {least} and {most}"))
        };
        within("N", self.nodes as u64, 2, NODES_MAX as u64)?;
        within("a burst", self.burst, 1, UNITS_MAX)?;
        within("a window in ms", self.window_ms, 1, WINDOW_MS_MAX)?;
        within("a wait in ms", self.wait_ms, 0, WAIT_MS_MAX)?;
        within("a delay in µs", self.delay_us, 1, DELAY_US_MAX)?;
        within("a jitter in µs", self.jitter_us, 0, DELAY_US_MAX)?;
        within("a loss in ppm", self.loss_ppm, 0, 500_000)?;
        within("a number of links", self.links.len() as u64, 0, LINK_DELAYS_MAX as u64)?;
        within("a number of moves", self.moves.len() as u64, 0, MOVES_MAX as u64)?;
        within("a number of faults", self.faults.len() as u64, 0, FAULTS_MAX as u64)?;
        let all = all_nodes(self.nodes);
        for line in &self.links {
            within("a set of nodes", line.from | line.to, 1, all)?;
            within("a delay in µs", line.delay_us, 1, DELAY_US_MAX)?;
        }
        for step in &self.moves {
            within("a set of nodes", step.nodes, 1, all)?;
            within("a key", step.key as u64, 0, KEYS_MAX as u64 - 1)?;
            within("a cost", step.cost, 1, UNITS_MAX)?;
            within("a time in µs", step.at_us, 0, END_US_MAX)?;
            within("a time in µs", step.within_us, 0, END_US_MAX)?;
            within("a step in µs", step.step_us.unsigned_abs(), 0, END_US_MAX)?;
        }
        for fault in &self.faults {
            let mut fault = *fault;
            if let AttackFault::Partition { nodes, .. } = fault {
                within("a set of nodes", nodes, 1, all - 1)?;
            }
            if let AttackFault::Crash { node, .. }
            | AttackFault::Pause { node, .. }
            | AttackFault::Restart { node, .. } = fault
            {
                within("a node", node as u64, 0, self.nodes as u64 - 1)?;
            }
            let (from_us, to_us) = fault.times_mut();
            within("an end in µs", *to_us, *from_us + 1, END_US_MAX)?;
        }
        Ok(())
    }
}

fn number<T: std::str::FromStr>(text: Option<&str>) -> Option<T> {
    text?.parse().ok()
}

/// Parses a bit mask of nodes.
fn set(text: Option<&str>) -> Option<u64> {
    u64::from_str_radix(text?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "N=3 seed=7 overdraft=8:1 burst=100 window=1000 wait=5 \
                        delay=1000 jitter=0 loss=0 line=4:3:15000 ask=250:7:0:24:1:2000:-10 \
                        cut=9:700000:1:1 crash=5:6:2 pause=5:7:1 restart=1:2:0";

    #[test]
    fn an_attack_round_trips_through_text() {
        let attack = Attack::parse(TEXT).unwrap();
        assert_eq!(attack.to_string(), TEXT);
        assert_eq!((attack.moves[0].nodes, attack.moves[0].step_us), (0b111, -10));
    }

    #[test]
    fn malformed_attacks_are_refused() {
        let violations = [
            ("N=3", "N=64"),
            ("overdraft=8:1", "overdraft=0:1"),
            ("burst=100", "burst=0"),
            ("line=4:3:15000", "line=4:f:15000"),
            ("ask=250:7:0:24", "ask=250:0:0:24"),
            ("ask=250:7:0:24", "ask=250:7:6:24"),
            ("cut=9:700000:1:1", "cut=9:700000:7:1"),
            ("cut=9:700000:1:1", "cut=9:9:1:1"),
            ("crash=5:6:2", "crash=5:6:3"),
            ("pause=5:7:1", "pause=5:7:1:1"),
            ("seed=7", "seed=x"),
            ("seed=7", "sead=7"),
        ];
        for (good, bad) in violations {
            assert!(Attack::parse(&TEXT.replacen(good, bad, 1)).is_err(), "{bad}");
        }
        assert!(Attack::parse("").is_err());
    }
}
