//! The rule for manifests: the imports that a group of crates must not have.

use toml::{Table, Value};

use crate::tree::Tree;
use crate::{Findings, assert_finds, assert_holds};

const CORE: &[&str] = &["cluster", "compact", "limiter", "persist", "rng", "wire"];
const LIBRARIES: &[&str] = &["client", "member", "tower"];
const DAEMON: &[&str] = &["allocator", "config", "exact", "server", "serving"];
const TOOLS: &[&str] = &["lab", "load-test", "markers", "relay", "sim", "testkit"];
const RUNTIME: &[&str] = &["tokio", "quinn", "rustls", "hyper", "axum"];

/// The crates of each group, with the groups that they may import only in their tests.
const FORBIDDEN: [(&[&str], &[&[&str]]); 3] = [
    // The simulator runs the core unchanged, so the core has no runtime and no transport.
    (CORE, &[RUNTIME, DAEMON, TOOLS]),
    // A server builds without the tools.
    (DAEMON, &[TOOLS]),
    (LIBRARIES, &[TOOLS]),
];

fn no_forbidden_imports(tree: &Tree) -> Findings {
    let mut findings = Findings::new();
    for (path, text) in tree.ending_in(&["Cargo.toml"]) {
        let folder = path.strip_prefix("crates/").and_then(|it| it.split('/').next());
        let group = FORBIDDEN.iter().find(|(crates, _)| crates.contains(&folder.unwrap_or("")));
        let Some((_, forbidden)) = group else { continue };
        let manifest = parse(text);
        let Some(dependencies) = manifest.get("dependencies").and_then(Value::as_table) else {
            continue;
        };
        for name in dependencies.keys() {
            if forbidden.iter().any(|group| is_in(name, group)) {
                findings.push(format!("{path}: only its tests may import `{name}`"));
            }
        }
    }
    findings
}

fn parse(manifest: &str) -> Table {
    manifest.parse().expect("a manifest is TOML")
}

/// `tokio` also stands for `tokio-util`.
fn is_in(name: &str, group: &[&str]) -> bool {
    group
        .iter()
        .filter_map(|entry| name.strip_prefix(entry))
        .any(|rest| rest.is_empty() || rest.starts_with('-'))
}

#[test]
fn no_crate_has_a_forbidden_import() {
    assert_holds(no_forbidden_imports);
}

#[test]
fn finds_a_runtime_in_the_core_and_a_tool_in_the_server() {
    let both = "[dependencies]\nsim.workspace = true\ntokio-util.workspace = true";
    assert_finds(
        no_forbidden_imports,
        &[
            ("crates/cluster/Cargo.toml", both),
            ("crates/exact/Cargo.toml", "[dev-dependencies]\nsim.workspace = true"),
            ("crates/server/Cargo.toml", both),
            ("crates/lab/Cargo.toml", both),
        ],
        &["`sim`", "`tokio-util`", "server/Cargo.toml: only its tests may import `sim`"],
    );
}
