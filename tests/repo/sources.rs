//! Rules for Rust sources: `unsafe`, I/O and logs.

use crate::tree::Tree;
use crate::{Findings, assert_finds, assert_holds};

/// The crates that must not use sockets, files, clocks, threads or the environment.
const SANS_IO_CRATES: [&str; 3] =
    ["crates/limiter/src/", "crates/wire/src/", "crates/cluster/src/"];

/// Items that [`SANS_IO_CRATES`] may use only in tests.
const IO_ITEMS: [&str; 12] = [
    "std::fs",
    "std::env",
    "std::process",
    "std::thread",
    "std::time::Instant",
    "SystemTime",
    "TcpListener",
    "TcpStream",
    "UdpSocket",
    "UnixDatagram",
    "UnixListener",
    "UnixStream",
];

/// The macros of `tracing` that take a target.
const LOG_MACROS: [&str; 7] =
    ["trace!(", "debug!(", "info!(", "warn!(", "error!(", "event!(", "enabled!("];

/// The only file that may contain `unsafe` code.
const UNSAFE_FILE: &str = "crates/limiter/src/store/prefetch.rs";

fn sources(tree: &Tree) -> impl Iterator<Item = (&str, &str)> {
    tree.ending_in(&[".rs"])
}

pub(crate) fn is_test_file(path: &str) -> bool {
    path.starts_with("tests/") || path.contains("/tests/") || path.ends_with("/tests.rs")
}

/// The text before the test module that ends a file.
pub(crate) fn before_tests(text: &str) -> &str {
    text.split_once("\n#[cfg(test)]\nmod tests {").map_or(text, |(code, _)| code)
}

/// Only [`UNSAFE_FILE`] lifts the workspace's lint. An attribute can span several lines, so the rule
/// rejects any mention of the lint outside these rules.
fn unsafe_is_confined(tree: &Tree) -> Findings {
    sources(tree)
        .filter(|(path, _)| *path != UNSAFE_FILE && !path.starts_with("tests/repo/"))
        .filter(|(_, text)| text.contains("unsafe_code"))
        .map(|(path, _)| format!("{path}: only {UNSAFE_FILE} may lift `unsafe_code`"))
        .collect()
}

/// The limiter, the codecs and the cluster state machine do no I/O.
fn core_does_no_io(tree: &Tree) -> Findings {
    let mut findings = Findings::new();
    let core =
        sources(tree).filter(|(path, _)| SANS_IO_CRATES.iter().any(|root| path.starts_with(root)));
    for (path, text) in core.filter(|(path, _)| !is_test_file(path)) {
        for (number, line) in (1..).zip(before_tests(text).lines()) {
            let is_comment = line.trim_start().starts_with("//");
            let word = IO_ITEMS.iter().find(|word| line.contains(**word));
            if let Some(word) = word.filter(|_| !is_comment) {
                findings.push(format!("{path}:{number}: `{word}` belongs in an outer crate"));
            }
        }
    }
    findings
}

/// Operators filter the log by target. The default one is the module path, which changes when a file
/// moves.
fn log_calls_name_their_target(tree: &Tree) -> Findings {
    let mut findings = Findings::new();
    let is_product = |path: &str| path.starts_with("crates/") || path.starts_with("src/");
    for (path, text) in sources(tree).filter(|(path, _)| is_product(path)) {
        for call in LOG_MACROS.iter().flat_map(|name| text.split(name).skip(1)) {
            if !call.trim_start().starts_with("target: LOG_TARGET,") {
                findings.push(format!("{path}: begin each log call with `target: LOG_TARGET,`"));
            }
        }
    }
    findings
}

#[test]
fn only_the_prefetch_is_unsafe() {
    assert_holds(unsafe_is_confined);
}

#[test]
fn finds_unsafe_in_another_file() {
    let lifted = "#[cfg_attr(\n    unix,\n    expect(unsafe_code, reason = \"x\")\n)]\n";
    assert_finds(
        unsafe_is_confined,
        &[("a.rs", lifted), ("b.rs", "// Not unsafe.\n"), (UNSAFE_FILE, lifted)],
        &["a.rs"],
    );
}

#[test]
fn the_core_crates_do_no_io() {
    assert_holds(core_does_no_io);
}

#[test]
fn finds_io_in_a_core_crate() {
    let bad = "use std::net::{IpAddr, UdpSocket};\n// a UdpSocket\nuse std::fs::File;\n\
               #[cfg(test)]\nmod tests {\n    use std::thread;\n}\n";
    assert_finds(
        core_does_no_io,
        &[("src/a.rs", bad), ("crates/wire/src/a.rs", bad)],
        &["crates/wire/src/a.rs:1", "crates/wire/src/a.rs:3"],
    );
}

#[test]
fn every_log_call_names_its_target() {
    assert_holds(log_calls_name_their_target);
}

#[test]
fn finds_a_log_call_with_the_default_target() {
    let good = "tracing::warn!(\n    target: LOG_TARGET,\n    \"full\"\n);\n";
    assert_finds(
        log_calls_name_their_target,
        &[("crates/a.rs", good), ("crates/b.rs", "tracing::info!(\"ready\");\n")],
        &["b.rs"],
    );
}
