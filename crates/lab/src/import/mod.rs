//! Converts the configuration of other rate limiters, and reports the settings it cannot convert.
//!
//! This module does no I/O.

mod compile;
mod finding;
mod reference;
mod source;
#[cfg(test)]
mod tests;
mod write;
mod yaml;

use std::collections::HashMap;

pub use finding::ImportFinding;

use finding::ImportFindings;

/// A file of Envoy's reference rate limit service, or a Kubernetes manifest with such files.
#[derive(Clone, Copy, Debug)]
pub struct ImportSource<'t> {
    /// Its name, for messages.
    pub name: &'t str,
    /// Its text.
    pub text: &'t str,
}

/// The result of an import.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Imported {
    /// The text of the generated configuration.
    pub file: String,
    /// The number of limits. A node rejects a configuration without limits.
    pub limits: usize,
    /// The skipped or changed settings, in file order.
    pub findings: Vec<ImportFinding>,
}

impl Imported {
    /// Returns whether the configuration makes the same decisions as the source files.
    pub fn is_equivalent(&self) -> bool {
        !self.findings.iter().any(|finding| finding.changes_decisions)
    }
}

/// Converts the files of Envoy's reference service, one per domain, into one configuration.
///
/// # Errors
/// Fails on invalid YAML, a missing or duplicate domain, or too many limits or mappings.
pub fn envoy(sources: &[ImportSource<'_>]) -> Result<Imported, String> {
    let mut findings = ImportFindings::default();
    let mut domains: Vec<reference::Domain> = Vec::with_capacity(sources.len());
    for source in sources {
        domains.extend(source::read(source, &mut findings)?);
    }
    let mut files = HashMap::new();
    for domain in &domains {
        if let Some(other) = files.insert(&domain.name, &domain.file) {
            return Err(format!(
                "{}: the domain `{}` also appears in {other}; put its descriptors in one file",
                domain.file,
                domain.name.escape_debug(),
            ));
        }
    }
    let compiled = compile::compile(&domains, &mut findings)?;
    let findings = findings.into_sorted(domains.iter().map(|domain| domain.file.as_str()));
    let names: Vec<&str> = sources.iter().map(|source| source.name).collect();
    let file = write::write(&compiled, &names, &findings);
    Ok(Imported { file, limits: compiled.limits.len(), findings })
}
