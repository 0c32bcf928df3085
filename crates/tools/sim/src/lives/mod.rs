//! Runs in which nodes stop, crash, hand over and start from any folder, while the network splits.
//!
//! `drive` draws the faults and the requests. `host` ends and starts the processes. `saving` runs
//! their real journals and handovers, on the disks of `folder`. `oracle` knows the right usage from the answers alone.

mod drive;
mod folder;
mod host;
mod oracle;
#[cfg(test)]
mod rollouts;
mod saving;

use std::fmt;
use std::ops::Range;

use self::drive::LifeDriver;
use crate::fingerprint::RunFingerprint;

/// The figures of one or more runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LifeTally {
    /// The runs.
    pub runs: u64,
    /// The processes that were killed.
    pub kills: u64,
    /// The processes that stopped cleanly.
    pub stops: u64,
    /// The processes that handed over to a successor.
    pub handovers: u64,
    /// The partitions and pauses.
    pub splits: u64,
    /// The resets, grants and refunds.
    pub returns: u64,
    /// The merges that could only keep the larger usage.
    pub forks: u64,
    /// The times that a key was judged.
    pub keys: u64,
    /// Those of them at which the right usage was a range, instead of one number.
    pub keys_in_doubt: u64,
}

impl LifeTally {
    fn add(&mut self, other: Self) {
        self.runs += other.runs;
        self.kills += other.kills;
        self.stops += other.stops;
        self.handovers += other.handovers;
        self.splits += other.splits;
        self.returns += other.returns;
        self.forks += other.forks;
        self.keys += other.keys;
        self.keys_in_doubt += other.keys_in_doubt;
    }
}

impl fmt::Display for LifeTally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { runs, kills, stops, handovers, splits, returns, forks, keys, keys_in_doubt } =
            self;
        write!(
            f,
            "{runs} runs, {kills} kills, {stops} stops, {handovers} handovers, {splits} splits, "
        )?;
        write!(f, "{returns} returns; {forks} forks; in doubt: {keys_in_doubt} of {keys} keys")
    }
}

/// The outcome of one run.
#[derive(Clone, Debug)]
pub struct LifeRun {
    /// Its figures.
    pub tally: LifeTally,
    /// What was wrong.
    pub violations: Vec<String>,
    /// What happened, if the run was asked to narrate.
    pub story: Vec<String>,
    /// Its answers and frames.
    pub fingerprint: RunFingerprint,
}

/// Runs `seed`.
///
/// # Errors
/// Fails if the limiter rejects the parameters.
pub fn run(seed: u64, narrates: bool) -> Result<LifeRun, String> {
    LifeDriver::new(seed, narrates)?.run()
}

/// Runs `seeds`. Passes `emit` one line per failed run, and a summary. Returns the number of failed
/// runs.
///
/// # Errors
/// Fails if the limiter rejects the parameters.
pub fn search(seeds: Range<u64>, mut emit: impl FnMut(&str)) -> Result<u64, String> {
    let (mut total, mut failed) = (LifeTally::default(), 0);
    for seed in seeds {
        let LifeRun { tally, violations, .. } = run(seed, false)?;
        if let [first, more @ ..] = &violations[..] {
            failed += 1;
            emit(&format!("BROKEN: seed {seed}: {first} (and {} more)", more.len()));
        }
        total.add(tally);
    }
    emit(&total.to_string());
    Ok(failed)
}
