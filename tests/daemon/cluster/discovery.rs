//! How members find each other on wildcard addresses, and which silent hosts they report.

use std::fs;

use testkit::fleet::{
    HUNDRED_PER_HOUR, await_all_reachable, await_cluster, await_connected, await_reachable,
};
use testkit::network::{Network, command_on};
use testkit::{Fleet, Node, process};

/// Nodes that only dialled never learned their own address, and so never gossiped.
#[test]
fn unlisted_hosts_on_wildcards_meet() {
    let Some(site) = Site::open(3) else { return };
    await_connected(&[
        site.start(0, "a", "0.0.0.0:7401", &["10.77.0.1:7401"]),
        site.start(1, "b", "0.0.0.0:7401", &["10.77.0.1:7401"]),
        site.start(2, "c", "[::]:7401", &["127.0.0.1:7401", "10.77.0.1:7401"]),
    ]);
}

#[test]
fn unlisted_hosts_meet_over_ipv6() {
    if fs::metadata("/proc/net/if_inet6").is_err() {
        return process::skip("discovery over IPv6: the kernel has none");
    }
    let Some(site) = Site::open(3) else { return };
    let nodes = [0, 1, 2].map(|host| {
        site.ip(host, &format!("address add fd77::1{host}/64 dev eth0 nodad"));
        site.start(host, &format!("n{host}"), "[::]:7401", &["[fd77::10]:7401"])
    });
    await_connected(&nodes);
}

/// `b` and `c` each reach the seed over a network that the other lacks, and gossip that address.
/// Only `d` sees them on the common network.
#[test]
fn hosts_meet_at_the_addresses_that_a_third_one_sees() {
    let Some(site) = Site::open(4) else { return };
    for host in [1, 2] {
        site.ip(0, &format!("address add 10.78.{host}.1/24 dev eth0"));
        site.ip(host, &format!("address add 10.78.{host}.2/24 dev eth0"));
    }
    await_connected(&[
        site.start(0, "a", "0.0.0.0:7401", &["127.0.0.1:7401"]),
        site.start(1, "b", "0.0.0.0:7401", &["10.78.1.1:7401"]),
        site.start(2, "c", "0.0.0.0:7401", &["10.78.2.1:7401"]),
        site.start(3, "d", "0.0.0.0:7401", &["10.77.0.1:7401"]),
    ]);
}

#[test]
fn nodes_that_joined_over_loopback_meet_those_of_other_hosts() {
    let Some(site) = Site::open(2) else { return };
    await_connected(&[
        site.start(0, "a", "0.0.0.0:7401", &["127.0.0.1:7401"]),
        site.start(0, "b", "0.0.0.0:7402", &["127.0.0.1:7401"]),
        site.start(1, "c", "0.0.0.0:7401", &["10.77.0.1:7401"]),
        site.start(1, "d", "0.0.0.0:7402", &["127.0.0.1:7401"]),
    ]);
}

/// The list stands for an outdated answer from DNS. No node ever runs at its last address.
#[test]
fn a_host_that_left_is_not_absent_until_it_returns_and_crashes() {
    const PEERS: [&str; 3] = ["127.0.0.1:7401", "127.0.0.1:7402", "127.0.0.1:7409"];
    let Some(site) = Site::open(1) else { return };
    let a = site.start(0, "a", "0.0.0.0:7401", &PEERS);
    let b = site.start(0, "b", "0.0.0.0:7402", &PEERS);
    await_all_reachable(&a, 2);
    b.stop();
    await_all_reachable(&a, 1);
    await_absent(&a, &PEERS[2..]);

    let c = site.start(0, "c", "0.0.0.0:7403", &PEERS);
    await_absent(&c, &PEERS[2..]);

    let b = site.start(0, "b", "0.0.0.0:7402", &PEERS);
    for node in [&a, &c] {
        await_all_reachable(node, 3);
    }
    b.crash();
    for node in [&a, &c] {
        await_reachable(node, 2);
        await_absent(node, &PEERS[1..]);
    }
}

#[track_caller]
fn await_absent(node: &Node, entries: &[&str]) {
    await_cluster(node, &format!("misses exactly {entries:?}"), |cluster| {
        let absent = cluster["absent"].as_array().expect("a list");
        absent.iter().map(|it| &it["entry"]).eq(entries)
    });
}

/// Hosts whose nodes have a file each, and share one certificate as the pods of the chart do.
struct Site {
    network: Network,
    fleet: Fleet,
}

impl Site {
    fn open(hosts: usize) -> Option<Self> {
        let network = Network::open(hosts)?;
        let fleet = Fleet::on_hosts(&["a"], HUNDRED_PER_HOUR, &network);
        fleet.run_cert(&["cert", "issue", "--node", "*"]);
        Some(Self { network, fleet })
    }

    fn ip(&self, host: usize, arguments: &str) {
        let mut command = command_on(self.network.host_process(host), "ip");
        command.args(arguments.split(' '));
        let ended = process::finish(command);
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }

    fn start(&self, host: usize, name: &str, listen: &str, peers: &[&str]) -> Node {
        let file = format!("{name}.toml");
        let text = format!(
            "[listen]\nudp = false\nhttp = \"127.0.0.1:0\"\nunix = \"{name}.sock\"\n\
             [cluster]\nname = \"test\"\nexpect = 1\nlisten = \"{listen}\"\npeers = {peers:?}\n\
             tls = {{ ca = \"ca.pem\", cert = \"fleet.pem\", key = \"fleet.key\" }}\n\
             {HUNDRED_PER_HOUR}"
        );
        let folder = self.fleet.folder();
        fs::write(folder.join(&file), text).expect("the file is written");
        let mut command = command_on(self.network.host_process(host), process::rlnode_path());
        command.args(["--config", &file, "--node", name]).current_dir(folder).env("TMPDIR", folder);
        Node::spawn(self.fleet.fixture(name), command)
    }
}
