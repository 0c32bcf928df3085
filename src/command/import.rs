//! `rlnode import envoy FILE`: converts the configuration of another rate limiter.

use std::error::Error;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use lab::import::{self, ImportSource, Imported};

use super::Console;
use super::config_file::write;
use crate::exit::Exit;

/// Maximum size of an input file, the same as for rlnode's own configuration.
const FILE_BYTES_MAX: u64 = config::FILE_BYTES_MAX as u64;

/// Convert the configuration of another rate limiter
#[derive(Debug, Args)]
#[command(after_help = "Exit codes: 0 if the result decides like the original, 1 if it may \
                        decide differently, 2 if nothing is written.")]
pub(crate) struct ImportArgs {
    #[command(subcommand)]
    format: ImportFormat,
}

#[derive(Debug, Subcommand)]
enum ImportFormat {
    Envoy(Envoy),
}

/// Convert the YAML of Envoy's reference rate limit service; exit 0 if every setting that affects
/// decisions is imported, else list the rest and exit 1
#[derive(Debug, Args)]
struct Envoy {
    /// YAML files, one per domain, or Kubernetes manifests with such files in ConfigMaps
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// File to write [default: standard output]
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Overwrite the output file if it exists
    #[arg(long, requires = "output")]
    force: bool,
}

impl ImportArgs {
    /// Writes the converted configuration and reports the settings that it leaves out.
    pub(crate) fn run(self, output: &mut Console<'_>) -> Exit {
        let ImportFormat::Envoy(envoy) = self.format;
        match envoy.run(output) {
            Ok(exit) => exit,
            Err(error) => {
                output.print_error(&error);
                Exit::Error
            }
        }
    }
}

impl Envoy {
    fn run(self, output: &mut Console<'_>) -> Result<Exit, String> {
        let mut texts = Vec::with_capacity(self.files.len());
        for file in &self.files {
            texts.push((file.display().to_string(), read(file)?));
        }
        let sources: Vec<ImportSource<'_>> =
            texts.iter().map(|(name, text)| ImportSource { name, text }).collect();
        let imported = import::envoy(&sources)?;
        for finding in &imported.findings {
            let kind = if finding.changes_decisions { "not imported" } else { "no effect" };
            output.print_error(&format_args!("{kind}: {finding}"));
        }
        check(&imported)?;
        match &self.output {
            Some(path) => write(path, &imported.file, self.force)?,
            None => output.print(imported.file.as_bytes()),
        }
        if imported.is_equivalent() {
            return Ok(Exit::Success);
        }
        output.print_error(
            &"the result may decide some requests differently from the original files",
        );
        Ok(Exit::Refused)
    }
}

/// Verifies that a node accepts the converted configuration.
fn check(imported: &Imported) -> Result<(), String> {
    if imported.limits == 0 {
        return Err("no limit can be imported; nothing is written".into());
    }
    let node = config::HostContext {
        name: "import".into(),
        environment: client::internals::Environment::default(),
    };
    config::parse(imported.file.as_bytes(), Path::new("imported configuration"), &node)
        .map(drop)
        .map_err(|errors| format!("the result is not valid; nothing is written:\n{errors}"))
}

fn read(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| unreadable(path, &error))?;
    if u64::try_from(read).is_ok_and(|read| read > FILE_BYTES_MAX) {
        return Err(format!("{}: it is larger than {FILE_BYTES_MAX} bytes", path.display()));
    }
    config::encoding::decode(&bytes).map(String::from).map_err(|error| unreadable(path, &error))
}

fn unreadable(path: &Path, error: &dyn Error) -> String {
    format!("{}: it cannot be read: {error}", path.display())
}
