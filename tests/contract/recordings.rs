//! What each release since 0.3.0 has stored, and what the latest one has sent, played to the current tree.
//!
//! [`crate::recorder`] writes the recordings. No test here depends on their age.

mod bench;
mod clients;
mod doubts;
mod gaps;
mod links;
pub(crate) mod plan;
mod played_peer;
mod restarts;
pub(crate) mod scenario;
pub(crate) mod site;
mod stops;
pub(crate) mod transcript;
pub(crate) mod voter_files;
mod voters;

use std::path::PathBuf;

use serde_json::Value;
use testkit::Node;

use crate::promise::{Promises, data, folder, text};
use crate::storage;
use scenario::{Scenario, await_answers};

/// These releases are older than the recorder. Their journals are in `storage/`.
const UNRECORDED: [&str; 2] = ["0.1.0", "0.2.0"];

/// A folder of `releases/`.
#[derive(Debug)]
pub(crate) struct Release {
    pub(crate) version: String,
}

impl Release {
    /// A release that is listed but not recorded fails the tests.
    fn all() -> Vec<Self> {
        let list = text("releases/commits.txt");
        let lines = list.lines().filter(|line| !line.starts_with('#'));
        let versions = lines.map(|line| line.split_once(' ').expect("a version and a commit").0);
        let recorded = versions.filter(|it| !UNRECORDED.contains(it));
        let all: Vec<_> = recorded.map(|it| Self { version: it.to_owned() }).collect();
        assert!(!all.is_empty(), "`releases/commits.txt` lists no recorded release");
        all
    }

    /// The only release with which a node links, and from which it takes over.
    fn latest() -> Self {
        Self::all().pop().expect("the list is not empty")
    }

    /// Runs `test` for all releases at once, because its nodes mostly wait for each other.
    fn for_each(test: impl Fn(Self) + Sync) {
        std::thread::scope(|scope| {
            for release in Self::all() {
                scope.spawn(|| test(release));
            }
        });
    }

    /// The releases from `version` on, which has added a recording.
    fn since(version: &str) -> Vec<Self> {
        let mut all = Self::all();
        all.split_off(all.iter().position(|it| it.version == version).expect("a listed release"))
    }

    pub(crate) fn path(&self, file: &str) -> PathBuf {
        folder().join("releases").join(&self.version).join(file)
    }

    pub(crate) fn text(&self, file: &str) -> String {
        text(&format!("releases/{}/{file}", self.version))
    }

    fn json(&self, file: &str) -> Value {
        serde_json::from_str(&self.text(file)).expect("JSON")
    }

    pub(crate) fn scenario(&self) -> Scenario {
        data(&format!("releases/{}/scenario.toml", self.version))
    }

    fn promises(&self, loss: &str) -> Promises {
        Promises::new(&format!("{loss} (release {})", self.version))
    }

    /// Checks that `node` has all usage of the scenario, and settles the reservations of `recording`.
    fn check_usage(&self, recording: &str, node: &Node, promises: &mut Promises) {
        let ids = self.text(&format!("{recording}/reservations.txt"));
        let ids: Vec<_> = ids.lines().collect();
        await_answers(&self.scenario().checks, ids.last().expect("a reservation"), node, promises);
        storage::check_usage_with(&ids, node, promises);
    }
}
