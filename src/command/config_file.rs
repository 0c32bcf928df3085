//! Finds the configuration file of a command line that names none, and writes new files.

use std::fs::OpenOptions;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

/// The name of a configuration file that commands find by themselves.
pub(super) const FILE_NAME: &str = "cluster.toml";
/// The help of an argument that names the file.
pub(super) const FILE_HELP: &str =
    "Configuration file [default: ./cluster.toml, else /etc/rlnode/cluster.toml]";
/// The folders to search, in order.
const FOLDERS: [&str; 2] = [".", "/etc/rlnode"];

/// Returns `explicit`, or else the first default file that exists.
///
/// # Errors
/// There is no such file.
pub(super) fn find(explicit: Option<PathBuf>) -> Result<PathBuf, String> {
    // A broken link or a forbidden folder counts, so that its error shows. Another file in its
    // place would silently enforce other limits.
    let is_there = |file: &PathBuf| {
        !file.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound)
    };
    let mut defaults = FOLDERS.iter().map(|folder| Path::new(folder).join(FILE_NAME));
    explicit.or_else(|| defaults.find(is_there)).ok_or_else(|| {
        format!(
            "there is no ./{FILE_NAME} and no /etc/rlnode/{FILE_NAME}; write one with `rlnode \
             init`, name another file, or run a node without a file: `rlnode --limit 100/min`"
        )
    })
}

/// Writes `text` to `path`. Only `force` replaces an existing file.
pub(super) fn write(path: &Path, text: &str, force: bool) -> Result<(), String> {
    let mut options = OpenOptions::new();
    options.write(true).truncate(true).create(true).create_new(!force);
    let written = options.open(path).and_then(|mut file| file.write_all(text.as_bytes()));
    written.map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => already_exists(path),
        _ => format!("{}: it cannot be written: {error}", path.display()),
    })
}

pub(super) fn already_exists(path: &Path) -> String {
    format!("{}: it already exists; name another, or give --force", path.display())
}
