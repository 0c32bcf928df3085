//! Records the parts of an imported file that our configuration cannot express.

use std::collections::HashMap;
use std::fmt;

use compact::CompactSort;

/// A setting that the import skipped or changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportFinding {
    /// The file. A file in a ConfigMap is named `manifest[configmap/key]`.
    pub file: String,
    /// Line in it, from 1.
    pub line: usize,
    /// The descriptor's keys and values, outermost first. Empty outside descriptors.
    pub path: String,
    /// The problem and its consequence.
    pub message: String,
    /// Whether it may change decisions.
    pub changes_decisions: bool,
}

impl fmt::Display for ImportFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: ", self.file, self.line)?;
        if !self.path.is_empty() {
            write!(f, "{}: ", self.path)?;
        }
        f.write_str(&self.message)
    }
}

/// The location of a descriptor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SourceLocation {
    pub(super) file: String,
    pub(super) line: usize,
    pub(super) path: String,
}

impl SourceLocation {
    /// Line `line` of the same descriptor.
    pub(super) fn at(&self, line: usize) -> Self {
        Self { line, ..self.clone() }
    }
}

/// The findings so far.
#[derive(Debug, Default)]
pub(super) struct ImportFindings(Vec<ImportFinding>);

impl ImportFindings {
    /// Records a difference that may change decisions.
    pub(super) fn differs(&mut self, location: &SourceLocation, message: impl Into<String>) {
        self.add(location, message.into(), true);
    }

    /// Records a difference that changes no decision.
    pub(super) fn ignored(&mut self, location: &SourceLocation, message: impl Into<String>) {
        self.add(location, message.into(), false);
    }

    fn add(&mut self, location: &SourceLocation, message: String, changes_decisions: bool) {
        let SourceLocation { file, line, path } = location.clone();
        self.0.push(ImportFinding { file, line, path, message, changes_decisions });
    }

    /// Returns the findings in the order of `files`, and then by line.
    pub(super) fn into_sorted<'f>(
        mut self,
        files: impl Iterator<Item = &'f str>,
    ) -> Vec<ImportFinding> {
        let positions: HashMap<&str, usize> = files.zip(0..).collect();
        self.0.compact_sort_by_key(|finding| (positions[finding.file.as_str()], finding.line));
        self.0
    }
}
