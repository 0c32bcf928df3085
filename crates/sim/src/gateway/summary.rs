//! Runs many seeds with gateways, and sums up their figures.

use std::fmt;
use std::ops::Range;

use compact::SortedMap;
use limiter::SettleOutcome;

use super::draw::{GatewayFaults, scenario};
use crate::clock::MS;
use crate::simulation::Simulation;

/// The figures of one or more runs with gateways.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GatewayTally {
    /// The runs.
    pub runs: u64,
    /// The killed processes.
    pub kills: u64,
    /// The granted calls.
    pub calls: u64,
    /// The calls whose cost a kill has put in doubt.
    pub calls_in_doubt: u64,
    /// The keys.
    pub keys: u64,
    /// The keys whose usage may lie in a range, instead of being one number.
    pub keys_in_doubt: u64,
    /// The answers to settlements, in the order of [`SettleOutcome::ALL`].
    pub outcomes: [u64; SettleOutcome::ALL.len()],
    /// The most calls of one key that were in flight above its limit, and that limit.
    pub excess: (u64, u64),
}

impl GatewayTally {
    pub(super) fn add_in_flight(&mut self, calls: u64, slots: u64) {
        if calls.saturating_sub(slots) > self.excess.0 {
            self.excess = (calls - slots, slots);
        }
    }

    fn add(&mut self, other: Self) {
        self.runs += other.runs;
        self.kills += other.kills;
        self.calls += other.calls;
        self.calls_in_doubt += other.calls_in_doubt;
        self.keys += other.keys;
        self.keys_in_doubt += other.keys_in_doubt;
        self.outcomes.iter_mut().zip(other.outcomes).for_each(|(sum, count)| *sum += count);
        self.add_in_flight(other.excess.0 + other.excess.1, other.excess.1);
    }
}

impl fmt::Display for GatewayTally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { runs, kills, calls, calls_in_doubt, keys, keys_in_doubt, .. } = self;
        write!(f, "{runs} runs, {kills} kills; in doubt: {calls_in_doubt} of {calls} calls, ")?;
        write!(f, "{keys_in_doubt} of {keys} keys; in flight above the limit: ")?;
        match self.excess {
            (0, _) => f.write_str("none; answers:")?,
            (calls, slots) => write!(f, "{calls} (limit {slots}); answers:")?,
        }
        let mut answers = SettleOutcome::ALL.iter().zip(self.outcomes);
        answers.try_for_each(|(outcome, count)| write!(f, " {count} {}", outcome.as_str()))
    }
}

/// Runs `seeds`. Passes `emit` one line per failed run, and one summary per kind of faults. Returns
/// the number of failed runs.
///
/// # Errors
/// Fails if the limiter rejects the parameters.
pub fn search(seeds: Range<u64>, mut emit: impl FnMut(&str)) -> Result<u64, String> {
    let (mut tallies, mut failed) = (SortedMap::<_, GatewayTally>::new(), 0);
    for seed in seeds {
        let (record, faults) = (Simulation::run(scenario(seed))?, GatewayFaults::of(seed));
        let at = |(at_ns, what): &(i64, String)| format!("{} ms: {what}", at_ns / MS.cast_signed());
        let mut violations = record.violations.iter().map(at).chain(record.stuck.iter().cloned());
        if let Some(first) = violations.next() {
            failed += 1;
            let (faults, more) = (faults.as_str(), violations.count());
            emit(&format!("BROKEN: seed {seed}, {faults}: {first} (and {more} more)"));
        }
        tallies.entry(faults).or_default().add(record.gateways);
    }
    tallies.iter().for_each(|(faults, tally)| emit(&format!("{}: {tally}", faults.as_str())));
    Ok(failed)
}
