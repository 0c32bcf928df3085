//! Reads, validates and compiles the configuration file, and reports errors with line and caret.
//!
//! `settings` lists the settings of each table, except that `cluster` lists its own. `section`
//! reads typed values with their positions, one module per table validates them, and `checked`
//! assembles a [`Config`] that is ready to activate.
//!
//! Nothing here opens a socket or reads a clock or the environment. Only [`read`] touches the disk.

mod accuracy;
mod admin;
mod audit;
mod characters;
mod checked;
mod cluster;
mod cost;
mod envoy;
mod error;
mod explain;
mod headers;
mod key_override;
mod limits;
mod listen;
mod lists;
mod locate;
mod nodes;
mod paths;
mod quota;
mod section;
mod settings;
mod share;
mod slots;
mod storage;
#[cfg(test)]
mod tests;
mod value;
mod warnings;
mod window;
mod worst_found;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

pub use accuracy::{ClusterMeasurement, StatedCluster};
pub use checked::{
    Config, DEFAULT_MEMORY_BYTES, ENTRIES_MAX, MEMORY_BYTES_MAX, MEMORY_BYTES_MIN, MemoryConfig,
    RESERVATIONS_MAX, parse,
};
pub use cluster::{ClusterConfig, MEMBERS_MAX};
pub use error::{ConfigError, ConfigErrors, ERRORS_MAX};
pub use explain::{UnknownLimit, explain, explain_measured};
pub use key_override::{OverrideParameters, describe_override, parse_time};
pub use limits::LimitSettings;
pub use listen::{
    ADDRESSES_MAX, DEFAULT_HTTP, DEFAULT_UDP, DEFAULT_UNIX_MODE, HostContext, Listen, UnixSocket,
};
pub use share::{PARTS_MAX, RegionShare};
pub use value::{NODE_NAME_BYTES_MAX, is_node_name, parse_rate, show_rate};

/// The size limit of a configuration file. It leaves 1 KiB for each of [`limiter::RULES_MAX`]
/// limits, and stops the node from reading the whole of a log file that was passed by mistake.
pub const FILE_BYTES_MAX: usize = 64 << 20;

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
