//! Rules for manifests and lock files: dependency direction, versions, lints and crate sources.

use toml::{Table, Value};

use crate::tree::Tree;
use crate::{Findings, assert_finds, assert_holds};

/// Only tests import it.
const TESTKIT: &str = "testkit";

/// Each of our packages, with those of our packages that it may import.
const MAY_IMPORT: [(&str, &[&str]); 24] = [
    ("house", &[]),
    ("limiter-tests", &["rlnode-rng", "rlnode-limiter"]),
    ("rlnode-allocator", &[]),
    ("rlnode-rng", &[]),
    ("rlnode-limiter", &["rlnode-rng"]),
    ("rlnode-wire", &["rlnode-limiter"]),
    ("rlnode-client", &["rlnode-rng", "rlnode-limiter", "rlnode-wire"]),
    ("rlnode-cluster", &["rlnode-rng", "rlnode-limiter", "rlnode-wire"]),
    ("rlnode-persist", &["rlnode-limiter", "rlnode-wire"]),
    ("rlnode-member", &["rlnode-limiter", "rlnode-wire", "rlnode-cluster", TESTKIT]),
    // Only its tests import the cluster, and the simulator for its models and fingerprints.
    (
        "rlnode-exact",
        &["rlnode-limiter", "rlnode-wire", "rlnode-cluster", "rlnode-rng", "rlnode-sim"],
    ),
    ("rlnode-tower", &["rlnode-limiter", "rlnode-wire", "rlnode-client", "rlnode-member"]),
    (
        "rlnode-config",
        &[
            "rlnode-rng",
            "rlnode-limiter",
            "rlnode-wire",
            "rlnode-client",
            "rlnode-cluster",
            "rlnode-member",
        ],
    ),
    // The server never imports the simulator, the relay or the laboratory.
    (
        "rlnode-server",
        &[
            "rlnode-limiter",
            "rlnode-wire",
            "rlnode-client",
            "rlnode-cluster",
            "rlnode-persist",
            "rlnode-member",
            "rlnode-exact",
            "rlnode-config",
        ],
    ),
    (
        "rlnode-sim",
        // Only its tests import the configuration, to rerun the attacks that `explain` quotes.
        &[
            "rlnode-rng",
            "rlnode-limiter",
            "rlnode-wire",
            "rlnode-cluster",
            "rlnode-persist",
            "rlnode-config",
        ],
    ),
    ("rlnode-relay", &["rlnode-rng"]),
    (
        TESTKIT,
        &["rlnode-limiter", "rlnode-wire", "rlnode-cluster", "rlnode-member", "rlnode-relay"],
    ),
    (
        "rlnode-lab",
        &[
            "rlnode-rng",
            "rlnode-limiter",
            "rlnode-wire",
            "rlnode-client",
            "rlnode-cluster",
            "rlnode-member",
            "rlnode-config",
            "rlnode-server",
            "rlnode-sim",
            "rlnode-relay",
        ],
    ),
    (
        "rlnode-bench",
        &[
            "rlnode-rng",
            "rlnode-limiter",
            "rlnode-wire",
            "rlnode-member",
            "rlnode-config",
            "rlnode-server",
            "rlnode-sim",
            "rlnode-relay",
            "rlnode-lab",
        ],
    ),
    (
        "rlnode",
        &[
            "rlnode-allocator",
            "rlnode-rng",
            "rlnode-limiter",
            "rlnode-wire",
            "rlnode-client",
            "rlnode-member",
            "rlnode-tower",
            TESTKIT,
            "rlnode-config",
            "rlnode-server",
            "rlnode-sim",
            "rlnode-relay",
            "rlnode-lab",
            "rlnode-bench",
        ],
    ),
    (
        "rlbench",
        &[
            "rlnode-allocator",
            "rlnode-rng",
            "rlnode-limiter",
            "rlnode-wire",
            "rlnode-member",
            "rlnode-config",
            "rlnode-server",
            "rlnode-sim",
            "rlnode-relay",
            "rlnode-lab",
            "rlnode-bench",
            // Only its example imports the state machine, to count frames on virtual time.
            "rlnode-cluster",
            TESTKIT,
        ],
    ),
    ("rlbench-core", &["rlnode-rng", "rlnode-limiter", "rlnode-client", "rlnode-tower"]),
    // It serves another limiter over our wire protocol and needs only our types and codec.
    ("rlbench-rateguard", &["rlnode-limiter", "rlnode-wire"]),
    (
        "rlnode-fuzz",
        &[
            "rlnode-limiter",
            "rlnode-wire",
            "rlnode-persist",
            "rlnode-client",
            "rlnode-config",
            "rlnode-server",
            "rlnode-lab",
        ],
    ),
];

