//! `rlnode completions SHELL`: prints a shell completion script.

use clap::{Args, CommandFactory};
use clap_complete::Shell;

use super::Console;
use crate::cli::CommandLine;
use crate::exit::Exit;

/// Print a completion script for a shell
#[derive(Debug, Args)]
pub(crate) struct CompletionsArgs {
    /// Shell to generate the script for
    shell: Shell,
}

impl CompletionsArgs {
    /// Prints the script.
    pub(crate) fn run(self, output: &mut Console<'_>) -> Exit {
        // Buffer the script, because the generator panics on a closed pipe.
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut CommandLine::command(), "rlnode", &mut script);
        output.print(&script);
        Exit::Success
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_script_knows_every_command() {
        let mut out = Vec::new();
        let mut output = Console { out: &mut out, err: &mut std::io::sink() };
        let exit = CompletionsArgs { shell: Shell::Bash }.run(&mut output);
        assert_eq!(exit, Exit::Success);
        let script = String::from_utf8(out).expect("text");
        for command in [
            "check",
            "commit",
            "release",
            "renew",
            "status",
            "validate",
            "explain",
            "cert",
            "node",
            "compare",
            "completions",
            "man",
        ] {
            assert!(script.contains(&format!("rlnode__subcmd__{command}")), "{command}");
        }
    }
}
