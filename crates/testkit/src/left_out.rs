//! Collects the tests that this machine cannot run, for the summary that ends `cargo test`.
//!
//! The test programs of one run share a file, which is named after the cargo that started them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::process::parent_id;
use std::path::PathBuf;
use std::{env, thread};

use crate::process::start_ticks;

/// Reports that the current test, or part of it, is left out. Nobody would read that in CI, so
/// `RLNODE_TEST_ALL` makes it a failure.
#[track_caller]
pub fn skip(reason: &str) {
    #[expect(clippy::disallowed_methods, reason = "the tests read this variable only here")]
    let may_skip = env::var_os("RLNODE_TEST_ALL").is_none_or(|value| value.is_empty());
    assert!(may_skip, "RLNODE_TEST_ALL forbids skipping: {reason}");

    let thread = thread::current();
    let test = thread.name().unwrap_or("a test");
    let line = format!("{test}: {}\n", reason.trim().replace('\n', " "));
    // A run of one program has no summary. The harness would hide `eprint!` in a test that passes.
    let _ = write!(io::stderr(), "*** LEFT OUT *** {line}");
    let file = File::options().create(true).append(true).open(path());
    file.and_then(|mut it| it.write_all(line.as_bytes())).expect("a writable target folder");
}

/// Returns the names of the tests that this run has left out, by reason, and forgets them.
pub fn take() -> BTreeMap<String, BTreeSet<String>> {
    let mut tests = BTreeMap::<_, BTreeSet<_>>::new();
    let Ok(text) = fs::read_to_string(path()) else { return tests };
    fs::remove_file(path()).expect("a writable target folder");
    for (test, reason) in text.lines().filter_map(|line| line.split_once(": ")) {
        tests.entry(reason.to_owned()).or_default().insert(test.to_owned());
    }
    tests
}

/// A failed run leaves its file behind, and a later cargo may get the same id, but not the same start.
fn path() -> PathBuf {
    let program = env::current_exe().expect("the path of this test");
    program.with_file_name(format!("left-out-{}-{}", parent_id(), start_ticks(parent_id())))
}
