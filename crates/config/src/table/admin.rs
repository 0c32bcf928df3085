//! `[admin]`: the token that authorises remote operator commands.
//!
//! This module does not open the token file.

use std::path::{Path, PathBuf};

use super::access::take_file;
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
    let file = take_file(&mut section, "token_file", (folder, node), problems);
    if file.is_none() && !section.has("token_file") {
        let message = "`[admin]` does not say where the token is; write `token_file = \"FILE\"`";
        problems.add(section.span(), message);
    }
    section.finish(problems);
    file
}
