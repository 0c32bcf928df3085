//! `rlbench`: benchmarks of real nodes and of the limiter. Each report states its method
//! along with its figures. The load generator and the local cluster are those of `crates/load-test`.
//!
//! Each module imports only those below it:
//!
//! | module | responsibility |
//! |---|---|
//! | `cli` | the list of commands |
//! | `command` | one module for each benchmark |
//! | `server` | nodes and other servers under load |
//! | `traffic` | steady and scheduled loads, and their protocols |
//! | `report`, `picture`, `procfs`, `arguments` | tables; charts; CPU time and memory; shared options |
#![expect(clippy::float_arithmetic, reason = "floats only report figures and decide no request")]

mod arguments;
mod cli;
mod command;
mod picture;
mod procfs;
mod report;
mod server;
mod traffic;

use std::io::{self, Write};
use std::process::ExitCode;

use clap::Parser;
use load_test::error::BenchError;

use self::cli::Cli;
use self::report::Output;

fn main() -> ExitCode {
    // The scripted peers of `sync` must keep up with a real node, so they get its allocator.
    allocator::configure()
        .map_err(|error| BenchError::because("cannot configure the allocator", error))
        .and_then(|()| Cli::parse().command.run())
        .map_or_else(fail, Output::print)
}

fn fail(error: BenchError) -> ExitCode {
    let _ = writeln!(io::stderr(), "rlbench: {error}");
    ExitCode::from(2)
}
