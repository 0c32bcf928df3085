//! A host gains a limit whose usage its peers have.

use std::fs;
use std::time::Duration;

use serde_json::json;
use testkit::fleet::{await_connected, left};
use testkit::time::PATIENCE;
use testkit::{Fleet, Listener, Node, Stopwatch, check, pause, process, run, wait_until};

const LARGE: &str =
    "[[limit]]\nname = \"large\"\noverdraft = 0\nendpoint = \"GET /\"\nrate = \"100/30d\"\n";
const KEYS: usize = 1_000_000;

#[test]
#[ignore = "takes two minutes: scripts/long gain"]
fn gaining_a_million_keys_denies_no_honest_check_and_causes_no_partition() {
    let honest = crate::recommended::limit("honest", "100/min");
    let limits = format!("[memory]\nmax = \"512MiB\"\n{honest}endpoint = \"GET /honest\"\n{LARGE}");
    // The failure timeout is the default one.
    let fleet = Fleet::with(&["a", "b", "c"], "name = \"test\"", &limits);
    let text = fs::read_to_string(fleet.fixture("a").config_path()).unwrap();
    let own_file = fleet.folder().join("a.toml");
    fs::write(&own_file, text.replace(LARGE, "")).unwrap();
    let peers = ["b", "c"].map(|name| fleet.spawn(name));
    let command = process::rlnode_in(fleet.folder(), &["--config", "a.toml", "--node", "a"]);
    let mut nodes = vec![Node::spawn(fleet.fixture("a"), command)];
    nodes.extend(peers.map(Node::await_ready));
    await_connected(&nodes);
    // The comparison that follows a start would bring the usage too.
    pause(Duration::from_secs(12));
    super::tails::debit(&nodes[1], KEYS);
    let splits = || nodes.iter().map(|node| node.cluster()["splits"].as_u64()).collect::<Vec<_>>();
    let splits_before = splits();

    // The node notices the file by itself.
    fs::write(&own_file, text).unwrap();
    let fetching = || nodes[0].cluster()["fetching"].clone();
    wait_until("`a` fetches", PATIENCE, || fetching() == json!(["large"]));
    let clock = Stopwatch::start();
    let address = nodes[0].stream_path().display().to_string();
    for command in [&["status"][..], &["status", "--fleet"]] {
        let status = run(&[command, &["--addr", &address]].concat()).stdout;
        assert!(status.contains("still fetching the usage of `large`"), "{status}");
    }
    let mut clients: Vec<_> = nodes.iter().map(|node| node.client(Listener::Stream)).collect();
    let mut callers = 0;
    wait_until("the fetch ends", 20 * PATIENCE, || {
        callers += 1;
        let key = format!("caller-{callers}");
        for client in &mut clients {
            for _ in 0..20 {
                let answer = client.decide(&check("GET /honest", &key));
                assert!(answer.allowed, "{key}: {answer:?}");
            }
        }
        fetching() == json!([])
    });
    process::report(&format!("fetched in {:?}, beside {callers} honest callers", clock.elapsed()));

    assert_eq!(splits(), splits_before);
    for key in (0..KEYS).step_by(KEYS / 1_000) {
        assert_eq!(left(&nodes[0], &key.to_string()), 99, "{key}");
    }
}
