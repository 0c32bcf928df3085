//! The program behind `rlbench core`. It calls limiters directly, without sockets. It is separate
//! from `rlbench`, so that the project's tests need not build the alternatives.
#![expect(clippy::float_arithmetic, reason = "floats only report figures and decide no request")]

mod case;
mod clock;
mod competitor;
mod keys;
#[path = "../../src/report/mod.rs"]
mod report;
mod rlnode;
mod times;
mod timing;
mod variant;

use std::io::{self, Write};
use std::process::ExitCode;

use clap::Parser;

/// An error is only a message for the user.
type CoreResult<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Benchmarks of rlnode's limiter, with governor for comparison.
#[derive(Debug, Parser)]
#[command(bin_name = "rlbench", max_term_width = 100)]
enum CoreCommand {
    /// Time per check of rlnode and governor, alternately in one process
    Core(timing::TimingOptions),
}

fn main() -> ExitCode {
    run(CoreCommand::parse()).unwrap_or_else(|error| {
        let _ = writeln!(io::stderr(), "rlbench: {error}");
        ExitCode::from(2)
    })
}

fn run(command: CoreCommand) -> CoreResult<ExitCode> {
    let CoreCommand::Core(options) = command;
    Ok(options.output.render(&timing::run(&options)?).print())
}
