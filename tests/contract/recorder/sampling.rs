//! Records what a member reports once a flood overloads it.

use testkit::Stopwatch;
use testkit::fleet::{await_cluster, await_connected};
use testkit::resp::{RespClient, command};
use testkit::time::PATIENCE;

use super::tap::Tap;
use super::{Recorder, spawn_released};
use crate::recordings::site::Site;
use crate::recordings::transcript::{BEHIND, Frame, LOAD, Line};

/// The checks of one write.
const PIPELINE_LEN: usize = 200;

/// The recording ends with the first report of `b` that has a capacity. It leaves out the flood's
/// batches, which take megabytes.
#[test]
#[ignore = "records a release: see tests/contract/README.md"]
fn sampling() {
    let recorder = Recorder::new("sampling");
    let site = Site::behind_fronts(&recorder.release, "sampling.toml", &["b"]);
    let tap = Tap::start(&site);
    let nodes = ["b", "a"].map(|name| spawn_released(&site, name).await_ready());
    await_connected(&nodes);
    let mut lines = tap.link(["a", "b"]);

    let mut client = RespClient::connect(&nodes[0]);
    let mut keys = 0_u64..;
    let flooded = Stopwatch::start();
    let report = loop {
        assert!(flooded.elapsed() < 3 * PATIENCE, "the flood overloads `b`");
        // A member samples only if it is behind as well as busy, and one client cannot ensure that.
        tap.inject("a", "b", &Frame::new(BEHIND, &[]));
        let check = |key: u64| command(&["RL.CHECK", &key.to_string(), "/", "MAXWAIT", "0"]);
        let checks: Vec<u8> = keys.by_ref().take(PIPELINE_LEN).flat_map(check).collect();
        client.pipeline(&checks, PIPELINE_LEN);
        if let Some(report) = tap.lines().into_iter().find(asks_for_sampling) {
            break report;
        }
    };
    await_cluster(&nodes[1], "`a` samples too", |it| it["sampling_weight"] != 1);
    lines.push(report);
    recorder.write("link.txt", lines);
}

/// Whether `line` is a report of `b` with both a load and a capacity.
fn asks_for_sampling(line: &Line) -> bool {
    let mut numbers = line.frame.payload().chunks(size_of::<u64>());
    line.from == "b" && line.frame.kind() == LOAD && numbers.all(|it| it != [0; 8])
}
