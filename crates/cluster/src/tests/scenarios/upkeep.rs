//! Keeps the scripts, the sources that they mutate and the manual's tables in step.

use std::fs;
use std::path::{Path, PathBuf};

use super::{files_in, testdata};

#[test]
fn every_scenario_has_mutations_that_each_match_one_place() {
    let crates = ["crates/limiter/src", "crates/cluster/src"];
    let paths = crates.iter().flat_map(|it| files_in(&root().join(it), "rs"));
    let sources: String = paths.map(|it| squeezed(&fs::read_to_string(it).unwrap())).collect();
    let miscounts = root().join("crates/sim/testdata/miscounts.txt");
    for path in files_in(&testdata(), "txt").into_iter().chain([miscounts]) {
        let script = fs::read_to_string(&path).unwrap();
        assert!(script.contains("\nwithout "), "{} proves no rule", path.display());
        let stale = stale_snippets(&script, &sources);
        assert!(stale.is_empty(), "update these snippets in {}: {stale:#?}", path.display());
    }
}

#[test]
fn finds_snippets_that_match_nowhere_or_twice() {
    let script = "- a && [[b]]\n- [[a]] &&\n- [[d]]\n";
    assert_eq!(stale_snippets(script, "a&&b;a&&c"), ["[[a]] &&", "[[d]]"]);
}

#[test]
fn every_row_of_the_manual_links_to_a_scenario() {
    let page = fs::read_to_string(root().join("crates/limiter/shares.md")).unwrap();
    assert_eq!(unproven_rows(&page), [""; 0]);
}

#[test]
fn finds_rows_without_a_scenario() {
    let page = "| rule |\n|---|\n| none |\n| [gone](testdata/gone.txt) |\n";
    assert_eq!(unproven_rows(page).len(), 2);
}

fn stale_snippets<'s>(script: &'s str, sources: &str) -> Vec<&'s str> {
    let is_stale = |snippet: &&str| {
        let code = squeezed(snippet).replacen("[[", "", 1).replacen("]]", "", 1);
        sources.matches(&code).count() != 1
    };
    script.lines().filter_map(|line| line.strip_prefix("- ")).filter(is_stale).collect()
}

fn unproven_rows(page: &str) -> Vec<&str> {
    let has_scenario = |row: &str| {
        let link = row.split_once("testdata/").and_then(|(_, rest)| rest.split_once(')'));
        link.is_some_and(|(file, _)| testdata().join(file).is_file())
    };
    let tables = page.split("\n\n").filter(|block| block.starts_with('|'));
    tables.flat_map(|table| table.lines().skip(2)).filter(|row| !has_scenario(row)).collect()
}

/// Removes all white space, so that a snippet survives a new layout of its code.
fn squeezed(code: &str) -> String {
    code.split_whitespace().collect()
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}
