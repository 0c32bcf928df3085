//! `rlnode man`: the manual page.

use clap::{Args, Command, CommandFactory};

use super::Console;
use crate::cli::CommandLine;
use crate::exit::Exit;

/// Print the manual page in troff, as in `rlnode man | man -l -`
#[derive(Debug, Args)]
pub(crate) struct ManArgs;

impl ManArgs {
    /// Prints the page of the program, then those of its commands.
    pub(crate) fn run(self, output: &mut Console<'_>) -> Exit {
        let mut program = CommandLine::command();
        // Gives every command its full name and the options that it inherits.
        program.build();
        let mut manual = Vec::new();
        for page in pages(&program) {
            if let Err(error) = clap_mangen::Man::new(page.clone()).render(&mut manual) {
                output.print_error(&format_args!("the manual page cannot be written: {error}"));
                return Exit::Error;
            }
        }
        output.print(&manual);
        Exit::Success
    }
}

/// Lists `command` and its subcommands recursively. Skips `help`, which needs no page.
fn pages(command: &Command) -> Vec<&Command> {
    let below = command.get_subcommands().filter(|page| page.get_name() != "help");
    std::iter::once(command).chain(below.flat_map(pages)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_has_a_page_for_every_command() {
        let mut out = Vec::new();
        let mut output = Console { out: &mut out, err: &mut std::io::sink() };
        assert_eq!(ManArgs.run(&mut output), Exit::Success);
        let manual = String::from_utf8(out).expect("text");
        let pages = manual.lines().filter(|line| line.starts_with(".TH ")).count();
        assert_eq!(pages, 1 + 42);
    }
}
