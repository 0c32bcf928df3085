//! `rlbench`: benchmarks of real nodes and of the limiter's tables. Each report states its method
//! along with its figures.
#![expect(clippy::float_arithmetic, reason = "floats only report figures and decide no request")]

mod abuse;
mod certificates;
mod cli;
mod clock;
mod convert;
mod driver;
mod error;
mod fleet;
mod flood;
mod gateway_latency;
mod growth;
mod http;
mod idle;
mod in_process;
mod keys;
mod load;
mod member_cost;
mod memory;
mod overshoot;
mod picture;
mod pin;
mod playback;
mod process;
mod procfs;
mod report;
mod reservations;
mod server;
mod storage;
mod sync;

use std::io::{self, Write};
use std::process::ExitCode;

use clap::Parser;

use cli::{Cli, Command};
use error::BenchError;

/// A command's output, and whether the run met its targets.
struct BenchOutcome {
    text: String,
    holds: bool,
}

fn main() -> ExitCode {
    // Use the node's allocator settings, so that `growth` and `memory` match a real node.
    if let Err(error) = allocator::configure() {
        let _ = writeln!(io::stderr().lock(), "rlbench: cannot configure the allocator: {error}");
        return ExitCode::from(2);
    }
    match run(Cli::parse().command) {
        Ok(BenchOutcome { text, holds }) => {
            // A reader may close the pipe early, which is not an error.
            let _ = writeln!(io::stdout().lock(), "{}", text.trim_end());
            if holds { ExitCode::SUCCESS } else { ExitCode::from(1) }
        }
        Err(failure) => {
            let _ = writeln!(io::stderr().lock(), "rlbench: {failure}");
            ExitCode::from(2)
        }
    }
}

fn run(command: Command) -> Result<BenchOutcome, BenchError> {
    match command {
        Command::Core(options) => Err(in_process::exec("core", &options)),
        Command::Instructions(options) => Err(in_process::exec("instructions", &options)),
        Command::Load(options) => {
            let is_json = options.json;
            let report = load::run(&options)?;
            let text = if is_json { report.to_json()? } else { report.to_string() };
            Ok(BenchOutcome { text, holds: true })
        }
        Command::Member(options) => {
            let cost = member_cost::run(&options)?;
            let text = if options.json { report::to_json(&cost)? } else { cost.to_string() };
            Ok(BenchOutcome { text, holds: cost.holds() })
        }
        Command::Idle(options) => {
            let idle = idle::run(&options)?;
            let text = if options.json { report::to_json(&idle)? } else { idle.to_string() };
            Ok(BenchOutcome { text, holds: idle.holds() })
        }
        Command::Storage(options) => {
            let cost = storage::run(&options)?;
            let text = if options.json { report::to_json(&cost)? } else { cost.to_string() };
            Ok(BenchOutcome { text, holds: cost.holds() })
        }
        Command::Reservations(options) => {
            let cost = reservations::run(&options)?;
            let text = if options.json { report::to_json(&cost)? } else { cost.to_string() };
            Ok(BenchOutcome { text, holds: true })
        }
        Command::Growth(options) => {
            let growth = growth::run(&options)?;
            let text = if options.json { growth.to_json()? } else { growth.to_string() };
            Ok(BenchOutcome { text, holds: growth.holds() })
        }
        Command::Memory(options) => {
            let memory = memory::run(&options)?;
            let text = if options.json { memory.to_json()? } else { memory.to_string() };
            Ok(BenchOutcome { text, holds: memory.holds() })
        }
        Command::MemoryOf(options) => {
            Ok(BenchOutcome { text: memory::run_child(&options)?, holds: true })
        }
        Command::Flood(options) => {
            let flood = flood::run(&options)?;
            let text = if options.json { flood.to_json()? } else { flood.to_string() };
            Ok(BenchOutcome { text, holds: flood.holds() })
        }
        Command::Overshoot(options) => {
            let overshoot = overshoot::run(&options)?;
            let text = if options.json { overshoot.to_json()? } else { overshoot.to_string() };
            Ok(BenchOutcome { text, holds: overshoot.counts() })
        }
        Command::Fleet(options) => {
            let fleet = fleet::run(&options)?;
            let text = if options.json { report::to_json(&fleet)? } else { fleet.to_string() };
            Ok(BenchOutcome { text, holds: fleet.holds() })
        }
        Command::Sync(options) => {
            let sync = sync::run(&options)?;
            let text = if options.json { sync.to_json()? } else { sync.to_string() };
            Ok(BenchOutcome { text, holds: sync.holds() })
        }
        Command::Added(options) => {
            let added = gateway_latency::run(&options)?;
            let text = if options.json { added.to_json()? } else { added.to_string() };
            Ok(BenchOutcome { text, holds: added.holds() })
        }
        Command::Abuse(options) => {
            let abuse = abuse::run(&options)?;
            let text = if options.json { abuse.to_json()? } else { abuse.to_string() };
            Ok(BenchOutcome { text, holds: abuse.holds() })
        }
        Command::SyncPeers(options) => {
            sync::run_peers(&options.folder)?;
            Ok(BenchOutcome { text: String::new(), holds: true })
        }
    }
}
