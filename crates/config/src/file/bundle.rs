//! A configuration with all that it reads, so that another process can parse it without a disk.

use std::path::{Path, PathBuf};

use compact::SortedMap;

use super::read::{open_table, read, read_list, read_table, with_tables};
use super::{Config, parse_with_lists};
use crate::customers::BadRows;
use crate::encoding::decode_lossy;
use crate::syntax::error::ConfigErrors;
use crate::table::listen::HostContext;

/// The text of a configuration, and of its lists and tables.
#[derive(Debug)]
pub struct Bundle {
    /// The configuration.
    pub text: String,
    /// The lists and tables, by the paths that the configuration writes for them.
    pub files: SortedMap<PathBuf, String>,
}

impl Bundle {
    /// Like [`super::load`], but keeps the texts. Relative paths stay relative, so that copies of a
    /// file in two folders have equal settings.
    ///
    /// # Errors
    /// As [`super::load`].
    pub fn load(file: &Path, node: &HostContext) -> Result<(Self, Config), ConfigErrors> {
        let folder = file.parent().unwrap_or(Path::new(""));
        let name = file.file_name().map_or(file, Path::new);
        let mut files = SortedMap::new();
        let mut keep = |path: &Path, bytes: Vec<u8>| {
            files.insert(path.to_owned(), decode_lossy(&bytes).into_owned());
            Ok(bytes)
        };
        let bytes = read(file)?;
        let config = parse_with_lists(&bytes, name, node, &mut |list| {
            keep(list, read_list(&open_table(&folder.join(list))?, list)?)
        })?;
        let config = with_tables(config, BadRows::Refuse, &mut |table| {
            keep(table, read_table(&folder.join(table))?)
        })?;
        Ok((Self { text: decode_lossy(&bytes).into_owned(), files }, config))
    }

    /// Parses the configuration as if it were at `file`, and opens nothing.
    ///
    /// # Errors
    /// The configuration is invalid, or names a list or table that the bundle lacks.
    pub fn parse(&self, file: &Path, node: &HostContext) -> Result<Config, ConfigErrors> {
        let folder = file.parent().unwrap_or(Path::new(""));
        let files: SortedMap<_, _> =
            self.files.iter().map(|(path, text)| (folder.join(path), text)).collect();
        let mut content_of = |path: &Path| match files.get(path) {
            Some(text) => Ok(text.as_bytes().to_vec()),
            None => {
                Err(ConfigErrors::about_file(path, "this file was not sent; add it to `files`"))
            }
        };
        let config = parse_with_lists(self.text.as_bytes(), file, node, &mut content_of)?;
        with_tables(config, BadRows::Refuse, &mut content_of)
    }
}
