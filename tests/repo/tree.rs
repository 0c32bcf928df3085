//! An in-memory copy of the repository's files, which the rules inspect.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// Folders with generated contents: git history, build output, fuzzing data, and the files of
/// Python and npm.
const SKIPPED_FOLDERS: [&str; 10] = [
    ".git",
    "target",
    "artifacts",
    "corpus",
    "coverage",
    "__pycache__",
    ".mypy_cache",
    ".ruff_cache",
    "node_modules",
    "dist",
];

/// The maximum folder depth. It stops the traversal of a symlink cycle.
const DEPTH_MAX: usize = 12;

/// The files of the repository, keyed by their `/`-separated path from the root.
#[derive(Debug, Default)]
pub(crate) struct Tree {
    /// The contents are empty if the file is binary or unreadable.
    files: BTreeMap<String, String>,
}

impl Tree {
    /// Reads the repository that this test was built from.
    pub(crate) fn read() -> Self {
        let mut tree = Self::default();
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        tree.read_folder(&root, "", 0);
        tree
    }

    /// Builds a tree from paths and contents.
    pub(crate) fn of(files: &[(&str, &str)]) -> Self {
        let owned = files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned()));
        Self { files: owned.collect() }
    }

    fn read_folder(&mut self, folder: &Path, prefix: &str, depth: usize) {
        assert!(depth <= DEPTH_MAX, "`{}` is nested too deeply", folder.display());
        for entry in fs::read_dir(folder).expect("a folder of the repository is readable") {
            let entry = entry.expect("an entry of the repository is readable");
            let name = entry.file_name().into_string().expect("a file name is UTF-8");
            let path = entry.path();
            if !path.is_dir() {
                // A working tree may contain unreadable entries, such as the sockets of the
                // examples.
                let bytes = fs::read(&path).unwrap_or_default();
                let text = String::from_utf8(bytes).unwrap_or_default();
                self.files.insert(format!("{prefix}{name}"), text);
            } else if !SKIPPED_FOLDERS.contains(&name.as_str()) {
                self.read_folder(&path, &format!("{prefix}{name}/"), depth + 1);
            }
        }
    }

    /// The text at `path`, if there is such a file.
    pub(crate) fn text(&self, path: &str) -> Option<&str> {
        self.files.get(path).map(String::as_str)
    }

    /// Whether `path` is a file or a non-empty folder.
    pub(crate) fn contains(&self, path: &str) -> bool {
        let folder = format!("{path}/");
        self.files.contains_key(path) || self.files.keys().any(|file| file.starts_with(&folder))
    }

    /// The path and text of every file.
    pub(crate) fn files(&self) -> impl Iterator<Item = (&str, &str)> {
        self.files.iter().map(|(path, text)| (path.as_str(), text.as_str()))
    }

    /// The path and text of every file whose name ends in one of `endings`.
    pub(crate) fn ending_in(&self, endings: &[&str]) -> impl Iterator<Item = (&str, &str)> {
        self.files().filter(|(path, _)| endings.iter().any(|ending| path.ends_with(ending)))
    }
}

#[test]
fn reads_sources_and_skips_build_output() {
    let tree = Tree::read();
    assert_eq!(tree.text("tests/repo/tree.rs"), Some(include_str!("tree.rs")));
    assert!(tree.contains("tests/repo"));
    assert!(!tree.contains("tests/hous"));
    assert!(!tree.contains("target"));
}
