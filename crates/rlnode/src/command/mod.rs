//! The commands: each a file of one shape, `run(self, output) -> Exit`, listed in `cli`.
//!
//! They alone write to standard output.

pub(crate) mod audit;
pub(crate) mod cert;
pub(crate) mod check;
mod cluster_words;
pub(crate) mod compare;
pub(crate) mod completions;
pub(crate) mod demo;
mod exchange;
pub(crate) mod explain;
pub(crate) mod import;
pub(crate) mod key;
pub(crate) mod man;
pub(crate) mod node;
pub(crate) mod reload;
pub(crate) mod run;
#[cfg(test)]
mod samples;
pub(crate) mod status;
pub(crate) mod validate;
pub(crate) mod why;
mod why_words;

use std::fmt::Display;
use std::io::Write;
use std::path::Path;

use server::config::{self, Config};
use server::environment;

use crate::exit::Exit;

/// Where a command writes.
pub(crate) struct Output<'w> {
    /// What was asked for.
    pub out: &'w mut dyn Write,
    /// What went wrong.
    pub err: &'w mut dyn Write,
}

impl Output<'_> {
    /// Writes a line of what was asked for. A reader that is gone wants no more: that is no error.
    pub(crate) fn say(&mut self, line: &dyn Display) {
        let _ = writeln!(self.out, "{line}");
    }

    /// Writes a document of what was asked for, as it is.
    pub(crate) fn print(&mut self, document: &[u8]) {
        let _ = self.out.write_all(document);
    }

    /// Writes the text that a question was answered with, or why it was not.
    fn tell(&mut self, told: Result<String, String>) -> Exit {
        match told {
            Ok(text) => {
                self.say(&text.trim_end());
                Exit::Success
            }
            Err(error) => {
                self.complain(&error);
                Exit::Error
            }
        }
    }

    /// Writes what went wrong, after the program's name.
    pub(crate) fn complain(&mut self, error: &dyn Display) {
        let _ = writeln!(self.err, "rlnode: {error}");
    }
}

/// Reads the file at `path` as the node `node`, by default the one that the environment or the host
/// names.
///
/// # Errors
/// What is wrong with the file, or that the host has no name.
fn load_config(path: &Path, node: Option<String>) -> Result<Config, String> {
    config::load(path, &host(node)?).map_err(|errors| errors.to_string())
}

/// Who reads a file as the node `node`, by default the one that the environment or the host names.
///
/// # Errors
/// The host has no name.
fn host(node: Option<String>) -> Result<config::Node, String> {
    let name = node
        .or_else(|| environment::text(environment::NODE))
        .or_else(environment::host_name)
        .ok_or_else(|| {
            format!("this host has no name; give --node NAME or {}", environment::NODE)
        })?;
    Ok(config::Node { name, environment: environment::of_process() })
}
