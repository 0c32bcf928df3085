//! `rlnode reload`: makes a running node reload its configuration.

use clap::Args;
use serde_json::Value;

use super::Console;
use super::http_client::TargetArgs;
use crate::exit::Exit;

/// Make a node read its file again; an invalid file changes nothing
#[derive(Debug, Args)]
#[command(after_help = "Exit codes: 0 if the file is active, 1 if it is invalid, or if the node \
                        refuses the request or does not answer.")]
pub(crate) struct ReloadArgs {
    #[command(flatten)]
    target: TargetArgs,
}

impl ReloadArgs {
    /// Requests the reload and prints the changes.
    pub(crate) fn run(self, output: &mut Console<'_>) -> Exit {
        match self.send(output) {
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

    fn send(self, output: &mut Console<'_>) -> Result<String, String> {
        let operator = self.target.operator()?;
        let answer: Value = operator.command("/v1/reload", &Value::Null)?;
        let number = |name: &str| super::number_field(&answer, name);
        let mut line = format!(
            "reloaded limits and overrides: {} kept, {} changed, {} added, {} removed",
            number("kept")?,
            number("changed")?,
            number("added")?,
            number("removed")?
        );
        let names = |field: &str| {
            let names = answer.get(field).and_then(Value::as_array);
            let names = names.into_iter().flatten().filter_map(Value::as_str);
            names.collect::<Vec<_>>().join(", ")
        };
        let (changed, needs_restart) = (names("also_changed"), names("needs_restart"));
        if !changed.is_empty() {
            line.push_str(&format!("; also changed: {changed}"));
        }
        if !needs_restart.is_empty() {
            line.push_str(&format!("; needs a restart: {needs_restart}"));
        }
        for error in
            answer["not_renewed"].as_array().into_iter().flatten().filter_map(Value::as_str)
        {
            output.print_error(&format_args!("keeping the previous credentials: {error}"));
        }
        for warning in answer["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str)
        {
            output.print_error(&format_args!("warning: {warning}"));
        }
        Ok(line)
    }
}