/// Third-party packages, each with the only packages of ours that may import it. A name covers its
/// family: `tokio` also matches `tokio-util`.
const CONFINED: [(&str, &[&str]); 12] = [
    // Only the wire crate encodes and decodes frames.
    ("bincode", &["rlnode-wire"]),
    ("wincode", &["rlnode-wire"]),
    (
        "tokio",
        &[
            "rlnode-client",
            "rlnode-member",
            "rlnode-exact",
            "rlnode-tower",
            "rlnode-server",
            "rlnode-lab",
            TESTKIT,
            "rlnode",
            "rlbench",
            "rlbench-core",
            "rlbench-rateguard",
        ],
    ),
    ("axum", &["rlnode-tower", "rlnode-server", "rlnode", "rlnode-fuzz"]),
    ("tonic", &["rlnode-server"]),
    ("clap", &["rlnode", "rlbench", "rlbench-core", "rlbench-rateguard"]),
    ("ratatui", &["rlnode-lab"]),
    ("openraft", &["rlnode-exact"]),
    ("foca", &["rlnode-member"]),
    ("quinn", &["rlnode-member"]),
    // Only `rlnode import` reads YAML; the server does not.
    ("saphyr", &["rlnode-lab"]),
    ("rustls", &["rlnode-client", "rlnode-member", "rlnode-bench", "rlnode-server", "rlnode"]),
];

/// The fuzz targets form a separate workspace because `fuzz_target!` needs `unsafe`.
const FUZZ_MANIFEST: &str = "tests/fuzz/Cargo.toml";

/// Manifests outside the root workspace, which cannot inherit its versions.
const SEPARATE_WORKSPACES: [&str; 3] =
    [FUZZ_MANIFEST, "bench/core/Cargo.toml", "bench/rateguard/Cargo.toml"];

/// The only permitted crate source.
const CRATES_IO: &str = "registry+https://github.com/rust-lang/crates.io-index";

/// One line of a dependency table.
struct Dependency<'t> {
    /// The real package name, even if the manifest renames it.
    package: &'t str,
    /// Whether this is a path dependency.
    is_ours: bool,
    /// The entry as written in the manifest, before inheritance.
    spec: &'t Value,
}

struct Manifest<'t> {
    path: &'t str,
    table: Table,
}

impl Manifest<'_> {
    fn package(&self) -> &str {
        text_at(&self.table, &["package", "name"]).unwrap_or("")
    }

    /// All normal, dev and build dependencies, including the platform-specific ones.
    fn dependencies<'t>(&'t self, workspace: Option<&'t Table>) -> Vec<Dependency<'t>> {
        let targets = self.table.get("target").and_then(Value::as_table);
        let per_target = targets.into_iter().flat_map(Table::values).filter_map(Value::as_table);
        std::iter::once(&self.table)
            .chain(per_target)
            .flat_map(|table| {
                ["dependencies", "dev-dependencies", "build-dependencies"]
                    .into_iter()
                    .filter_map(|kind| table.get(kind)?.as_table())
            })
            .flatten()
            .map(|(name, spec)| dependency(name, spec, workspace))
            .collect()
    }
}

fn dependency<'t>(name: &'t str, spec: &'t Value, workspace: Option<&'t Table>) -> Dependency<'t> {
    let inherited = workspace.filter(|_| is_inherited(spec)).and_then(|table| table.get(name));
    let resolved = inherited.unwrap_or(spec);
    Dependency {
        package: resolved.get("package").and_then(Value::as_str).unwrap_or(name),
        is_ours: resolved.get("path").is_some(),
        spec,
    }
}

fn is_inherited(spec: &Value) -> bool {
    spec.get("workspace").and_then(Value::as_bool) == Some(true)
}

fn text_at<'t>(table: &'t Table, keys: &[&str]) -> Option<&'t str> {
    let (first, rest) = keys.split_first()?;
    rest.iter().try_fold(table.get(*first)?, |value, key| value.get(key))?.as_str()
}

/// Parses every manifest. The root manifest comes first.
fn manifests(tree: &Tree) -> Vec<Manifest<'_>> {
    let mut all: Vec<_> = tree
        .ending_in(&["Cargo.toml"])
        .map(|(path, text)| {
            let table = text.parse().unwrap_or_else(|error| panic!("{path}: {error}"));
            Manifest { path, table }
        })
        .collect();
    all.sort_by_key(|manifest| manifest.path != "Cargo.toml");
    all
}

