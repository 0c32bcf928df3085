//! The command line. Parsing, help, completions and the man page derive from this definition.

use std::io::{stderr, stdout};

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::command::Console;
use crate::command::cert::CertArgs;
use crate::command::check::CheckArgs;
use crate::command::completions::CompletionsArgs;
use crate::command::diff::DiffArgs;
use crate::command::explain::ExplainArgs;
use crate::command::init::InitArgs;
use crate::command::key::KeyArgs;
use crate::command::man::ManArgs;
use crate::command::node::NodeArgs;
use crate::command::reload::ReloadArgs;
use crate::command::restart::RestartArgs;
use crate::command::run::RunArgs;
use crate::command::settle::{CommitArgs, ReleaseArgs, RenewArgs};
use crate::command::status::StatusArgs;
use crate::command::top::TopArgs;
use crate::command::usage::UsageArgs;
use crate::command::validate::ValidateArgs;
use crate::command::why::WhyArgs;
#[cfg(feature = "lab")]
use crate::command::{
    audit::AuditArgs, bench::BenchArgs, compare::CompareArgs, demo::DemoArgs, import::ImportArgs,
};
use crate::exit::Exit;
use crate::help;

/// A clustered rate limiter that runs on every host. Without a command, it starts the node.
#[derive(Debug, Parser)]
#[command(name = "rlnode", version, args_conflicts_with_subcommands = true, max_term_width = 100)]
pub(crate) struct CommandLine {
    #[command(subcommand)]
    command: Option<RootCommand>,
    #[command(flatten)]
    run: RunArgs,
}

/// The command line without its subcommands, whose definitions take a tenth of a node's start.
#[derive(Debug, Parser)]
struct NodeCommandLine {
    #[command(flatten)]
    run: RunArgs,
}

/// The subcommands. Their code is in `command`.
#[derive(Debug, Subcommand)]
enum RootCommand {
    Init(InitArgs),
    Check(CheckArgs),
    Commit(CommitArgs),
    Release(ReleaseArgs),
    Renew(RenewArgs),
    Status(StatusArgs),
    Top(TopArgs),
    Validate(ValidateArgs),
    Explain(ExplainArgs),
    Why(WhyArgs),
    #[cfg(feature = "lab")]
    Audit(AuditArgs),
    Cert(CertArgs),
    Key(KeyArgs),
    Usage(UsageArgs),
    Node(NodeArgs),
    Diff(DiffArgs),
    Reload(ReloadArgs),
    Restart(RestartArgs),
    #[cfg(feature = "lab")]
    Bench(Box<BenchArgs>),
    #[cfg(feature = "lab")]
    Demo(DemoArgs),
    #[cfg(feature = "lab")]
    Compare(CompareArgs),
    #[cfg(feature = "lab")]
    Import(ImportArgs),
    Completions(CompletionsArgs),
    Man(ManArgs),
}

impl CommandLine {
    /// Runs the command.
    pub(crate) fn run(self, output: &mut Console<'_>) -> Exit {
        match self.command {
            Some(RootCommand::Init(init)) => init.run(output),
            Some(RootCommand::Check(check)) => check.run(output),
            Some(RootCommand::Commit(commit)) => commit.run(output),
            Some(RootCommand::Release(release)) => release.run(output),
            Some(RootCommand::Renew(renew)) => renew.run(output),
            Some(RootCommand::Status(status)) => status.run(output),
            Some(RootCommand::Top(top)) => top.run(output),
            Some(RootCommand::Validate(validate)) => validate.run(output),
            Some(RootCommand::Explain(explain)) => explain.run(output),
            Some(RootCommand::Why(why)) => why.run(output),
            #[cfg(feature = "lab")]
            Some(RootCommand::Audit(audit)) => audit.run(output),
            Some(RootCommand::Cert(cert)) => cert.run(output),
            Some(RootCommand::Key(key)) => key.run(output),
            Some(RootCommand::Usage(usage)) => usage.run(output),
            Some(RootCommand::Node(node)) => node.run(output),
            Some(RootCommand::Diff(diff)) => diff.run(output),
            Some(RootCommand::Reload(reload)) => reload.run(output),
            Some(RootCommand::Restart(restart)) => restart.run(output),
            #[cfg(feature = "lab")]
            Some(RootCommand::Bench(bench)) => bench.run(output),
            #[cfg(feature = "lab")]
            Some(RootCommand::Demo(demo)) => demo.run(output),
            #[cfg(feature = "lab")]
            Some(RootCommand::Compare(compare)) => compare.run(output),
            #[cfg(feature = "lab")]
            Some(RootCommand::Import(import)) => import.run(output),
            Some(RootCommand::Completions(completions)) => completions.run(output),
            Some(RootCommand::Man(man)) => man.run(output),
            None => self.run.run(output),
        }
    }
}

