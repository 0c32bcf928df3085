//! Converts the configuration of other rate limiters, and reports the settings it cannot convert.
//!
//! This module does no I/O.

mod compile;
mod finding;
mod reference;
#[cfg(test)]
mod tests;
mod write;
mod yaml;

pub use finding::ImportFinding;

use finding::ImportFindings;

/// A configuration file of Envoy's reference rate limit service.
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
/// Fails on invalid YAML, a missing or duplicate domain, or too many mappings.
pub fn envoy(sources: &[ImportSource<'_>]) -> Result<Imported, String> {
    let mut findings = ImportFindings::default();
    let mut domains: Vec<reference::Domain> = Vec::with_capacity(sources.len());
    for source in sources {
        let domain = reference::read(source, &mut findings)?;
        if let Some(other) = domains.iter().find(|other| other.name == domain.name) {
            return Err(format!(
                "{}: the domain `{}` also appears in {}; put its descriptors in one file",
                source.name,
                domain.name.escape_debug(),
                other.file
            ));
        }
        domains.push(domain);
    }
    let compiled = compile::compile(&domains, &mut findings)?;
    let findings = findings.into_sorted(sources);
    let names: Vec<&str> = sources.iter().map(|source| source.name).collect();
    let file = write::write(&compiled, &names, &findings);
    Ok(Imported { file, limits: compiled.limits.len(), findings })
}
