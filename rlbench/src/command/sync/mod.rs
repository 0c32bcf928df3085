//! `rlbench sync`: what one real member pays for a large cluster, whose other hosts are
//! scripted.
//!
//! | module | responsibility |
//! |---|---|
//! | `run` | the phases of one run, and whether it counts |
//! | `host` | the real member's file, process and counters |
//! | `links` | the thread, sockets and timers of the scripted peers |
//! | `peers` | their side of the peer protocol |
//! | `script` | the batches that they send |
//! | `report` | the figures and the faults |

mod host;
mod links;
mod options;
mod peers;
mod report;
mod run;
mod script;

use std::path::PathBuf;

use load_test::error::BenchError;
use load_test::local::program;

pub(crate) use options::SyncOptions;
pub(crate) use report::SizingReport;
use report::{Ceiling, FleetLoad, SizingCase};

/// A search for the ceiling ends when it has narrowed it to this fraction.
const CEILING_PRECISION: u64 = 8;
/// It gives up after this many rates, which span a factor of over a hundred.
const CEILING_RATES_MAX: usize = 10;

/// A build of rlnode, and its name in the report.
type Program = (&'static str, PathBuf);

/// Measures every combination of hosts, limits and checks, or else searches for their ceilings.
///
/// # Errors
/// Fails if a member does not start, or cannot be observed.
pub(crate) fn run(options: &SyncOptions) -> Result<SizingReport, BenchError> {
    let mut programs = vec![("rlnode", program(options.rlnode.as_deref())?)];
    if let Some(before) = &options.before {
        programs.push(("before", program(Some(before))?));
    }
    if let Some(pins) = &options.pin {
        pins.client.pin_this_thread()?;
    }
    let mut cells = Vec::new();
    for load in loads(options) {
        if options.ceiling {
            for program in &programs {
                cells.push(find_ceiling(load, program, options)?);
            }
        } else {
            cells.extend(measure(load, &programs, options)?);
        }
    }
    Ok(SizingReport::new(options, cells))
}

fn loads(options: &SyncOptions) -> Vec<FleetLoad> {
    let keys = options.keys;
    let mut loads = Vec::new();
    for &hosts in &options.hosts {
        for &limits in &options.limits {
            let load = |&checks_per_s| FleetLoad { hosts, checks_per_s, limits, keys };
            loads.extend(options.checks.iter().map(load));
        }
    }
    loads
}

/// Returns one case for each of `programs`, whose runs alternate.
fn measure(
    load: FleetLoad,
    programs: &[Program],
    options: &SyncOptions,
) -> Result<Vec<SizingCase>, BenchError> {
    let mut cases: Vec<_> = programs.iter().map(|(name, _)| SizingCase::new(load, name)).collect();
    for _ in 0..options.runs {
        for (case, (_, path)) in cases.iter_mut().zip(programs) {
            case.runs.push(run::measure(load, path, options)?);
            if options.standalone {
                case.standalone_cpu_percent.push(run::measure_standalone(load, path, options)?);
            }
        }
    }
    Ok(cases)
}

/// Returns the case with the most checks that count. If none counts, it returns the last attempt.
fn find_ceiling(
    mut load: FleetLoad,
    program: &Program,
    options: &SyncOptions,
) -> Result<SizingCase, BenchError> {
    let mut best: Option<SizingCase> = None;
    let mut failed: Option<SizingCase> = None;
    for _ in 0..CEILING_RATES_MAX {
        let case = measure(load, std::slice::from_ref(program), options)?.remove(0);
        if case.fault().is_none() {
            best = Some(case);
        } else {
            failed = Some(case);
        }
        let rate = |case: &Option<SizingCase>| case.as_ref().map(|it| it.load.checks_per_s);
        let Some(next) = next_rate(rate(&best).unwrap_or(0), rate(&failed)) else { break };
        load.checks_per_s = next;
    }
    let ceiling = failed.as_ref().map(|case| Ceiling {
        fails_at_checks_per_s: case.load.checks_per_s,
        fault: case.fault().expect("only a case with a fault has failed"),
    });
    Ok(SizingCase { ceiling, ..best.or(failed).expect("the search tries at least one rate") })
}

/// Doubles the rate until one has failed, and then bisects. `None` ends the search.
fn next_rate(carried: u64, failed: Option<u64>) -> Option<u64> {
    let Some(failed) = failed else { return Some(2 * carried) };
    let is_narrow = failed - carried <= (carried / CEILING_PRECISION).max(1);
    (!is_narrow).then(|| carried.midpoint(failed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_doubles_and_then_bisects_to_an_eighth() {
        assert_eq!(next_rate(4000, None), Some(8000));
        assert_eq!(next_rate(8000, Some(16_000)), Some(12_000));
        assert_eq!(next_rate(8000, Some(9000)), None);
        assert_eq!(next_rate(0, Some(4000)), Some(2000));
        assert_eq!(next_rate(0, Some(1)), None);
    }
}
