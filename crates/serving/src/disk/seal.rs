//! Shows a start that nothing was admitted since its journal was last written, in the file `seal`.
//!
//! A journal looks the same after a time in which the node was down, and after one in which it served without
//! storing: because the disk failed, storage was off, or it crashed. So only an orderly stop writes a seal,
//! and each start removes it.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use super::folder::FILE_MODE;

const FILE: &str = "seal";
/// A node that cannot reach the folder cannot remove the seal either. This is enough for a reboot.
const AGE_MS_MAX: u64 = 15 * 60_000;

/// Seals the journal in `folder` at `unix_ms`.
pub fn write(folder: &Path, unix_ms: u64) -> io::Result<()> {
    let content = format!("{unix_ms} {}", journal_end(folder)?);
    // The start cannot have removed the former seal if the disk was read-only then.
    remove(folder);
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create_new(true).mode(FILE_MODE).open(folder.join(FILE))?;
    file.write_all(content.as_bytes())?;
    file.sync_all()
}

/// Returns whether `folder` was sealed shortly before `unix_ms`, and its journal has not changed since.
pub fn is_intact(folder: &Path, unix_ms: u64) -> bool {
    let content = fs::read_to_string(folder.join(FILE)).unwrap_or_default();
    let Some((sealed_ms, end)) = content.split_once(' ') else { return false };
    sealed_ms.parse().is_ok_and(|it: u64| unix_ms.saturating_sub(it) <= AGE_MS_MAX)
        && journal_end(folder).is_ok_and(|it| it == end)
}

/// Removes the seal of `folder`, if it has one. One that cannot be removed expires.
pub fn remove(folder: &Path) {
    let _ = fs::remove_file(folder.join(FILE));
}

/// The name and the size of the journal's newest file.
fn journal_end(folder: &Path) -> io::Result<String> {
    let names = fs::read_dir(folder)?.flatten().filter_map(|it| it.file_name().into_string().ok());
    let newest = names.filter(|it| it.starts_with("counts-")).max().unwrap_or_default();
    Ok(format!("{newest} {}\n", folder.join(&newest).metadata()?.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sealed() -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("counts-01"), "frames").unwrap();
        write(folder.path(), 5).unwrap();
        folder
    }

    #[test]
    fn a_seal_holds_until_it_is_old_or_removed() {
        let folder = sealed();
        let ages = [0, AGE_MS_MAX, AGE_MS_MAX + 1];
        assert_eq!(ages.map(|ms| is_intact(folder.path(), 5 + ms)), [true, true, false]);
        remove(folder.path());
        assert!(!is_intact(folder.path(), 5));
    }

    #[test]
    fn a_seal_replaces_one_that_no_start_has_removed() {
        let folder = sealed();
        write(folder.path(), 3 * AGE_MS_MAX).unwrap();
        assert!(is_intact(folder.path(), 3 * AGE_MS_MAX));
    }

    #[test]
    fn a_release_that_ignores_the_seal_breaks_it_by_writing() {
        for name in ["counts-01", "counts-02"] {
            let folder = sealed();
            fs::write(folder.path().join(name), "more frames").unwrap();
            assert!(!is_intact(folder.path(), 5), "{name}");
        }
    }
}
