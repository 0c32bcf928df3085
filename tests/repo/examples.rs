//! The rules for examples: the pages show them unchanged, and no marker is stale.

use crate::tree::Tree;
use crate::{Findings, assert_finds, assert_holds};

/// The pages whose programs are all copies of examples.
const MIDDLEWARE_PAGE: &str = "docs/connect/middleware.md";
const CLIENTS_PAGE: &str = "docs/connect/clients.md";

/// The programs in the `examples` folder of a crate or client, with their texts.
fn examples(tree: &Tree) -> impl Iterator<Item = (&str, &str)> {
    let programs = tree.ending_in(&[".rs", ".py", ".mjs"]);
    programs.filter(|(path, _)| path.contains("/examples/") && !path.starts_with("tests/"))
}

/// Rustdoc does not run a block that is marked `no_run`, so that must be part of an example.
fn shown_code_is_run(tree: &Tree) -> Findings {
    let mut findings = Findings::new();
    for (path, text) in tree.ending_in(&["README.md", MIDDLEWARE_PAGE, CLIENTS_PAGE]) {
        for block in text.split("```").skip(1).step_by(2) {
            let (language, code) = block.split_once('\n').unwrap_or((block, ""));
            let is_copy = language == "rust,no_run"
                || [MIDDLEWARE_PAGE, CLIENTS_PAGE].contains(&path)
                    && ["rust", "python", "js"].contains(&language);
            if is_copy && !examples(tree).any(|(_, example)| example.contains(code)) {
                let first = code.lines().next().unwrap_or_default();
                findings.push(format!("{path}: no example has the block that begins `{first}`"));
            }
        }
    }
    findings
}

#[test]
fn every_block_that_rustdoc_skips_is_part_of_an_example() {
    assert_holds(shown_code_is_run);
}

#[test]
fn finds_a_block_that_differs_from_its_example() {
    let page = "```rust,no_run\nsame();\n```\n```rust,no_run\nother();\n```\n```rust\nrun();\n```";
    let files = [("a/README.md", page), ("a/examples/x.rs", "//! X.\nsame();\n")];
    assert_finds(shown_code_is_run, &files, &["`other();`"]);
}

/// Each marker is unique in its page, and some program names it. A marker in backticks is only quoted.
fn markers_are_used(tree: &Tree) -> Findings {
    let programs: Vec<_> = tree.ending_in(&[".rs", ".sh", ".py", ".go", ".ts"]).collect();
    let mut findings = Findings::new();
    for (path, text) in tree.ending_in(&[".md"]) {
        let text = text.replace("`<!--", "");
        for name in text.split("<!--test:").skip(1).filter_map(|rest| rest.split("-->").next()) {
            let marker = format!("<!--test:{name}-->");
            let uses = [&format!("\"{name}\""), &format!("'{name}'"), &marker];
            if text.matches(&marker).count() > 1 {
                findings.push(format!("{path}: give each marker `{name}` a name of its own"));
            } else if !programs.iter().any(|(_, code)| uses.iter().any(|it| code.contains(*it))) {
                findings.push(format!("{path}: no test uses the marker `{name}`; remove it"));
            }
        }
    }
    findings
}

#[test]
fn every_marker_is_unique_and_used() {
    assert_holds(markers_are_used);
}

#[test]
fn finds_repeated_and_unused_markers() {
    let page = "<!--test:a--> <!--test:a--> <!--test:b--> <!--test:c--> `<!--test:d-->`";
    let files = [("a.md", page), ("a.rs", r#"["a", "b"]"#)];
    assert_finds(markers_are_used, &files, &["`a`", "`a`", "`c`"]);
}
