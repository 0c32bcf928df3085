//! `[storage]`: the folder in which the node keeps its usage.
//!
//! This module opens no files.

use std::path::{Path, PathBuf};

use toml::Spanned;

use super::listen::replace_node;
use crate::syntax::error::Problems;
use crate::syntax::schema::{Schema, Setting, hash};
use crate::syntax::section::ConfigSection;

pub(crate) const STORAGE: Schema<Option<PathBuf>> = Schema {
    title: "in [storage]",
    settings: &[Setting::restart("dir", r#"dir = "/var/lib/rlnode/usage""#, hash)],
    refused: &[],
};

/// Returns the folder of `node`, resolved against `folder`.
pub(crate) fn read_storage(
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
        problems.add(section.span(), "`[storage]` names no folder; write `dir = \"FOLDER\"`");
    }
    section.finish(problems);
    dir
}
