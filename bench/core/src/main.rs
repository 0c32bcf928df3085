//! The program behind `rlbench core` and `rlbench instructions`. It calls limiters directly, without
//! sockets. It is separate from `rlbench`, so that the project never has to build other limiters.
#![expect(clippy::float_arithmetic, reason = "floats only report figures and decide no request")]

mod case;
mod clock;
mod competitor;
mod instructions;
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
        CoreCommand::Core(options) => Ok(options.output.render(&timing::run(&options)?).print()),
        CoreCommand::Instructions(options) => {
            Ok(options.output.render(&instructions::run(&options)?).print())
        }
        CoreCommand::InstructionsOf(run) => run.execute().map(|()| ExitCode::SUCCESS),
    }
}
