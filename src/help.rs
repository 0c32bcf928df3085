//! The layout of `rlnode --help`: the commands by task, and three examples.
//!
//! Each command keeps its own summary and exit codes.

use std::fmt::Write;

use clap::Command;

/// The headings and their commands. A build without the feature `lab` lacks some of them.
const GROUPS: [(&str, &[&str]); 6] = [
    ("Set up", &["init", "validate", "explain", "cert", "import"]),
    ("See what is happening", &["status", "top", "why", "usage"]),
    ("Change a running cluster", &["diff", "reload", "restart", "key", "node"]),
    ("Send requests", &["check", "commit", "release", "renew"]),
    ("Test limits", &["bench", "compare", "audit", "demo"]),
    ("Get help", &["man", "completions"]),
];

const USAGE: &str = "rlnode [OPTIONS]\n       rlnode <COMMAND>";
const EXAMPLES: [(&str, &str); 3] = [
    ("rlnode --limit 100/min", "Start a node that gives each key this limit"),
    ("rlnode check /search alice", "Ask it whether the key `alice` may call /search"),
    ("rlnode status --fleet", "Show every node, and what needs attention"),
];
const TEMPLATE: &str = "{about}\n\n{usage-heading} {usage}\n\n{before-help}{all-args}{after-help}";

/// Replaces the list of commands in the help of `program`.
///
/// clap cannot group commands, so this hides them and lists them itself. The man page and the
/// completions may skip hidden commands, and therefore use the plain definition.
pub(crate) fn with_groups(program: Command) -> Command {
    let overview = format_overview(&program);
    program
        .mut_subcommands(|command| command.hide(true))
        .override_usage(USAGE)
        .before_help(overview)
        .after_help("`rlnode help COMMAND` shows the options and exit codes of a command.")
        .help_template(TEMPLATE)
}

fn format_overview(program: &Command) -> String {
    let header = program.get_styles().get_header();
    let literal = program.get_styles().get_literal();
    let mut text = format!("{header}Examples:{header:#}");
    for (line, purpose) in EXAMPLES {
        let _ = write!(text, "\n  {literal}{line:<26}{literal:#}  {purpose}");
    }
    for (heading, names) in GROUPS {
        let commands: Vec<_> = names.iter().filter_map(|it| program.find_subcommand(it)).collect();
        if !commands.is_empty() {
            let _ = write!(text, "\n\n{header}{heading}:{header:#}");
        }
        for command in commands {
            let name = command.get_name();
            let summary = command.get_about().expect("every command has a doc comment");
            let _ = write!(text, "\n  {literal}{name:<11}{literal:#}  {summary}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::CommandLine;

    #[test]
    fn every_command_is_in_one_group() {
        let program = CommandLine::command();
        let help = with_groups(program.clone()).render_help().to_string();
        for name in program.get_subcommands().map(Command::get_name) {
            assert_eq!(help.matches(&format!("\n  {name}  ")).count(), 1, "{name}: {help}");
        }
    }

    #[cfg(feature = "lab")]
    #[test]
    fn the_groups_name_only_commands() {
        let program = CommandLine::command();
        for name in GROUPS.iter().flat_map(|(_, names)| *names) {
            assert!(program.find_subcommand(name).is_some(), "{name}");
        }
    }

    #[test]
    fn a_smaller_build_shows_no_absent_command_and_no_empty_group() {
        let program = Command::new("rlnode").subcommand(Command::new("init").about("Write"));
        let help = with_groups(program).render_help().to_string();
        assert!(help.contains("\n\nSet up:\n  init         Write\n\nOptions:"), "{help}");
    }

    /// A wrapped summary would continue under the names.
    #[test]
    fn every_summary_fits_a_terminal_of_80_columns() {
        let overview = clap::builder::StyledStr::from(format_overview(&CommandLine::command()));
        for line in overview.to_string().lines() {
            assert!(line.len() <= 80, "{line}");
        }
    }

    #[test]
    fn the_examples_are_valid() {
        for (line, _) in EXAMPLES {
            with_groups(CommandLine::command()).try_get_matches_from(line.split(' ')).expect(line);
        }
    }

    #[test]
    fn every_command_that_can_fail_states_its_exit_codes() {
        for command in CommandLine::command().get_subcommands() {
            let name = command.get_name();
            let has_codes = command
                .get_after_help()
                .is_some_and(|it| it.to_string().starts_with("Exit codes: 0 "));
            assert!(has_codes || ["completions", "man"].contains(&name), "{name}");
        }
    }
}
