//! Reads the file, its lists and its tables from the disk. No other module of this crate does I/O.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use limiter::Plan;

use super::{Config, FILE_BYTES_MAX, parse_with_lists};
use crate::customers::{BadRows, CUSTOMER_FILE_BYTES_MAX, parse_with_warnings};
use crate::display::count;
use crate::syntax::error::{ConfigErrors, quoted};
use crate::table::listen::HostContext;

/// The size limit of a file with a list. It has room for about a million IPv4 networks.
const LIST_BYTES_MAX: u64 = 16 << 20;

/// Reads and parses the configuration `file` for `node`, with its lists and tables of customers.
///
/// # Errors
/// Fails if the file is unreadable, larger than [`FILE_BYTES_MAX`], or invalid; see [`super::parse`].
pub fn load(file: &Path, node: &HostContext) -> Result<Config, ConfigErrors> {
    let mut from_disk = |list: &Path| read_list(&open_table(list)?, list);
    read_customers(parse_with_lists(&read(file)?, file, node, &mut from_disk)?)
}

/// Reads the list `file`, which [`open_table`] has `opened`.
///
/// # Errors
/// Fails if it is unreadable, or larger than 16 MiB.
pub fn read_list(opened: &File, file: &Path) -> Result<Vec<u8>, ConfigErrors> {
    let why = match read_bounded(opened, LIST_BYTES_MAX) {
        Ok(bytes) if bytes.len() as u64 <= LIST_BYTES_MAX => return Ok(bytes),
        Ok(_) => format!("the list is larger than {} MiB; shorten it", LIST_BYTES_MAX >> 20),
        Err(error) => describe(&error),
    };
    Err(ConfigErrors::about_file(file, why))
}

/// Reads the tables that `config` names, and adds them to its plan.
///
/// # Errors
/// Fails at the first table that is unreadable, too large or invalid.
pub fn read_customers(config: Config) -> Result<Config, ConfigErrors> {
    let files = config.customer_sources().map(|(_, it)| open_table(&it.file));
    let files: Vec<_> = files.collect::<Result<_, _>>()?;
    read_customers_from(config, &files)
}

/// Like [`read_customers`], from `files` in the order of [`Config::customer_sources`].
///
/// # Errors
/// As [`read_customers`].
///
/// # Panics
/// Panics if a table has no file.
pub fn read_customers_from<'f>(
    config: Config,
    files: impl IntoIterator<Item = &'f File>,
) -> Result<Config, ConfigErrors> {
    with_opened_tables(config, files, BadRows::Refuse)
}

impl Config {
    /// Like [`read_customers_from`], but skips the bad rows, and notes them in
    /// [`LiveSettings::skipped_rows`](super::LiveSettings::skipped_rows).
    ///
    /// # Errors
    /// Fails at the first table that is unreadable, too large or without its header.
    pub fn with_valid_rows(self, files: &[File]) -> Result<Self, ConfigErrors> {
        with_opened_tables(self, files, BadRows::Skip)
    }

    /// Takes the rows of each table that is blank now from the `former` plan.
    #[must_use]
    pub fn keeping_rows_of(mut self, former: &Plan) -> Self {
        for limit in &self.live.blank_tables {
            self.plan = self.plan.with_rows_of(limit, former);
        }
        self
    }
}

fn with_opened_tables<'f>(
    config: Config,
    files: impl IntoIterator<Item = &'f File>,
    bad_rows: BadRows,
) -> Result<Config, ConfigErrors> {
    let mut files = files.into_iter();
    with_tables(config, bad_rows, &mut |file| {
        read_opened(files.next().expect("each table has a file"), file)
    })
}

