//! The rule for manifests: the imports that a group of crates must not have.

use toml::{Table, Value};

use crate::tree::Tree;
use crate::{Findings, assert_finds, assert_holds};

/// The folders of each group, with the dependencies that its crates may have only in their tests.
/// An entry is the start of a package's name, or of the path of one of our crates.
const FORBIDDEN: [(&[&str], &[&str]); 2] = [
    // The simulator runs the core unchanged, so the core has no runtime and no transport.
    (
        &["crates/core/", "crates/limiter/"],
        &["tokio", "quinn", "rustls", "hyper", "axum", "crates/daemon/", "crates/tools/"],
    ),
    // A server builds without the tools.
    (&["crates/daemon/", "crates/client/", "crates/member/", "crates/tower/"], &["crates/tools/"]),
];

fn no_forbidden_imports(tree: &Tree) -> Findings {
    let root = parse(tree.text("Cargo.toml").expect("the workspace has a manifest"));
    let inherited = &root["workspace"]["dependencies"];
    let mut findings = Findings::new();
    for (path, text) in tree.ending_in(&["Cargo.toml"]) {
        let group = FORBIDDEN.iter().find(|(folders, _)| starts_with_any(path, folders));
        let Some((_, forbidden)) = group else { continue };
        let manifest = parse(text);
        let Some(dependencies) = manifest.get("dependencies").and_then(Value::as_table) else {
            continue;
        };
        for name in dependencies.keys() {
            let folder = inherited.get(name).and_then(|spec| spec.get("path")?.as_str());
            if starts_with_any(folder.unwrap_or(name), forbidden) {
                findings.push(format!("{path}: only its tests may import `{name}`"));
            }
        }
    }
    findings
}

fn parse(manifest: &str) -> Table {
    manifest.parse().expect("a manifest is TOML")
}

fn starts_with_any(text: &str, starts: &[&str]) -> bool {
    starts.iter().any(|start| text.starts_with(start))
}

#[test]
fn no_crate_has_a_forbidden_import() {
    assert_holds(no_forbidden_imports);
}

#[test]
fn finds_a_runtime_in_the_core_and_a_tool_in_the_server() {
    let root = "[workspace.dependencies]\nsim = { path = 'crates/tools/sim' }\ntokio-util = '1'";
    let both = "[dependencies]\nsim.workspace = true\ntokio-util.workspace = true";
    assert_finds(
        no_forbidden_imports,
        &[
            ("Cargo.toml", root),
            ("crates/core/wire/Cargo.toml", both),
            ("crates/daemon/exact/Cargo.toml", "[dev-dependencies]\nsim.workspace = true"),
            ("crates/daemon/server/Cargo.toml", both),
            ("crates/tools/lab/Cargo.toml", both),
        ],
        &["`sim`", "`tokio-util`", "server/Cargo.toml: only its tests may import `sim`"],
    );
}
