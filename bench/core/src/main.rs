//! The program behind `rlbench core` and `rlbench instructions`. It calls limiters directly, without
//! sockets. It is separate from `rlbench`, so that the project never has to build other limiters.
#![expect(clippy::float_arithmetic, reason = "floats only report figures and decide no request")]

mod case;
mod clock;
mod competitor;
#[path = "../../src/report/goal.rs"]
mod goal;
mod instructions;
mod keys;
mod report;
mod rlnode;
#[path = "../../src/report/statistics.rs"]
mod statistics;
#[path = "../../src/report/table.rs"]
mod table;
mod timing;
mod variant;

use std::fmt::Display;
use std::io::{self, Write};
use std::process::ExitCode;

use clap::Parser;
use serde::Serialize;

use goal::GoalResult;

/// An error is only a message for the user.
type CoreResult<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Benchmarks of rlnode's limiter, with governor and rateguard for comparison.
#[derive(Debug, Parser)]
#[command(bin_name = "rlbench", max_term_width = 100)]
enum CoreCommand {
    /// Time per check of rlnode, governor and rateguard, alternately in one process
    Core(timing::TimingOptions),
    /// Instructions per check, counted by callgrind
    Instructions(instructions::InstructionOptions),
    /// The child process of `instructions`, which runs under callgrind
    #[command(hide = true)]
    InstructionsOf(instructions::CountedRun),
}

fn main() -> ExitCode {
    run(CoreCommand::parse()).unwrap_or_else(|error| {
        let _ = writeln!(io::stderr(), "rlbench: {error}");
        ExitCode::from(2)
    })
}

fn run(command: CoreCommand) -> CoreResult<ExitCode> {
    match command {
        CoreCommand::Core(options) => {
            let report = timing::run(&options)?;
            print(&report, &report.goals, options.json)
        }
        CoreCommand::Instructions(options) => {
            let report = instructions::run(&options)?;
            print(&report, &report.goals, options.json)
        }
        CoreCommand::InstructionsOf(run) => run.execute().map(|()| ExitCode::SUCCESS),
    }
}

/// Prints a report. The exit status is 1 if it misses a goal.
fn print(
    report: &(impl Display + Serialize),
    goals: &[GoalResult],
    is_json: bool,
) -> CoreResult<ExitCode> {
    let text = if is_json { serde_json::to_string_pretty(report)? } else { report.to_string() };
    // A reader may close the pipe early, which is not an error.
    let _ = writeln!(io::stdout(), "{}", text.trim_end());
    Ok(if goals.iter().all(|goal| goal.is_met) { ExitCode::SUCCESS } else { ExitCode::from(1) })
}
