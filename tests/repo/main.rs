//! Checks the files of the repository against CONVENTIONS.md.
//!
//! A rule is a function from the file tree to findings. Each rule has two tests: one applies it to
//! the repository, and one shows that it detects a violation. The rules do not repeat the lints of
//! rustc and clippy, or the checks of cargo-deny.

mod documents;
mod examples;
mod layers;
mod libraries;
mod manifests;
mod sources;
mod tree;

use tree::Tree;

/// One message per violation, with its location and the fix.
type Findings = Vec<String>;

/// Asserts that the repository satisfies `rule`.
#[track_caller]
fn assert_holds(rule: fn(&Tree) -> Findings) {
    let findings = rule(&Tree::read());
    assert!(findings.is_empty(), "\n{}\n", findings.join("\n"));
}

/// Applies `rule` to `files`, given as paths and contents. Expects exactly one finding per entry of
/// `expected`, in the same order and containing that entry.
#[track_caller]
fn assert_finds(rule: fn(&Tree) -> Findings, files: &[(&str, &str)], expected: &[&str]) {
    let findings = rule(&Tree::of(files));
    assert_eq!(findings.len(), expected.len(), "findings: {findings:#?}");
    for (finding, word) in findings.iter().zip(expected) {
        assert!(finding.contains(word), "`{word}` is not in the finding `{finding}`");
    }
}
