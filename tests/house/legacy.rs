//! In `cluster`, only `node/legacy` knows the frames of earlier releases. The test of layers keeps
//! the components from importing that module. A repair may still ask whether a peer reports gaps,
//! because no translation can supply what the peer has never recorded.

use crate::sources::{before_tests, is_test_file};
use crate::tree::Tree;
use crate::{Findings, assert_finds, assert_holds};

const ROOT: &str = "crates/core/cluster/src/";

/// The edge, the files that read a hello, and the API that passes `is_old` on to its owner.
const EXEMPT: [&str; 5] =
    ["node/legacy/", "link/hello.rs", "link/handshake.rs", "link/membership/peer.rs", "cluster.rs"];

/// The capabilities that earlier releases lack, and the frames that only their links have.
const WORDS: [&str; 10] = [
    "greeting.merges",
    "reads_earmarks",
    "sends_receipts",
    ".is_old",
    "PeerFrame::Ack",
    "write_ack",
    "Backlog",
    "SnapshotChunk",
    "SnapshotRequest",
    "StoredFrame",
];

fn releases_stay_at_the_edge(tree: &Tree) -> Findings {
    let mut findings = Findings::new();
    for (path, text) in tree.ending_in(&[".rs"]) {
        let Some(file) = path.strip_prefix(ROOT) else { continue };
        if is_test_file(path) || EXEMPT.iter().any(|exempt| file.starts_with(exempt)) {
            continue;
        }
        for word in WORDS.iter().filter(|word| before_tests(text).contains(**word)) {
            findings.push(format!("{path}: `{word}` belongs in node/legacy"));
        }
    }
    findings
}

#[test]
fn the_normal_path_has_one_protocol() {
    assert_holds(releases_stay_at_the_edge);
}

#[test]
fn finds_a_branch_for_an_earlier_release() {
    let branch = "if link.greeting.merges {}\n";
    assert_finds(
        releases_stay_at_the_edge,
        &[
            ("crates/core/cluster/src/node/legacy/mod.rs", branch),
            ("crates/core/cluster/src/usage/flush.rs", branch),
        ],
        &["flush.rs: `greeting.merges`"],
    );
}