/// The table of versions that members inherit from.
fn versions<'t>(manifests: &'t [Manifest<'_>]) -> Option<&'t Table> {
    manifests.first()?.table.get("workspace")?.get("dependencies")?.as_table()
}

/// Imports among our packages follow [`MAY_IMPORT`].
fn imports_point_one_way(tree: &Tree) -> Findings {
    let manifests = manifests(tree);
    let versions = versions(&manifests);
    let mut findings = Findings::new();
    for manifest in &manifests {
        let importer = manifest.package();
        let Some((_, allowed)) = MAY_IMPORT.iter().find(|(name, _)| *name == importer) else {
            findings.push(format!("{}: add `{importer}` to MAY_IMPORT", manifest.path));
            continue;
        };
        for imported in manifest.dependencies(versions).iter().filter(|d| d.is_ours) {
            if !allowed.contains(&imported.package) {
                let package = imported.package;
                findings.push(format!("{}: `{importer}` imports `{package}`", manifest.path));
            }
        }
    }
    findings
}

/// Only the packages listed in [`CONFINED`] import runtimes, transports and user interfaces.
fn runtimes_stay_at_the_edge(tree: &Tree) -> Findings {
    let manifests = manifests(tree);
    let versions = versions(&manifests);
    let mut findings = Findings::new();
    for manifest in &manifests {
        for dependency in manifest.dependencies(versions) {
            let confined = CONFINED.iter().find(|(name, _)| is_in_family(dependency.package, name));
            if confined.is_some_and(|(_, allowed)| !allowed.contains(&manifest.package())) {
                let (importer, package) = (manifest.package(), dependency.package);
                findings.push(format!("{}: `{importer}` imports `{package}`", manifest.path));
            }
        }
    }
    findings
}

fn is_in_family(package: &str, name: &str) -> bool {
    package.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with(['-', '_']))
}

/// Members inherit every version from the workspace, and every version has an upper bound.
fn versions_are_bounded_and_inherited(tree: &Tree) -> Findings {
    let manifests = manifests(tree);
    let mut findings = Findings::new();
    for (name, spec) in versions(&manifests).into_iter().flatten() {
        findings.extend(unbounded_version("Cargo.toml", name, spec));
    }
    for manifest in &manifests {
        for dependency in manifest.dependencies(None) {
            let (path, package, spec) = (manifest.path, dependency.package, dependency.spec);
            if is_inherited(spec) {
                continue;
            }
            findings.extend(unbounded_version(path, package, spec));
            if !SEPARATE_WORKSPACES.contains(&path) {
                findings.push(format!("{path}: set `{package}.workspace = true`"));
            }
        }
    }
    findings
}

fn unbounded_version(path: &str, name: &str, spec: &Value) -> Option<String> {
    let version = spec.as_str().or_else(|| spec.get("version")?.as_str());
    let is_unbounded = match version {
        Some(version) => version.contains('*') || version.trim_start().starts_with('>'),
        None => spec.get("path").is_none(),
    };
    is_unbounded.then(|| format!("{path}: give `{name}` a version with an upper bound"))
}

/// Members inherit the lints of the root workspace, which denies `unsafe`. Separate workspaces
/// declare the same lints, except for the fuzz targets.
fn lints_are_inherited(tree: &Tree) -> Findings {
    let manifests = manifests(tree);
    let root = manifests.first().map(|manifest| &manifest.table);
    let lints_of = |table: &Table| table.get("workspace")?.get("lints").cloned();
    let mut findings = Findings::new();
    for manifest in manifests.iter().filter(|manifest| manifest.path != FUZZ_MANIFEST) {
        let inherits = manifest.table.get("lints").is_some_and(is_inherited);
        if !inherits {
            findings.push(format!("{}: set `lints.workspace = true`", manifest.path));
        }
        let is_workspace = manifest.table.contains_key("workspace");
        if is_workspace && lints_of(&manifest.table) != root.and_then(lints_of) {
            findings.push(format!("{}: use the same lints as the root", manifest.path));
        }
    }
    let unsafe_code = ["workspace", "lints", "rust", "unsafe_code"];
    if root.and_then(|table| text_at(table, &unsafe_code)) != Some("deny") {
        findings.push("Cargo.toml: set `unsafe_code = \"deny\"` for the workspace".into());
    }
    findings
}

/// Crates come from crates.io, and no manifest, lock file or cargo setting names another host.
fn crates_come_from_crates_io(tree: &Tree) -> Findings {
    let mut findings = Findings::new();
    let suffixes = ["Cargo.toml", "Cargo.lock", ".cargo/config.toml", ".cargo/config"];
    for (path, text) in tree.ending_in(&suffixes) {
        for (number, line) in (1..).zip(text.lines()) {
            if line.contains("://") && !line.contains(&format!("\"{CRATES_IO}\"")) {
                findings.push(format!("{path}:{number}: names a host: {line}"));
            }
        }
    }
    for manifest in manifests(tree) {
        let tables = versions(std::slice::from_ref(&manifest)).into_iter().flatten();
        let own = manifest.dependencies(None);
        let spec = tables
            .map(|(name, value)| (name.as_str(), value))
            .chain(own.iter().map(|dependency| (dependency.package, dependency.spec)));
        for (name, value) in spec {
            if ["git", "registry", "registry-index"].iter().any(|key| value.get(key).is_some()) {
                findings.push(format!("{}: take `{name}` from crates.io", manifest.path));
            }
        }
    }
    findings
}

