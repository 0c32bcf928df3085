//! Two nodes of one cluster: what they tell of each other, and how they name the bucket of a key.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;
use testkit::address::on_loopback;
use testkit::time::PATIENCE;
use testkit::{pause, run_in, wait_until};

use crate::frames;
use crate::metrics;
use crate::node::{folder_with, spawn, write_private};
use crate::pattern;
use crate::promise::{Promises, text};

const LOSS: &str =
    "operators who watch a cluster, and fleets that are updated one node after another";

/// The secret of the cluster: with it every node gives a key the same bucket, whatever its version.
pub(crate) const SECRET: &str =
    "-----BEGIN RLNODE SECRET-----\nBwcHBwcHBwcHBwcHBwcHBw==\n-----END RLNODE SECRET-----\n";

/// The file of the cluster `shop` with the members `a` and `b`, which listen at these addresses.
pub(crate) fn file_of(at: &[String; 2]) -> String {
    let [a, b] = at;
    text("cluster/cluster.toml").replace("{a}", a).replace("{b}", b)
}

/// A peer address that no other test uses.
pub(crate) fn free_address() -> String {
    on_loopback(1)[0].to_string()
}

#[track_caller]
fn check(promises: &mut Promises, promise: &str, file: &str, found: &Value) {
    let expected = serde_json::from_str(&text(file)).expect("a pattern of JSON");
    promises.check(promise, &pattern::faults(&expected, found));
}

fn start_pair() -> (Arc<TempDir>, [testkit::Node; 2]) {
    let folder = folder_with(&file_of(&[free_address(), free_address()]));
    write_private(&folder.path().join("secret.pem"), SECRET);
    for arguments in [&["cert", "init"][..], &["cert", "issue", "--node", "a", "--node", "b"]] {
        assert_eq!(run_in(folder.path(), arguments).code, Some(0), "{arguments:?}");
    }
    let [a, b] = ["a", "b"].map(|name| spawn(&folder, name)).map(testkit::Node::await_ready);
    let are_linked = || [&a, &b].iter().all(|node| node.status()["cluster"]["reached"] == 2);
    wait_until("the nodes reach each other", PATIENCE, are_linked);
    (folder, [a, b])
}

/// A link is measured once it is ten seconds old and has carried twenty batches.
#[test]
fn members_measure_their_links_as_they_did() {
    let (_folder, [a, _b]) = start_pair();
    let mut key = 0;
    wait_until("`a` measures the link", 3 * PATIENCE, || {
        key += 1;
        a.connection().request(
            "POST",
            "/v1/check",
            &[],
            format!("{{\"key\":\"{key}\"}}").as_bytes(),
        );
        pause(Duration::from_millis(200));
        a.cluster()["peers"][0]["late_percent"].is_number()
    });
    metrics::assert_kept("metrics/links.txt", a.metrics().text());
}

#[test]
fn members_tell_of_each_other_as_they_did() {
    let mut promises = Promises::new(LOSS);
    let (folder, [a, b]) = start_pair();
    let body = b"{\"key\":\"alice\",\"cost\":10}";
    assert_eq!(a.connection().request("POST", "/v1/check", &[], body).json()["allowed"], true);
    let why = || b.connection().get("/v1/why?key=alice").json();
    let level = |why: &Value| why["limits"][0]["applied"]["bucket"]["level"].as_i64();
    wait_until("`b` knows what `a` let through", PATIENCE, || level(&why()) == Some(90));

    check(
        &mut promises,
        "`GET /v1/status` tells of the cluster",
        "cluster/status.json",
        &b.status(),
    );
    check(&mut promises, "`GET /v1/why` tells of the cluster", "cluster/why.json", &why());
    // The round trip is there when `b` has acknowledged what `a` told it.
    let round_trip = || a.status()["cluster"]["peers"][0]["rtt_us"].is_number();
    wait_until("`b` acknowledges", PATIENCE, round_trip);
    metrics::assert_kept("metrics/member.txt", a.metrics().text());
    check(&mut promises, "`GET /v1/status` tells of the waits", "cluster/waits.json", &a.status());
    promises
        .check("a notice precedes the reply to a deferred frame", &frames::faults_of_notice(&a));

    drop(b);
    wait_until("`a` misses `b`", PATIENCE, || a.status()["cluster"]["reached"] == 1);
    let missing = a.status()["cluster"]["peers"][0]["state"].clone();
    promises
        .check("a member that is gone is `missing`", &pattern::faults(&"missing".into(), &missing));
    let code = run_in(folder.path(), &["status", "--fleet", "--addr", "./a.sock"]).code;
    promises.check("`status --fleet` then exits with 1", &pattern::faults(&1.into(), &code.into()));
    let forgotten = a.connection().request("POST", "/v1/nodes/b/forget", &[], b"").json();
    let expected = serde_json::json!({ "forgotten": "b", "members": 1 });
    promises.check("`POST /v1/nodes/b/forget`", &pattern::faults(&expected, &forgotten));
    let unknown = a.connection().request("POST", "/v1/nodes/b/forget", &[], b"").status;
    promises
        .check("a member that is not there is 404", &pattern::faults(&404.into(), &unknown.into()));
    promises.assert_kept();
}

#[test]
fn voters_start_from_their_settings_and_report_as_they_did() {
    let names = ["a", "b", "c"];
    let place = |file: String, name: &&str| file.replace(&format!("{{{name}}}"), &free_address());
    let folder = folder_with(&names.iter().fold(text("cluster/exact.toml"), place));
    write_private(&folder.path().join("secret.pem"), SECRET);
    let issue = ["cert", "issue", "--node", "a", "--node", "b", "--node", "c"];
    for arguments in [&["cert", "init"][..], &issue] {
        assert_eq!(run_in(folder.path(), arguments).code, Some(0), "{arguments:?}");
    }
    let [a, _b, _c] = names.map(|name| spawn(&folder, name)).map(testkit::Node::await_ready);
    let mut exact = Value::Null;
    wait_until("a leader", 3 * PATIENCE, || {
        exact = a.status()["exact"].take();
        exact["leader"].is_string() && exact["group"].is_string()
    });
    let mut promises = Promises::new(LOSS);
    check(&mut promises, "`GET /v1/status` tells of the voters", "cluster/exact.json", &exact);
    wait_until("`/voterz` says that `a` votes", PATIENCE, || {
        a.connection().get("/voterz").status == 200
    });
    metrics::assert_kept("metrics/exact.txt", a.metrics().text());
    promises.assert_kept();
}
