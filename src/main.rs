//! The binary `rlnode`: the command line of the server and the laboratory.

mod cli;
mod command;
mod exit;
mod help;

use std::process::ExitCode;

fn main() -> ExitCode {
    #[cfg(feature = "lab")]
    if let Err(error) = load_test::tether::exec_if_asked() {
        use std::io::Write;
        let _ = writeln!(std::io::stderr(), "{error}");
        return ExitCode::FAILURE;
    }
    if server::daemon::handover::detach_if_asked() {
        return ExitCode::SUCCESS;
    }
    // A rejected setting only costs memory, and there is no log yet to report it to.
    let _ = allocator::configure();
    cli::main().into()
}
