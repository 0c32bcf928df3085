//! The commands that `cli` lists. Each family has its own file, and each command a
//! `run(self, output) -> Exit`.
//!
//! Only commands write to standard output.

mod address;
#[cfg(feature = "lab")]
pub(crate) mod audit;
#[cfg(feature = "lab")]
pub(crate) mod bench;
pub(crate) mod cert;
pub(crate) mod check;
mod check_json;
mod cluster_text;
mod columns;
#[cfg(feature = "lab")]
pub(crate) mod compare;
pub(crate) mod completions;
mod config_file;
mod costs;
mod credentials;
mod delivery;
#[cfg(feature = "lab")]
pub(crate) mod demo;
pub(crate) mod diff;
mod exact_text;
pub(crate) mod explain;
mod fleet_text;
mod hints;
mod http_client;
mod https;
#[cfg(feature = "lab")]
pub(crate) mod import;
pub(crate) mod init;
pub(crate) mod key;
mod key_buckets;
mod key_notes;
mod key_target;
mod local_node;
pub(crate) mod man;
pub(crate) mod node;
pub(crate) mod reload;
mod reserve;
pub(crate) mod restart;
pub(crate) mod run;
#[cfg(test)]
mod samples;
pub(crate) mod settle;
mod starter;
pub(crate) mod status;
pub(crate) mod top;
#[cfg(feature = "lab")]
mod trace_args;
pub(crate) mod usage;
pub(crate) mod validate;
mod watch;
pub(crate) mod why;
mod why_curl;
mod why_denials_text;
mod why_masks;
mod why_request_text;
mod why_text;

use std::fmt::Display;
use std::io::Write;
use std::path::{Path, PathBuf};

use config::Config;
use serving::host::environment;

use crate::exit::Exit;

/// The output streams of a command.
pub(crate) struct Console<'w> {
    /// Standard output, for results.
    pub out: &'w mut dyn Write,
    /// Standard error, for errors and warnings.
    pub err: &'w mut dyn Write,
}

impl Console<'_> {
    /// Writes a line to standard output. Ignores errors: a closed pipe means that the reader wants
    /// no more.
    pub(crate) fn print_line(&mut self, line: &dyn Display) {
        let _ = writeln!(self.out, "{line}");
    }

    /// Writes `document` verbatim to standard output.
    pub(crate) fn print(&mut self, document: &[u8]) {
        let _ = self.out.write_all(document);
    }

    /// Prints the text or the error of `result`, and returns the matching exit code.
    fn print_result(&mut self, result: Result<String, String>) -> Exit {
        match result {
            Ok(text) => {
                self.print_line(&text.trim_end());
                Exit::Success
            }
            Err(error) => {
                self.print_error(&error);
                Exit::Error
            }
        }
    }

    /// Like [`Self::print_result`], for a text that comes with the node's yes or no.
    fn print_verdict(&mut self, result: Result<(bool, String), String>) -> Exit {
        let is_refused = matches!(result, Ok((false, _)));
        let exit = self.print_result(result.map(|(_, text)| text));
        if is_refused { Exit::Refused } else { exit }
    }

    /// Returns the configuration file. If there is none, prints the error of an incomplete command
    /// line and returns its exit code.
    fn find_config(&mut self, explicit: Option<PathBuf>) -> Result<PathBuf, Exit> {
        config_file::find(explicit).map_err(|error| {
            self.print_error(&error);
            Exit::Error
        })
    }

    /// Writes a line to standard error, prefixed with the program's name.
    pub(crate) fn print_error(&mut self, error: &dyn Display) {
        let _ = writeln!(self.err, "rlnode: {error}");
    }
}

/// Loads the configuration at `path` for the node `node`. See [`host`] for the default name.
///
/// # Errors
/// The file is invalid, or the host has no name.
fn load_config(path: &Path, node: Option<String>) -> Result<Config, String> {
    config::load(path, &host(node)?).map_err(|errors| errors.to_string())
}

/// Returns the node's name and environment. The name defaults to `RLNODE_NODE`, then the host name.
///
/// # Errors
/// The host has no name.
fn host(node: Option<String>) -> Result<config::HostContext, String> {
    let name = node
        .or_else(|| environment::text(environment::NODE))
        .or_else(environment::host_name)
        .ok_or_else(|| {
            format!("this host has no name; give --node NAME or {}", environment::NODE)
        })?;
    Ok(config::HostContext { name, environment: environment::of_process() })
}

/// Reads a whole number from a node's JSON response.
fn number_field(response: &serde_json::Value, name: &str) -> Result<u64, String> {
    let number = response.get(name).and_then(serde_json::Value::as_u64);
    number.ok_or_else(|| format!("the response has no `{name}`; is the address that of an rlnode?"))
}
