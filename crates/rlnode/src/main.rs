//! The binary `rlnode`: the command line of the server and the laboratory.

mod cli;
mod command;
mod exit;

use std::process::ExitCode;

fn main() -> ExitCode {
    // A refused setting only costs memory, and no log exists yet that could say so.
    let _ = allocator::configure();
    cli::main().into()
}