#[test]
fn our_packages_import_each_other_one_way() {
    assert_holds(imports_point_one_way);
}

#[test]
fn finds_an_import_in_the_wrong_direction() {
    let root = "[workspace.dependencies]\nclient = { path = 'c', package = 'rlnode-client' }\n\
                [package]\nname = 'rlnode'\n[dependencies]\nclient.workspace = true";
    let wire = "[package]\nname = 'rlnode-wire'\n[dev-dependencies]\nclient.workspace = true";
    let limiter = "[package]\nname = 'rlnode-limiter'\n[target.'cfg(unix)'.dependencies]\n\
                   rlnode = { path = '../..' }";
    let unlisted = "[package]\nname = 'rlnode-helper'";
    assert_finds(
        imports_point_one_way,
        &[
            ("Cargo.toml", root),
            ("crates/limiter/Cargo.toml", limiter),
            ("crates/unlisted/Cargo.toml", unlisted),
            ("crates/wire/Cargo.toml", wire),
        ],
        &["imports `rlnode`", "to MAY_IMPORT", "imports `rlnode-client`"],
    );
}

#[test]
fn runtimes_and_transports_stay_at_the_edge() {
    assert_holds(runtimes_stay_at_the_edge);
}

#[test]
fn finds_a_runtime_in_a_core_crate() {
    let wire = "[package]\nname = 'rlnode-wire'\n[dependencies]\ntokio-util = '1'\ntokyo = '1'";
    let limiter = "[package]\nname = 'rlnode-limiter'\n[dependencies]\n\
                   rt = { package = 'tokio', version = '1' }";
    let daemon = "[package]\nname = 'rlnode'\n[dependencies]\ntokio = '1'\nquinn = '1'";
    assert_finds(
        runtimes_stay_at_the_edge,
        &[("Cargo.toml", daemon), ("a/Cargo.toml", limiter), ("b/Cargo.toml", wire)],
        &["imports `quinn`", "imports `tokio`", "imports `tokio-util`"],
    );
}

#[test]
fn every_version_is_bounded_and_inherited() {
    assert_holds(versions_are_bounded_and_inherited);
}

#[test]
fn finds_unbounded_and_uninherited_versions() {
    let root = "[workspace.dependencies]\na = '1.*'\nb = { features = [] }\nc = '1.2.3'\n\
                [dependencies]\nc.workspace = true";
    assert_finds(
        versions_are_bounded_and_inherited,
        &[
            ("Cargo.toml", root),
            ("crates/x/Cargo.toml", "[dependencies]\nd = '4'"),
            ("crates/y/Cargo.toml", "[workspace]\n[dependencies]\ng = '7'"),
            (FUZZ_MANIFEST, "[dependencies]\ne = '>=5'\nf = '6'"),
        ],
        &["give `a`", "give `b`", "`d.workspace = true`", "`g.workspace = true`", "give `e`"],
    );
}

#[test]
fn every_crate_inherits_the_workspace_lints() {
    assert_holds(lints_are_inherited);
}

#[test]
fn finds_a_crate_with_lints_of_its_own() {
    let root = "[workspace.lints.rust]\nunsafe_code = 'warn'\n[lints]\nworkspace = true";
    assert_finds(
        lints_are_inherited,
        &[
            ("Cargo.toml", root),
            ("bench/x/Cargo.toml", "[workspace.lints.rust]\n[lints]\nworkspace = true"),
            ("crates/x/Cargo.toml", "[lints.rust]\nunsafe_code = 'forbid'"),
            (FUZZ_MANIFEST, "[workspace]"),
        ],
        &["bench/x/Cargo.toml", "crates/x/Cargo.toml", "unsafe_code"],
    );
}

#[test]
fn every_crate_comes_from_crates_io() {
    assert_holds(crates_come_from_crates_io);
}

#[test]
fn finds_a_crate_from_elsewhere() {
    let lock = format!("source = \"{CRATES_IO}\"\nsource = \"git+https://example.org/x\"");
    assert_finds(
        crates_come_from_crates_io,
        &[
            ("Cargo.lock", &lock),
            ("Cargo.toml", "[workspace.dependencies]\na = { version = '1', registry = 'mine' }"),
            ("tests/fuzz/.cargo/config.toml", "[source.x]\nregistry = 'sparse+https://x/'"),
            ("x/Cargo.toml", "[dependencies]\nb = { git = 'ssh://example.org/b' }"),
        ],
        &["Cargo.lock:2", "config.toml:2", "x/Cargo.toml:2", "take `a`", "take `b`"],
    );
}
