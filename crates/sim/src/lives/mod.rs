//! Runs in which nodes stop, crash, hand over and start from any folder, while the network splits.
//!
//! A seed has five *lives*, which differ only in their clients. Those of `plain` use limits that never
//! change. Those of `features` meet lockouts, billing days and changing quotas. Those of `named`
//! name their plans, and those of `periods` close a day and a month. In `mistakes`, a host has a wrong clock or no limits.
//!
//! `drive` draws the faults, and `client` sends the requests. `host` ends, starts and reloads the
//! processes. `saving` runs their real journals and handovers, on the disks of `folder`. `oracle`
//! knows the right usage from the answers alone.

mod client;
mod drive;
mod features;
mod folder;
mod host;
mod mistakes;
mod named;
mod oracle;
mod periods;
mod plain;
#[cfg(test)]
mod rollouts;
mod saving;
mod tally;

use std::ops::Range;

pub use self::tally::{Judgements, LifeTally};
use crate::fingerprint::RunFingerprint;

/// The outcome of one run.
#[derive(Clone, Debug)]
pub struct LifeRun {
    /// Its figures.
    pub tally: LifeTally,
    /// What was wrong.
    pub violations: Vec<String>,
    /// What happened, if the run was asked to narrate.
    pub story: Vec<String>,
    /// Its answers, frames and saved bytes.
    pub fingerprint: RunFingerprint,
}

/// Runs the lives of `seed`, the plain one first.
///
/// # Errors
/// Fails if the limiter rejects the parameters.
pub fn run(seed: u64, narrates: bool) -> Result<LifeRun, String> {
    let mut run = plain::run(seed, narrates)?;
    for life in [features::run, named::run, periods::run, mistakes::run] {
        let next = life(seed, narrates, run.fingerprint)?;
        run.tally.add(next.tally);
        run.violations.extend(next.violations);
        run.story.extend(next.story);
        run.fingerprint = next.fingerprint;
    }
    Ok(run)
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
