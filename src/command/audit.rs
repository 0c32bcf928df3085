//! `rlnode audit FILES...`: compares the worst window in the audit files with the ceiling.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use compact::CompactSort;
use lab::audit::examine::{AuditOptions, examine};
use lab::audit::report::AuditReport;
use lab::audit::text::to_text;
use serving::disk::audit::files::EXTENSION;

use super::Console;
use crate::exit::Exit;

/// Maximum number of files to read.
const FILES_MAX: usize = 65_536;
/// Maximum number of keys shown per limit.
const KEYS_MAX: u64 = 1_000;

/// Find in the nodes' audit files how far each limit was exceeded
///
/// A node records its usage if its configuration has an `[audit]` section. Collect the files of all
/// nodes in one place first.
#[derive(Debug, Args)]
#[command(after_help = "Exit codes: 0 if every limit is within its ceiling (the proven bound), 1 \
                        if one exceeds it, 2 if no file can be read.")]
pub(crate) struct AuditArgs {
    /// Audit files, or folders that contain them
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Show only this limit, or this override as LIMIT/OVERRIDE
    #[arg(long, value_name = "NAME")]
    limit: Option<String>,
    /// Number of keys to show per limit, worst first
    #[arg(long, value_name = "COUNT", default_value_t = 3)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=KEYS_MAX))]
    keys: u64,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

impl AuditArgs {
    /// Analyses the files and prints the report.
    pub(crate) fn run(self, output: &mut Console<'_>) -> Exit {
        let report = match self.report() {
            Ok(report) => report,
            Err(error) => {
                output.print_error(&error);
                return Exit::Error;
            }
        };
        if self.json {
            match serde_json::to_string_pretty(&report) {
                Ok(text) => output.print_line(&text),
                Err(error) => {
                    output.print_error(&error);
                    return Exit::Error;
                }
            }
        } else {
            output.print_line(&to_text(&report).trim_end());
        }
        if report.within { Exit::Success } else { Exit::Refused }
    }

    fn report(&self) -> Result<AuditReport, String> {
        let mut paths = Vec::new();
        for path in &self.files {
            collect(path, &mut paths)?;
        }
        let keys = usize::try_from(self.keys).expect("clap limits --keys to KEYS_MAX");
        let options = AuditOptions { limit: self.limit.clone(), keys };
        let findings = examine(&paths, &options)?;
        if findings.clusters.is_empty() {
            let mut message = "none of the files can be read".to_owned();
            for (path, damage) in &findings.damages {
                message.push_str(&format!("\n  {} {damage}", path.display()));
            }
            return Err(message);
        }
        Ok(AuditReport::new(&findings))
    }
}

/// Adds `path` to `paths`. For a folder, adds its audit files, sorted by name.
fn collect(path: &Path, paths: &mut Vec<PathBuf>) -> Result<(), String> {
    let refuse = |error: std::io::Error| format!("`{}` cannot be read: {error}", path.display());
    if !fs::metadata(path).map_err(refuse)?.is_dir() {
        paths.push(path.to_owned());
    } else {
        let before = paths.len();
        for entry in fs::read_dir(path).map_err(refuse)? {
            let found = entry.map_err(refuse)?.path();
            if found.extension().is_some_and(|extension| extension == EXTENSION) {
                paths.push(found);
            }
            if paths.len() > FILES_MAX {
                break;
            }
        }
        if paths.len() == before {
            let folder = path.display();
            return Err(format!(
                "there is no file *.{EXTENSION} in `{folder}`; a node writes them only if its \
                 configuration has [audit]"
            ));
        }
        paths[before..].compact_sort();
    }
    if paths.len() > FILES_MAX {
        return Err(format!("more than {FILES_MAX} files; name fewer"));
    }
    Ok(())
}
