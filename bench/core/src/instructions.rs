//! `rlbench instructions`: counts the instructions of a check. The program runs itself under
//! callgrind on a virtual clock, so the counts do not depend on the load of the machine.

use std::cell::Cell;
use std::ffi::OsString;
use std::hint::black_box;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use clap::{Args, ValueEnum};
use serde::Serialize;

use crate::CoreResult;
use crate::keys::KeyList;
use crate::report::{OutputOptions, Page, Report, Table};
use crate::rlnode::{RlnodeLimiter, SYNC_INTERVAL_NS};
use crate::variant::{Variant, name_of};

/// Keys, each of which gets one counted check.
const KEYS: u64 = 10_000;
/// The virtual clock advances by this much at each reading.
const CLOCK_STEP_NS: u64 = 1_000;

/// Options of `rlbench instructions`.
#[derive(Debug, Args)]
pub(crate) struct InstructionOptions {
    /// Variants of rlnode to count
    #[arg(value_name = "VARIANT",
          default_values = ["single", "batch", "matching-10", "window", "per-request", "member"])]
    variants: Vec<Variant>,
    /// Keep the profiles in this folder, for `callgrind_annotate`; each covers 10000 checks
    #[arg(long, value_name = "PATH")]
    profiles: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) output: OutputOptions,
}

/// The counts of all variants.
#[derive(Debug, Serialize)]
pub(crate) struct InstructionReport {
    variants: Vec<VariantInstructions>,
}

#[derive(Debug, Serialize)]
struct VariantInstructions {
    variant: Variant,
    /// Instructions per check, without the harness.
    check: u64,
    /// Instructions of the harness per check.
    harness: u64,
    /// Instructions of a member's sync round per bucket.
    sync: Option<u64>,
}

/// Runs the benchmark. Fails if valgrind is missing, or a limiter denies a check or lacks room.
pub(crate) fn run(options: &InstructionOptions) -> CoreResult<InstructionReport> {
    let profiles = options.profiles.as_deref();
    if let Some(folder) = profiles {
        fs::create_dir_all(folder)
            .map_err(|error| format!("cannot create `{}`: {error}", folder.display()))?;
    }
    let mut report = InstructionReport { variants: Vec::new() };
    for &variant in &options.variants {
        let count = |part| CountedRun { variant, part }.count_per_key(profiles);
        let harness = count(CountedPart::Harness)?;
        let check = count(CountedPart::Checks)? - harness;
        let sync = variant.is_member().then(|| count(CountedPart::Sync)).transpose()?;
        report.variants.push(VariantInstructions { variant, check, harness, sync });
    }
    Ok(report)
}

impl Report for InstructionReport {
    fn page(&self) -> Page {
        let variants = Table::of(&self.variants)
            .label("variant", |it| it.variant.to_string())
            .column("instructions per check", |it| it.check)
            .column("subtracted harness", |it| it.harness)
            .column("per bucket in a sync round", |it| it.sync);
        Page::default().table(variants)
    }

    fn holds(&self) -> bool {
        true
    }
}

/// One run under callgrind.
#[derive(Debug, Args)]
pub(crate) struct CountedRun {
    variant: Variant,
    part: CountedPart,
}

/// The work that a run counts.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum CountedPart {
    Harness,
    Checks,
    Sync,
}

impl CountedRun {
    /// Starts the run as a child process, and returns its instructions per key.
    fn count_per_key(&self, profiles: Option<&Path>) -> CoreResult<u64> {
        let names = [name_of(&self.variant), name_of(&self.part)];
        let mut profile = OsString::from("--callgrind-out-file=");
        profile.push(profiles.map_or("/dev/null".into(), |folder| folder.join(names.join("."))));
        let output = Command::new("valgrind")
            .args(["--tool=callgrind", "--toggle-collect=*instructions::counted"])
            .arg(profile)
            .arg(env::current_exe()?)
            .arg("instructions-of")
            .args(names)
            .output()
            .map_err(|error| format!("cannot start `valgrind`; install it: {error}"))?;
        let log = String::from_utf8_lossy(&output.stderr);
        match parse_collected(&log) {
            Some(count @ 1..) if output.status.success() => Ok((count + KEYS / 2) / KEYS),
            _ => Err(format!("cannot count `{}`:\n{}", self.variant, log.trim_end()).into()),
        }
    }

    /// Does the work of the child process. An uncounted round creates the buckets first.
    pub(crate) fn execute(&self) -> CoreResult<()> {
        let (limiter, keys) = (RlnodeLimiter::new(self.variant, KEYS)?, KeyList::new(0..KEYS));
        let now_ns = Cell::new(0);
        let clock = || now_ns.replace(now_ns.get() + CLOCK_STEP_NS);
        let check = || _ = black_box(limiter.check(&keys, clock));
        let sync = || {
            now_ns.set(now_ns.get().next_multiple_of(SYNC_INTERVAL_NS));
            limiter.sync(now_ns.get());
        };
        check();
        sync();
        match self.part {
            CountedPart::Harness => counted(&|| limiter.run_harness(&keys, clock)),
            CountedPart::Checks => counted(&check),
            CountedPart::Sync => {
                check();
                counted(&sync);
            }
        }
        limiter.verify()
    }
}

/// callgrind counts only inside this function, which it finds by name.
#[inline(never)]
fn counted(work: &dyn Fn()) {
    work();
    // This prevents a tail call, which would leave the function before the work.
    black_box(work);
}

/// Finds the number of instructions in callgrind's log.
fn parse_collected(log: &str) -> Option<u64> {
    log.lines().find_map(|line| line.split_once("Collected :")?.1.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_count_from_the_log() {
        assert_eq!(parse_collected("==7== Events    : Ir\n==7== Collected : 1970\n"), Some(1970));
        assert_eq!(parse_collected("valgrind: no such tool"), None);
    }
}
