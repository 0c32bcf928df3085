//! `rlnode node forget NAME`: removes a member that will not return from the cluster.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use config::is_node_name;

use super::Console;
use super::address::ADDRESS_HELP;
use super::http_client::Operator;
use crate::exit::Exit;

/// Manage the members of a running cluster
#[derive(Debug, Args)]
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
    #[arg(long, value_name = "ADDRESS", help = ADDRESS_HELP)]
    addr: Option<String>,
    /// File with the `[admin]` token; not needed on the unix socket by the user that runs the node
    #[arg(long, value_name = "FILE", env = "RLNODE_TOKEN_FILE")]
    token_file: Option<PathBuf>,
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
        let Self { name, addr, token_file } = self;
        // The name becomes a segment of the URL path, so it must not contain a slash.
        if !is_node_name(&name) {
            return Err(format!("`{}` is not a valid node name", name.escape_debug()));
        }
        let operator = Operator::new(addr.as_deref(), token_file.as_deref())?;
        let path = format!("/v1/nodes/{name}/forget");
        let answer: serde_json::Value = operator.command(&path, &serde_json::Value::Null)?;
        let members = super::number_field(&answer, "members")?;
        Ok(format!("forgot `{name}`: {}", config::display::count(members, "member")))
    }
}
