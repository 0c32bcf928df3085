//! How quickly members connect: after a partition, and when CPU time is scarce.

use std::time::Duration;

use testkit::fleet::{HUNDRED_PER_HOUR, await_cluster, await_connected, await_isolated};
use testkit::network::{Network, command_on};
use testkit::{Fleet, Stopwatch, pause, process, wait_until};

/// The deadline for links to return after a partition. Members dial at least every half second, and
/// the rest is margin for a busy test machine.
const BACK_WITHIN: Duration = Duration::from_secs(2);

/// Failed dials during a partition must not delay the first dial after it.
#[test]
#[ignore = "slow: scripts/gate clusters"]
fn links_return_promptly_after_a_partition() {
    const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
    let (fleet, relay) = Fleet::behind_relay(&NAMES, "name = \"test\"", HUNDRED_PER_HOUR, 1);
    let nodes = fleet.start();
    relay.isolate(5);
    await_isolated(&nodes, 5);
    // Long enough for unanswered dials to time out and be retried.
    pause(Duration::from_secs(4));
    relay.rejoin(5);
    let clock = Stopwatch::start();
    await_connected(&nodes);
    let taken = clock.elapsed();
    process::report(&format!("all links are back after {taken:?}"));
    assert!(taken < BACK_WITHIN, "{taken:?}");
}

const MEMBERS: usize = 40;

/// The deadline for the cluster to form.
const PATIENCE: Duration = Duration::from_secs(120);

/// When all members start at once, their connection attempts must not starve each other.
#[test]
#[ignore = "up to two minutes: scripts/long starved"]
fn forty_members_on_one_processor_reach_each_other() {
    let names: Vec<_> = (0..MEMBERS).map(|number| format!("n{number}")).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    let fleet = Fleet::new(&names, HUNDRED_PER_HOUR);
    let clock = Stopwatch::start();
    let nodes: Vec<_> = names.iter().map(|name| fleet.spawn(name)).collect();
    for node in &nodes {
        wait_until("every node is ready", PATIENCE, || node.is_ready());
    }
    let is_connected = || {
        // Poll rarely, because status requests take CPU time from the nodes.
        pause(Duration::from_secs(1));
        nodes.iter().all(|node| node.cluster()["reached"] == MEMBERS)
    };
    wait_until("every node reaches all others", PATIENCE, is_connected);
    process::report(&format!("{MEMBERS} members reach each other after {:?}", clock.elapsed()));
}

/// keepalived sets `ip_nonlocal_bind`. Every peer on the node's own port then passed for the node.
#[test]
fn a_host_that_may_bind_any_address_still_expects_its_peer() {
    let Some(network) = Network::open(2) else { return };
    let fleet = Fleet::on_hosts(&["a", "b"], HUNDRED_PER_HOUR, &network);
    let allow = ["-c", "echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind"];
    assert!(command_on(network.host_process(0), "sh").args(allow).status().unwrap().success());
    let (file, own) = (fleet.folder().join("cluster.toml"), fleet.at(0));
    let text = std::fs::read_to_string(&file).unwrap().replace(&format!("\"{own}\", "), "");
    std::fs::write(file, text.replace(&own.ip().to_string(), "0.0.0.0")).unwrap();
    let node = fleet.spawn("a");
    assert!(node.log().wait_for("listening", PATIENCE));
    assert_eq!(node.cluster()["members"], 2);
}

/// With a certificate for the whole fleet, the dial to a second address gets only a refusal.
#[test]
fn a_peer_that_is_linked_through_another_address_is_not_absent() {
    let Some(network) = Network::open(2) else { return };
    let fleet = Fleet::on_hosts(&["a", "b"], HUNDRED_PER_HOUR, &network);
    fleet.run_cert(&["cert", "issue", "--node", "*"]);
    for kind in ["pem", "key"] {
        let [from, to] = ["fleet", "a"].map(|it| fleet.folder().join(format!("{it}.{kind}")));
        std::fs::copy(from, to).unwrap();
    }
    let first = fleet.at(0).ip().to_string();
    let second = format!("{}.200", first.rsplit_once('.').unwrap().0);
    let file = fleet.folder().join("cluster.toml");
    let text = std::fs::read_to_string(&file).unwrap().replacen(&first, &second, 1);
    std::fs::write(file, text.replace(&first, "0.0.0.0")).unwrap();
    let nodes = [fleet.spawn("b").await_ready(), fleet.spawn("a").await_ready()];
    await_cluster(&nodes[0], "a link", |it| it["reached"] == 2 && it["absent"][0]["hosts"] == 1);

    let add = ["address", "add", &second, "dev", "lo"];
    assert!(command_on(network.host_process(0), "ip").args(add).status().unwrap().success());
    await_cluster(&nodes[0], "no absent host", |it| it["absent"][0].is_null());
}