/// Parses and runs the command line. On a usage error, clap prints a message and exits with the
/// code of [`Exit::Error`].
pub(crate) fn main() -> Exit {
    let cli = match NodeCommandLine::try_parse() {
        Ok(NodeCommandLine { run }) => CommandLine { command: None, run },
        // Help and error messages come from the full definition too.
        Err(_) => {
            let matches = help::with_groups(CommandLine::command()).get_matches();
            CommandLine::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
        }
    };
    cli.run(&mut Console { out: &mut stdout(), err: &mut stderr() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<CommandLine, clap::Error> {
        CommandLine::try_parse_from(line.split(' '))
    }

    #[test]
    fn the_definition_is_sound() {
        CommandLine::command().debug_assert();
    }

    #[test]
    fn the_node_takes_a_file_or_flags_but_not_both() {
        for line in ["rlnode", "rlnode --config a.toml", "rlnode --limit 1/s --udp 127.0.0.1:1"] {
            assert!(parse(line).expect(line).command.is_none());
        }
        for line in ["rlnode --config a.toml --limit 1/s", "rlnode --burst 5", "rlnode --limit 5"] {
            assert!(parse(line).is_err(), "{line}");
        }
    }

    #[test]
    fn the_short_definition_accepts_exactly_the_lines_that_run_a_node() {
        for line in [
            "rlnode --config a.toml --node n --log warn --log-format json",
            "rlnode --config status",
            "rlnode --config a.toml status",
            "rlnode --config a.toml --help",
            "rlnode --config a.toml --version",
            "rlnode explain per-key --config a.toml",
            "rlnode",
        ] {
            let short = NodeCommandLine::try_parse_from(line.split(' ')).ok().map(|it| it.run);
            let full = parse(line).ok().filter(|it| it.command.is_none()).map(|it| it.run);
            assert_eq!(format!("{short:?}"), format!("{full:?}"), "{line}");
        }
    }

    #[test]
    fn subcommands_parse_without_a_node_configuration() {
        for line in [
            "rlnode check /x alice --cost 3 --unit bytes --attribute plan=pro --op peek --json",
            "rlnode check /x alice --reserve --cost tokens=900 --min-cost tokens=10 --ttl 5m",
            "rlnode commit 0123456789abcdef0123456789abcdef --cost tokens=400 --cost cents=3",
            "rlnode release 0123456789abcdef0123456789abcdef --addr ./n.sock --json",
            "rlnode renew 0123456789abcdef0123456789abcdef --ttl 30s",
            "rlnode status --addr ./n.sock",
            "rlnode init --http 127.0.0.1:80 --peer a,b --peer c --output - --force",
            "rlnode validate cluster.toml",
            "rlnode explain per-key --config cluster.toml",
            "rlnode why /x alice --attribute plan=pro --addr ./n.sock --json",
            "rlnode audit records/edge-1 a.rlaudit --limit per-key --keys 5 --json",
            "rlnode cert init --dir certs",
            "rlnode cert issue --node a --node b --days 30",
            "rlnode node forget edge-3 --addr ./n.sock",
            "rlnode key peek alice --endpoint /x --attribute plan=pro",
            "rlnode key reset alice --limit per-key --addr 127.0.0.1:7480 --token-file t",
            "rlnode key grant alice --units 5",
            "rlnode key refund alice --cost 5 --unit bytes",
            "rlnode key ban alice --for 15m",
            "rlnode key ban --ip 10.0.0.0/8",
            "rlnode key unban alice",
            "rlnode key bans --json",
            "rlnode key override alice --limit per-key --rate 5/s --burst 9 --for 1h",
            "rlnode key override alice --limit login --deny",
            "rlnode key end-override alice --limit per-key",
            "rlnode key overrides",
            "rlnode reload --addr ./n.sock",
            "rlnode demo --plain --seconds 3 --script auto --seed 7 --members 5",
            "rlnode compare --traffic burst --limit 10/s --burst 20 --algorithms sliding-log \
             --nodes 3",
            "rlnode compare --config cluster.toml --trace access.log --key user --top 3 \
             --format json",
            "rlnode import envoy config.yaml",
            "rlnode import envoy a.yaml b.yaml --output cluster.toml --force",
            "rlnode completions bash",
            "rlnode man",
        ] {
            let cli = parse(line).expect(line);
            assert!(cli.command.is_some(), "{line}");
        }
    }

    #[test]
    fn key_commands_reject_missing_or_conflicting_arguments() {
        for line in [
            "rlnode key",
            "rlnode key ban",
            "rlnode key ban alice --ip 10.0.0.0/8",
            "rlnode key grant alice",
            "rlnode key grant alice --units 0",
            "rlnode key override alice --rate 5/s",
            "rlnode key override alice --limit a",
            "rlnode key override alice --limit a --rate 5/s --deny",
            "rlnode key override alice --limit a --deny --burst 5",
            "rlnode key ban alice --for 15",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }

    #[test]
    fn numbers_that_are_not_whole_and_unsigned_are_refused() {
        for cost in ["-1", "1.5", "18446744073709551616"] {
            assert!(parse(&format!("rlnode check /x alice --cost={cost}")).is_err(), "{cost}");
        }
    }

    #[test]
    fn a_wrong_command_line_has_the_exit_code_of_an_error() {
        let error = parse("rlnode check").expect_err("no endpoint");
        assert_eq!(error.exit_code(), i32::from(Exit::Error.code()));
    }
}
