//! Past denials outlive their process, and a list that may lack some says so.

use std::fs;
use std::path::PathBuf;

use serde_json::json;
use testkit::fleet::{STEADY_CLUSTER, await_connected};
use testkit::time::PATIENCE;
use testkit::{Config, Fixture, Fleet, Listener, Node, check, wait_until};

use super::{counts, forward, rows, search, why};
use crate::lifecycle::storage::{STORAGE, copy_folder};

const ROUTES: &str = "[[limit]]\nname = 'routes'\nkey = '{key}:{endpoint}'\nrate = '1/30d'\n";

fn config() -> Config {
    Config::new(&format!("{STORAGE}{ROUTES}"))
}

fn deny(node: &Node, endpoint: &str, key: &str) {
    assert!(!node.client(Listener::Stream).decide(&check(endpoint, key).with_cost(2)).allowed);
}

fn file_of(node: &Node) -> PathBuf {
    node.fixture().folder().join(format!("usage-{}/denials", node.fixture().node()))
}

/// Waits until `node` finds so many denials of `customer`, and returns the nodes and causes of the gaps.
#[track_caller]
fn gaps_with(node: &Node, count: u64) -> Vec<String> {
    let mut found = json!({});
    wait_until("the stored denials", PATIENCE, || {
        found = search(node, &json!({"key": "customer"})).json();
        let runs = found["denials"].as_array().expect("a list").iter();
        runs.filter_map(|it| it["count"].as_u64()).sum::<u64>() == count
    });
    rows(&found["gaps"], &["node", "cause"])
}

/// Waits until the file of `node` no longer has the content from `before`.
fn await_written(node: &Node, before: Option<&[u8]>) -> Vec<u8> {
    let read = || fs::read(file_of(node)).ok();
    wait_until("a write of the denials", 2 * PATIENCE, || read().as_deref() != before);
    read().expect("the file")
}

#[test]
fn denials_survive_a_handover_a_stop_and_a_crash_without_their_keys() {
    let fixture = Fixture::new(&config());
    let mut node = fixture.start();
    deny(&node, "/secret-path", "customer");
    node.restart();
    deny(&node, "/b", "customer");
    // A search can meet the load halfway. Only the first start is a gap.
    let mut gaps = Vec::new();
    wait_until("the end of the load", PATIENCE, || {
        gaps = gaps_with(&node, 2);
        let found = search(&node, &json!({"key": "customer"})).json();
        found["complete_since_ms"].as_u64() <= found["denials"][0]["first_ms"].as_u64()
    });
    assert_eq!(gaps, ["n1 started"]);
    let path = file_of(&node);
    node.end(rustix::process::Signal::TERM);

    let stopped = fs::read(&path).expect("the file");
    let text = String::from_utf8_lossy(&stopped);
    assert!(text.contains("routes") && !text.contains("customer") && !text.contains("secret-path"));
    let node = fixture.start();
    let loaded = await_written(&node, Some(&stopped));
    assert_eq!(gaps_with(&node, 2), ["n1 started"; 2]);
    deny(&node, "/c", "customer");
    // The commit is a write of its own.
    let denials = await_written(&node, Some(&loaded));
    crate::lifecycle::storage::await_saved(&node);
    node.crash();

    let node = fixture.start();
    await_written(&node, Some(&denials));
    gaps_with(&node, 3);
    wait_until("the third gap", PATIENCE, || gaps_with(&node, 3).len() == 3);
    let text = why(&node, "--key customer");
    assert!(
        text.contains("3 routes limit n1 {key}") && text.contains("has no record from"),
        "{text}"
    );
    assert_eq!(counts(&node, &json!({"key": "customer", "endpoint": "/b"})), ["routes 1"]);
}

#[test]
fn a_damaged_or_foreign_file_is_a_gap_and_no_fault() {
    let stranger = Node::start(&config());
    deny(&stranger, "/", "customer");
    let foreign = await_written(&stranger, None);
    for (content, why_not) in [(&foreign[..], "another secret"), (&foreign[..20], "damaged")] {
        let fixture = Fixture::new(&config());
        fs::create_dir(fixture.folder().join("usage-n1")).expect("a folder");
        fs::write(fixture.folder().join("usage-n1/denials"), content).expect("a file");
        let node = fixture.start();
        assert!(node.log().wait_for(why_not, PATIENCE));
        assert_eq!(gaps_with(&node, 0), ["n1 started"]);
        assert!(node.status()["storage"]["error"].is_null());
        deny(&node, "/", "customer");
        node.stop();
        gaps_with(&fixture.start(), 1);
    }
}

#[test]
fn a_member_that_starts_from_a_copy_does_not_repeat_the_denials_of_the_original() {
    let fleet = Fleet::with(&["a", "b"], STEADY_CLUSTER, &format!("{STORAGE}{ROUTES}"));
    let a = fleet.spawn("a").await_ready();
    deny(&a, "/", "customer");
    a.stop();
    copy_folder(&fleet.folder().join("usage-a"), &fleet.folder().join("usage-b"));
    let nodes = fleet.start();
    await_connected(&nodes);
    deny(&nodes[1], "/", "customer");
    gaps_with(&nodes[0], 2);
}

/// The list was once called complete after a clean stop.
#[test]
fn a_member_that_has_left_is_a_gap_until_it_returns_even_after_a_handover() {
    let fleet = Fleet::with(&["a", "b"], STEADY_CLUSTER, &format!("{STORAGE}{ROUTES}"));
    let mut nodes = fleet.start();
    await_connected(&nodes);
    deny(&nodes[1], "/", "customer");
    nodes.remove(1).stop();
    let await_gap = |node: &Node| {
        wait_until("the gap", PATIENCE, || gaps_with(node, 0).contains(&"b left".to_owned()));
        let text = why(node, "--key customer");
        assert!(text.contains("the list is incomplete") && text.contains("b has left"), "{text}");
    };
    await_gap(&nodes[0]);
    nodes[0].restart();
    await_gap(&nodes[0]);

    nodes.push(fleet.spawn("b").await_ready());
    await_connected(&nodes);
    assert!(gaps_with(&nodes[0], 1).iter().all(|it| it.ends_with("started")));
}

#[test]
fn why_shows_the_values_of_the_path_and_knows_that_all_callers_share_them() {
    let limit =
        "[[limit]]\nname = 'channel'\nendpoint = '/c/{id}'\nkey = '{route}:{id}'\nrate = '1/30d'\n";
    let node = Node::start(&Config::new(limit));
    assert_eq!([(); 2].map(|()| forward(&node, "/c/42", &[])), [200, 429]);
    let text = why(&node, "/c/42");
    for part in ["id `42` (path)", "route `/c/{id}` (path)", "none of the caller's own"] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(why(&node, "--key 42").contains("1 channel limit n1 {id}"));
}

#[test]
fn a_caller_without_a_key_is_found_by_its_address_alone() {
    let node =
        Node::start(&Config::new(&format!("{ROUTES}[[limit]]\nname = 'keys'\nrate = '1/30d'\n")));
    for address in ["192.0.2.1", "192.0.2.1", "192.0.2.2"] {
        let request = check("/", "-").with_attribute(b"ip", address.as_bytes()).with_cost(2);
        node.client(Listener::Stream).decide(&request);
    }
    assert_eq!(counts(&node, &json!({"key": "192.0.2.1"})), ["keys 2", "routes 2"]);
}
