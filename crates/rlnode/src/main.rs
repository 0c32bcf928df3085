//! The binary `rlnode`: the command line of the server and the laboratory.

mod cli;
mod command;
mod exit;

use std::process::ExitCode;

fn main() -> ExitCode {
    if server::daemon::handover::detach_if_asked() {
        return ExitCode::SUCCESS;
    }
    // A rejected setting only costs memory, and there is no log yet to report it to.
    let _ = allocator::configure();
    cli::main().into()
}
