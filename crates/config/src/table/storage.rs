//! `[storage]` and `storage = false`: where the node keeps its usage.
//!
//! This module opens no files.

use std::path::{Path, PathBuf};

use toml::Spanned;
use toml::de::DeValue;

use super::listen::replace_node;
use crate::syntax::error::Problems;
use crate::syntax::schema::{Schema, Setting, hash};
use crate::syntax::section::ConfigSection;

pub(crate) const STORAGE: Schema<StorageConfig> = Schema {
    title: "in [storage]",
    settings: &[Setting::restart("dir", r#"dir = "/srv/rlnode/usage""#, hash)],
    refused: &[],
};

/// Where the node keeps its usage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StorageConfig {
    /// The file does not say, so the node chooses a folder when it starts.
    Default,
    /// The folder that `[storage]` names.
    Dir(PathBuf),
    /// The node stores nothing.
    Off,
}

impl StorageConfig {
    /// The folder, if the file names one.
    pub(crate) fn dir(&self) -> Option<&Path> {
        match self {
            Self::Dir(dir) => Some(dir),
            Self::Default | Self::Off => None,
        }
    }
}

/// Reads `storage` from the top of the file.
pub(crate) fn read_storage(
    top: &mut ConfigSection<'_, '_>,
    folder: &Path,
    node: &str,
    problems: &mut Problems,
) -> StorageConfig {
    let Some(value) = top.take("storage") else { return StorageConfig::Default };
    match value.get_ref() {
        DeValue::Boolean(false) => StorageConfig::Off,
        DeValue::Boolean(true) => {
            problems.add(&value.span(), "storage is on by default; remove this line");
            StorageConfig::Default
        }
        _ => top
            .take_section("storage", &STORAGE, problems)
            .and_then(|section| read_dir(section, folder, node, problems))
            .map_or(StorageConfig::Default, StorageConfig::Dir),
    }
}

/// Returns the folder of `node`, resolved against `folder`.
fn read_dir(
    mut section: ConfigSection<'_, '_>,
    folder: &Path,
    node: &str,
    problems: &mut Problems,
) -> Option<PathBuf> {
    let parse = |text: &str| match replace_node(text, node)? {
        path if path.is_empty() => Err("`dir` is empty; name a folder".to_owned()),
        path => Ok(folder.join(path)),
    };
    let dir = section.take_parsed("dir", parse, problems).map(Spanned::into_inner);
    if dir.is_none() && !section.has("dir") {
        problems.add(
            section.span(),
            "`[storage]` names no folder; write `dir = \"FOLDER\"`, or remove the table",
        );
    }
    section.finish(problems);
    dir
}
