//! `[admin]`: the token that authorises remote operator commands.
//!
//! This module does not open the token file.

use std::path::{Path, PathBuf};

use toml::Spanned;

use super::listen::replace_node;
use crate::syntax::error::Problems;
use crate::syntax::schema::{Schema, Setting, hash};
use crate::syntax::section::ConfigSection;

pub(crate) const ADMIN: Schema<Option<PathBuf>> = Schema {
    title: "in [admin]",
    settings: &[Setting::reload("token_file", r#"token_file = "admin.token""#, hash)],
    refused: &[],
};

/// Returns the path of the token file, resolved against `folder`.
pub(crate) fn read_admin(
    mut section: ConfigSection<'_, '_>,
    folder: &Path,
    node: &str,
    problems: &mut Problems,
) -> Option<PathBuf> {
    let parse = |text: &str| match replace_node(text, node)? {
        path if path.is_empty() => Err("`token_file` is empty; name a file".to_owned()),
        path => Ok(folder.join(path)),
    };
    let file = section.take_parsed("token_file", parse, problems).map(Spanned::into_inner);
    if file.is_none() && !section.has("token_file") {
        let message = "`[admin]` does not say where the token is; write `token_file = \"FILE\"`";
        problems.add(section.span(), message);
    }
    section.finish(problems);
    file
}
