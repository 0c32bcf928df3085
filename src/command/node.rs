//! `rlnode node forget NAME`: removes a member that will not return from the cluster.

use clap::{Args, Subcommand};
use config::is_node_name;

use super::Console;
use super::http_client::TargetArgs;
use crate::exit::Exit;

/// Manage the members of a running cluster
#[derive(Debug, Args)]
#[command(after_help = "Exit codes: 0 on success, 1 if the node refuses the request or does not \
                        answer.")]
pub(crate) struct NodeArgs {
    #[command(subcommand)]
    command: NodeCommand,
}

#[derive(Debug, Subcommand)]
enum NodeCommand {
    Forget(Forget),
}

/// Remove a member that will not return, so that the others take over its partition quota at once
#[derive(Debug, Args)]
struct Forget {
    /// Name of the member
    name: String,
    #[command(flatten)]
    target: TargetArgs,
}

impl NodeArgs {
    /// Sends the command to the node and prints the result.
    pub(crate) fn run(self, output: &mut Console<'_>) -> Exit {
        let NodeCommand::Forget(forget) = self.command;
        match forget.run() {
            Ok(line) => {
                output.print_line(&line);
                Exit::Success
            }
            Err(error) => {
                output.print_error(&error);
                Exit::Refused
            }
        }
    }
}

impl Forget {
    fn run(self) -> Result<String, String> {
        let Self { name, target } = self;
        // The name becomes a segment of the URL path, so it must not contain a slash.
        if !is_node_name(&name) {
            return Err(format!("`{}` is not a valid node name", name.escape_debug()));
        }
        let operator = target.operator()?;
        let path = format!("/v1/nodes/{name}/forget");
        let answer: serde_json::Value = operator.command(&path, &serde_json::Value::Null)?;
        let members = super::number_field(&answer, "members")?;
        Ok(format!("forgot `{name}`: {}", config::display::count(members, "member")))
    }
}
