//! `rlbench core`: hands over to the program in `rlbench/core`, which links the alternatives and
//! is therefore built only on request.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use clap::Args;
use load_test::error::BenchError;

const PROGRAM: &str = "rlbench-core";
const BUILD: &str = "cargo build --profile dist -p rlbench-core --features build";

/// The arguments of a command that the other program parses, including `--help`.
#[derive(Clone, Debug, Args)]
#[command(disable_help_flag = true)]
pub(crate) struct InProcessOptions {
    /// Run the command with --help to list them
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub(crate) arguments: Vec<OsString>,
}

/// Replaces this process with the program next to it. Returns only if that fails.
pub(crate) fn exec(options: &InProcessOptions) -> BenchError {
    let program = match std::env::current_exe() {
        Ok(own) => own.with_file_name(PROGRAM),
        Err(error) => return BenchError::because(format!("cannot find {PROGRAM}"), error),
    };
    let error = Command::new(&program).arg("core").args(&options.arguments).exec();
    let program = program.display();
    BenchError::new(format!("cannot start `{program}`: {error}; build it with `{BUILD}`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn says_how_to_build_a_missing_program() {
        let error = exec(&InProcessOptions { arguments: Vec::new() });
        assert!(error.to_string().contains(BUILD), "{error}");
    }
}
