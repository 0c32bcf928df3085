//! Reads the file and its tables from the disk. No other module of this crate does I/O.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use super::{Config, FILE_BYTES_MAX, parse};
use crate::customers::{CUSTOMER_FILE_BYTES_MAX, parse_customers};
use crate::syntax::error::ConfigErrors;
use crate::table::listen::HostContext;

/// Reads and parses the configuration `file` for `node`, with its tables of customers.
///
/// # Errors
/// Fails if the file is unreadable, larger than [`FILE_BYTES_MAX`], or invalid; see [`parse`].
pub fn load(file: &Path, node: &HostContext) -> Result<Config, ConfigErrors> {
    read_customers(parse(&read(file)?, file, node)?)
}

/// Reads the tables that `config` names, and adds them to its plan.
///
/// # Errors
/// Fails at the first table that is unreadable, too large or invalid.
pub fn read_customers(mut config: Config) -> Result<Config, ConfigErrors> {
    for (index, settings) in config.limit_settings.iter().enumerate() {
        let Some(source) = &settings.customers else { continue };
        let limit = config.plan.limits()[index].clone();
        let table = parse_customers(&read_table(&source.file)?, source, &limit)?;
        let plan = config.plan.with_customers(&limit.name, table);
        config.plan = plan.expect("the table was built for this limit");
    }
    config.warnings.extend(config.memory.listed_warning(&config.plan, config.cluster.is_some()));
    Ok(config)
}

/// Reads a file of customers or keys.
///
/// # Errors
/// Fails if it is unreadable, no regular file, or larger than [`CUSTOMER_FILE_BYTES_MAX`].
pub fn read_table(file: &Path) -> Result<Vec<u8>, ConfigErrors> {
    let refuse = |why: String| Err(ConfigErrors::about_file(file, why));
    let unreadable = |error| ConfigErrors::about_file(file, describe(&error));
    let too_large = || {
        let mib = CUSTOMER_FILE_BYTES_MAX >> 20;
        refuse(format!("the file is larger than {mib} MiB; export only the columns that are read"))
    };
    let metadata = std::fs::metadata(file).map_err(unreadable)?;
    if !metadata.is_file() {
        // Opening a pipe would wait for a writer.
        return refuse("this is no regular file; name a CSV file".into());
    } else if metadata.len() > CUSTOMER_FILE_BYTES_MAX {
        return too_large();
    }
    let bytes = read_bounded(file, CUSTOMER_FILE_BYTES_MAX).map_err(unreadable)?;
    if bytes.len() as u64 > CUSTOMER_FILE_BYTES_MAX { too_large() } else { Ok(bytes) }
}

/// Reads the configuration `file` for [`parse`]. No other code reads that file.
///
/// # Errors
/// Fails if the file is unreadable.
pub fn read(file: &Path) -> Result<Vec<u8>, ConfigErrors> {
    read_bounded(file, FILE_BYTES_MAX as u64)
        .map_err(|error| ConfigErrors::about_file(file, describe(&error)))
}

fn describe(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => "there is no such file; write one, or name another".into(),
        io::ErrorKind::PermissionDenied => {
            "the file may not be read by the user that runs rlnode; change its permissions".into()
        }
        io::ErrorKind::IsADirectory => {
            "this is a folder; name the file in it, such as `cluster.toml`".into()
        }
        _ => format!("the file cannot be read: {error}"),
    }
}

/// Reads up to one byte past `bytes_max`, so that the caller can detect an oversized file.
fn read_bounded(file: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let opened = File::open(file)?;
    let expected = opened.metadata()?.len().min(bytes_max) + 1;
    let mut bytes = Vec::with_capacity(usize::try_from(expected).expect("the bound fits"));
    opened.take(bytes_max + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}
