//! One name means one type in the whole workspace.

use std::collections::BTreeMap;

use crate::sources::{before_tests, is_test_file};
use crate::tree::Tree;
use crate::{Findings, assert_finds, assert_holds};

/// The rule leaves out the adapter of another limiter.
const EXEMPT: [&str; 1] = ["bench/rateguard/"];

/// Released names that more than one type has.
const RELEASED: [&str; 5] = ["Answer", "Client", "Counts", "Pacer", "Status"];

fn type_names_are_distinct(tree: &Tree) -> Findings {
    let mut paths = BTreeMap::<&str, Vec<&str>>::new();
    for (path, text) in tree.ending_in(&[".rs"]) {
        if !is_test_file(path) && !EXEMPT.iter().any(|root| path.starts_with(root)) {
            for name in before_tests(text).lines().filter_map(declared_type) {
                paths.entry(name).or_default().push(path);
            }
        }
    }
    paths
        .into_iter()
        .filter(|(name, paths)| paths.len() > 1 && !RELEASED.contains(name))
        .map(|(name, paths)| format!("{}: rename or merge `{name}`", paths.join(", ")))
        .collect()
}

/// The type that a top-level line declares, if any.
fn declared_type(line: &str) -> Option<&str> {
    let mut words = line.split(' ').skip_while(|word| word.starts_with("pub"));
    words.next().filter(|word| ["struct", "enum", "trait", "type"].contains(word))?;
    words.next()?.split(|c: char| !c.is_alphanumeric()).next()
}

#[test]
fn every_type_has_its_own_name() {
    assert_holds(type_names_are_distinct);
}

#[test]
fn finds_two_types_of_one_name() {
    assert_finds(
        type_names_are_distinct,
        &[
            ("a.rs", "pub(crate) struct Fault(u8);\n    type Item = u8;\n"),
            ("b.rs", "enum Fault<T> {}\n    type Item = u8;\n"),
            ("tests/c.rs", "struct Fault;\n"),
        ],
        &["a.rs, b.rs: rename or merge `Fault`"],
    );
}
