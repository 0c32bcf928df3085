//! One cluster over three regions, with 150 ms between any two of them.

use std::fs;
use std::time::Duration;

use relay::{LinkProfile, Relay};
use testkit::fleet::{
    await_cluster, await_connected, await_reachable, left, spend_batch, spend_without_waiting,
};
use testkit::time::PATIENCE;
use testkit::{Fleet, Listener, Node, check, process, run_in, wait_until};

const ONE_WAY: Duration = Duration::from_millis(75);
/// A quota that does not refill during a test.
const QUOTA: u64 = 600;
/// The settings that docs/operate/regions.md recommends for this distance.
const TUNED: &str = "failure_timeout = \"1500ms\"\nforget_after = \"1h\"";
/// A node's name begins with its region.
const SIX: [&str; 6] = ["eu-1", "eu-2", "us-1", "us-2", "ap-1", "ap-2"];
/// The node measures its distance at this interval.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

fn region(name: &str) -> &str {
    &name[..2]
}

/// Returns the directions between nodes of different regions, by the nodes' indexes.
fn long_links(names: &[&str]) -> Vec<(usize, usize)> {
    let pairs = (0..names.len()).flat_map(|from| (0..names.len()).map(move |to| (from, to)));
    pairs.filter(|(from, to)| region(names[*from]) != region(names[*to])).collect()
}

#[track_caller]
fn across_regions(names: &[&str], settings: &str) -> (Fleet, Relay) {
    let limits =
        format!("[[limit]]\nname = \"quota\"\noverdraft = 0\nrate = \"1/h\"\nburst = {QUOTA}\n");
    let lines = format!("name = \"test\"\n{settings}");
    let (fleet, relay) = Fleet::behind_relay(names, &lines, &limits, 1);
    let file = fleet.folder().join("cluster.toml");
    let text = names.iter().fold(fs::read_to_string(&file).expect("a file"), |text, name| {
        let table = format!("[node.{name}.cluster]\n");
        text.replace(&table, &format!("{table}region = \"{}\"\n", region(name)))
    });
    fs::write(file, text).expect("a file");
    for (from, to) in long_links(names) {
        relay.set_profile(from, to, LinkProfile { delay: ONE_WAY, ..LinkProfile::default() });
    }
    (fleet, relay)
}

/// Uses `key` on `nodes` in turn, as a load balancer would, until all deny a whole frame. Returns
/// the admitted units.
///
/// Usage in flight may cause an overshoot, so each frame waits until `nodes` know of the last one.
fn exhaust(nodes: &[Node], key: &str) -> u64 {
    let spend = |node: &Node| {
        wait_until("the region agrees", PATIENCE, || {
            nodes.iter().all(|other| left(other, key) == left(node, key))
        });
        spend_batch(&mut node.client(Listener::Stream), key, 20) as u64
    };
    let turn = || nodes.iter().map(spend).sum::<u64>();
    std::iter::repeat_with(turn).take_while(|admitted| *admitted > 0).sum()
}

#[track_caller]
fn await_agreement(nodes: &[Node], key: &str, units: u64) {
    wait_until(&format!("{units} left of `{key}` on every node"), PATIENCE, || {
        nodes.iter().all(|node| left(node, key) == units)
    });
}

#[test]
#[ignore = "slow: scripts/gate clusters"]
fn one_region_uses_the_whole_limit_and_keeps_its_part_when_it_is_cut_off() {
    let (fleet, relay) = across_regions(&SIX, TUNED);
    let nodes = fleet.start();
    let (eu, others) = nodes.split_at(2);
    let whole = exhaust(eu, "alice");
    assert!((QUOTA * 95 / 100..=QUOTA).contains(&whole), "{whole} of {QUOTA}");
    await_agreement(&nodes, "alice", QUOTA - whole);
    let cluster = eu[0].cluster();
    assert!(cluster["wait_needed_ms"].as_u64() >= Some(650), "{cluster}");

    let cut: Vec<_> = long_links(&SIX).into_iter().filter(|(from, to)| *from.min(to) < 2).collect();
    cut.iter().for_each(|(from, to)| relay.block(*from, *to));
    eu.iter().for_each(|node| await_reachable(node, 2));
    others.iter().for_each(|node| await_reachable(node, 4));
    let part = exhaust(eu, "bob");
    process::report(&format!("one region used {whole} of {QUOTA}, and {part} when cut off"));
    assert!((QUOTA / 3 * 95 / 100..=QUOTA / 3).contains(&part), "{part} of {QUOTA}");
    assert_eq!(spend_batch(&mut others[0].client(Listener::Stream), "bob", 50), 50);

    cut.iter().for_each(|(from, to)| relay.unblock(*from, *to));
    await_connected(&nodes);
    await_agreement(&nodes, "bob", QUOTA - part - 50);
    await_agreement(&nodes, "alice", QUOTA - whole);
}

