//! Rules for what the four libraries show their users.

use crate::tree::Tree;
use crate::{Findings, assert_finds, assert_holds};

const LIBRARIES: [&str; 4] =
    ["crates/limiter/src/", "crates/member/src/", "crates/client/src/", "crates/tower/src/"];

const CORE: [&str; 4] = [
    "crates/cluster/src/config.rs",
    "crates/cluster/src/status.rs",
    "crates/wire/src/frame/error.rs",
    "crates/wire/src/ratelimit.rs",
];

/// The types that programs may build and match in full. A new field or variant is a break.
const COMPLETE: [&str; 6] = [
    // They are what their names say, and no more.
    "Clock",
    "Network",
    "Rate",
    "Source",
    // A check is decided or deferred.
    "limiter::Answer",
    // Programs end its literal with `..Options::default()`, which `#[non_exhaustive]` forbids.
    "Options",
];

/// Returns the names that the `pub use` statements of `source` export.
fn exports(source: &str) -> impl Iterator<Item = &str> {
    let statements = source.split("\npub use ").skip(1).filter_map(|it| it.split(';').next());
    statements.flat_map(|it| it.split(|c: char| !c.is_alphanumeric() && c != '_'))
}

/// Whether `source` defines the type `name` so that a new field or variant breaks programs.
fn is_frozen(source: &str, name: &str) -> bool {
    for kind in ["struct", "enum"] {
        let Some((before, after)) = source.split_once(&format!("\npub {kind} {name}")) else {
            continue;
        };
        if !after.starts_with([' ', '<']) || before.ends_with("#[non_exhaustive]") {
            continue;
        }
        let (head, rest) = after.split_once('\n').unwrap_or((after, ""));
        let mut fields = rest.lines().take_while(|line| *line != "}").map(str::trim);
        let is_private = |line: &str| !line.starts_with(['/', '#']) && !line.starts_with("pub ");
        return head.ends_with('{') && (kind == "enum" || !fields.any(is_private));
    }
    false
}

fn types_can_grow(tree: &Tree) -> Findings {
    let mut findings = Findings::new();
    for folder in LIBRARIES {
        // A library also exports types of the core's crates.
        let is_source = |path: &str| path.starts_with(folder) || CORE.contains(&path);
        let sources: Vec<_> = tree.ending_in(&[".rs"]).filter(|it| is_source(it.0)).collect();
        let public = ["lib.rs", "tls/mod.rs"].map(|file| tree.text(&format!("{folder}{file}")));
        let library = folder.split('/').nth(1).expect("it is below `crates`");
        for name in public.into_iter().flatten().flat_map(exports) {
            if COMPLETE.contains(&name) || COMPLETE.contains(&&*format!("{library}::{name}")) {
                continue;
            }
            for (path, _) in sources.iter().filter(|(_, source)| is_frozen(source, name)) {
                findings.push(format!("{path}: make `{name}` `#[non_exhaustive]`"));
            }
        }
    }
    findings
}

/// Our own crates must still notice a new variant when they are compiled.
fn last_arms_are_linted(tree: &Tree) -> Findings {
    let mut findings = Findings::new();
    for (path, source) in tree.ending_in(&[".rs"]).filter(|it| !it.0.starts_with("tests/repo/")) {
        for (at, _) in source.match_indices("=> unknown_variant()") {
            let function = source[..at].rfind("fn ").unwrap_or(0);
            let mut lines = source[..function].lines().rev().take(3);
            if !lines.any(|line| line.contains("#[deny(clippy::wildcard_enum_match_arm)]")) {
                findings.push(format!("{path}: deny `wildcard_enum_match_arm` where it is called"));
            }
            if is_beyond_the_lint(&source[..at]) {
                findings.push(format!("{path}: match on the enum alone before `unknown_variant`"));
            }
        }
    }
    findings
}

/// Whether the `match` whose last pattern ends `source` has its enum inside an `Option`, a `Result`, a
/// tuple or another variant. The lint looks only at the outermost type.
fn is_beyond_the_lint(source: &str) -> bool {
    let mut lines = source.lines().rev();
    let last = lines.next().unwrap_or_default();
    let depth = |line: &str| line.len() - line.trim_start().len();
    let body = lines.take_while(|line| line.is_empty() || depth(line) >= depth(last));
    let arms = body.filter(|line| depth(line) == depth(last)).map(str::trim_start);
    let mut patterns = arms.filter_map(|line| line.split(" if ").next()?.split("=>").next());
    let is_nested = |pattern: &str| {
        let pattern = pattern.trim_start_matches("| ");
        let mut alternatives = pattern.split('|');
        pattern.starts_with('(')
            || ["Some(", "Ok(", "Err("].iter().any(|it| pattern.starts_with(it))
            || alternatives.any(|it| it.matches("::").count() > 1 && it.contains('{'))
    };
    !last.trim_end().ends_with('_') || patterns.any(is_nested)
}

#[test]
fn every_public_type_can_grow() {
    assert_holds(types_can_grow);
}

#[test]
fn finds_a_type_that_cannot_grow() {
    let types = "\npub struct Open {\n    pub a: u8,\n}\npub struct Closed {\n    a: u8,\n}\n\
                 pub enum Choice {\n}\n#[non_exhaustive]\npub enum Growing {\n}\npub enum Hidden {\n}";
    let files = [
        ("crates/tower/src/lib.rs", "\npub use a::{Choice, Closed, Growing, Open};"),
        ("crates/tower/src/a.rs", types),
    ];
    assert_finds(types_can_grow, &files, &["`Choice`", "`Open`"]);
}

#[test]
fn every_last_arm_is_linted() {
    assert_holds(last_arms_are_linted);
}

#[test]
fn finds_a_last_arm_without_the_lint() {
    let bare = "fn f() { match it { _ => unknown_variant() } }";
    let linted = format!("#[deny(clippy::wildcard_enum_match_arm)]\n{bare}");
    assert_finds(last_arms_are_linted, &[("a.rs", bare), ("b.rs", &linted)], &["a.rs"]);
}

#[test]
fn finds_a_last_arm_that_the_lint_cannot_see() {
    let linted = |arm: &str| {
        let lint = "#[deny(clippy::wildcard_enum_match_arm)]";
        format!("{lint}\nfn f() {{\n  match it {{\n    {arm} => 1,\n    _ => unknown_variant(),")
    };
    let [plain, option, tuple, field] =
        ["Op::Check", "Some(Op::Check)", "(0, Op::Check)", "A::B { op: Op::Check }"].map(linted);
    let files = [("a.rs", &*plain), ("b.rs", &option), ("c.rs", &tuple), ("d.rs", &field)];
    assert_finds(last_arms_are_linted, &files, &["b.rs", "c.rs", "d.rs"]);
}
