//! Reads the file from the disk. No other module of this crate does I/O.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use super::{Config, FILE_BYTES_MAX, parse};
use crate::syntax::error::ConfigErrors;
use crate::table::listen::HostContext;

/// Reads and parses the configuration `file` for `node`.
///
/// # Errors
/// Fails if the file is unreadable, larger than [`FILE_BYTES_MAX`], or invalid; see [`parse`].
pub fn load(file: &Path, node: &HostContext) -> Result<Config, ConfigErrors> {
    parse(&read(file)?, file, node)
}

/// Reads the configuration `file` for [`parse`]. No other code reads that file.
///
/// # Errors
/// Fails if the file is unreadable.
pub fn read(file: &Path) -> Result<Vec<u8>, ConfigErrors> {
    read_bounded(file).map_err(|error| {
        let why = match error.kind() {
            io::ErrorKind::NotFound => "there is no such file; write one, or name another".into(),
            io::ErrorKind::PermissionDenied => {
                "the file may not be read by the user that runs rlnode; change its permissions"
                    .into()
            }
            io::ErrorKind::IsADirectory => {
                "this is a folder; name the file in it, such as `cluster.toml`".into()
            }
            _ => format!("the file cannot be read: {error}"),
        };
        ConfigErrors::about_file(file, why)
    })
}

/// Reads up to one byte past [`FILE_BYTES_MAX`], so that [`parse`] can detect an oversized file.
fn read_bounded(file: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let bound = FILE_BYTES_MAX as u64 + 1;
    File::open(file)?.take(bound).read_to_end(&mut bytes)?;
    Ok(bytes)
}