/// The snapshot fills several chunks, and each needs several round trips on a new connection.
#[test]
fn a_node_joins_from_another_region_with_the_default_settings() {
    let (fleet, _relay) = across_regions(&["eu-1", "us-1", "ap-1"], "");
    let mut nodes = fleet.start();
    let keys: Vec<_> = (0..20_000).map(|number| format!("key-{number}")).collect();
    let mut client = nodes[0].client(Listener::Stream);
    for keys in keys.chunks(200) {
        let checks: Vec<_> = keys.iter().map(|key| check("GET /", key)).collect();
        assert!(client.decide_all(&checks).into_iter().all(|it| it.is_ok_and(|it| it.allowed)));
    }
    await_agreement(&nodes, "key-19999", QUOTA - 1);
    let joining = fleet.spawn_after(nodes.remove(2), Node::stop);
    nodes.push(joining.await_ready());
    await_connected(&nodes);
    keys.iter().step_by(1_000).for_each(|key| await_agreement(&nodes, key, QUOTA - 1));
}

#[test]
fn untuned_settings_and_impatient_callers_are_warned_of() {
    let (fleet, _relay) = across_regions(&["eu-1", "us-1"], "");
    let forgets = "the cluster spans regions, and `forget_after` is only 60 s";
    let valid = run_in(fleet.folder(), &["validate", "cluster.toml", "--node", "eu-1"]);
    assert!(valid.stderr.contains(forgets), "{valid:?}");

    let nodes = fleet.start();
    let admitted: usize = (0..3).map(|_| spend_without_waiting(&nodes[0], "alice", 200)).sum();
    assert!((admitted as u64) < QUOTA);
    await_cluster(&nodes[0], "warns twice", |cluster| cluster["warnings"][1].is_string());
    let address = nodes[0].stream_path().display().to_string();
    let status = run_in(fleet.folder(), &["status", "--addr", &address]).stdout;
    for words in
        [forgets, "write `failure_timeout = \"", "\nwait: a check that asks the peers needs up to "]
    {
        assert!(status.contains(words), "no {words:?} in\n{status}");
    }
    for words in ["write `failure_timeout = \"", "callers that do not opt in get"] {
        let log = nodes[0].log();
        assert!(log.wait_for(words, WARNING_INTERVAL + PATIENCE), "{}", log.text());
    }
}

#[test]
fn a_tuned_cluster_has_no_warning() {
    let (fleet, _relay) = across_regions(&["eu-1", "us-1"], TUNED);
    let valid = run_in(fleet.folder(), &["validate", "cluster.toml", "--node", "eu-1"]);
    let of_cluster = valid.stderr.lines().next();
    assert_eq!((valid.code, of_cluster), (Some(0), None));
    let nodes = fleet.start();
    await_cluster(&nodes[0], "is distant and content", |cluster| {
        spend_without_waiting(&nodes[0], "alice", 1);
        cluster["peers"][0]["rtt_us"].as_u64() >= Some(150_000) && cluster["warnings"][0].is_null()
    });
}

#[test]
fn explain_states_the_cost_at_a_given_size_and_distance() {
    let (fleet, _relay) = across_regions(&SIX, TUNED);
    let explain = |file: &str, members: &str| {
        let stated = ["--members", members, "--round-trip", "150ms"];
        let arguments = ["explain", "quota", "--config", file, "--node", "eu-1"];
        run_in(fleet.folder(), &[&arguments[..], &stated].concat())
    };
    let output = explain("cluster.toml", "12").stdout;
    for words in [
        "Bounds are for 12 nodes, as --members says, `sync_interval` 200 ms, a round trip of 150 ms",
        "\n  at once       a node admits about 50 units of an idle key",
        "\n  beyond that   a check waits about one round trip (150 ms), and at most 650 ms\n",
        "\n  per node      at most 300 units of one key per round trip without waiting\n",
    ] {
        assert!(output.contains(words), "no {words:?} in\n{output}");
    }
    assert_eq!(explain("cluster.toml", "65").code, Some(2));
    let alone = "[[limit]]\nname = \"quota\"\nrate = \"1/h\"\n";
    fs::write(fleet.folder().join("alone.toml"), alone).expect("a file");
    let planned = explain("alone.toml", "3");
    for words in ["Bounds are for 3 nodes", "The file has no [cluster]", "1 of the 3 nodes"] {
        assert!(planned.code == Some(0) && planned.stdout.contains(words), "{planned:?}");
    }
}