/// Adds the tables that `config` names to its plan. `content_of` returns the bytes of each.
pub(super) fn with_tables(
    mut config: Config,
    bad_rows: BadRows,
    content_of: &mut dyn FnMut(&Path) -> Result<Vec<u8>, ConfigErrors>,
) -> Result<Config, ConfigErrors> {
    if let (BadRows::Refuse, Some(fault)) = (bad_rows, config.live.skipped_rows.first()) {
        return Err(ConfigErrors::about_file(Path::new("in a list"), fault));
    }
    for (index, settings) in config.limit_settings.iter().enumerate() {
        let Some(source) = &settings.customers else { continue };
        let limit = config.plan.limits()[index].clone();
        let bytes = content_of(&source.file)?;
        let parsed = parse_with_warnings(&bytes, (source, &limit), &config.live.request, bad_rows)?;
        drop(bytes);
        config.warnings.extend(parsed.warnings);
        config.live.skipped_rows.extend(parsed.lone_scheme);
        config.live.blank_tables.extend(parsed.is_blank.then(|| limit.name().to_owned()));
        config.live.skipped_rows.extend(parsed.skipped.map(|(rows, first)| {
            let rows = count(rows, "bad row");
            let name = quoted(limit.name());
            format!("the start has skipped {rows} in the table of {name}, the first in {first}")
        }));
        let plan = config.plan.with_customers(limit.name(), parsed.table);
        config.plan =
            plan.map_err(|why| ConfigErrors::about_file(&source.file, why.to_string()))?;
    }
    config.warnings.extend(config.live.blank_table_notices());
    config.warnings.extend_from_slice(&config.live.skipped_rows);
    config.warnings.extend(config.memory.listed_warning(&config.plan, config.cluster.is_some()));
    Ok(config)
}

/// Reads a file of customers or keys.
///
/// # Errors
/// Fails if it is unreadable, no regular file, or larger than [`CUSTOMER_FILE_BYTES_MAX`].
pub fn read_table(file: &Path) -> Result<Vec<u8>, ConfigErrors> {
    read_opened(&open_table(file)?, file)
}

/// Opens a file of customers or keys, or a list.
///
/// # Errors
/// As [`read_table`].
pub fn open_table(file: &Path) -> Result<File, ConfigErrors> {
    let unreadable = |error| ConfigErrors::about_file(file, describe(&error));
    let metadata = std::fs::metadata(file).map_err(unreadable)?;
    if !metadata.is_file() {
        // Opening a pipe would wait for a writer.
        return Err(ConfigErrors::about_file(file, "this is no regular file; name a text file"));
    } else if metadata.len() > CUSTOMER_FILE_BYTES_MAX {
        return Err(too_large(file));
    }
    File::open(file).map_err(unreadable)
}

fn read_opened(opened: &File, file: &Path) -> Result<Vec<u8>, ConfigErrors> {
    let bytes = read_bounded(opened, CUSTOMER_FILE_BYTES_MAX)
        .map_err(|error| ConfigErrors::about_file(file, describe(&error)))?;
    if bytes.len() as u64 > CUSTOMER_FILE_BYTES_MAX { Err(too_large(file)) } else { Ok(bytes) }
}

fn too_large(file: &Path) -> ConfigErrors {
    let mib = CUSTOMER_FILE_BYTES_MAX >> 20;
    let why = format!("the file is larger than {mib} MiB; export only the columns that are read");
    ConfigErrors::about_file(file, why)
}

/// Reads the configuration `file` for [`super::parse`]. No other code reads that file.
///
/// # Errors
/// Fails if the file is unreadable.
pub fn read(file: &Path) -> Result<Vec<u8>, ConfigErrors> {
    File::open(file)
        .and_then(|opened| read_bounded(&opened, FILE_BYTES_MAX as u64))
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
fn read_bounded(opened: &File, bytes_max: u64) -> io::Result<Vec<u8>> {
    let expected = opened.metadata()?.len().min(bytes_max) + 1;
    let mut bytes = Vec::with_capacity(usize::try_from(expected).expect("the bound fits"));
    opened.take(bytes_max + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}
