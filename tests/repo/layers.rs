//! The top-level modules of a crate import one way, in the order of the table in its root, and the
//! bucket knows no feature.

use std::collections::BTreeMap;

use crate::sources::{before_tests, is_test_file};
use crate::tree::Tree;
use crate::{Findings, assert_finds, assert_holds};

/// The roots of the crates that have such a table.
const ROOTS: [&str; 7] = [
    "crates/limiter/src/lib.rs",
    "crates/cluster/src/lib.rs",
    "crates/config/src/lib.rs",
    "crates/serving/src/lib.rs",
    "crates/server/src/lib.rs",
    "crates/load-test/src/lib.rs",
    "rlbench/src/main.rs",
];

const BUCKET: &str = "crates/limiter/src/bucket/";

/// The words of the features that react to buckets. Their plain data is in `model`, which the bucket
/// may import, so the order of the modules alone would not keep them out.
const FEATURE_WORDS: [&str; 11] = [
    "lockout",
    "remembered",
    "gap",
    "accounts",
    "reservation",
    "reserved",
    "ledger",
    "keeper",
    "exact",
    "leader",
    "uplink",
];

fn layers_hold(tree: &Tree) -> Findings {
    ROOTS.iter().flat_map(|root| modules_import_downwards(tree, root)).collect()
}

/// A module uses only itself and the modules in lower rows. It must name them as `crate::module`,
/// because a re-export, `crate::{..}` or `super` would hide the direction.
fn modules_import_downwards(tree: &Tree, lib: &str) -> Findings {
    let root = lib.trim_end_matches(|c| c != '/');
    let rows = rows(tree.text(lib).unwrap_or_default());
    let mut findings = Findings::new();
    for (path, text) in tree.ending_in(&[".rs"]) {
        let Some(file) = path.strip_prefix(root).filter(|_| path != lib && !is_test_file(path))
        else {
            continue;
        };
        let module = first_name(file);
        let Some(row) = rows.get(module) else {
            findings.push(format!("{path}: add `{module}` to the table in {lib}"));
            continue;
        };
        let to_root = "super::".repeat(file.trim_end_matches("/mod.rs").split('/').count());
        for (number, line) in (1..).zip(before_tests(text).lines()) {
            let code = line.split_once("//").map_or(line, |(code, _)| code);
            let is_allowed = |name| name == module || rows.get(name).is_some_and(|it| it > row);
            let mut imported = code.split("crate::").skip(1).map(first_name);
            if code.contains(&to_root) || !imported.all(is_allowed) {
                findings.push(format!(
                    "{path}:{number}: import only modules below `{module}`, as `crate::module`"
                ));
            }
        }
    }
    findings
}

/// Neither the code nor the comments of the bucket name a feature.
fn bucket_knows_no_feature(tree: &Tree) -> Findings {
    let mut findings = Findings::new();
    for (path, text) in tree.ending_in(&[".rs"]).filter(|(path, _)| path.starts_with(BUCKET)) {
        for (number, line) in (1..).zip(before_tests(text).to_lowercase().lines()) {
            let (code, comment) = line.split_once("//").unwrap_or((line, ""));
            let is_named = |word: &&&str| match **word {
                // Arithmetic can be exact too, and `Vec` has a method with that word.
                "exact" => {
                    code.replace("reserve_exact", "").replace("exactly", "").contains("exact")
                        || comment.replace("limiter", "").contains("exact limit")
                }
                word => line.contains(word),
            };
            for word in FEATURE_WORDS.iter().filter(is_named) {
                findings.push(format!("{path}:{number}: let `{word}` react to a `BucketEvent`"));
            }
        }
    }
    findings
}

/// The row of each module in the table, counted from the top.
fn rows(lib: &str) -> BTreeMap<&str, usize> {
    let cells = lib.lines().filter_map(|line| {
        line.strip_prefix("//! |").or(line.strip_prefix("// |"))?.split('|').next()
    });
    cells
        .enumerate()
        .flat_map(|(row, cell)| cell.split('`').skip(1).step_by(2).map(move |name| (name, row)))
        .collect()
}

/// The identifier at the start of `text`, which may be empty.
fn first_name(text: &str) -> &str {
    text.split_once(|c: char| !c.is_alphanumeric() && c != '_').map_or(text, |(name, _)| name)
}

#[test]
fn modules_import_one_way() {
    assert_holds(layers_hold);
}

#[test]
fn finds_upward_sideways_and_hidden_imports() {
    let good = "use crate::a::X;\nuse crate::c::X;\nuse super::X;\n/// See [`crate::b`].\n";
    assert_finds(
        layers_hold,
        &[
            ("crates/limiter/src/lib.rs", "//! | `a`, `b` | x |\n//! | `c` | not `d` |\n"),
            ("crates/limiter/src/a/good.rs", good),
            ("crates/limiter/src/b/mod.rs", "use crate::a::X;\nuse super::a::X;\n"),
            ("crates/limiter/src/c.rs", "crate::b::f();\nuse crate::X;\nuse crate::{a, b};\n"),
            ("crates/limiter/src/d.rs", ""),
        ],
        &["b/mod.rs:1", "b/mod.rs:2", "c.rs:1", "c.rs:2", "c.rs:3", "add `d`"],
    );
}

#[test]
fn the_bucket_names_no_feature() {
    assert_holds(bucket_knows_no_feature);
}

#[test]
fn finds_features_in_the_bucket() {
    let text =
        "use crate::model::ExactUsage;\n// An exact limiter.\nself.note_gap();\n// For lockouts.\n";
    assert_finds(
        bucket_knows_no_feature,
        &[("crates/limiter/src/bucket/a.rs", text), ("crates/limiter/src/store/a.rs", text)],
        &["a.rs:1: let `exact`", "a.rs:3: let `gap`", "a.rs:4: let `lockout`"],
    );
}
